/**
 * Tracks pending requests and their attempts (individual transmissions), and builds the request
 * bodies.
 *
 * Each attempt has its own ID on the wire, so the client can match every response to one attempt.
 * The client reports a write as rejected only if no attempt of that write can ever be applied.
 */

import { assert, must, unreachable } from "../base/assert.ts";
import { distantPast, type Millis, millis, noDeadline, type StoreId } from "../base/ids.ts";
import type { Random } from "../base/random.ts";
import { SequentialMap } from "../base/sequential-map.ts";
import {
  type Operation,
  probeOperation,
  type ReadOperation,
  type StoreCommand,
} from "../store/operations/command.ts";
import { canChangeStore } from "../store/operations/declarations.ts";
import { encodeCommand } from "../store/operations/encoding.ts";
import type { OutgoingRequest } from "../store/operations/messages.ts";
import { isPlainPut } from "../store/operations/plain-put.ts";
import type { Link } from "./link.ts";
import type { Node } from "./nodes.ts";
import type {
  CompletedRequest,
  NodeQuery,
  Rejection,
  Request,
  RequestHandle,
  RequestId,
  RequestResult,
} from "./request.ts";
import type { ClientSession } from "./session.ts";
import type { KnownStore, StorePin } from "./stores/known-store.ts";
import { clientLimits, clientTiming } from "./timing.ts";

export type RequestSpec =
  /** An operation that goes through the log as part of a session. */
  | { readonly kind: "command"; readonly operation: Operation }
  | {
      readonly kind: "read";
      readonly operation: ReadOperation;
      readonly consistency: "linearizable" | "anywhere" | "stale";
      readonly ageMsMax: number | null;
    }
  | { readonly kind: "node-query"; readonly node: Node; readonly query: NodeQuery }
  /** An internal request that registers a session. */
  | { readonly kind: "register" }
  /** An internal read that confirms the leader before any writes are sent to it. */
  | { readonly kind: "probe" };

export type Attempt = {
  readonly id: number;
  readonly pending: PendingRequest;
  readonly node: Node;
  readonly sentAt: Millis;
  /** The value of `LeaderFinder.epoch` when the attempt was sent. */
  readonly epoch: number;
  /**
   * The store that the client was using when it sent the attempt. `storeId` is the ID that the
   * store had at that time.
   */
  readonly store: KnownStore | null;
  readonly storeId: StoreId;
  /** Whether the network could deliver a duplicate of this attempt (see `Route.keepsOrder`). */
  readonly mayArriveTwice: boolean;
  /**
   * The request ID that this attempt was sent with. A read that goes through the log can be given a
   * new ID later, see ClientCore.#onReplyLost().
   */
  readonly requestId: RequestId | null;
  /** Whether the attempt names writes that it must follow (`RequestOf.after`). */
  readonly hasPredecessors: boolean;
};

