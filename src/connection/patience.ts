/**
 * Splits a caller's timeout into attempts. The first attempt is short, so that a dead node costs
 * little. Each attempt without a response doubles the next one, so that a slow link is limited only
 * by the caller's timeout.
 */

/** Scripts pass a tiny timeout to start a change without waiting for it, so every attempt gets this time. */
const attemptMsMin = 300;

type PatienceOptions = {
  readonly timeoutMs: number;
  readonly firstAttemptMs: number;
  /** Default: `performance.now`. */
  readonly now?: () => number;
};

export class Patience {
  readonly #options: PatienceOptions;
  readonly #now: () => number;
  #deadline: number;
  /** Shared with the results of `limitedTo`, which use the same link. */
  #link: { attemptMs: number };

  constructor(options: PatienceOptions) {
    this.#options = options;
    this.#now = options.now ?? (() => performance.now());
    this.#deadline = this.#now() + options.timeoutMs;
    this.#link = { attemptMs: options.firstAttemptMs };
  }

  get remainingMs(): number {
    return Math.max(0, this.#deadline - this.#now());
  }

  get isOver(): boolean {
    return this.remainingMs === 0;
  }

  /** The timeout of the next attempt. The last one is not cut so short that a healthy node looks silent. */
  get attemptMs(): number {
    const { firstAttemptMs, timeoutMs } = this.#options;
    const shortestMs = Math.min(firstAttemptMs, Math.max(timeoutMs, attemptMsMin));
    return Math.ceil(Math.min(this.#link.attemptMs, Math.max(this.remainingMs, shortestMs)));
  }

  onSilence(): void {
    this.#link.attemptMs *= 2;
  }

  /** For one step that may take at most `ms` of the remaining time. */
  limitedTo(ms: number): Patience {
    const step = new Patience(this.#options);
    step.#deadline = Math.min(this.#deadline, this.#now() + ms);
    step.#link = this.#link;
    return step;
  }

  /** Excludes time that was spent waiting for a person. */
  extendBy(ms: number): void {
    this.#deadline += ms;
  }
}
