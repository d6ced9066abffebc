/**
 * One entry in the queue of a lock or an election: enters the queue, acquires the lock and releases it.
 * Deterministic and without I/O: drainRequests() returns the requests to send, onResult() takes their
 * results, `wakeAt` tells when to call drainRequests() again.
 *
 * All entries of a client share the renewal of their leases and the watching of their queues.
 */
import { assert, unreachable } from "../../base/assert.ts";
import { addMs, type Millis, noDeadline } from "../../base/ids.ts";
import type { KeyVersion, Operation } from "../../store/operations/command.ts";
import {
  denialIn,
  type Request,
  type RequestId,
  type RequestResult,
  wouldTokenFall,
} from "../request.ts";
import { watchEntry } from "./entry-watch.ts";
import { LeaseRenewer } from "./lease-renewer.ts";
import { LeaseScheduler } from "./lease-scheduler.ts";
import { enqueueOperation, lockTiming, waiterKey } from "./lock-queue.ts";
import { type ClusterAccess, QueueFollowers, type QueuePosition } from "./queue-follower.ts";

/** What the locks and leases of one client share. */
export type LockServices = {
  readonly access: ClusterAccess;
  readonly leases: LeaseScheduler;
  readonly queues: QueueFollowers;
};

export const createLockServices = (access: ClusterAccess): LockServices => ({
  access,
  leases: new LeaseScheduler(access),
  queues: new QueueFollowers(access),
});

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

export type LockClientOptions = {
  readonly prefix: string;
  readonly nonce: number;
  readonly value: Uint8Array;
  readonly ttlMs: number;
  readonly shouldWait: boolean;
  /** If the store is not restored yet, retry instead of failing. */
  readonly awaitsRestore?: boolean;
  /** Number of holders at the same time. Default: 1. */
  readonly limit?: number;
  readonly services: LockServices;
  /** Called when a renewal or a change of the queue may have changed the state. Call drainRequests() then. */
  readonly onChange: () => void;
};

export class LockClient {
  readonly #options: LockClientOptions;
  readonly #key: string;
  #state: LockState = { kind: "enqueuing" };
  #renewer: LeaseRenewer | null = null;
  /** When the enqueue request was first sent, and its request id while its result is unknown. */
  #enqueuedAt: Millis | null = null;
  #retryOf: RequestId | null = null;
  #nextRequestAt: Millis = 0 as Millis;
  #isInflight = false;
  #releaseReason: "released" | "busy" = "released";
  /** Whether the entry has reached the front of the queue. */
  #isFirst = false;
  #stopFollowing: (() => void) | null = null;
  #stopWatchingEntry: (() => void) | null = null;
  /** Whether no earlier request of the release can have ended the lease. */
  #isFirstRevocation = true;
  #wasGone = false;

