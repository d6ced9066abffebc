/**
 * Checks of arguments, for mistakes that the types do not prevent, or not in JavaScript. They run before anything is sent.
 * `call` is the name of the function that the user called: "put: `ttlMs` must be a number".
 */

import { formatDuration } from "../base/duration.ts";
import { isUint48, type Revision } from "../base/ids.ts";
import { storeLimits } from "../store/operations/command.ts";
import { isValidIncrement, isValidTtl } from "../store/operations/validation.ts";
import { isSignal } from "./abort.ts";
import { BoatError, shorten } from "./errors.ts";
import { warnOnce } from "./recipes/warnings.ts";

/** @internal An argument or one of its fields, as errors name it. */
export type Argument = { readonly call: string; readonly name: string };

/** @internal */
export const argumentError = (rule: string, call?: string, code = "invalid-argument"): BoatError =>
  new BoatError(call === undefined ? rule : `${call}: ${rule}`, { code, applied: "no" });

/** @internal */
export function checkArgument(isValid: boolean, rule: string, call?: string): asserts isValid {
  if (!isValid) throw argumentError(rule, call);
}

/** @internal Throws a BoatError unless the value is an object with no other fields than these. Such a field would be ignored. */
export function checkFields(
  value: object,
  fields: readonly string[],
  call?: string,
  what = "the argument",
): void {
  const given = fieldsOf(value);
  const unknown = given === null ? null : given.find((field) => !fields.includes(field));
  if (unknown === undefined) return;
  const rule = `${what} must be an object with no other fields than: ${fields.join(", ")}`;
  if (given === null && isIgnorable(value)) {
    const text = `the ${tagOf(value)} is ignored: ${rule}`;
    return warnOnce("ignored-argument", call === undefined ? text : `${call}: ${text}`);
  }
  throw argumentError(
    unknown === null ? rule : `\`${shorten(unknown)}\` is unknown; ${rule}`,
    call,
  );
}

/**
 * Whether a call gives the right result without this object, as `get(key, signal)` does. A Date, a
 * Map or a Promise stands for options that would be lost.
 */
function isIgnorable(value: unknown): boolean {
  if (typeof value !== "object" || value === null) return false;
  if (Array.isArray(value) || ArrayBuffer.isView(value)) return false;
  return !["Date", "Map", "Promise"].includes(tagOf(value));
}

/** @internal Returns null for what has no fields of its own: a Date, a Buffer, a signal. */
export function fieldsOf(value: unknown): string[] | null {
  if (typeof value !== "object" || value === null) return null;
  if (Array.isArray(value) || ArrayBuffer.isView(value)) return null;
  const fields = Object.keys(value);
  if (fields.length > 0 || Object.getPrototypeOf(value) === Object.prototype) return fields;
  return tagOf(value) === "Object" ? fields : null;
}

/** @internal */
export const tagOf = (value: unknown): string => Object.prototype.toString.call(value).slice(8, -1);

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

/** @internal */
export function checkOptions(
  options: Parameters<typeof checkLimits>[0],
  fields: readonly string[],
  call: string,
): void {
  checkFields(options, fields, call, "the options");
  checkLimits(options, call);
}

/** @internal "put: `ttlMs` must be …, not "5s"". */
export const fieldError = ({ call, name }: Argument, rule: string, code?: string): BoatError =>
  argumentError(`\`${name}\` must be ${rule}`, call, code);

/** @internal A short form of a wrong value. */
export function describeValue(value: unknown): string {
  if (typeof value === "string") return value.length > 20 ? "a string" : JSON.stringify(value);
  if (typeof value === "object" && value !== null) return "an object";
  return ["function", "bigint", "symbol"].includes(typeof value) ? `a ${typeof value}` : `${value}`;
}

/** @internal */
export function checkFlag(flag: unknown, argument: Argument): boolean | undefined {
  if (flag === undefined || typeof flag === "boolean") return flag;
  throw fieldError(argument, `true or false, not ${describeValue(flag)}`);
}

/** @internal A limit on a number of items. Default: `max`. */
export function checkCount(
  count: number | undefined,
  argument: Argument,
  max = Number.POSITIVE_INFINITY,
): number {
  if (count === undefined || count === max) return max;
  if (Number.isInteger(count) && count >= 1 && count <= max) return count;
  const range = Number.isFinite(max) ? `from 1 to ${max}` : "from 1";
  throw fieldError(argument, `an integer ${range}, not ${describeValue(count)}`);
}

/** @internal */
export function checkRevision(revision: number, argument: Argument): Revision {
  // The encoding has no -0.
  if (isUint48(revision)) return (revision + 0) as Revision;
  const rule = `a revision, an integer from 0 to 2^48 - 1, not ${describeValue(revision)}`;
  throw fieldError(argument, rule, "number-out-of-range");
}

/** @internal Rounded up, as for a time with jitter. */
export function checkTtl(ttlMs: number | undefined, argument: Argument): number | undefined {
  if (ttlMs === undefined) return ttlMs;
  if (typeof ttlMs === "number" && isValidTtl(Math.ceil(ttlMs))) return Math.ceil(ttlMs);
  const { leaseMsMin, leaseMsMax } = storeLimits;
  const rule = `milliseconds from ${formatDuration(leaseMsMin)} to ${formatDuration(leaseMsMax)}, not ${describeValue(ttlMs)}`;
  throw fieldError(argument, rule, "ttl-out-of-range");
}

/** @internal Rounded up, as for `date - Date.now()` or a delay with jitter. A negative time has passed. */
export function checkDelay(ms: number, argument: Argument): number {
  const msMax = 100 * 365 * 24 * 60 * 60 * 1000;
  if (typeof ms === "number" && ms <= msMax) return Math.max(0, Math.ceil(ms));
  throw fieldError(argument, `milliseconds, at most 100 years, not ${describeValue(ms)}`);
}

/** @internal Returns Unix milliseconds. A number of seconds is a moment in January 1970, so such a one is refused. */
export function checkMoment(moment: Date | number, argument: Argument): number {
  const ms = moment instanceof Date ? moment.getTime() : moment;
  if (typeof ms === "number" && ms >= 1e11 && ms < Date.UTC(4000, 0)) return Math.ceil(ms);
  const rule = "a Date or milliseconds like those of Date.now(), from 1974 to 3999";
  throw fieldError(argument, `${rule}, not ${describeValue(ms)}`);
}

/** @internal */
export function checkIncrement(by: number, argument: Argument): number {
  if (isValidIncrement(by)) return by + 0;
  const { incrementMax } = storeLimits;
  const rule = `an integer from -${incrementMax} to ${incrementMax}, not ${describeValue(by)}`;
  throw fieldError(argument, rule, "count-out-of-range");
}
