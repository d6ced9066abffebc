/** Errors of the library. Each one says whether the request took effect. */
import { isUint48, type Revision } from "../base/ids.ts";
import { hideKeys, toSafeMessage } from "../base/safe-message.ts";
import {
  classifyReply,
  classifyResult,
  type Failure,
  type RequestFailure,
} from "../client/failure.ts";
import type { RequestResult } from "../client/request.ts";
import type { Operation, Reply } from "../store/operations/command.ts";
import {
  type InvalidOperationReason,
  invalidOperationReasons,
} from "../store/operations/validation.ts";

/** Whether the failed request took effect. "unknown": it may have, or may still. */
export type Applied = "no" | "unknown";

/** The codes of docs/reference/errors.md that the library gives. Later releases can add others. */
export type ErrorCode =
  | "aborted"
  | "absent"
  | "bad-cluster-file"
  | "bad-secret"
  | "busy"
  | "cannot-settle"
  | "closed"
  | "compacted"
  | "condition-failed"
  | "conflict"
  | "count-out-of-range"
  | "done"
  | "group-full"
  | "invalid-access"
  | "invalid-address"
  | "invalid-argument"
  | "invalid-limit"
  | "invalid-queue-step"
  | "invalid-value"
  | "job-cancelled"
  | "job-failed"
  | "job-lost"
  | "job-pending"
  | "job-suspect"
  | "job-timeout"
  | "job-unknown"
  | "key-empty"
  | "key-exists"
  | "key-too-long"
  | "lease-limit"
  | "lease-lost"
  | "lease-unknown"
  | "level-too-low"
  | "limit-out-of-range"
  | "lock-lost"
  | "name-empty"
  | "no-answer"
  | "no-leader"
  | "no-such-key"
  | "no-such-lease"
  | "no-websocket"
  | "not-acquired"
  | "not-an-integer"
  | "not-in-transaction"
  | "not-permitted"
  | "number-out-of-range"
  | "out-of-range"
  | "outcome-unknown"
  | "range-too-large"
  | "refused"
  | "replaced"
  | "reply-too-large"
  | "request-too-large"
  | "result-not-kept"
  | "revision-unavailable"
  | "secret-exposed"
  | "secret-unreadable"
  | "store-full"
  | "too-many-named-keys"
  | "too-many-watches"
  | "transaction-too-large"
  | "ttl-out-of-range"
  | "unknown-host"
  | "unreachable"
  | "value-not-json"
  | "value-too-long"
  | "wrong-secret"
  // Of an embedded node.
  | "backup-damaged"
  | "backup-of-other-store"
  | "backup-target-failed"
  | "backup-too-new"
  | "cannot-listen"
  | "conversion-required"
  | "disk-failed"
  | "disk-full"
  | "folder-locked"
  | "folder-lost"
  | "folder-unusable"
  | "join-refused"
  | "journal-copied"
  | "journal-rolled-back"
  | "journal-unrepairable"
  | "listen-required"
  | "local-address"
  | "log-damaged"
  | "log-incompatible"
  | "node-failed"
  | "not-a-peer"
  | "peers-mismatch"
  | "permission"
  | "port-taken"
  | "release-too-old"
  | "secret-required"
  | "several-stores"
  | "snapshot-damaged"
  | "snapshot-incompatible"
  | "store-diverged"
  | "wrong-folder"
  | "wrong-id"
  | (string & {});

/** What happened to a request whose outcome was unknown. */
export type SettledOutcome = {
  /** If it was not applied, it never will be. */
  readonly applied: boolean;
  /** For a `txn` that was applied: whether its conditions held. */
  readonly succeeded?: boolean;
};

/** @internal */
export type BoatErrorDetails = {
  readonly code: string;
  readonly applied: Applied;
  readonly cause?: unknown;
  readonly settle?: (() => Promise<SettledOutcome>) | undefined;
};

/** Every error of the library is a BoatError. */
export class BoatError extends Error {
  override readonly name: string = "BoatError";
  /** Stable, for programs: `condition-failed`, `unreachable`, `lock-lost`. */
  readonly code: ErrorCode;
  /** Whether the request took effect. */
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
   * If `applied` is "unknown": asks the cluster whether the request took effect. If it did not, it is cancelled, so the
   * answer is final. Otherwise returns what is known.
   */
  async settle(): Promise<SettledOutcome> {
    if (this.applied === "no") return { applied: false };
    if (this.#settle === null)
      throw new BoatError("this request has no id", { ...this, code: "cannot-settle" });
    return this.#settle();
  }
}

/** The key does not have the required revision, or it exists although it must not. Nothing was written. */
export class ConditionFailedError extends BoatError {
  override readonly name = "ConditionFailedError";
  /** The current revision of the key; 0 if it does not exist. */
  readonly revision: number;

