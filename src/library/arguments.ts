/**
 * Checks of arguments, for mistakes that the types do not prevent, or not in JavaScript. They run before anything is sent.
 * `call` is the name of the function that the user called: "put: `ttlMs` must be a number".
 */
import { isSignal } from "./abort.ts";
import { BoatError } from "./errors.ts";

/** @internal */
export const argumentError = (rule: string, call?: string, code = "invalid-argument"): BoatError =>
  new BoatError(call === undefined ? rule : `${call}: ${rule}`, { code, applied: "no" });

/** @internal */
export function checkArgument(isValid: boolean, rule: string, call?: string): asserts isValid {
  if (!isValid) throw argumentError(rule, call);
}

/** @internal Throws a BoatError unless the value is an object with no other fields than these. Such a field would be ignored. */
export function checkFields(value: object, fields: readonly string[], call?: string): void {
  const isObject = typeof value === "object" && value !== null && !Array.isArray(value);
  const unknown = isObject ? Object.keys(value).find((field) => !fields.includes(field)) : null;
  if (unknown === undefined) return;
  const rule = `the argument must be an object with no other fields than: ${fields.join(", ")}`;
  throw argumentError(unknown === null ? rule : `\`${unknown}\` is unknown; ${rule}`, call);
}

/** A negative time has passed, as in `deadline - Date.now()`. */
const isTime = (ms: number): boolean => typeof ms === "number" && !Number.isNaN(ms);

/** @internal Throws a BoatError if a time limit or the signal cannot be used. A limit of NaN would never end. */
export function checkLimits(
  options: {
    readonly timeoutMs?: number;
    readonly waitMs?: number;
    readonly signal?: AbortSignal;
  },
  call?: string,
): void {
  const { timeoutMs = 0, waitMs = 0, signal } = options;
  checkArgument(isTime(timeoutMs), "`timeoutMs` must be a number", call);
  checkArgument(isTime(waitMs), "`waitMs` must be a number", call);
  checkArgument(signal === undefined || isSignal(signal), "`signal` must be an AbortSignal", call);
}
