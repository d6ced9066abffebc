/**
 * The library's error classes. Every error states whether the failed request may have taken effect.
 */

import { withFlags } from "../base/data-flag.ts";
import { describeValue } from "../base/describe-value.ts";
import { forwardCode, type LibraryErrorCode } from "../base/error-codes.ts";
import { isUint48, type Revision } from "../base/ids.ts";
import { hideKeys, toSafeMessage } from "../base/safe-message.ts";
import {
  classifyReply,
  classifyResult,
  errorTable,
  type Failure,
  type FullGroup,
  findFullGroup,
  type RequestFailure,
} from "../client/failure.ts";
import type { NodeReport, RequestResult } from "../client/request.ts";
import type { Operation, Reply } from "../operations/command.ts";
import { type InvalidOperationReason, invalidOperationReasons } from "../operations/validation.ts";

/**
 * Whether a failed request took effect. "no" means that the request did not take effect and never
 * will. "unknown" means that the request may have taken effect or may still do so.
 */
export type Applied = "no" | "unknown";

/**
 * The error codes that the library reports, documented in docs/reference/errors.md. Future releases
 * may add more.
 */
export type ErrorCode = LibraryErrorCode | (string & {});

/**
 * The result of `BoatError.settle`: the final outcome of a request that may or may not have been
 * applied.
 */
export type SettledOutcome = {
  /** Whether the request was applied. If false, it never will be. */
  readonly applied: boolean;
  /** Whether the transaction's conditions held. Present only for a `txn` that was applied. */
  readonly succeeded?: boolean;
};

/** @internal */
export type BoatErrorDetails = {
  readonly code: LibraryErrorCode;
  readonly applied: Applied;
  readonly cause?: unknown;
  readonly settle?: (() => Promise<SettledOutcome>) | undefined;
};

/** The base class of all errors that the library throws. */
export class BoatError extends Error {
  override readonly name: string = "BoatError";
  /** A stable, machine-readable code, such as `condition-failed`, `unreachable` or `lock-lost`. */
  readonly code: ErrorCode;
  /** Whether the request took effect. If this is "unknown", call `settle` to find out. */
  readonly applied: Applied;
  readonly #settle: (() => Promise<SettledOutcome>) | null;

  /** @internal */
  constructor(message: string, { code, applied, cause, settle }: BoatErrorDetails) {
    super(toSafeMessage(message), cause === undefined ? undefined : { cause });
    this.code = code;
    this.applied = applied;
    this.#settle = settle ?? null;
  }

  /**
   * Determines whether the request took effect. If `applied` is "no", this method returns
   * `{ applied: false }` immediately. If `applied` is "unknown", the method asks the cluster. A
   * request that has not been applied yet is canceled in the process, so the answer is final.
   */
  async settle(): Promise<SettledOutcome> {
    if (this.applied === "no") return { applied: false };
    if (this.#settle === null)
      throw new BoatError("this request has no id", { ...this, code: "cannot-settle" });
    return this.#settle();
  }
}

/**
 * Thrown when a conditional write fails because the key does not have the expected revision, or
 * because the key was expected to be absent but exists. Nothing was written.
 */
export class ConditionFailedError extends BoatError {
  override readonly name = "ConditionFailedError";
  /** The key's current revision, or 0 if the key does not exist. */
  readonly revision: number;

  /** @internal */
  constructor(message: string, revision: number) {
    super(message, { code: "condition-failed", applied: "no" });
    this.revision = revision;
  }
}

/** Thrown when a call gets no definite response within its timeout. */
export class TimeoutError extends BoatError {
  override readonly name = "TimeoutError";
}

/** Thrown when the caller's signal is aborted. `cause` holds the signal's reason. */
export class AbortError extends BoatError {
  override readonly name = "AbortError";
}

/**
 * Thrown when a lock is lost. Another client may now hold it, so do not assume that the work done
 * under the lock was exclusive.
 */
export class LockLostError extends BoatError {
  override readonly name = "LockLostError";
}

/**
 * The progress that `addMany` made before it failed. `sentCount` is the number of jobs in the
 * failed commit.
 */
type AddedSoFar = Pick<AddManyError, "ids" | "doneCount"> & { readonly sentCount: number };

/**
 * Thrown when one of the commits of `addMany` fails. The error has the same code as its `cause`. If
 * the cause is a TimeoutError or an AbortError, this error also passes `instanceof` for that class.
 *
 * To resume, await `settle()` and then add `jobs.slice(error.doneCount)`.
 */
export class AddManyError extends BoatError {
  override readonly name = "AddManyError";
  /** The IDs of all jobs passed to `addMany`, in the same order. */
  declare readonly ids: readonly string[];
  /**
   * The number of jobs that were either added or skipped as duplicates. These are always the first
   * jobs in the list.
   */
  doneCount: number;
  /**
   * The number of jobs whose outcome is unknown. These jobs directly follow the first `doneCount`
   * jobs in the list. They were sent in one commit, so either all or none of them were added.
   * `settle` determines the outcome, updates `doneCount`, and sets this field to 0.
   */
  unknownCount: number;

