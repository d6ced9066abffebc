/**
 * The part of Maelstrom's protocol that a lin-kv node needs: one JSON object per line,
 * `{src, dest, body}`. A body has a `type`. A request has a `msg_id`, and its response repeats it
 * as `in_reply_to`. Keys and values are any JSON.
 *
 *   request                          response       errors
 *   init   node_id, node_ids         init_ok
 *   read   key                       read_ok value  20 the key does not exist
 *   write  key, value                write_ok
 *   cas    key, from, to             cas_ok         20, 22 the key has another value
 *
 * Errors of all requests: 0 unknown outcome, 10 not supported, 11 not applied because no node can
 * do it now, 12 malformed, 13 unknown outcome after a crash, 14 not applied and never will be.
 */

export type Json = null | boolean | number | string | readonly Json[] | JsonObject;
export type JsonObject = { readonly [name: string]: Json };

export type Message = { readonly src: string; readonly dest: string; readonly body: JsonObject };

export const errorCodes = {
  timeout: 0,
  notSupported: 10,
  temporarilyUnavailable: 11,
  malformedRequest: 12,
  crash: 13,
  abort: 14,
  keyDoesNotExist: 20,
  preconditionFailed: 22,
} as const;

export type ErrorCode = (typeof errorCodes)[keyof typeof errorCodes];

/**
 * After these errors the request may have been applied, or may still be. After all others it has no
 * effect.
 */
export const isIndefinite = (code: number): boolean => code === 0 || code === 13 || code >= 1000;

const isObject = (value: unknown): value is JsonObject =>
  typeof value === "object" && value !== null && !Array.isArray(value);

/** Parses a line. Returns null if it is not a message. */
export function readMessage(line: string): Message | null {
  let value: unknown;
  try {
    value = JSON.parse(line);
  } catch {
    return null;
  }
  if (!isObject(value)) return null;
  const { src, dest, body } = value as Partial<Record<"src" | "dest" | "body", Json>>;
  if (typeof src !== "string" || typeof dest !== "string" || !isObject(body)) return null;
  return { src, dest, body };
}

export const errorBody = (code: ErrorCode, text: string): JsonObject => ({
  type: "error",
  code,
  text,
});

/** Canonical JSON: equal values have equal bytes, because object keys are sorted. */
export const canonicalJson = (value: Json): string =>
  JSON.stringify(value, (_, part: Json) =>
    isObject(part)
      ? Object.fromEntries(Object.entries(part).sort(([a], [b]) => (a < b ? -1 : 1)))
      : part,
  );
