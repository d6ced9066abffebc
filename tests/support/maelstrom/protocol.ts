/**
 * The subset of Maelstrom's protocol that a lin-kv node needs. Each line is one JSON object,
 * `{src, dest, body}`, and every body has a `type`. A response echoes its request's `msg_id` as
 * `in_reply_to`. Keys and values can be any JSON value.
 *
 *   request                          response       errors
 *   init   node_id, node_ids         init_ok
 *   read   key                       read_ok value  20 the key does not exist
 *   write  key, value                write_ok
 *   cas    key, from, to             cas_ok         20, 22 the key has a different value
 *
 * Any request can also fail with one of these codes:
 *
 * - 0: the outcome is unknown
 * - 10: not supported
 * - 11: not applied, because no node can currently handle it
 * - 12: malformed
 * - 13: the outcome is unknown after a crash
 * - 14: not applied, and never will be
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
 * Returns whether a request that failed with this code may have been applied, or may be applied
 * later. All other codes mean that the request had no effect.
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

/** Serializes a value with its object keys sorted, so that equal values produce identical bytes. */
export const canonicalJson = (value: Json): string =>
  JSON.stringify(value, (_, part: Json) =>
    isObject(part)
      ? Object.fromEntries(Object.entries(part).sort(([a], [b]) => (a < b ? -1 : 1)))
      : part,
  );
