/**
 * Pending requests, their attempts, and what is sent for them. Each attempt has its own id on the wire, so a response can
 * be matched to an attempt. A write is rejected only if every one of its attempts is known to have
 * no effect, now or later.
 */
import { assert, must, unreachable } from "../base/assert.ts";
import { type Millis, millis, noDeadline } from "../base/ids.ts";
import type { Random } from "../base/random.ts";
import { SequentialMap } from "../base/sequential-map.ts";
import type { OutgoingRequest, RequestRefusalReason } from "../protocol/client-messages.ts";
import { encodeCommand, isPlainPut } from "../protocol/command.ts";
import {
  canChangeStore,
  getOperation,
  type Operation,
  type ReadOperation,
  type StoreCommand,
} from "../store/command.ts";
import type { Node } from "./nodes.ts";
import type {
  CompletedRequest,
  NodeQuery,
  RequestHandle,
  RequestId,
  RequestResult,
} from "./request.ts";
import type { ClientSession } from "./session.ts";
import { clientLimits, clientTiming } from "./timing.ts";

export type RequestSpec =
  /** Goes through the log, within a session. */
  | { readonly kind: "command"; readonly operation: Operation }
  | {
      readonly kind: "read";
      readonly operation: ReadOperation;
      readonly consistency: "linearizable" | "anywhere" | "stale";
      readonly ageMsMax: number | null;
    }
  | { readonly kind: "node-query"; readonly node: Node; readonly query: NodeQuery }
  /** Internal: registers a session. */
  | { readonly kind: "register" }
  /** Internal: a read that confirms the leader before writes are sent to it. */
  | { readonly kind: "probe" };

export type Attempt = {
  readonly id: number;
  readonly pending: PendingRequest;
  readonly node: Node;
  readonly sentAt: Millis;
  /** `LeaderFinder.epoch` when the attempt was sent. */
  readonly epoch: number;
  /** Request id when the attempt was sent. A read can get a new one, see ClientCore.#onReplyLost(). */
  readonly requestId: RequestId | null;
};

export type PendingRequest = {
  readonly handle: RequestHandle;
  /** A refused write that may have been applied becomes a no-op, see ClientCore.#cancelRefused(). */
  spec: RequestSpec;
  readonly submittedAt: Millis;
  deadline: Millis;
  /** Set when a new write is first sent. Null for a retry by request id (`retryOf`): its session may belong to another client. */
  session: ClientSession | null;
  requestId: RequestId | null;
  body: OutgoingRequest["body"] | null;
  /** `queued`: ready to be sent. `waiting`: for a response, or for `retryAt` to be sent again. */
  state: "queued" | "waiting" | "completed";
  retryAt: Millis;
  attemptCount: number;
  /** Consecutive attempts without a response from a node that responded to other requests. */
  timeouts: number;
  /** How often a node has answered that it cannot serve the request now. */
  pauses: number;
  wasBusy: boolean;
  /** Attempts whose response is still accepted, oldest first. Usually one or none. */
  openAttempts: readonly Attempt[];
  lastAttempt: Attempt | null;
  /** Whether an attempt that is no longer in `openAttempts` may have been applied. */
  mayHaveApplied: boolean;
  /** Why the write was refused, while the no-op determines whether it was applied before. */
  refusal: RequestRefusalReason | null;
};

type NewRequest = Pick<PendingRequest, "spec" | "deadline"> & {
  /** Id of an earlier write that this request retries; null for a new request. */
  readonly retryOf: RequestId | null;
};

const noAttempts: readonly Attempt[] = [];

/**
 * Attempt ids start at a random number, so that responses to an earlier process on the same port
 * match nothing.
 */
const firstAttemptIdMax = 2 ** 40;

export class PendingRequests {
  /** Incomplete requests by handle. */
  readonly active = new SequentialMap<PendingRequest>();
  /** Requests to send, roughly in submission order. Contains completed ones too. */
  queue: PendingRequest[] = [];
  completed: CompletedRequest[] = [];
  /** Lower bound for the next deadline or retry. */
  nextTimeoutAt: Millis = noDeadline;
  #nextHandle = 1;
  #nextAttemptId: number;
  readonly #attempts = new SequentialMap<Attempt>();

  constructor(random: Random) {
    this.#nextAttemptId = random.below(firstAttemptIdMax) + 1;
  }

  add({ spec, deadline, retryOf }: NewRequest, now: Millis): PendingRequest {
    const pending: PendingRequest = {
      handle: this.#nextHandle++,
      spec,
      submittedAt: now,
      deadline,
      session: null,
      requestId: retryOf,
      body: null,
      state: "waiting",
      retryAt: noDeadline,
      attemptCount: 0,
      timeouts: 0,
      pauses: 0,
      wasBusy: false,
      openAttempts: noAttempts,
      lastAttempt: null,
      mayHaveApplied: retryOf !== null,
      refusal: null,
    };
    this.active.add(pending.handle, pending);
    if (deadline < this.nextTimeoutAt) this.nextTimeoutAt = deadline;
    this.enqueue(pending);
    return pending;
  }

  /** Queues the request to be sent, or to be sent again. */
  enqueue(pending: PendingRequest): void {
    assert(pending.state === "waiting", "a request is queued once");
    pending.state = "queued";
    this.queue.push(pending);
  }

  /** Sends the request again at `until` if no response arrives before. */
  scheduleRetry(pending: PendingRequest, until: Millis): void {
    pending.state = "waiting";
    pending.retryAt = until;
    if (until < this.nextTimeoutAt) this.nextTimeoutAt = until;
  }

