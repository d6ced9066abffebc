/**
 * Pending requests, their attempts (transmissions), and the bodies that are sent. Each attempt has its own id on the
 * wire, so a response can be matched to an attempt. A write is rejected only if every one of its attempts is known to
 * have no effect, now or later.
 */

import { assert, must, unreachable } from "../base/assert.ts";
import { distantPast, type Millis, millis, noDeadline, type StoreId } from "../base/ids.ts";
import type { Random } from "../base/random.ts";
import { SequentialMap } from "../base/sequential-map.ts";
import {
  canChangeStore,
  getOperation,
  type Operation,
  type ReadOperation,
  type StoreCommand,
} from "../store/operations/command.ts";
import { encodeCommand } from "../store/operations/encoding.ts";
import type { OutgoingRequest } from "../store/operations/messages.ts";
import { isPlainPut } from "../store/operations/plain-put.ts";
import type { KnownStore, StorePin } from "./known-store.ts";
import type { Node } from "./nodes.ts";
import type {
  CompletedRequest,
  NodeQuery,
  Rejection,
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
  /** The store that the client knew then, and the id that it had. */
  readonly store: KnownStore | null;
  readonly storeId: StoreId;
  /** The node can receive this one attempt twice (`Route.keepsOrder`). */
  readonly mayArriveTwice: boolean;
  /**
   * Request id when the attempt was sent. A read that goes through the log can get a new one, see
   * ClientCore.#onReplyLost().
   */
  readonly requestId: RequestId | null;
};

export type PendingRequest = {
  readonly handle: RequestHandle;
  /** A refused write that may have been applied becomes a no-op, see ClientCore.#cancelRefused(). */
  spec: RequestSpec;
  readonly onBehalfOf: string | undefined;
  readonly pin: StorePin | undefined;
  readonly takesToken: boolean;
  /** The store that the client knew when the request was submitted; later, the store of its session. */
  store: KnownStore | null;
  readonly submittedAt: Millis;
  deadline: Millis;
  /** Set when a new write is first sent. Null for a retry by request id (`retryOf`): its session may belong to another client. */
  session: ClientSession | null;
  requestId: RequestId | null;
  /** Built once and reused by retries. Always null for a "read" and a "node-query". */
  body: OutgoingRequest["body"] | null;
  /** `queued`: ready to be sent. `waiting`: waits for a response, or until `retryAt`, when it is queued again. */
  state: "queued" | "waiting" | "completed";
  retryAt: Millis;
  /** When the route was last seen to be still delivering the request. */
  inTransferAt: Millis;
  attemptCount: number;
  /**
   * Consecutive attempts without a response from a node that responded to other requests. Each one doubles the response
   * timeout.
   */
  timeouts: number;
  /** How often a response, such as "busy", has delayed the next attempt. Each time doubles the delay. */
  pauses: number;
  /** Whether a node has answered "busy". If the deadline passes, that is reported as the reason. */
  wasBusy: boolean;
  /** Unanswered attempts whose response is still accepted, oldest first. Usually at most one. */
  openAttempts: readonly Attempt[];
  lastAttempt: Attempt | null;
  /** Whether an attempt that is no longer in `openAttempts` may have been applied. */
  mayHaveApplied: boolean;
  /** Why a node refused the write. Set when the write is replaced by a no-op (see `spec`). */
  refusal: Rejection | null;
};

