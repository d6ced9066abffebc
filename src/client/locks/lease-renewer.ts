/**
 * When one lease must be renewed, and how long its holder may rely on it. lease-scheduler.ts sends the
 * requests.
 *
 * The cluster counts the TTL from the log entry that granted or renewed the lease. That entry is
 * never older than the request. So the lease lives at least its TTL from the time when the request
 * was sent, on a clock as fast as the leader's. The holder relies on it for two thirds of the TTL
 * and must have stopped its work at five sixths. The rest covers clock drift and the time to stop a
 * process (P30).
 */
import { assert } from "../../base/assert.ts";
import { addMs, type Millis, millis, noDeadline } from "../../base/ids.ts";
import type { LeaseId } from "../../store/operations/command.ts";
import { denialIn, type RequestResult } from "../request.ts";
import type { RenewalResult } from "./lease-renewals.ts";

/** Fractions of the TTL, counted from when the last successful renewal request was sent. */
export const leaseFractions = {
  /** From this time on, the lease is renewed together with others. */
  renewEarly: 1 / 6,
  /** The lease is renewed at this time. */
  renew: 1 / 3,
  /** The holder relies on the lease until this time. */
  valid: 2 / 3,
  /** All work under the lease has stopped by this time. */
  stop: 5 / 6,
  /** Pause before a failed renewal is retried. */
  retry: 1 / 24,
} as const;

assert(
  leaseFractions.renew < leaseFractions.valid,
  "a lease is renewed before the holder stops relying on it",
);
assert(leaseFractions.valid < leaseFractions.stop, "there is time to stop the work under a lease");
assert(leaseFractions.stop < 1, "the work under a lease stops before the lease can expire");

/** After the key file has changed, only the session is foreign, and the next request has another one. */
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
   * Until this time the lease exists, so no other client can hold what it protects. After it the
   * lease may or may not exist, but it can still be renewed.
   */
  get validUntil(): Millis {
    return this.#atFraction(leaseFractions.valid);
  }

  /** All work under the lease must have stopped by this time. */
  get stopBy(): Millis {
    return this.#atFraction(leaseFractions.stop);
  }

  /** Whether the cluster has reported that the lease does not exist, or that this key may not renew it. */
  get isLost(): boolean {
    return this.#isLost;
  }

  /** The last request, if it failed. */
  get lastFailure(): RequestResult | null {
    return this.#lastFailure;
  }

  /** When the next request is due. */
  get renewAt(): Millis {
    if (this.#isLost || this.#requestedAt !== null) return noDeadline;
    return millis(Math.max(this.#atFraction(leaseFractions.renew), this.#retryAt));
  }

  /** Whether the lease is due, or near enough to be renewed together with one that is. */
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
