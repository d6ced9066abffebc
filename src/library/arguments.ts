/**
 * Validates arguments before anything is sent. The checks catch mistakes that the types cannot
 * prevent, and mistakes by JavaScript callers.
 *
 * Throughout this file, `call` is the name of the function that the user called. Each error message
 * begins with that name, as in "put: `ttlMs` must be a number".
 */

import { describeValue } from "../base/describe-value.ts";
import { formatDuration } from "../base/duration.ts";
import type { LibraryErrorCode } from "../base/error-codes.ts";
import { isUint48, type Revision } from "../base/ids.ts";
import { storeLimits } from "../operations/command.ts";
import { isValidIncrement, isValidTtl } from "../operations/validation.ts";
import { isSignal } from "./abort.ts";
import { BoatError, shorten } from "./errors.ts";
import { decisionOf } from "./missing-values.ts";

/** @internal Identifies an argument, or one of its fields, in error messages. */
export type Argument = { readonly call: string; readonly name: string };

/** @internal */
export const argumentError = (
  rule: string,
  call?: string,
  code: LibraryErrorCode = "invalid-argument",
): BoatError =>
  new BoatError(call === undefined ? rule : `${call}: ${rule}`, { code, applied: "no" });

/** @internal */
export function checkArgument(isValid: boolean, rule: string, call?: string): asserts isValid {
  if (!isValid) throw argumentError(rule, call);
}

/** @internal Like `checkArgument`, but the error also describes the value that was received. */
export function checkValue(
  value: unknown,
  isValid: boolean,
  rule: string,
  call?: string,
): asserts isValid {
  if (!isValid) throw argumentError(`${rule}, not ${describeValue(value)}`, call);
}

/** @internal Maps another library's options to what the caller should use instead. */
export type Replacements = Readonly<Record<string, string>>;

const noReplacements: Replacements = {};

/**
 * @internal Throws a BoatError unless the value is an object with only the listed fields. Without
 * this check, an unknown field, or a signal in place of the options, would be silently ignored.
 * It also calls `checkMissingValues`.
 */
export function checkFields(
  value: object,
  fields: readonly string[],
  call?: string,
  what = "the argument",
  replacements: Replacements = noReplacements,
): void {
  const given = fieldsOf(value);
  const unknown = given === null ? null : given.find((field) => !fields.includes(field));
  if (unknown === undefined) {
    // The fields of a class's instance can be getters, which `given` lacks.
    const isPlain = Object.getPrototypeOf(value) === Object.prototype;
    return checkMissingValues(value, isPlain ? given! : fields, call, what);
  }
  const rule = `${what} must be an object with only these fields: ${fields.join(", ")}`;
  if (unknown === null) throw argumentError(`${rule}; received ${describeValue(value)}`, call);
  const advice = Object.hasOwn(replacements, unknown) ? `use ${replacements[unknown]}` : rule;
  throw argumentError(`\`${shorten(unknown)}\` is unknown; ${advice}`, call);
}

const isMissing = (value: unknown): boolean => value === undefined || value === null;

/**
 * @internal Throws a BoatError if one of the fields is `undefined` or null, and omitting it would
 * widen the call. `what` is as in `checkFields`. `scope` selects the exceptions in
 * missing-values.ts, and is the call by default.
 */
export function checkMissingValues(
  options: object,
  fields: readonly string[],
  call?: string,
  what = "",
  scope?: string,
): void {
  const values = options as Readonly<Record<string, unknown>>;
  for (const name of fields) {
    if (!isMissing(values[name]) || !(name in values)) continue;
    // `call` can continue with a position, as in "addMany: jobs[0]".
    const decision = decisionOf(name, scope ?? call?.split(":")[0]);
    if (typeof decision !== "object") continue;
    if (decision.unless !== undefined && !isMissing(values[decision.unless])) continue;
    const path = what.startsWith("`") ? `${what.slice(1, -1)}.${name}` : name;
    throw argumentError(`\`${path}\` is ${values[name]}; ${decision.advice}`, call);
  }
}

/**
 * @internal Returns the field names of an options object, or null if the value is something else,
 * such as a Date, a Buffer or a signal.
 */
export function fieldsOf(value: unknown): string[] | null {
  if (typeof value !== "object" || value === null) return null;
  if (Array.isArray(value) || ArrayBuffer.isView(value)) return null;
  const fields = Object.keys(value);
  if (fields.length > 0 || Object.getPrototypeOf(value) === Object.prototype) return fields;
  return tagOf(value) === "Object" ? fields : null;
}

/** @internal */
export const tagOf = (value: unknown): string => Object.prototype.toString.call(value).slice(8, -1);

/**
 * Accepts any number except NaN. A negative duration, as `deadline - Date.now()` can produce,
 * counts as already elapsed.
 */
const isTime = (ms: number): boolean => typeof ms === "number" && !Number.isNaN(ms);

/**
 * @internal Throws a BoatError if `timeoutMs`, `waitMs` or `signal` is invalid. A timeout of NaN
 * would never expire.
 */
