/**
 * Keeps rate limits consistent with the actual number of handler calls. The store charges a job
 * against the limits once, when a worker claims it. If the handler is never called, the worker
 * refunds the charge. If a conflict makes the handler run again, the worker adds another charge.
 * This file also decides whether the worker may prefetch jobs under a limit.
 */
import { limitKey, rateKey } from "../../../operations/queues/queue-keys.ts";
import { ratePrefetchLevel } from "../../../operations/rate-window.ts";
import { type Host, sleep } from "../../host/host.ts";
import type { Admission } from "../../transaction.ts";
import type { QueueKeys } from "../jobs.ts";
import { readLimits } from "../queue-limits.ts";
import { untilAnswered } from "./completions.ts";
import type { JobReply, JobRequest } from "./job-source.ts";
import type { JobLimit } from "./work-options.ts";

type Window = { readonly admit: string; readonly limit: number; readonly windowMs: number };

/** @internal The charge for the jobs of one claim. Times are on the local clock. */
export type Charge = {
  readonly requestedAt: number;
  /** When the reply arrived. Set only if the claim included prefetched jobs. */
  readonly prefetchedAt: number | undefined;
};

/** @internal */
export class Rates {
  /**
   * True from when a limit blocks the worker or refuses to prefetch, until the backlog is gone.
   * Prefetching again in each window would lower the rate that the queue reaches.
   */
  isNearLimit = false;
  #hasRate = false;
  readonly #host: Host;
  readonly #keys: QueueKeys;
  readonly #workerLimit: JobLimit | undefined;
  /** The next batch of refunds, which has not been sent yet. It has one charge for each job. */
  #next: { readonly charges: Charge[]; readonly done: Promise<void> } | null = null;

  constructor(host: Host, keys: QueueKeys, workerLimit: JobLimit | undefined) {
    this.#host = host;
    this.#keys = keys;
    this.#workerLimit = workerLimit;
  }

  /** True if a limit applied to the last claim, and the store can count prefetched jobs. */
  get countsPrefetching(): boolean {
    return this.#hasRate && this.#host.level() >= ratePrefetchLevel;
  }

  /** Returns the charge for the claimed jobs, or null if no rate limit applies. */
  onTaken(
    { count, freeSlots = count }: Pick<JobRequest, "count" | "freeSlots">,
    { entries, nextMs, blockedBy, rateRoom }: JobReply,
    requestedAt: number,
  ): Charge | null {
    // The reply to a declined claim, or from a paused queue, says nothing about the limits.
    if (rateRoom === undefined && entries.length === 0) return null;
    this.#hasRate = rateRoom !== undefined;
    const isPrefetch = entries.length > freeSlots;
    const isRefused = count > freeSlots && !isPrefetch && nextMs === 0;
    const isDrained = nextMs !== 0 && blockedBy === undefined;
    if (!this.#hasRate || isDrained) this.isNearLimit = false;
    else if (isRefused || blockedBy === "rate") this.isNearLimit = true;
    if (!this.#hasRate) return null;
    return { requestedAt, prefetchedAt: isPrefetch ? this.#host.clock.now() : undefined };
  }

  async #readWindows(): Promise<Window[]> {
    const keys = this.#keys;
    const root = this.#host.root.within(untilAnswered);
    const { rate } = await readLimits({ root }, keys, {});
    const own = this.#workerLimit;
    const windowOf = (admit: string, { jobs, windowMs }: JobLimit): Window => ({
      admit,
      limit: jobs,
      windowMs,
    });
    return [
      ...(rate === undefined ? [] : [windowOf(rateKey(keys), rate)]),
      ...(own === undefined ? [] : [windowOf(limitKey(keys, own.windowMs), own)]),
    ];
  }

  /**
   * Refunds the rate limit charge for one job. Refunds for jobs that are requeued together are sent
   * in a single request.
   */
  refund(charge: Charge): Promise<void> {
    if (this.#next === null) {
      const charges: Charge[] = [];
      this.#next = { charges, done: this.#sendRefund(charges) };
    }
    this.#next.charges.push(charge);
    return this.#next.done;
  }

  async #sendRefund(charges: readonly Charge[]): Promise<void> {
    const windows = await this.#readWindows().finally(() => {
      this.#next = null;
    });
    const now = this.#host.clock.now();
    const steps = windows.flatMap((window) => {
      // Skip jobs that have already aged out of the rate limit window. Refunding them would wrongly
      // remove newer job starts from the count.
      const counted = charges.filter(({ requestedAt }) => now - requestedAt < window.windowMs);
      const byClaim = Map.groupBy(counted, ({ prefetchedAt }) => prefetchedAt);
      return Array.from(byClaim, ([prefetchedAt, { length }]) => ({
        ...window,
        cost: Math.min(length, window.limit),
        mode: "refund" as const,
        claimAgeMs: prefetchedAt === undefined ? undefined : Math.floor(now - prefetchedAt),
      }));
    });
    if (steps.length === 0) return;
    // Wake the workers that are waiting on the rate limit, so that they do not sleep until the
    // window ends.
    const wake = { put: this.#keys.wake, value: "" };
    const isKnown = { key: steps[0]!.admit, exists: true };
    await this.#host.root.within(untilAnswered).txn({ if: [isKnown], do: [...steps, wake] });
  }

  /**
   * Waits until every rate limit allows one more handler call, and counts that call. Returns early
   * if the signal is aborted.
   */
  async admit(signal: AbortSignal): Promise<void> {
    const host = this.#host;
    while (!signal.aborted && !host.closed.aborted) {
      const windows = await this.#readWindows();
      if (windows.length === 0) return;
      const results = (await host.root.within(untilAnswered).txn({ do: windows }))
        .results as Admission[];
      const counted = windows.filter((_, at) => results[at]!.allowed);
      if (counted.length === windows.length) return;
      const refunds = counted.map((window) => ({ ...window, mode: "refund" as const }));
      if (refunds.length > 0) await host.root.within(untilAnswered).txn({ do: refunds });
      const waitMs = Math.max(...results.map(({ retryAfterMs }) => retryAfterMs));
      await host.wait(sleep(host, waitMs, { signal }));
    }
  }
}
