/** Reads keys, values and request ids from arguments, files and standard input. */
import { encodeUtf8, fromHex, toBinaryString } from "../../../base/bytes.ts";
import { parseRequestId, type RequestId } from "../../../client/request.ts";
import { text, type ValueType } from "../../args/flag-values.ts";
import { invalidValue, usageError } from "../../args/usage-errors.ts";

/**
 * Encodes an argument as UTF-8. The runtime has replaced invalid UTF-8 in arguments by replacement
 * characters; the original bytes are lost, so such an argument is an error.
 */
export function encodeArgument(argument: string, name: string): Uint8Array {
  if (!argument.includes("\ufffd") && argument.isWellFormed()) return encodeUtf8(argument);
  throw usageError({
    code: "bad-utf8",
    message: `${name} is not valid UTF-8`,
    reason: "arguments must be text",
    suggestions: [
      "pass a value with --stdin or --file",
      'write bytes in hex at the prompt: (put #x"00ff" #x"00ff")',
    ],
  });
}

export const valueType: ValueType<Uint8Array> = {
  ...text(),
  parse: (word) => encodeArgument(word, "the value"),
};

/** A key as text, or as bytes in the notation that `ls` prints: `#x"00ff"`. */
export const keyType: ValueType<string> = { ...text("key"), parse: parseKeyArgument };

function parseKeyArgument(word: string): string {
  if (!word.startsWith('#x"')) return toBinaryString(encodeArgument(word, "the key"));
  const bytes = fromHex(/^#x"([^"]*)"$/.exec(word)?.[1] ?? "invalid");
  if (bytes !== null) return toBinaryString(bytes);
  const expected = 'a key, or bytes like #x"00ff"';
  throw invalidValue({ source: "the key", value: word, expected, example: "'#x\"00ff\"'" });
}

export const requestIdType: ValueType<RequestId> = {
  valueHint: "id",
  parse: parseRequestId,
  expected: "a request id from an earlier error, like 12-3",
  example: "12-3",
};
