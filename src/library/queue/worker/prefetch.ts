/**
 * Decides how many jobs a worker prefetches. The aim is to prefetch as many jobs as the worker can
 * run during one round trip to the cluster, so that the worker does not have to wait for a request
 * after every short job.
 *
 * If the worker finishes less than one job per round trip, it still prefetches one job. However, if
 * jobs take so long that this job might not start within `prefetchedMsMax`, the worker does not
 * prefetch it.
 */
import { prefetchedMsMax } from "../../../operations/rate-window.ts";

/**
 * Request durations are capped at this value when the prefetch count is computed. A longer duration
 * is more likely due to a failover than to network latency.
 */
const requestMsMax = 20;

/** @internal */
export class Prefetch {
  count = 0;
  readonly #concurrency: number;
  readonly #countMax: number;
  /** The moving average of job durations, or null until the first job finishes. */
  #jobMs: number | null = null;

  constructor({
    concurrency,
    prefetch,
  }: { readonly concurrency: number; readonly prefetch: number }) {
    this.#concurrency = concurrency;
    this.#countMax = prefetch;
  }

  onJobEnded(ms: number): void {
    this.#jobMs = this.#jobMs === null ? ms : this.#jobMs + (ms - this.#jobMs) / 8;
  }

  /**
   * Adjusts the prefetch count after a request for jobs. `unsent` is the number of job completions
   * that are still waiting to be sent. When completions are piling up, claiming more jobs would not
   * increase throughput, so the prefetch count is halved.
   */
  onTaken({ requestMs, unsent }: { readonly requestMs: number; readonly unsent: number }): void {
    if (this.#jobMs === null) return;
    const useful =
      (this.#concurrency * Math.min(requestMs, requestMsMax)) / Math.max(this.#jobMs, 0.001);
    const isBehind = unsent > this.#concurrency + this.count;
    const next = isBehind ? this.count / 2 : 2 * this.count + this.#concurrency;
    const least = this.#jobMs < prefetchedMsMax / 4 ? 1 : 0;
    this.count = Math.floor(Math.min(Math.max(useful, least), next, this.#countMax));
  }

  reset(): void {
    this.count = 0;
    this.#jobMs = null;
  }
}