export type PendingRequest = {
  readonly handle: RequestHandle;
  /**
   * The request to perform. If a node rejects a write, an earlier attempt may still have been
   * applied. To find out whether it was, the client replaces the write with a no-op that has the
   * same request ID. See ClientCore.#cancelRefused().
   */
  spec: RequestSpec;
  readonly onBehalfOf: string | undefined;
  readonly pin: StorePin | undefined;
  readonly takesToken: boolean;
  /**
   * The store that the request belongs to. It is set to the client's current store when the request
   * is submitted. It is set again when the request is assigned a session, or when a read gets its
   * reply.
   */
  store: KnownStore | null;
  readonly submittedAt: Millis;
  deadline: Millis;
  readonly lane: Request["lane"];
  readonly link: Request["link"];
  /** Orders the requests by submission. A no-op inherits it from the write that it replaces. */
  readonly position: number;
  readonly extendDeadline: Request["extendDeadline"];
  /**
   * The write's session, assigned when the write is first sent. Null if the write retries an
   * earlier request by its ID (`retryOf`), because that request's session may belong to another
   * client.
   */
  session: ClientSession | null;
  requestId: RequestId | null;
  /**
   * The request body, built once and reused for retries. Always null for a "read" or a
   * "node-query".
   */
  body: OutgoingRequest["body"] | null;
  /**
   * A "queued" request is ready to be sent. A "waiting" request is waiting for a response or a
   * retry, and goes back to "queued" at `retryAt`.
   */
  state: "queued" | "waiting" | "completed";
  retryAt: Millis;
  /** The last time the request was observed to still be in transit. */
  inTransferAt: Millis;
  attemptCount: number;
  /**
   * Number of consecutive attempts that went unanswered while the node was responding to other
   * requests. Each one doubles the response timeout.
   */
  timeouts: number;
  /**
   * Number of times that a response such as "busy" has delayed the next attempt. The delay doubles
   * each time.
   */
  pauses: number;
  /**
   * Whether a node has answered "busy". If so, "busy" is reported as the reason if the request
   * times out.
   */
  wasBusy: boolean;
  /**
   * The unanswered attempts for which a response is still accepted, oldest first. There is usually
   * at most one.
   */
  openAttempts: readonly Attempt[];
  lastAttempt: Attempt | null;
  /** True if one of the attempts already removed from `openAttempts` may have been applied. */
  mayHaveApplied: boolean;
  /**
   * The reason a node rejected the write. Set when the write is replaced with a no-op (see `spec`).
   */
  refusal: Rejection | null;
};

type NewRequest = Pick<PendingRequest, "spec" | "deadline"> & {
  /** The ID of the earlier write that this request retries, or null for a new request. */
  readonly retryOf: RequestId | null;
  readonly lane?: Request["lane"];
  readonly link?: Request["link"];
  readonly extendDeadline?: Request["extendDeadline"];
  readonly onBehalfOf?: string | undefined;
  readonly pin?: StorePin | undefined;
  readonly takesToken?: boolean | undefined;
  readonly store?: KnownStore | null;
};

const noAttempts: readonly Attempt[] = [];

/**
 * Upper bound for the first attempt ID. IDs start at a random number so that responses meant for an
 * earlier process on the same port do not match any attempt.
 */
const firstAttemptIdMax = 2 ** 40;

export class PendingRequests {
  /** The requests that have not completed yet, by handle. */
  readonly active = new SequentialMap<PendingRequest>();
  /**
   * The requests waiting to be sent, roughly in submission order. A request that completes while
   * queued stays here until the queue is next processed.
   */
  queue: PendingRequest[] = [];
  /** Results that the caller has not collected yet. */
  completed: CompletedRequest[] = [];
  /** A lower bound on the time of the next deadline or retry. */
  nextTimeoutAt: Millis = noDeadline;
  /** True if a write may be queued ahead of a predecessor. */
  isQueueUnsorted = false;
  #nextHandle = 1;
  #nextAttemptId: number;
  readonly #attempts = new SequentialMap<Attempt>();

  constructor(random: Random) {
    this.#nextAttemptId = random.below(firstAttemptIdMax) + 1;
  }

