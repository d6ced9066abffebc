/**
 * Renews all of a client's leases. When one lease is due, the scheduler also renews every lease
 * that is more than halfway through its renewal interval. Leases with the same TTL therefore end up
 * on the same schedule.
 */

import type { Clock } from "../../base/clock.ts";
import { type Millis, minTime, noDeadline } from "../../base/ids.ts";
import { LeaseRenewals, type RenewalHost, type RenewalResult } from "./lease-renewals.ts";
import type { LeaseRenewer } from "./lease-renewer.ts";

export class LeaseScheduler {
  readonly #clock: Clock;
  readonly #renewals: LeaseRenewals;
  readonly #listeners = new Map<LeaseRenewer, () => void>();
  #timerAt: Millis = noDeadline;
  #cancelTimer: () => void = () => {};

  constructor(host: RenewalHost & { readonly clock: Clock }) {
    this.#clock = host.clock;
    this.#renewals = new LeaseRenewals(host);
    // Treat every lease as lost when the store is replaced. A recovered store still has the leases.
    // However, the recovery may have lost writes that the lease holders rely on.
    host.onStoreReplaced?.(() => {
      for (const [renewer, onResult] of [...this.#listeners]) {
        renewer.lose();
        onResult();
      }
    });
  }

  /** Keeps renewing a lease until `remove` is called. Calls `onResult` after each attempt. */
  add(renewer: LeaseRenewer, onResult: () => void): void {
    this.#listeners.set(renewer, onResult);
    this.#wakeAt(renewer.renewAt);
  }

  remove(renewer: LeaseRenewer): void {
    this.#listeners.delete(renewer);
    if (this.#listeners.size > 0) return;
    this.#cancelTimer();
    this.#timerAt = noDeadline;
  }

  #wakeAt(time: Millis): void {
    if (time >= this.#timerAt) return;
    this.#cancelTimer();
    this.#timerAt = time;
    this.#cancelTimer = this.#clock.scheduleAt(time, () => {
      this.#timerAt = noDeadline;
      this.#renewDue(this.#clock.now());
    });
  }

  #renewDue(now: Millis): void {
    const renewers = [...this.#listeners.keys()];
    const isDue = renewers.some(({ renewAt }) => now >= renewAt);
    for (const renewer of renewers) {
      if (!isDue || !renewer.canRenew(now)) continue;
      renewer.onRequestSent(now);
      const onResult = (result: RenewalResult): void => this.#onResult(renewer, result);
      this.#renewals.add({
        lease: renewer.lease,
        deadline: renewer.requestDeadline(now),
        onResult,
      });
    }
    this.#renewals.flush();
    let next = noDeadline;
    for (const { renewAt } of this.#listeners.keys()) next = minTime(next, renewAt);
    this.#wakeAt(next);
  }

  #onResult(renewer: LeaseRenewer, result: RenewalResult): void {
    renewer.onResult(result, this.#clock.now());
    this.#listeners.get(renewer)?.();
    if (this.#listeners.has(renewer)) this.#wakeAt(renewer.renewAt);
  }
}
