/**
 * Renews all leases of one client, with one request and one log entry for those that are due together.
 * When one lease is due, those that are more than halfway there are renewed with it, so leases of the
 * same TTL fall in step. Below feature level 2, each lease needs a request of its own.
 */

import type { Clock } from "../../base/clock.ts";
import { addMs, type Millis, millis, minTime, noDeadline } from "../../base/ids.ts";
import { type Operation, storeLimits } from "../../store/operations/command.ts";
import type { Request, RequestResult } from "../request.ts";
import { denialIn } from "../request.ts";
import type { LeaseRenewer, RenewalResult } from "./lease-renewer.ts";

/** After the cluster has refused a shared renewal, the next one is tried this much later. */
export const levelRetryMs = 30_000;

export type Submit = (request: Request, onResult: (result: RequestResult) => void) => void;

export class LeaseScheduler {
  readonly #clock: Clock;
  readonly #submit: Submit;
  readonly #listeners = new Map<LeaseRenewer, () => void>();
  #sharesFrom: Millis = millis(0);
  #timerAt: Millis = noDeadline;
  #cancelTimer: () => void = () => {};

  constructor({ clock, submit }: { readonly clock: Clock; readonly submit: Submit }) {
    this.#clock = clock;
    this.#submit = submit;
  }

  /** Renews the lease until `remove`. Calls `onResult` after each attempt. */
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
    if (renewers.some(({ renewAt }) => now >= renewAt)) {
      const due = renewers.filter((renewer) => renewer.canRenew(now));
      this.#renew(due, now);
    }
    let next = noDeadline;
    for (const { renewAt } of this.#listeners.keys()) next = minTime(next, renewAt);
    this.#wakeAt(next);
  }

  #renew(renewers: readonly LeaseRenewer[], now: Millis): void {
    const size = now >= this.#sharesFrom ? storeLimits.renewedLeasesMax : 1;
    for (const renewer of renewers) renewer.onRequestSent(now);
    for (let at = 0; at < renewers.length; at += size)
      this.#send(renewers.slice(at, at + size), now);
  }

  #send(batch: readonly LeaseRenewer[], now: Millis): void {
    const leases = batch.map(({ lease }) => lease);
    const operation: Operation =
      leases.length === 1
        ? { kind: "lease-keep-alive", lease: leases[0]! }
        : { kind: "leases-keep-alive", leases };
    // The latest deadline: a lease that is too short for a slow cluster must not make the others fail.
    const deadline = millis(Math.max(...batch.map((renewer) => renewer.requestDeadline(now))));
    this.#submit({ operation, consistency: "linearizable", retryOf: null, deadline }, (result) =>
      this.#onResult(batch, result, this.#clock.now()),
    );
  }

  #onResult(batch: readonly LeaseRenewer[], result: RequestResult, now: Millis): void {
    if (batch.length > 1 && isUnsupported(result)) {
      this.#sharesFrom = addMs(now, levelRetryMs);
      // These count from the time of the first request, which is earlier and therefore safe.
      for (const renewer of batch) if (this.#listeners.has(renewer)) this.#send([renewer], now);
      return;
    }
    const denial = denialIn(result);
    const permitted = batch.filter(
      ({ lease }) => denial?.kind === "lease" && denial.lease !== lease,
    );
    // One lease that this key may not renew denies the whole request.
    if (permitted.length > 0 && permitted.length < batch.length) {
      this.#send(permitted, now);
      return this.#onResult(
        batch.filter((renewer) => !permitted.includes(renewer)),
        result,
        now,
      );
    }
    const resultOf = renewalResults(result);
    for (const renewer of batch) renewer.onResult(resultOf(renewer.lease), now);
    for (const renewer of batch) {
      this.#listeners.get(renewer)?.();
      if (this.#listeners.has(renewer)) this.#wakeAt(renewer.renewAt);
    }
  }
}

/** A node of a release without feature levels refuses the request, because it cannot decode it. */
const isUnsupported = (result: RequestResult): boolean =>
  result.kind === "rejected" &&
  (result.reason.kind === "level-too-low" || result.reason.kind === "refused");

function renewalResults(result: RequestResult): (lease: number) => RenewalResult {
  const reply = result.kind === "committed" ? result.reply : null;
  switch (reply?.kind) {
    case "leases-renewed": {
      const unknown = new Set(reply.unknown);
      return (lease) => (unknown.has(lease) ? "unknown-lease" : "renewed");
    }
    case "lease-renewed":
      return () => "renewed";
    case "lease-unknown":
      return () => "unknown-lease";
    default:
      return () => ({ failure: result });
  }
}
