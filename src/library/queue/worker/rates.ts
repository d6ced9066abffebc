/**
 * Keeps rate limits consistent with the actual number of handler calls. The store charges a job
 * against the limits once, when a worker claims it. If the handler is never called, the worker
 * refunds the charge. If a conflict makes the handler run again, the worker adds another charge.
 */
import { limitKey, rateKey } from "../../../operations/queues/queue-keys.ts";
import { type Host, sleep } from "../../host/host.ts";
import type { Admission } from "../../transaction.ts";
import type { QueueKeys } from "../jobs.ts";
import { readLimits } from "../queue-limits.ts";
import { untilAnswered } from "./completions.ts";
import type { JobLimit } from "./work-options.ts";

type Window = { readonly admit: string; readonly limit: number; readonly windowMs: number };

/** @internal */
export class Rates {
  readonly #host: Host;
  readonly #keys: QueueKeys;
  readonly #workerLimit: JobLimit | undefined;
  /**
   * The next batch of rate limit refunds, which has not been sent yet. `requestedAt` holds the time
   * at which each refunded job was requested.
   */
  #next: { readonly requestedAt: number[]; readonly done: Promise<void> } | null = null;

  constructor(host: Host, keys: QueueKeys, workerLimit: JobLimit | undefined) {
    this.#host = host;
    this.#keys = keys;
    this.#workerLimit = workerLimit;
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
  refund(requestedAt: number): Promise<void> {
    if (this.#next === null) {
      const times: number[] = [];
      this.#next = { requestedAt: times, done: this.#sendRefund(times) };
    }
    this.#next.requestedAt.push(requestedAt);
    return this.#next.done;
  }

  async #sendRefund(requestedAt: readonly number[]): Promise<void> {
    const windows = await this.#readWindows().finally(() => {
      this.#next = null;
    });
    const now = this.#host.clock.now();
    const steps = windows.flatMap((window) => {
      // Skip jobs that have already aged out of the rate limit window. Refunding them would wrongly
      // remove newer job starts from the count.
      const { length } = requestedAt.filter((at) => now - at < window.windowMs);
      return length === 0
        ? []
        : { ...window, cost: Math.min(length, window.limit), mode: "refund" as const };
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