  constructor(options: LockClientOptions) {
    this.#options = options;
    this.#key = waiterKey(options.prefix, options.nonce);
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

  /** The last renewal request, if it failed. */
  get renewalFailure(): RequestResult | null {
    return this.#renewer?.lastFailure ?? null;
  }

  /** Whether the release has found that another client had removed the queue entry. */
  get wasGone(): boolean {
    return this.#wasGone;
  }

  /** Leaves the queue or releases the lock. */
  release(now: Millis): void {
    if (this.#state.kind === "ended" || this.#state.kind === "releasing") return;
    this.#leave(
      this.#enqueuedAt === null
        ? { kind: "ended", reason: "released", result: null }
        : { kind: "releasing" },
    );
    this.#nextRequestAt = now;
  }

  /** Ends without a request. The queue entry expires with its lease. */
  abandon(): void {
    if (this.#state.kind !== "ended") this.#leave(lost);
  }

  /** At most one request is in flight. */
  drainRequests(now: Millis): readonly Request[] {
    this.#checkLease(now);
    const operation = this.#nextOperation(now);
    if (operation === null) return [];
    this.#isInflight = true;
    const deadline = addMs(now, lockTiming.requestTimeoutMs);
    const retryOf = this.#retryOf;
    const takesToken = this.#state.kind === "enqueuing";
    return [{ operation, consistency: "linearizable", retryOf, deadline, takesToken }];
  }

  get wakeAt(): Millis {
    switch (this.#state.kind) {
      case "enqueuing":
      case "releasing":
        return this.#isInflight ? noDeadline : this.#nextRequestAt;
      case "held":
        return this.validUntil;
      case "waiting":
      case "ended":
        return noDeadline;
      default:
        return unreachable(this.#state);
    }
  }

  onResult(request: Request, result: RequestResult, now: Millis): void {
    assert(this.#isInflight, "a result belongs to a request in flight");
    this.#isInflight = false;
    this.#nextRequestAt = addMs(now, lockTiming.retryMs);
    if (this.#state.kind === "ended") return;
    if (request.operation.kind === "put") return this.#onEnqueued(result, now);
    if (result.kind === "unknown") this.#isFirstRevocation = false;
    // If the key has ended, the entry expires with its lease.
    const isReplaced = result.kind === "rejected" && result.reason.kind === "store-replaced";
    if (result.kind !== "committed" && denialIn(result) === null && !isReplaced) return;
    const hasEnded =
      isReplaced || (result.kind === "committed" && result.reply.kind === "lease-unknown");
    // Later, the lease can also have expired after the release began.
    this.#wasGone = hasEnded && this.#isFirstRevocation && now < this.validUntil;
    this.#state = { kind: "ended", reason: this.#releaseReason, result: null };
  }

  #leave(state: LockState): void {
    this.#state = state;
    if (this.#renewer !== null) this.#options.services.leases.remove(this.#renewer);
    this.#stopFollowing?.();
    this.#stopFollowing = null;
    this.#stopWatchingEntry?.();
    this.#stopWatchingEntry = null;
  }

  /** A waiter does not rely on its lease. It stays in the queue until the cluster reports that the lease is gone. */
  #checkLease(now: Millis): void {
    if (this.#state.kind === "held" && now >= this.validUntil) this.#leave(lost);
  }

  #nextOperation(now: Millis): Operation | null {
    if (now < this.wakeAt) return null;
    // This also runs while releasing. If the enqueue request has no conclusive result yet, a retry tells whether
    // there is a queue entry to delete.
    if (this.#renewer !== null) return { kind: "lease-revoke", lease: this.#renewer.lease };
    this.#enqueuedAt ??= now;
    const { value, ttlMs } = this.#options;
    return enqueueOperation({ key: this.#key, value, ttlMs });
  }

  #onEnqueued(result: RequestResult, now: Millis): void {
    this.#retryOf = result.kind === "unknown" ? result.requestId : null;
    if (result.kind === "unknown" && result.reason === "deadline") return;
    if (result.kind === "rejected") return this.#onRejected(result);
    if (result.kind !== "committed" || result.reply.kind !== "written") {
      // If there is a queue entry, it expires with its lease, which is not renewed.
      const reply = result.kind === "committed" ? result.reply.kind : null;
      const isFull = reply === "lease-limit" || reply === "store-full";
      this.#state = { kind: "ended", reason: isFull ? "refused" : "lost", result };
      return;
    }
    const { revision: token, lease } = result.reply;
    const { prefix, limit = 1, ttlMs, services } = this.#options;
    const renewer = new LeaseRenewer({ lease, ttlMs, requestedAt: this.#enqueuedAt ?? now });
    this.#renewer = renewer;
    this.#nextRequestAt = now;
    if (this.#state.kind === "releasing") return;
    this.#state = { kind: "waiting", token, predecessor: null };
    services.leases.add(renewer, () => this.#onRenewalResult(renewer));
    const onPosition = (position: QueuePosition): void => this.#onPosition(position);
    this.#stopFollowing = services.queues.add(prefix, limit, { token, onPosition });
  }

  /** The enqueue request had no effect and never will. The next attempt is a new request. */
  #onRejected(result: Extract<RequestResult, { kind: "rejected" }>): void {
    this.#enqueuedAt = null;
    const isFinal = wouldTokenFall(result)
      ? this.#options.awaitsRestore !== true
      : ["invalid", "refused", "denied"].includes(result.reason.kind);
    if (this.#state.kind === "releasing") {
      this.#state = { kind: "ended", reason: "released", result: null };
    } else if (isFinal) {
      this.#state = { kind: "ended", reason: "refused", result };
    }
  }

  #onRenewalResult(renewer: LeaseRenewer): void {
    if (renewer.isLost) this.#leave(lost);
    else this.#tryAcquire();
    this.#options.onChange();
  }

  #onPosition(position: QueuePosition): void {
    const { shouldWait, services, onChange } = this.#options;
    if (position.kind === "gone") this.#leave(lost);
    else if (this.#state.kind === "waiting") {
      this.#isFirst = position.kind === "holder";
      if (position.kind === "holder") {
        const entry = { key: this.#key, token: this.#state.token, seenAt: position.seenAt };
        const onGone = (): void => this.#onPosition({ kind: "gone" });
        this.#stopWatchingEntry ??= watchEntry(services.access, entry, onGone);
      }
      const predecessor = position.kind === "behind" ? position.predecessor : null;
      this.#state = { ...this.#state, predecessor };
      this.#tryAcquire();
      if (!this.#isFirst && !shouldWait) {
        this.#releaseReason = "busy";
        this.release(services.access.clock.now());
      }
    }
    onChange();
  }

  /** If its lease may have expired meanwhile, the client waits for a renewal first. */
  #tryAcquire(): void {
    if (this.#state.kind !== "waiting" || !this.#isFirst) return;
    const { token } = this.#state;
    const now = this.#options.services.access.clock.now();
    if (now < this.validUntil) this.#state = { kind: "held", token };
  }
}

const lost: LockState = { kind: "ended", reason: "lost", result: null };
