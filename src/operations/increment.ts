/**
 * Parses and formats the integer values that `incr` operates on. The integers are stored as decimal
 * text, such as `-7`, `0` or `42`. Each integer from -(2^53 - 1) to 2^53 - 1 has exactly one valid
 * form, so `007`, `+7`, `-0` and `7 ` are rejected. Integers outside this range are not allowed,
 * because JSON parsers would round such numbers.
 */
import { assert } from "../base/assert.ts";
import { encodeUtf8 } from "../base/bytes.ts";
import { incrementExpiryLevel } from "../machine/feature-level.ts";
import { isCounterKey } from "./counter-keys.ts";

export type IncrementResult =
  | { readonly kind: "incremented"; readonly value: number }
  | { readonly kind: "refused"; readonly reason: IncrementError };

export const incrementErrors = ["not-an-integer", "out-of-range"] as const;
export type IncrementError = (typeof incrementErrors)[number];

/** Adds `by` to a stored integer. A missing value (null) is treated as 0. */
export function incrementValue(value: Uint8Array | null, by: number): IncrementResult {
  const current = value === null ? 0 : parseInteger(value);
  if (current === null) return { kind: "refused", reason: "not-an-integer" };
  const sum = current + by;
  if (!Number.isSafeInteger(sum)) return { kind: "refused", reason: "out-of-range" };
  return { kind: "incremented", value: sum };
}

/**
 * Returns whether an increment gives its expiry to this key if the key exists with neither an expiry
 * nor a lease. A limiter's counter without a TTL is a permanent count or block, and stays one.
 */
export const expiresOnIncrement = (key: string, level: number): boolean =>
  level >= incrementExpiryLevel && !isCounterKey(key);

const integerPattern = /^(?:0|-?[1-9]\d{0,15})$/;
const digitsMax = 17;

function parseInteger(value: Uint8Array): number | null {
  if (value.length === 0 || value.length > digitsMax) return null;
  const text = String.fromCharCode(...value);
  if (!integerPattern.test(text)) return null;
  const number = Number(text);
  return Number.isSafeInteger(number) ? number : null;
}

export function encodeInteger(value: number): Uint8Array {
  assert(Number.isSafeInteger(value), "a stored integer is exact");
  return encodeUtf8(String(value));
}
