/** Reads text input, such as a script or the data for an import, from a file or a pipe. */

import { exitCodes, OperatorError } from "../base/error.ts";
import { EncodingError, TextFileDecoder } from "../base/text-file.ts";

/**
 * Decodes the input and yields the text in pieces. A piece never spans lines, so a line feed can
 * only appear at the end of a piece. Throws at the first line that cannot be decoded.
 */
export async function* readText(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<string> {
  const decoder = new TextFileDecoder();
  try {
    for await (const chunk of chunks) yield* decoder.push(chunk);
    yield* decoder.end();
  } catch (error) {
    if (!(error instanceof EncodingError)) throw error;
    throw new OperatorError({
      code: "bad-line",
      message: "cannot read the input as text",
      reason: error.message,
      suggestions: [error.suggestion],
      exitCode: exitCodes.usage,
      effect: "this line and the following lines were not processed",
    });
  }
}
