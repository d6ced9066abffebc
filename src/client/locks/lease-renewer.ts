/**
 * Computes when a lease must be renewed and how long the holder may rely on it. The renewal
 * requests are sent by lease-scheduler.ts.
 *
 * The cluster counts the TTL from the log entry that granted or renewed the lease. The leader
 * creates that entry only after the client has sent the request. The lease therefore lasts for at
 * least one TTL after the request was sent, provided that the client's clock runs as fast as the
 * leader's.
 *
 * The holder relies on the lease for two thirds of the TTL, and must have stopped its work by the
 * time five sixths of the TTL have passed. The rest of the TTL is a safety margin for clock drift
 * and for the time needed to stop a process (P30).
 */
import { assert } from "../../base/assert.ts";
import { addMs, type Millis, millis, noDeadline } from "../../base/ids.ts";
import type { LeaseId } from "../../operations/command.ts";
import { denialIn, type RequestResult } from "../request.ts";
import type { RenewalResult } from "./lease-renewals.ts";

/**
 * The timing of a lease, as fractions of its TTL. Times are counted from when the last successful
 * renewal request was sent.
 */
export const leaseFractions = {
  /**
   * After this fraction of the TTL, the lease may be renewed early. This lets it share a request
   * with another lease that is due for renewal.
   */
  renewEarly: 1 / 6,
  /** The point at which the lease is due for renewal. */
  renew: 1 / 3,
  /** The holder may rely on the lease until this fraction of its TTL has elapsed. */
  valid: 2 / 3,
  /** All work that depends on the lease must have stopped by this point. */
  stop: 5 / 6,
  /** The delay before a failed renewal is retried. */
  retry: 1 / 24,
} as const;

assert(
  leaseFractions.renew < leaseFractions.valid,
  "a lease is renewed before the holder stops relying on it",
);
assert(leaseFractions.valid < leaseFractions.stop, "there is time to stop the work under a lease");
assert(leaseFractions.stop < 1, "the work under a lease stops before the lease can expire");

/**
 * Returns whether a renewal failed permanently because permission was denied. A "session" denial
 * only means that the client's key file has changed. Such a denial is not permanent, since the next
 * request will use a new session.
 */
const isFinal = (failure: RequestResult): boolean =>
  (denialIn(failure)?.kind ?? "session") !== "session";

export class LeaseRenewer {
  readonly lease: LeaseId;
  readonly #ttlMs: number;
  /** When the last successful grant or renewal request was sent. */
  #renewedAt: Millis;
  #requestedAt: Millis | null = null;
  #retryAt: Millis = millis(0);
  #isLost = false;
  #lastFailure: RequestResult | null = null;

  constructor(options: { lease: LeaseId; ttlMs: number; requestedAt: Millis }) {
    this.lease = options.lease;
    this.#ttlMs = options.ttlMs;
    this.#renewedAt = options.requestedAt;
  }

  /**
   * The time until which the lease is guaranteed to exist. Until then, no other client can acquire
   * a lock that is held with this lease. Afterward the lease may have expired, although a renewal
   * can still succeed.
   */
  get validUntil(): Millis {
    return this.#atFraction(leaseFractions.valid);
  }

  /** The time by which all work that depends on the lease must have stopped. */
  get stopBy(): Millis {
    return this.#atFraction(leaseFractions.stop);
  }

  /**
   * True if the lease is permanently lost, for example because the lease no longer exists or the
   * client lacks permission to renew it.
   */
  get isLost(): boolean {
    return this.#isLost;
  }

  /** The result of the last renewal request if it failed, otherwise null. */
  get lastFailure(): RequestResult | null {
    return this.#lastFailure;
  }

  /** When the next renewal is due. `noDeadline` if a request is in flight or the lease is lost. */
  get renewAt(): Millis {
    if (this.#isLost || this.#requestedAt !== null) return noDeadline;
    return millis(Math.max(this.#atFraction(leaseFractions.renew), this.#retryAt));
  }

  /**
   * Returns whether the lease is due for renewal, or close enough to be renewed along with another
   * lease that is due.
   */
  canRenew(now: Millis): boolean {
    return this.renewAt !== noDeadline && now >= this.#atFraction(leaseFractions.renewEarly);
  }

  requestDeadline(now: Millis): Millis {
    return addMs(now, this.#ttlMs * leaseFractions.renew);
  }

  lose(): void {
    this.#isLost = true;
  }

  onRequestSent(now: Millis): void {
    assert(this.#requestedAt === null, "one renewal request is in flight at a time");
    this.#requestedAt = now;
  }

  onResult(result: RenewalResult, now: Millis): void {
    const requestedAt = this.#requestedAt;
    assert(requestedAt !== null, "a result belongs to a request in flight");
    this.#requestedAt = null;
    this.#lastFailure = typeof result === "object" ? result.failure : null;
    if (typeof result === "number") {
      this.#renewedAt = millis(Math.max(this.#renewedAt, requestedAt));
    } else if (result === "unknown-lease" || isFinal(result.failure)) {
      this.#isLost = true;
    } else this.#retryAt = addMs(now, this.#ttlMs * leaseFractions.retry);
  }

  #atFraction(fraction: number): Millis {
    return addMs(this.#renewedAt, Math.floor(this.#ttlMs * fraction));
  }
}
