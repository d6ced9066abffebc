/**
 * Decides how many jobs a worker prefetches. It aims for as many as the worker can run during one
 * request, so that short jobs do not each wait for a round trip.
 *
 * If jobs take longer than a request, the worker prefetches a single job, or none if that job would
 * not start in time.
 */

/**
 * The cap on the measured request time. A slower request more likely reflects a failover than
 * network latency.
 */
const requestMsMax = 20;

/**
 * @internal A prefetched job that has not started within this time is requeued, because another
 * worker may be idle.
 */
export const prefetchedMsMax = 100;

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
   * Adjusts the prefetch count after a `take`. `unsent` is the number of completions queued behind
   * earlier ones. If they are piling up, the count is halved, because more jobs would not help.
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