  /** @internal */
  constructor(message: string, revision: number) {
    super(message, { code: "condition-failed", applied: "no" });
    this.revision = revision;
  }
}

/** No conclusive response within the timeout. */
export class TimeoutError extends BoatError {
  override readonly name = "TimeoutError";
}

/** The caller's signal was aborted. Its reason is the `cause`. */
export class AbortError extends BoatError {
  override readonly name = "AbortError";
}

/** The lock could not be kept. Another client may hold it, so the work under it must not be relied on. */
export class LockLostError extends BoatError {
  override readonly name = "LockLostError";
}

/** `sentCount`: the jobs of the commit that has failed. */
type AddedSoFar = Pick<AddManyError, "ids" | "doneCount"> & { readonly sentCount: number };

/**
 * A commit of `addMany` has failed. The error has the code of its `cause`, and is a TimeoutError
 * or an AbortError if that is one. After `settle`, `jobs.slice(error.doneCount)` remain to be added.
 */
export class AddManyError extends BoatError {
  override readonly name = "AddManyError";
  /** The ids of all jobs of the call, in their order. */
  declare readonly ids: readonly string[];
  /** The first jobs, which are added, or whose ids the queue knew. */
  doneCount: number;
  /** The jobs after those, which are all added or all not. `settle` finds out, and makes this 0. */
  unknownCount: number;

  /** @internal */
  constructor(cause: BoatError, { ids, doneCount, sentCount }: AddedSoFar) {
    const unknownCount = cause.applied === "unknown" ? sentCount : 0;
    const unknown = unknownCount === 0 ? "" : `, and perhaps the next ${unknownCount}`;
    const account = `the first ${doneCount} of ${ids.length} jobs are added${unknown}`;
    const settle = async (): Promise<SettledOutcome> => {
      if (this.unknownCount > 0 && (await cause.settle()).applied)
        this.doneCount = doneCount + sentCount;
      this.unknownCount = 0;
      return { applied: this.doneCount > 0 };
    };
    const applied = doneCount + unknownCount === 0 ? "no" : "unknown";
    super(`addMany: ${account}: ${cause.message}`, { code: cause.code, applied, cause, settle });
    this.doneCount = doneCount;
    this.unknownCount = unknownCount;
    // Not enumerable, so that a log does not print 100,000 ids.
    Object.defineProperty(this, "ids", { value: ids });
    Object.defineProperty(this, markOf(cause.name), { value: true });
  }
}

const markOf = (className: string): symbol => Symbol.for(`rusty-boat.${className}`);

// Bundlers make copies of the library, and a client of one copy can be used in another. So
// `instanceof` tests for a mark that all copies know.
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
      // A subclass of the application inherits this function.
      if (this !== errorClass) return Function.prototype[Symbol.hasInstance].call(this, value);
      return typeof value === "object" && value !== null && mark in value;
    },
  });
}

/** @internal Programs catch it as the error of `JSON.parse`, so it is that, with the mark and the members of a BoatError. */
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

/** @internal `closed` is the signal of the client. If its embedded node has failed, that is the reason of the signal. */
export function closedError(closed?: AbortSignal, applied: Applied = "no"): BoatError {
  if (!(closed?.reason instanceof BoatError))
    return new BoatError("the client is closed", { code: "closed", applied });
  const { message, code, cause } = closed.reason;
  return new BoatError(message, { code, applied, cause });
}

const quotedLengthMax = 200;

/** @internal The part of a caller's text that a message repeats. */
export function shorten(text: string): string {
  if (text.length <= quotedLengthMax) return text;
  // A secret that is cut would not be recognized any more.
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
  new BoatError(invalidOperationReasons[code], { code, applied: "no" });

/** @internal Throws a BoatError if the number cannot be a revision. */
export function toRevision(number: number): Revision {
  if (!isUint48(number)) throw invalidOperationError("number-out-of-range");
  return number;
}

const withAdvice = ({ reason, advice }: Failure): string =>
  advice === undefined ? reason : `${reason}: ${advice}`;

/** @internal The cluster has answered, and nothing was changed. */
export function replyError(reply: Reply, operation?: Operation): BoatError {
  const failure = classifyReply(reply, operation);
  return new BoatError(withAdvice(failure), { code: failure.library, applied: "no" });
}

/** @internal A call that reads, and then relies on what it has read, tries this often. Otherwise a faster writer could delay it without end. */
export const racesMax = 20;

/** @internal `cause`: what has happened in each attempt. */
export const racesLostError = (
  call: string,
  attempts: number,
  { cause, advice }: Readonly<Record<"cause" | "advice", string>>,
): BoatError =>
  new BoatError(`${call}: ${cause} (attempts: ${attempts}): ${advice}`, {
    code: "conflict",
    applied: "no",
  });

/** @internal `hint` is added if no node answers. */
export const rejectionError = (
  { reason, nodes }: Pick<Extract<RequestResult, { kind: "rejected" }>, "reason" | "nodes">,
  hint = "",
): BoatError => requestError(classifyResult({ kind: "rejected", reason, nodes }), { hint });

/** The words before the reason. */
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
  // "refused" is no timeout, but programs may catch it as one.
  const ErrorClass = failure.isTimeout || kind === "refused" ? TimeoutError : BoatError;
  return new ErrorClass(message, { code, applied, settle });
}

/** @internal */
export const hasCode = (error: unknown, code: string): boolean =>
  error instanceof BoatError && error.code === code;
