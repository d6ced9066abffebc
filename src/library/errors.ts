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
  readonly code: string;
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

// Bundlers make copies of the library, and a client of one copy can be used in another. So `instanceof` goes by a mark that all copies know.
const classes = { BoatError, ConditionFailedError, TimeoutError, AbortError, LockLostError };
for (const [name, errorClass] of Object.entries(classes)) {
  const mark = Symbol.for(`rusty-boat.${name}`);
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
      [Symbol.for("rusty-boat.BoatError")]: { value: true },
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
