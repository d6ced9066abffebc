/**
 * One client of a lock or an election: enters the queue, keeps its lease alive, acquires the lock
 * and releases it. Deterministic and without I/O: drainRequests() returns the requests to send,
 * onResult() takes their results, `wakeAt` tells when to call drainRequests() again.
 *
 * While it waits for a lock, it polls only the key of its predecessor, which costs the same for any
 * queue length. It lists the queue again only when that key is gone. A semaphore becomes free when
 * any of its holders leaves, so its waiters list the queue, the last ones rarely.
 */
import { assert, unreachable } from "../base/assert.ts";
import { addMs, type Millis, minTime, noDeadline } from "../base/ids.ts";
import { getOperation, type KeyVersion, listAllKeys, type Operation } from "../store/command.ts";
import { LeaseRenewer } from "./lease-renewer.ts";
import { enqueueOperation, isWaiterKey, waiterKey, waitersBefore } from "./lock-queue.ts";
import type { ReadConsistency, RequestId, RequestResult } from "./request.ts";

export const lockTiming = {
  /** Interval at which a waiter polls. */
  pollMs: 200,
  /** Deadline of a queue request. It is sent again after that. */
  requestTimeoutMs: 5_000,
} as const;

/**
 * `queue`: enters, reads or leaves the queue. `lease`: renews the lease. At most one request of
 * each kind is in flight.
 */
type LockRequestKind = "queue" | "lease";

export type LockRequest = {
  readonly kind: LockRequestKind;
  readonly operation: Operation;
  readonly consistency: ReadConsistency;
  readonly retryOf: RequestId | null;
  readonly deadline: Millis;
};

export type LockState =
  | { readonly kind: "enqueuing" }
  | { readonly kind: "waiting"; readonly token: number; readonly predecessor: KeyVersion | null }
  /** `token`: the fencing token. It grows from holder to holder. */
  | { readonly kind: "held"; readonly token: number }
  | { readonly kind: "releasing" }
  | {
      readonly kind: "ended";
      /**
       * `busy`: another client holds the lock and this one should not wait. `refused`: the cluster
       * rejected the request; `result` contains the reason.
       */
      readonly reason: "released" | "lost" | "busy" | "refused";
      readonly result: RequestResult | null;
    };

export class LockClient {
  readonly #prefix: string;
  readonly #key: string;
  readonly #value: Uint8Array;
  readonly #ttlMs: number;
  readonly #shouldWait: boolean;
  readonly #limit: number;
  #state: LockState = { kind: "enqueuing" };
  #renewer: LeaseRenewer | null = null;
  /** When the enqueue request was first sent, and its request id while its result is unknown. */
  #enqueuedAt: Millis | null = null;
  #retryOf: RequestId | null = null;
  /**
   * The waiters in the pages that were read, and the last key of these pages. The pages show different
   * revisions. That does no harm: no waiter can get ahead of an existing one, so a predecessor that is
   * in no page does not exist.
   */
  #waiters: KeyVersion[] = [];
  #lastListedKey = "";
  #nextQueueRequestAt: Millis = noDeadline;
  #releaseReason: "released" | "busy" = "released";
  readonly #inflight = new Set<LockRequestKind>();

  constructor(options: {
    prefix: string;
    nonce: number;
    value: Uint8Array;
    ttlMs: number;
    shouldWait: boolean;
    /** Number of holders at the same time. Default: 1. */
    limit?: number;
    now: Millis;
  }) {
    this.#prefix = options.prefix;
    this.#key = waiterKey(options.prefix, options.nonce);
    this.#value = options.value;
    this.#ttlMs = options.ttlMs;
    this.#shouldWait = options.shouldWait;
    this.#limit = options.limit ?? 1;
    this.#nextQueueRequestAt = options.now;
  }

  get state(): LockState {
    return this.#state;
  }

  /**
   * Key of the queue entry. It exists, with the fencing token as its revision, as long as the
   * client is in the queue.
   */
  get key(): string {
    return this.#key;
  }

  /**
   * The holder may rely on the lock until this time on the caller's clock. In the past if the lock
   * is not held.
   */
  get validUntil(): Millis {
    return this.#renewer?.validUntil ?? (0 as Millis);
  }