  add(request: NewRequest, now: Millis): PendingRequest {
    const { spec, deadline, retryOf, onBehalfOf, pin, takesToken = false, store = null } = request;
    const { link } = request;
    const handle = this.#nextHandle++;
    const replaced = link === undefined || link.request === null ? null : requestOf(link);
    const pending: PendingRequest = {
      handle,
      spec,
      onBehalfOf,
      pin,
      takesToken,
      store,
      submittedAt: now,
      deadline,
      lane: request.lane,
      link,
      position: replaced?.position ?? handle,
      extendDeadline: request.extendDeadline,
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
    if (link !== undefined) link.request = pending;
    if (replaced !== null) takeOverSequence(pending, replaced);
    this.active.add(pending.handle, pending);
    if (deadline < this.nextTimeoutAt) this.nextTimeoutAt = deadline;
    this.enqueue(pending);
    return pending;
  }

  /** Queues a request for its first or next attempt. */
  enqueue(pending: PendingRequest): void {
    assert(pending.state === "waiting", "a request is queued once");
    pending.state = "queued";
    this.queue.push(pending);
    const isRetry = pending.attemptCount > 0 || pending.requestId !== null;
    if (isRetry && pending.link !== undefined) this.isQueueUnsorted = true;
  }

  /** Schedules the request to be sent again at `until`, unless a response arrives first. */
  scheduleRetry(pending: PendingRequest, until: Millis): void {
    pending.state = "waiting";
    pending.retryAt = until;
    if (until < this.nextTimeoutAt) this.nextTimeoutAt = until;
  }

  /**
   * Returns whether any request has reached its deadline or retry time. This is usually false even
   * when `nextTimeoutAt` has been reached, because most requests complete before they time out.
   */
  hasTimeouts(now: Millis): boolean {
    return this.active.minOf(timeoutOf) <= now;
  }

  /** Recomputes `nextTimeoutAt`. Call it after handling all timeouts up to `now`. */
  updateNextTimeout(now: Millis): void {
    const next = this.active.minOf(timeoutOf);
    this.nextTimeoutAt = millis(Math.max(next, now + clientTiming.timeoutCheckMsMin));
  }

  addAttempt(
    pending: PendingRequest,
    options: Pick<
      Attempt,
      "node" | "sentAt" | "epoch" | "store" | "storeId" | "mayArriveTwice" | "hasPredecessors"
    >,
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
      hasPredecessors: options.hasPredecessors,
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
   * Removes and returns the attempt with this ID. Returns null if the attempt's request has
   * completed, or if the attempt was dropped to stay within `openAttemptsMax`.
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

export const requestOf = ({ request }: Link): PendingRequest =>
  must(request, "a predecessor is submitted first") as PendingRequest;

/**
 * Lets a no-op continue in the session of the write that it replaces. Without the session's
 * acknowledgments, the no-op could fall outside the window that the store knows. It would then let
 * its successors through, but leave the request ID unused.
 */
function takeOverSequence(noop: PendingRequest, { session, store }: PendingRequest): void {
  noop.session = session;
  noop.store = store;
  session?.markPending(must(noop.requestId, "a no-op names the write that it replaces").sequence);
}

const timeoutOf = ({ deadline, state, retryAt }: PendingRequest): Millis =>
  state === "waiting" && retryAt < deadline ? retryAt : deadline;

/** Returns whether any attempt of the request may have been applied, or still could be. */
export const hasUnknownOutcome = (pending: PendingRequest): boolean =>
  pending.mayHaveApplied || pending.openAttempts.length > 0;

export const requiresLeader = (spec: RequestSpec): boolean =>
  spec.kind !== "node-query" && !(spec.kind === "read" && spec.consistency !== "linearizable");

export const isWrite = (spec: RequestSpec): boolean =>
  spec.kind === "command" && canChangeStore(spec.operation);

/**
 * Returns the size of the request's command in bytes. A plain put is not encoded until later, so
 * the result for a plain put is the size of the key and value. Returns 0 for a read, or if the body
 * has not been built yet.
 */
export function commandBytes({ body }: PendingRequest): number {
  if (body?.kind === "plain-put")
    return body.put.operation.key.length + body.put.operation.value.length;
  return body?.kind === "write" ? body.command.length : 0;
}

/**
 * Returns the body for the next attempt. Every attempt of a write has the same body, unless the
 * write was replaced with a no-op (see `spec`). For reads, see bodyOfRead().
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
      // A retry by request ID (`retryOf`) must not acknowledge any replies. The session may belong
      // to another client, and that client may still be waiting for the replies.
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
      return { kind: "read", operation: probeOperation, consistency: "linearizable" };
    default:
      return unreachable(spec);
  }
}

const nonceMax = 2 ** 48;

/**
 * Builds the body for an attempt of a read.
 *
 * A "bounded-staleness-read" with an `ageMsMax` of 0 is a linearizable read that a follower can
 * also serve after obtaining a read index. Retries use this form so that they succeed on any node
 * that knows the leader. Lease listings never use this form, because only the leader knows the
 * remaining TTLs.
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