  /** @internal */
  constructor(cause: BoatError, { ids, doneCount, sentCount }: AddedSoFar) {
    const unknownCount = cause.applied === "unknown" ? sentCount : 0;
    const unknown = unknownCount === 0 ? "" : `, and possibly the next ${unknownCount}`;
    const account = `the first ${doneCount} of ${ids.length} jobs were added${unknown}`;
    const settle = async (): Promise<SettledOutcome> => {
      if (this.unknownCount > 0 && (await cause.settle()).applied)
        this.doneCount = doneCount + sentCount;
      this.unknownCount = 0;
      return { applied: this.doneCount > 0 };
    };
    const applied = doneCount + unknownCount === 0 ? "no" : "unknown";
    super(`addMany: ${account}: ${cause.message}`, {
      code: forwardCode(cause.code),
      applied,
      cause,
      settle,
    });
    this.doneCount = doneCount;
    this.unknownCount = unknownCount;
    // `ids` is non-enumerable so that logging the error does not print up to 100,000 IDs.
    Object.defineProperty(this, "ids", { value: ids });
    Object.defineProperty(this, markOf(cause.name), { value: true });
  }
}

const markOf = (className: string): symbol => Symbol.for(`rusty-boat.${className}`);

// A bundle can contain several copies of the library, and code that imports one copy may use a
// client created by another copy. To make `instanceof` work across copies, the error classes check
// for a global symbol that all copies share.
const classes = {
  BoatError,
  ConditionFailedError,
  TimeoutError,
  AbortError,
  LockLostError,
  AddManyError,
};
for (const [name, errorClass] of Object.entries(classes)) {
  const mark = markOf(name);
  Object.defineProperty(errorClass.prototype, mark, { value: true });
  Object.defineProperty(errorClass, Symbol.hasInstance, {
    value(this: unknown, value: unknown): boolean {
      // Application-defined subclasses inherit this method, so fall back to the standard
      // `instanceof` check for them.
      if (this !== errorClass) return Function.prototype[Symbol.hasInstance].call(this, value);
      return typeof value === "object" && value !== null && mark in value;
    },
  });
}

/**
 * @internal Creates the error that `Entry.json` throws. The error is a real SyntaxError, because
 * applications expect the same type that `JSON.parse` throws. The error also has the members of a
 * BoatError and passes `instanceof BoatError`.
 */
export const notJsonError = (message: string): SyntaxError =>
  Object.defineProperties(
    Object.assign(new SyntaxError(toSafeMessage(message)), {
      code: "invalid-value",
      applied: "no",
    }),
    {
      [markOf("BoatError")]: { value: true },
      settle: { value: async (): Promise<SettledOutcome> => ({ applied: false }) },
    },
  );

/**
 * @internal Creates the error for a call on a closed client. `closed` is the signal that aborts
 * when the client closes. If the client was closed because its embedded node failed, the error
 * reports that failure instead.
 */
export function closedError(closed?: AbortSignal, applied: Applied = "no"): BoatError {
  if (!(closed?.reason instanceof BoatError))
    return new BoatError("the client is closed", { code: "closed", applied });
  const { message, code, cause } = closed.reason;
  return new BoatError(message, { code: forwardCode(code), applied, cause });
}

/** @internal Returns the class for an error that stands for this error of a request. */
export const errorClassOf = (error: BoatError): typeof BoatError =>
  [TimeoutError, AbortError].find((one) => error instanceof one) ?? BoatError;

/**
 * @internal Returns an equal error for another of the calls that have shared a failed request. The
 * copy has the class of a request's error, and settles the same request.
 */
export function copyError(error: unknown): unknown {
  if (!(error instanceof BoatError)) return error;
  const ErrorClass = errorClassOf(error);
  const { message, code, applied, cause } = error;
  const settle = (): Promise<SettledOutcome> => error.settle();
  return new ErrorClass(message, { code: forwardCode(code), applied, cause, settle });
}

const quotedLengthMax = 200;

/** @internal Truncates a caller-supplied string for use in an error message. */
export function shorten(text: string): string {
  if (text.length <= quotedLengthMax) return text;
  // Redact secrets before truncating, because a truncated secret would no longer be detected.
  const start = hideKeys(text.slice(0, 10 * quotedLengthMax));
  return `${start.slice(0, quotedLengthMax).toWellFormed()}…`;
}

/** @internal */
export const quote = (text: string): string => JSON.stringify(shorten(text));

/** @internal */
export const conditionFailedError = (key: string, revision: number): ConditionFailedError =>
  new ConditionFailedError(
    revision === 0
      ? `"${shorten(key)}" does not exist`
      : `"${shorten(key)}" has revision ${revision}`,
    revision,
  );

/** @internal */
export const invalidOperationError = (code: InvalidOperationReason): BoatError =>
  new BoatError(invalidOperationReasons[code], { code: forwardCode(code), applied: "no" });

/** @internal Returns the number as a revision, or throws a BoatError if it is out of range. */
export function toRevision(number: number): Revision {
  if (!isUint48(number)) {
    const message = `a revision must be an integer from 0 to 2^48 - 1, not ${describeValue(number)}`;
    throw new BoatError(message, { code: "number-out-of-range", applied: "no" });
  }
  return number;
}

const withAdvice = ({ reason, advice }: Failure): string =>
  advice === undefined ? reason : `${reason}: ${advice}`;

/**
 * @internal Creates the error for a failure reply from the cluster. Such a reply means that the
 * request had no effect.
 */
export function replyError(reply: Reply, operation?: Operation): BoatError {
  const failure = classifyReply(reply, operation);
  const error = new BoatError(withAdvice(failure), { code: failure.library, applied: "no" });
  const fullGroup = findFullGroup(reply, operation);
  if (fullGroup !== null) fullGroups.set(error, fullGroup);
  return error;
}

const fullGroups = new WeakMap<BoatError, FullGroup>();

/** @internal Returns the group of a "group-full" error that `replyError` has created. */
export const fullGroupOf = (error: unknown): FullGroup | undefined =>
  error instanceof BoatError ? fullGroups.get(error) : undefined;

/** @internal */
export const fullGroupError = (reason: string): BoatError =>
  new BoatError(withAdvice({ ...errorTable["group-full"], reason }), {
    code: "group-full",
    applied: "no",
  });

/**
 * @internal The maximum number of attempts for a call that retries after a concurrent write.
 * Without a limit, a fast writer could keep the call retrying forever.
 */
export const racesMax = 20;

/**
 * @internal Creates the `conflict` error for a call whose attempts all failed because of concurrent
 * changes. `cause` describes the recurring conflict.
 */
export const racesLostError = (
  call: string,
  attempts: number,
  { cause, advice }: Readonly<Record<"cause" | "advice", string>>,
): BoatError =>
  new BoatError(`${call}: ${cause} (attempts: ${attempts}): ${advice}`, {
    code: "conflict",
    applied: "no",
  });

/**
 * @internal Returns the text that is appended to an error if no node responded, given what the
 * client has observed of each node.
 */
export type Hint = (nodes: readonly NodeReport[]) => string;

/** @internal */
export const noHint: Hint = () => "";

/** @internal Creates the error for a rejected request. */
export function rejectionError(
  { reason, nodes }: Pick<Extract<RequestResult, { kind: "rejected" }>, "reason" | "nodes">,
  hint: Hint = noHint,
  clusterFlags: readonly string[] = [],
): BoatError {
  const failure = classifyResult({ kind: "rejected", reason, nodes });
  return requestError(withClusterFlags(failure, clusterFlags), { hint: hint(nodes) });
}

/** @internal Completes the CLI commands that a failure's advice suggests. */
export function withClusterFlags(
  failure: RequestFailure,
  flags: readonly string[],
): RequestFailure {
  if (failure.advice === undefined) return failure;
  return { ...failure, advice: withFlags(failure.advice, flags) };
}

/** The text that precedes the reason in an error message, by kind of failure. */
const headings: Partial<Record<RequestFailure["kind"], string>> = {
  unreachable: "no node answered: ",
  "no-quorum": "too few nodes answered: ",
  "outcome-unknown": "no response; the request may have been applied: ",
};

/** @internal */
export function requestError(
  failure: RequestFailure,
  { hint, settle }: { readonly hint: string } & Pick<BoatErrorDetails, "settle">,
): BoatError {
  const { kind, library: code, applied } = failure;
  const message = `${headings[kind] ?? ""}${withAdvice(failure)}${kind === "unreachable" ? hint : ""}`;
  // A refused connection is not a timeout, but existing applications may rely on catching it as a
  // TimeoutError.
  const ErrorClass = failure.isTimeout || kind === "refused" ? TimeoutError : BoatError;
  return new ErrorClass(message, { code, applied, settle });
}

/** @internal */
export const hasCode = (error: unknown, ...codes: readonly LibraryErrorCode[]): boolean =>
  error instanceof BoatError && codes.includes(forwardCode(error.code));
