/**
 * How many jobs a worker takes ahead: as many as it can run during one request, so that short jobs do not each wait for the cluster.
 * For jobs that take longer than a request, that is one, and none if the job would not begin in time.
 */

/** A slower request says more about a failover than about the network. */
const requestMsMax = 20;

/** @internal A job that was taken ahead and has not begun after this time goes back, because another worker may be idle. */
export const prefetchedMsMax = 100;

/** @internal */
export class Prefetch {
  count = 0;
  readonly #concurrency: number;
  readonly #countMax: number;
  /** A moving average; null before the first job has ended. */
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

  /** `unsent`: the completions that wait for earlier ones. More jobs are useless if those cannot keep up. */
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
