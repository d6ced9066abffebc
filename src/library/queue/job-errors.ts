/**
 * Defines `PermanentError` and `SnoozeError`, and converts whatever a handler throws into the form
 * stored in the job record.
 */
import { describeValue } from "../../base/describe-value.ts";
import {
  checkArgument,
  checkDelay,
  checkFields,
  checkTimestamp,
  delayMsMax,
} from "../arguments.ts";
import { previewJson } from "../json-value.ts";

/** Marks a PermanentError. Unlike `instanceof`, this works across copies of the library. */
const permanent = Symbol.for("rusty-boat.PermanentError");

/**
 * Throw this from a job handler when retrying would be pointless. The job fails immediately,
 * without using its remaining attempts.
 */
export class PermanentError extends Error {
  override readonly name: string = "PermanentError";
  /** @internal */
  get [permanent](): true {
    return true;
  }
}

/** @internal */
export const isPermanent = (thrown: unknown): boolean => read(thrown, permanent) === true;

/** Marks a SnoozeError, and holds the time for which it puts its job back. */
const snooze = Symbol.for("rusty-boat.SnoozeError");

/** When a snoozed job may run again. Set exactly one of the two fields. */
export type SnoozeTime = {
  /** Milliseconds to wait. A negative value counts as 0. */
  readonly delayMs?: number;
  /** The earliest start time on the worker's clock, as a Date or in Unix milliseconds. */
  readonly runAt?: Date | number;
};

/**
 * Throw this from a job handler to run the job again later, for example after an HTTP 429 response.
 * The job becomes "delayed" without using an attempt, and the handler's writes through `tx` are
 * discarded. The error is neither stored nor passed to `onError`.
 */
export class SnoozeError extends Error {
  override readonly name: string = "SnoozeError";
  readonly #time: SnoozeTime;

  /** Creates the error. Throws a BoatError if `time` is invalid. */
  constructor(time: SnoozeTime) {
    super("the job is snoozed");
    const call = "SnoozeError";
    checkFields(time, ["delayMs", "runAt"], call, "`time`");
    const { delayMs, runAt } = time;
    const hasOne = (delayMs === undefined) !== (runAt === undefined);
    checkArgument(hasOne, "pass either `delayMs` or `runAt`", call);
    this.#time =
      runAt === undefined
        ? { delayMs: checkDelay(delayMs!, { call, name: "delayMs" }) }
        : { runAt: checkTimestamp(runAt, { call, name: "runAt" }) };
  }

  /** @internal */
  get [snooze](): SnoozeTime {
    return this.#time;
  }
}

/**
 * @internal Returns the delay that a SnoozeError asks for, or null if `thrown` is any other value.
 * `now` is the current time in Unix milliseconds. A `runAt` often comes from another server, and can
 * be further away than the longest delay.
 */
export function snoozeMsOf(thrown: unknown, now: number): number | null {
  const time = read(thrown, snooze) as SnoozeTime | undefined;
  const delayMs = time?.delayMs ?? Number(time?.runAt) - now;
  return Number.isFinite(delayMs) ? Math.min(Math.max(0, Math.ceil(delayMs)), delayMsMax) : null;
}

/** The error from one failed attempt of a job. */
export type JobError = {
  readonly attempt: number;
  /** When the attempt failed, in Unix milliseconds on the worker's clock. */
  readonly at?: number;
  readonly name: string;
  /**
   * The error message, truncated to 1,000 characters. If the error has no message, this is its
   * name.
   */
  readonly message: string;
  readonly code?: string;
  /** The stack trace, truncated to 4,000 characters. */
  readonly stack?: string;
  /**
   * The stack traces of the error's `cause` chain and of an AggregateError's `errors`, truncated to
   * 4,000 characters in total.
   */
  readonly cause?: string;
};

const messageLengthMax = 1000;
const stackLengthMax = 4000;
const causesMax = 8;
const searchedErrorsMax = 1000;
const errorsLengthMax = 100_000;

/**
 * Reads a property without throwing. A handler can throw any value, even an object whose getters
 * throw.
 */
function read(thrown: unknown, field: string | symbol): unknown {
  try {
    return Object(thrown)[field];
  } catch {
    return undefined;
  }
}

function textOf(thrown: unknown, field: string): string | undefined {
  const value = read(thrown, field);
  return typeof value === "string" && value !== "" ? value : undefined;
}

/**
 * Returns the beginning of the error's stack trace, or undefined if the error message is very long.
 * A stack trace starts with the message, so in that case no frames would be left after truncation.
 */
function stackOf(thrown: unknown): string | undefined {
  if ((textOf(thrown, "message")?.length ?? 0) > errorsLengthMax) return undefined;
  return textOf(thrown, "stack")?.slice(0, 2 * stackLengthMax);
}

/** Returns a placeholder message for a thrown value whose text is empty or cannot be read. */
const kindOf = (thrown: unknown): string =>
  typeof thrown === "object" ? "an object" : describeValue(thrown);

function messageOf(thrown: unknown): string {
  try {
    // Do not call `String` on an array, because it would convert every item, even in a huge array.
    const isList = Array.isArray(thrown) || ArrayBuffer.isView(thrown);
    const text = textOf(thrown, "message") ?? (isList ? previewJson(thrown) : String(thrown));
    const message = text === "[object Object]" ? previewJson(thrown) : text;
    return message.slice(0, stackLengthMax) || kindOf(thrown);
  } catch {
    return kindOf(thrown);
  }
}

function causesOf(thrown: unknown): string[] {
  const found = [thrown];
  for (let at = 0; at < found.length; at++) {
    const errors = read(found[at], "errors");
    const firstErrors = Array.isArray(errors) ? errors.slice(0, searchedErrorsMax) : [];
    for (const cause of [read(found[at], "cause"), ...firstErrors])
      if (cause !== undefined && !found.includes(cause) && found.length <= causesMax)
        found.push(cause);
  }
  return found.slice(1).map((cause) => {
    const message = messageOf(cause);
    const stack = stackOf(cause) ?? "";
    const text = stack.includes(message) ? stack : `${message}\n${stack}`.trim();
    return text.slice(0, Math.max(messageLengthMax, stackLengthMax / (found.length - 1)));
  });
}

/** @internal */
export function describeThrown(thrown: unknown, attempt: number, at: number): JobError {
  const ownCode = textOf(thrown, "code")?.slice(0, 100);
  const stack = stackOf(thrown)?.slice(0, stackLengthMax);
  const cause = causesOf(thrown).join("\ncaused by: ").slice(0, stackLengthMax);
  return {
    attempt,
    at,
    name: textOf(thrown, "name")?.slice(0, 100) ?? "Error",
    message: messageOf(thrown).slice(0, messageLengthMax),
    ...(ownCode === undefined ? {} : { code: ownCode }),
    ...(stack === undefined ? {} : { stack }),
    ...(cause === "" ? {} : { cause }),
  };
}

/**
 * @internal Appends an error to a job's list of errors. If the list gets too large, only the first
 * error and the most recent errors are kept.
 */
export function withError(errors: readonly JobError[] | undefined, error: JobError): JobError[] {
  const all = [...(errors ?? []), error];
  while (all.length > 2 && JSON.stringify(all).length > errorsLengthMax) all.splice(1, 1);
  return all;
}

/** @internal Formats the stack trace and its causes the way a JavaScript runtime prints them. */
export const formatStack = ({ stack = "", cause }: JobError): string =>
  cause === undefined ? stack : `${stack}\ncaused by: ${cause}`;