type NewRequest = Pick<PendingRequest, "spec" | "deadline"> & {
  /** Id of an earlier write that this request retries; null for a new request. */
  readonly retryOf: RequestId | null;
  readonly onBehalfOf?: string | undefined;
  readonly pin?: StorePin | undefined;
  readonly takesToken?: boolean | undefined;
  readonly store?: KnownStore | null;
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
  /**
   * Requests to send, roughly in submission order. A request that completes while it is queued stays here until the
   * queue is next processed.
   */
  queue: PendingRequest[] = [];
  /** Results that the caller has not collected yet. */
  completed: CompletedRequest[] = [];
  /** Lower bound for the next deadline or retry. */
  nextTimeoutAt: Millis = noDeadline;
  #nextHandle = 1;
  #nextAttemptId: number;
  readonly #attempts = new SequentialMap<Attempt>();

  constructor(random: Random) {
    this.#nextAttemptId = random.below(firstAttemptIdMax) + 1;
  }

  add(
    { spec, deadline, retryOf, onBehalfOf, pin, takesToken = false, store = null }: NewRequest,
    now: Millis,
  ): PendingRequest {
    const pending: PendingRequest = {
      handle: this.#nextHandle++,
      spec,
      onBehalfOf,
      pin,
      takesToken,
      store,
      submittedAt: now,
      deadline,
      session: null,
      requestId: retryOf,
      body: null,
      state: "waiting",
      retryAt: noDeadline,
      inTransferAt: distantPast,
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

  /** Usually false even at `nextTimeoutAt`, because the request that has set that time is complete by then. */
  hasTimeouts(now: Millis): boolean {
    return this.active.minOf(timeoutOf) <= now;
  }

  /** Called after all timeouts up to `now` were handled. */
  updateNextTimeout(now: Millis): void {
    const next = this.active.minOf(timeoutOf);
    this.nextTimeoutAt = millis(Math.max(next, now + clientTiming.timeoutCheckMsMin));
  }

  addAttempt(
    pending: PendingRequest,
    options: Pick<Attempt, "node" | "sentAt" | "epoch" | "store" | "storeId" | "mayArriveTwice">,
  ): Attempt {
    const { node, sentAt, epoch, mayArriveTwice } = options;
    const { requestId } = pending;
    const attempt: Attempt = {
      id: this.#nextAttemptId++,
      pending,
      node,
      sentAt,
      epoch,
      store: options.store,
      storeId: options.storeId,
      mayArriveTwice,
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
   * Removes and returns the attempt with this id; null if the request is complete or the attempt was dropped because of
   * `openAttemptsMax`.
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
    if (pending.openAttempts !== noAttempts)
      for (const attempt of pending.openAttempts) this.#attempts.remove(attempt.id);
    if (result !== null) this.completed.push({ handle: pending.handle, result });
  }
}

const timeoutOf = ({ deadline, state, retryAt }: PendingRequest): Millis =>
  state === "waiting" && retryAt < deadline ? retryAt : deadline;

/** Whether one of the attempts may have been applied, or may still be. */
export const hasUnknownOutcome = (pending: PendingRequest): boolean =>
  pending.mayHaveApplied || pending.openAttempts.length > 0;

export const requiresLeader = (spec: RequestSpec): boolean =>
  spec.kind !== "node-query" && !(spec.kind === "read" && spec.consistency !== "linearizable");

export const isWrite = (spec: RequestSpec): boolean =>
  spec.kind === "command" && canChangeStore(spec.operation);

/**
 * Size of the request's command. For a plain put, which is encoded later, the size of its key and value. 0 for a read,
 * or if there is no body yet.
 */
export function commandBytes({ body }: PendingRequest): number {
  if (body?.kind === "plain-put")
    return body.put.operation.key.length + body.put.operation.value.length;
  return body?.kind === "write" ? body.command.length : 0;
}

/**
 * Returns the body of the next attempt. All attempts of a write have the same body, unless a no-op has replaced it (see
 * `spec`). For reads, see bodyOfRead().
 */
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
/** The key is arbitrary: a reply to any linearizable read confirms the leader. */
const probe = getOperation("\0");

/**
 * A "bounded-staleness-read" with `ageMsMax` 0 is a linearizable read that a follower may serve too, after it has
 * obtained a read index. Retries use that form, so that they succeed at any node that knows the leader. A list of
 * leases never does, because only the leader knows their remaining TTL.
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