export function checkLimits(
  options: {
    readonly timeoutMs?: number;
    readonly waitMs?: number;
    readonly signal?: AbortSignal;
  },
  call?: string,
): void {
  const { timeoutMs = 0, waitMs = 0, signal } = options;
  checkValue(timeoutMs, isTime(timeoutMs), "`timeoutMs` must be a number", call);
  checkValue(waitMs, isTime(waitMs), "`waitMs` must be a number", call);
  checkValue(
    signal,
    signal === undefined || isSignal(signal),
    "`signal` must be an AbortSignal",
    call,
  );
}

/** @internal */
export function checkOptions(
  options: Parameters<typeof checkLimits>[0],
  fields: readonly string[],
  call: string,
  replacements?: Replacements,
): void {
  checkFields(options, fields, call, "the options", replacements);
  checkLimits(options, call);
}

/** @internal Creates an error with a message such as "put: `ttlMs` must be …, not "5s"". */
export const fieldError = (
  { call, name }: Argument,
  rule: string,
  code?: LibraryErrorCode,
): BoatError => argumentError(`\`${name}\` must be ${rule}`, call, code);

/** @internal Creates the error for a required field that was not passed. */
export const missingError = ({ call, name }: Argument, code?: LibraryErrorCode): BoatError =>
  argumentError(`\`${name}\` is required`, call, code);

/** @internal Creates the error for a string whose length in UTF-8 exceeds the limit in `rule`. */
export const tooLongError = (argument: Argument, rule: string, text: string): BoatError =>
  fieldError(argument, `${rule}; received ${describeValue(text)}`, "key-too-long");

/** @internal */
export function checkFlag(flag: unknown, argument: Argument): boolean | undefined {
  if (flag === undefined || typeof flag === "boolean") return flag;
  throw fieldError(argument, `true or false, not ${describeValue(flag)}`);
}

/**
 * @internal Validates and returns a limit on the number of items. Returns `max` if `count` is
 * undefined.
 */
export function checkCount(
  count: number | undefined,
  argument: Argument,
  max = Number.POSITIVE_INFINITY,
): number {
  if (count === undefined || count === max) return max;
  if (Number.isInteger(count) && count >= 1 && count <= max) return count;
  const range = Number.isFinite(max) ? `from 1 to ${max}` : "of at least 1";
  throw fieldError(argument, `an integer ${range}, not ${describeValue(count)}`);
}

/** @internal */
export function checkRevision(revision: number, argument: Argument): Revision {
  // Adding 0 turns -0 into 0, because the wire encoding cannot represent -0.
  if (isUint48(revision)) return (revision + 0) as Revision;
  const rule = `a revision (an integer from 0 to 2^48 - 1), not ${describeValue(revision)}`;
  throw fieldError(argument, rule, "number-out-of-range");
}

/**
 * @internal Validates a TTL and rounds it up to whole milliseconds. Fractions are common when
 * callers add jitter.
 */
export function checkTtl(ttlMs: number | undefined, argument: Argument): number | undefined {
  if (ttlMs === undefined) return ttlMs;
  if (typeof ttlMs === "number" && isValidTtl(Math.ceil(ttlMs))) return Math.ceil(ttlMs);
  const { leaseMsMin, leaseMsMax } = storeLimits;
  const rule = `a duration in milliseconds from ${formatDuration(leaseMsMin)} to ${formatDuration(leaseMsMax)}, not ${describeValue(ttlMs)}`;
  throw fieldError(argument, rule, "ttl-out-of-range");
}

/** @internal */
export const delayMsMax = 100 * 365 * 24 * 60 * 60 * 1000;

/**
 * @internal Validates a delay and rounds it up to whole milliseconds. Fractions are common, since
 * callers often compute a delay or add jitter. A negative delay, which `date - Date.now()` can
 * produce, becomes 0.
 */
export function checkDelay(ms: number, argument: Argument): number {
  if (typeof ms === "number" && ms <= delayMsMax) return Math.max(0, Math.ceil(ms));
  throw fieldError(
    argument,
    `a duration in milliseconds of at most 100 years, not ${describeValue(ms)}`,
  );
}

/**
 * @internal Validates a timestamp and returns it in Unix milliseconds. A timestamp given in seconds
 * by mistake would fall in January 1970, so this function rejects implausibly early times.
 */
export function checkTimestamp(moment: Date | number, argument: Argument): number {
  const ms = moment instanceof Date ? moment.getTime() : moment;
  if (typeof ms === "number" && ms >= 1e11 && ms < Date.UTC(4000, 0)) return Math.ceil(ms);
  const rule = "a Date or a Unix timestamp in milliseconds, between the years 1974 and 3999";
  throw fieldError(argument, `${rule}, not ${describeValue(ms)}`);
}

/** @internal */
export function checkIncrement(by: number | undefined, argument: Argument): number {
  if (by !== undefined && isValidIncrement(by)) return by + 0;
  checkMissingValues({ by }, ["by"], argument.call);
  const { incrementMax } = storeLimits;
  const rule = `an integer from -${incrementMax} to ${incrementMax}, not ${describeValue(by)}`;
  throw fieldError(argument, rule, "count-out-of-range");
}
