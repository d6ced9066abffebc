/** Errors of the library. Each one says whether the request took effect. */
import { isUint48, type Revision } from "../base/ids.ts";
import { formatNodeReports, type RequestResult } from "../client/request.ts";
import type { Reply } from "../store/command.ts";
import { type InvalidOperationReason, invalidOperationReasons } from "../store/validation.ts";

/** Whether the failed request took effect. "unknown": it may have, or may still. */
export type Applied = "no" | "unknown";

/** What happened to a request whose outcome was unknown. */
export type SettledOutcome = {
  /** If it was not applied, it never will be. */
  readonly applied: boolean;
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
    super(message, cause === undefined ? undefined : { cause });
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

/** @internal */
export const closedError = (): BoatError =>
  new BoatError("the client is closed", { code: "closed", applied: "no" });

/** @internal */
export const conditionFailedError = (key: string, revision: number): ConditionFailedError =>
  new ConditionFailedError(
    revision === 0 ? `"${key}" does not exist` : `"${key}" has revision ${revision}`,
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

/** @internal The cluster has answered, and nothing was changed. */
export const replyError = (reply: Reply): BoatError => {
  const code = "reason" in reply ? reply.reason : reply.kind;
  return new BoatError(`the cluster answered: ${code}`, { code, applied: "no" });
};

const rejectionTexts = {
  refused: "a node rejected the request; the versions of client and nodes probably differ",
  unreachable: "no node answered",
  "no-leader": "the cluster has no leader",
  busy: "the leader is overloaded",
} as const;

/** @internal */
export function rejectionError(
  { reason, nodes }: Pick<Extract<RequestResult, { kind: "rejected" }>, "reason" | "nodes">,
  hint = "",
): BoatError {
  const applied = "no";
  if (reason.kind === "invalid") {
    return invalidOperationError(reason.problem);
  }
  if (reason.kind === "level-too-low") {
    const text = `the call needs feature level ${reason.level}, and the cluster has a lower one: when all nodes run the new release, run \`rusty-boat cluster upgrade\``;
    return new BoatError(text, { code: reason.kind, applied });
  }
  if (reason.kind === "refused" && reason.refusal === "not-permitted") {
    const text = "the key of this client permits only reads";
    return new BoatError(text, { code: reason.refusal, applied });
  }
  const message = `${rejectionTexts[reason.kind]}: ${formatNodeReports(nodes)}${reason.kind === "unreachable" ? hint : ""}`;
  return new TimeoutError(message, { code: reason.kind, applied });
}