  /** Called after all timeouts up to `now` were handled. */
  updateNextTimeout(now: Millis): void {
    let next: Millis = noDeadline;
    for (const { deadline, state, retryAt } of this.active) {
      if (deadline < next) next = deadline;
      if (state === "waiting" && retryAt < next) next = retryAt;
    }
    this.nextTimeoutAt =
      next === noDeadline ? next : millis(Math.max(next, now + clientTiming.timeoutCheckMsMin));
  }

  addAttempt(
    pending: PendingRequest,
    options: Pick<Attempt, "node" | "sentAt" | "epoch">,
  ): Attempt {
    const { node, sentAt, epoch } = options;
    const { requestId } = pending;
    const attempt: Attempt = {
      id: this.#nextAttemptId++,
      pending,
      node,
      sentAt,
      epoch,
      requestId,
    };
    this.#attempts.add(attempt.id, attempt);
    if (pending.openAttempts.length >= clientLimits.openAttemptsMax) {
      const [oldest, ...others] = pending.openAttempts;
      if (oldest !== undefined) this.#attempts.remove(oldest.id);
      pending.openAttempts = others;
      pending.mayHaveApplied = true;
    }
    pending.openAttempts =
      pending.openAttempts.length === 0 ? [attempt] : [...pending.openAttempts, attempt];
    pending.lastAttempt = attempt;
    pending.attemptCount++;
    return attempt;
  }

  /**
   * Removes and returns the attempt with this id; null if the request is complete or the attempt
   * was dropped.
   */
  finishAttempt(id: number): Attempt | null {
    const attempt = this.#attempts.remove(id);
    if (attempt === null) return null;
    const { pending } = attempt;
    pending.timeouts = 0;
    const isOnly = pending.openAttempts.length === 1;
    pending.openAttempts = isOnly
      ? noAttempts
      : pending.openAttempts.filter((other) => other !== attempt);
    return attempt;
  }

  /** Completes a request. `result` is null for internal requests, which have no caller. */
  complete(pending: PendingRequest, result: RequestResult | null): void {
    assert(pending.state !== "completed", "a request is completed once");
    pending.state = "completed";
    this.active.remove(pending.handle);
    for (const attempt of pending.openAttempts) this.#attempts.remove(attempt.id);
    if (result !== null) this.completed.push({ handle: pending.handle, result });
  }
}

/** Whether one of the attempts may have been applied, or may still be. */
export const hasUnknownOutcome = (pending: PendingRequest): boolean =>
  pending.mayHaveApplied || pending.openAttempts.length > 0;

export const requiresLeader = (spec: RequestSpec): boolean =>
  spec.kind !== "node-query" && !(spec.kind === "read" && spec.consistency !== "linearizable");

export const isWrite = (spec: RequestSpec): boolean =>
  spec.kind === "command" && canChangeStore(spec.operation);

/** Length of the command, or of its key and value if it is not encoded yet; 0 for a read. */
export function commandBytes({ body }: PendingRequest): number {
  if (body?.kind === "plain-put")
    return body.put.operation.key.length + body.put.operation.value.length;
  return body?.kind === "write" ? body.command.length : 0;
}

/** Returns what is sent. A retried write has the same body. A retried read can have another one. */
export function bodyOf(pending: PendingRequest, random: Random): OutgoingRequest["body"] {
  const { spec } = pending;
  assert(spec.kind !== "node-query", "a request to one node is not sent in a batch");
  if (spec.kind === "read") return bodyOfRead(spec, pending.attemptCount);
  pending.body ??= commandBody(pending, spec, random);
  return pending.body;
}

function commandBody(
  { requestId, session }: PendingRequest,
  spec: Exclude<RequestSpec, { kind: "read" | "node-query" }>,
  random: Random,
): OutgoingRequest["body"] {
  switch (spec.kind) {
    case "command": {
      const { session: id, sequence } = must(
        requestId,
        "a write has a request id before it is sent",
      );
      // A retry by request id (`retryOf`) acknowledges nothing: the session may belong to another client,
      // which may still wait for replies.
      const acknowledged = session?.acknowledged ?? 1;
      const { operation } = spec;
      const command: StoreCommand = {
        kind: "request",
        session: id,
        sequence,
        acknowledged,
        operation,
      };
      return isPlainPut(command)
        ? { kind: "plain-put", put: command }
        : { kind: "write", command: encodeCommand(command) };
    }
    case "register": {
      const nonce = random.below(nonceMax);
      return { kind: "write", command: encodeCommand({ kind: "register", nonce }) };
    }
    case "probe":
      return { kind: "read", operation: probe, consistency: "linearizable" };
    default:
      return unreachable(spec);
  }
}

const nonceMax = 2 ** 48;
/** Any key: only the responder matters. */
const probe = getOperation("\0");

/**
 * If the leader did not serve the first attempt, any node may serve the next ones with a read index
 * of its own (P27). Only the leader knows the remaining TTL of leases.
 */
function bodyOfRead(
  { operation, consistency, ageMsMax }: Extract<RequestSpec, { kind: "read" }>,
  attemptCount: number,
): OutgoingRequest["body"] {
  const isStale = consistency === "stale";
  if (operation.kind !== "leases") {
    if (isStale && ageMsMax !== null)
      return { kind: "bounded-staleness-read", operation, ageMsMax };
    if (!isStale && (consistency === "anywhere" || attemptCount > 0))
      return { kind: "bounded-staleness-read", operation, ageMsMax: 0 };
  }
  return { kind: "read", operation, consistency: isStale ? "stale" : "linearizable" };
}