  /** All work under the lock must have stopped by this time. */
  get stopBy(): Millis {
    return this.#renewer?.stopBy ?? (0 as Millis);
  }

  /** Leaves the queue or releases the lock. */
  release(now: Millis): void {
    if (this.#state.kind === "ended" || this.#state.kind === "releasing") return;
    this.#state =
      this.#enqueuedAt === null
        ? { kind: "ended", reason: "released", result: null }
        : { kind: "releasing" };
    this.#nextQueueRequestAt = now;
  }

  drainRequests(now: Millis): readonly LockRequest[] {
    this.#checkLease(now);
    const requests: LockRequest[] = [];
    const queueOperation = this.#nextQueueOperation(now);
    if (queueOperation !== null) requests.push(this.#queueRequest(queueOperation, now));
    const renewal = this.#nextRenewal(now);
    if (renewal !== null) requests.push(renewal);
    return requests;
  }

  wakeAt(now: Millis): Millis {
    if (this.#state.kind === "ended") return noDeadline;
    const needsQueueRequest = this.#state.kind !== "held" && !this.#inflight.has("queue");
    const queueRequestAt = needsQueueRequest ? this.#nextQueueRequestAt : noDeadline;
    const renewal = this.#isInQueue() ? this.#renewer?.nextAction(now) : undefined;
    return minTime(queueRequestAt, renewal?.kind === "wait" ? renewal.until : noDeadline);
  }

  onResult(request: LockRequest, result: RequestResult, now: Millis): void {
    assert(this.#inflight.delete(request.kind), "a result belongs to a request in flight");
    switch (request.operation.kind) {
      case "lease-keep-alive":
        this.#renewer?.onResult(result, now);
        return this.#checkLease(now);
      case "put":
        return this.#onEnqueued(result, now);
      case "list":
        return this.#onWaitersListed(result, now);
      case "get":
        return this.#onPredecessorRead(result, now);
      case "lease-revoke":
        return this.#onDequeued(result, now);
      default:
        return assert(false, "a lock client sends only these operations");
    }
  }

  #isInQueue(): boolean {
    return this.#state.kind === "waiting" || this.#state.kind === "held";
  }

  #checkLease(now: Millis): void {
    if (!this.#isInQueue()) return;
    // A waiter does not rely on its lease. It stays in the queue until the cluster reports that the
    // lease is gone.
    const hasExpired = this.#state.kind === "held" && now >= this.validUntil;
    if (!hasExpired && this.#renewer?.nextAction(now).kind !== "lost") return;
    this.#state = { kind: "ended", reason: "lost", result: null };
  }

  #nextRenewal(now: Millis): LockRequest | null {
    const renewer = this.#renewer;
    if (renewer === null || !this.#isInQueue()) return null;
    const action = renewer.nextAction(now);
    if (action.kind !== "renew") return null;
    renewer.onRequestSent(now);
    this.#inflight.add("lease");
    const operation = { kind: "lease-keep-alive", lease: renewer.lease } as const;
    const { deadline } = action;
    return { kind: "lease", operation, consistency: "linearizable", retryOf: null, deadline };
  }

  #queueRequest(operation: Operation, now: Millis): LockRequest {
    this.#inflight.add("queue");
    const retryOf = this.#retryOf;
    const deadline = addMs(now, lockTiming.requestTimeoutMs);
    return { kind: "queue", operation, consistency: "linearizable", retryOf, deadline };
  }

  #nextQueueOperation(now: Millis): Operation | null {
    if (this.#inflight.has("queue") || now < this.#nextQueueRequestAt) return null;
    switch (this.#state.kind) {
      case "enqueuing":
        return this.#enqueue(now);
      case "releasing":
        // The enqueue request has no conclusive result yet. Retry it to learn whether there is a
        // queue entry to delete.
        if (this.#renewer === null) return this.#enqueue(now);
        return { kind: "lease-revoke", lease: this.#renewer.lease };
      case "waiting": {
        const { predecessor } = this.#state;
        if (predecessor !== null && this.#limit === 1) return getOperation(predecessor.key);
        const [prefix, after] = [this.#prefix, this.#lastListedKey];
        return { ...listAllKeys, prefix, after, includeValues: true };
      }
      case "held":
      case "ended":
        return null;
      default:
        return unreachable(this.#state);
    }
  }

  #enqueue(now: Millis): Operation {
    this.#enqueuedAt ??= now;
    return enqueueOperation({ key: this.#key, value: this.#value, ttlMs: this.#ttlMs });
  }

  #onEnqueued(result: RequestResult, now: Millis): void {
    this.#retryOf = result.kind === "unknown" ? result.requestId : null;
    this.#nextQueueRequestAt = addMs(now, lockTiming.pollMs);
    if (result.kind === "unknown" && result.reason === "deadline") return;
    if (result.kind === "rejected") return this.#onRejected(result);
    if (result.kind !== "committed" || result.reply.kind !== "written") {
      // If there is a queue entry, it expires with its lease, which is not renewed.
      const isFull = result.kind === "committed" && result.reply.kind === "lease-limit";
      this.#state = { kind: "ended", reason: isFull ? "refused" : "lost", result };
      return;
    }
    const { revision, lease } = result.reply;
    const requestedAt = this.#enqueuedAt ?? now;
    this.#renewer = new LeaseRenewer({ lease, ttlMs: this.#ttlMs, requestedAt });
    this.#nextQueueRequestAt = now;
    if (this.#state.kind === "releasing") return;
    this.#state = { kind: "waiting", token: revision, predecessor: null };
  }

  /** The enqueue request had no effect and never will. The next attempt is a new request. */
  #onRejected(result: Extract<RequestResult, { kind: "rejected" }>): void {
    this.#enqueuedAt = null;
    if (this.#state.kind === "releasing") {
      this.#state = { kind: "ended", reason: "released", result: null };
    } else if (result.reason.kind === "invalid" || result.reason.kind === "refused") {
      this.#state = { kind: "ended", reason: "refused", result };
    }
  }

  #onWaitersListed(result: RequestResult, now: Millis): void {
    this.#nextQueueRequestAt = addMs(now, lockTiming.pollMs);
    if (this.#state.kind !== "waiting") return this.#continueNow(now);
    if (result.kind !== "committed" || result.reply.kind !== "listed") return;
    const { items, continueAfter } = result.reply;
    for (const item of items) if (isWaiterKey(this.#prefix, item.key)) this.#waiters.push(item);
    if (continueAfter !== null) {
      this.#lastListedKey = continueAfter;
      return this.#continueNow(now);
    }
    const waiters = this.#waiters;
    this.#waiters = [];
    this.#lastListedKey = "";
    const { token } = this.#state;
    if (!waiters.some(({ revision }) => revision === token)) {
      this.#state = { kind: "ended", reason: "lost", result: null };
      return;
    }
    const before = waitersBefore(token, waiters);
    const isHolder = before.length < this.#limit;
    this.#state = { ...this.#state, predecessor: isHolder ? null : before.at(-1)! };
    if (isHolder) return this.#acquire(token, now);
    if (this.#shouldWait) {
      // All holders may leave at once, but those after them hold the semaphore for a while, too.
      const rounds = Math.floor(before.length / this.#limit);
      if (this.#limit > 1) this.#nextQueueRequestAt = addMs(now, rounds * lockTiming.pollMs);
      return;
    }
    this.#releaseReason = "busy";
    this.release(now);
  }

  /**
   * The client is first in the queue. If its lease may have expired meanwhile, it renews the lease
   * first.
   */
  #acquire(token: number, now: Millis): void {
    if (now < this.validUntil) this.#state = { kind: "held", token };
  }

  #onPredecessorRead(result: RequestResult, now: Millis): void {
    this.#nextQueueRequestAt = addMs(now, lockTiming.pollMs);
    if (this.#state.kind !== "waiting") return this.#continueNow(now);
    if (result.kind !== "committed") return;
    const { reply } = result;
    const { predecessor } = this.#state;
    if (reply.kind === "found" && reply.revision === predecessor?.revision) return;
    this.#state = { ...this.#state, predecessor: null };
    this.#continueNow(now);
  }

  #onDequeued(result: RequestResult, now: Millis): void {
    this.#nextQueueRequestAt = addMs(now, lockTiming.pollMs);
    if (result.kind !== "committed") return;
    this.#state = { kind: "ended", reason: this.#releaseReason, result: null };
  }

  #continueNow(now: Millis): void {
    this.#nextQueueRequestAt = now;
  }
}
