/**
 * A lease owned by this process. The scheduler in client/locks/lease-scheduler.ts keeps renewing
 * the lease until the lease is revoked or lost.
 */
import { type Millis, noDeadline } from "../base/ids.ts";
import { LeaseRenewer } from "../client/locks/lease-renewer.ts";
import type { LockServices } from "../client/locks/lock-client.ts";
import { EventLoop } from "../platform/event-loop.ts";
import { addAbortListener, removeAbortListener } from "./abort.ts";
import { BoatError } from "./errors.ts";

/**
 * A lease ties keys to the lifetime of this process. The library renews the lease automatically.
 * When the lease is revoked or expires, its keys are deleted.
 */
export class Lease {
  /** The lease ID, as shown by `client lease ls`. */
  readonly id: number;
  /**
   * A signal that aborts if the lease may have been lost. In that case, the keys attached to the
   * lease may have been deleted. Calling `revoke` does not abort the signal.
   */
  readonly signal: AbortSignal;
  readonly #services: LockServices;
  readonly #renewer: LeaseRenewer;
  readonly #lost = new AbortController();
  readonly #revoke: (onSend: () => void) => Promise<unknown>;
  readonly #closed: AbortSignal;
  readonly #onEnd: (lease: Lease) => void;
  readonly #loop: EventLoop;
  readonly #lastsUntilExpired: boolean;
  #isRevoking = false;

  /** @internal */
  constructor(options: {
    readonly services: LockServices;
    readonly id: number;
    readonly ttlMs: number;
    /** When the lease was requested. */
    readonly requestedAt: Millis;
    /** See `LeaseSettings`. */
    readonly lastsUntilExpired: boolean;
    readonly revoke: (onSend: () => void) => Promise<unknown>;
    /** Aborted when the client is closed. */
    readonly closed: AbortSignal;
    /** Called when the lease is revoked or lost. */
    readonly onEnd: (lease: Lease) => void;
  }) {
    this.id = options.id;
    this.signal = this.#lost.signal;
    this.#services = options.services;
    this.#renewer = new LeaseRenewer({ ...options, lease: options.id });
    this.#revoke = options.revoke;
    this.#closed = options.closed;
    this.#onEnd = options.onEnd;
    this.#lastsUntilExpired = options.lastsUntilExpired;
    addAbortListener(this.#closed, this.#onLost);
    this.#loop = new EventLoop(options.services.access.clock, (now) => this.#turn(now));
    options.services.leases.add(this.#renewer, () => this.#loop.run());
    this.#loop.run();
  }

  /** Revokes the lease and deletes its keys. */
  async revoke(): Promise<void> {
    this.#isRevoking = true;
    // The renewals continue while the request waits, because the writes ahead may use the lease.
    try {
      await this.#revoke(() => this.#stop());
    } finally {
      this.#stop();
    }
    this.#onEnd(this);
  }

  /** @internal Aborts `signal` and revokes the lease. Called when the client is disposed. */
  abortAndRevoke(): Promise<void> {
    if (!this.#lost.signal.aborted) this.#onLost();
    return this.revoke();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.revoke();
  }

  #stop(): void {
    this.#loop.stop();
    this.#services.leases.remove(this.#renewer);
    removeAbortListener(this.#closed, this.#onLost);
  }

  readonly #onLost = (): void => {
    this.#stop();
    if (this.#isRevoking) return;
    this.#onEnd(this);
    this.#lost.abort(
      new BoatError(`lease ${this.id} may have expired`, {
        code: "lease-lost",
        applied: "unknown",
      }),
    );
  };

  #turn(now: Millis): Millis {
    const renewer = this.#renewer;
    const validUntil = this.#lastsUntilExpired ? noDeadline : renewer.validUntil;
    if (!renewer.isLost && now < validUntil) return validUntil;
    this.#onLost();
    return noDeadline;
  }
}
