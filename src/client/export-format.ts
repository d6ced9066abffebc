/**
 * The format of backups, from `client export` and from `etcdctl snapshot save`. It is one JSON object per line:
 *
 *   {"export":"rusty-boat","version":1,"prefix":"","revision":42}  first line
 *   {"key":"color","value":"blue","revision":7}                    a key; if it is not UTF-8: {"b64":"…"}
 *   {"end":"rusty-boat","keys":1}                                  last line; shows that the export is complete
 *
 * A file without the first and last line is valid too. The order of keys, empty lines and unknown fields are ignored.
 * A value may also be a number, a boolean, an array or an object; it stands for its JSON text.
 */
import { bytesJson, emptyBytes, encodeUtf8, keyJson, toBinaryString } from "../base/bytes.ts";
import { fieldText, parseJson } from "../base/json-text.ts";
import type { KeyVersion } from "../store/command.ts";

const formatName = "rusty-boat";
export const exportVersion = 1;

export const firstLineJson = (prefix: string, revision: number): object => ({
  export: formatName,
  version: exportVersion,
  prefix: keyJson(prefix),
  revision,
});

export const keyLineJson = ({ key, value, revision }: KeyVersion): object => ({
  key: keyJson(key),
  value: bytesJson(value ?? emptyBytes),
  revision,
});

export const formatFirstLine = (prefix: string, revision: number): string =>
  JSON.stringify(firstLineJson(prefix, revision));

export const formatKeyLine = (item: KeyVersion): string => JSON.stringify(keyLineJson(item));

export const formatLastLine = (keys: number): string => JSON.stringify({ end: formatName, keys });

export type ExportLine =
  | { readonly kind: "first"; readonly version: number }
  | { readonly kind: "key"; readonly key: string; readonly value: Uint8Array }
  | { readonly kind: "last"; readonly keys: number }
  /** `reason` is the predicate of a sentence whose subject is the line. */
  | { readonly kind: "malformed"; readonly reason: string };

/** `value` is the parsed text, if the caller has it already. */
export function parseExportLine(text: string, value = parseObject(text)): ExportLine {
  if (value === null) return malformed("is not a JSON object");
  if (value["export"] === formatName) {
    const version = value["version"];
    return typeof version === "number" ? { kind: "first", version } : malformed("has no version");
  }
  if (value["end"] === formatName) {
    const keys = value["keys"];
    return typeof keys === "number" ? { kind: "last", keys } : malformed("has no number of keys");
  }
  const key = bytesFromJson(value["key"]);
  const bytes = isJsonValue(value["value"])
    ? encodeUtf8(fieldText(text, "value"))
    : bytesFromJson(value["value"]);
  if (key === null) return malformed('has no "key" that is a string or {"b64":"…"}');
  if (bytes === null)
    return malformed(
      'has no "value" that is a string, a number, a boolean, an array, an object or {"b64":"…"}',
    );
  return { kind: "key", key: toBinaryString(key), value: bytes };
}

export const malformed = (reason: string): ExportLine => ({ kind: "malformed", reason });

export type JsonFields = Readonly<Record<string, unknown>>;

export function parseObject(text: string): JsonFields | null {
  const value = parseJson(text);
  return isRecord(value) ? value : null;
}

export const isRecord = (value: unknown): value is JsonFields =>
  typeof value === "object" && value !== null && !Array.isArray(value);

/** Whether the value stands for its JSON text. `null` does not: it could also mean an empty value or a deleted key. */
const isJsonValue = (value: unknown): boolean =>
  isRecord(value) ? !("b64" in value) : typeof (value ?? "") !== "string";

const base64 = /^(?:[A-Za-z0-9+/]{4})*(?:[A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?$/;

export const decodeBase64 = (text: unknown): Uint8Array | null =>
  typeof text === "string" && base64.test(text)
    ? new Uint8Array(Buffer.from(text, "base64"))
    : null;

/** Rejects strings with unpaired surrogates: UTF-8 cannot represent them. */
export function bytesFromJson(value: unknown): Uint8Array | null {
  if (typeof value === "string") return value.isWellFormed() ? encodeUtf8(value) : null;
  return isRecord(value) ? decodeBase64(value["b64"]) : null;
}
