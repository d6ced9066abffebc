/**
 * Splits a caller's overall timeout into attempts. The first attempt has a short timeout, so that
 * little time is lost on a dead node. The attempt timeout doubles after each unanswered attempt, so
 * a request over a slow link can still succeed within the overall timeout.
 */

/**
 * Minimum time allowed for an attempt, even if the overall timeout is shorter. A script may pass a
 * tiny timeout to start a cluster change without waiting for the result. The script's request still
 * needs time to reach the node.
 */
const attemptMsMin = 300;

type PatienceOptions = {
  readonly timeoutMs: number;
  readonly firstAttemptMs: number;
  /** Returns the current time in milliseconds. Defaults to `performance.now`. */
  readonly now?: () => number;
};

export class Patience {
  readonly #options: PatienceOptions;
  readonly #now: () => number;
  #deadline: number;
  /**
   * The current attempt timeout. The instances that `limitedTo` returns use the same network link
   * as this instance, so all of them share this object.
   */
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

  /**
   * The timeout for the next attempt. The final attempt is never made so short that a healthy node
   * would look silent.
   */
  get attemptMs(): number {
    const { firstAttemptMs, timeoutMs } = this.#options;
    const shortestMs = Math.min(firstAttemptMs, Math.max(timeoutMs, attemptMsMin));
    return Math.ceil(Math.min(this.#link.attemptMs, Math.max(this.remainingMs, shortestMs)));
  }

  /** The total time for the next attempt, which it may use while the node keeps responding. */
  get limitMs(): number {
    return Math.ceil(Math.max(this.attemptMs, this.remainingMs));
  }

  onSilence(): void {
    this.#link.attemptMs *= 2;
  }

  /** Returns a `Patience` for a single step, which may use at most `ms` of the remaining time. */
  limitedTo(ms: number): Patience {
    const step = new Patience(this.#options);
    step.#deadline = Math.min(this.#deadline, this.#now() + ms);
    step.#link = this.#link;
    return step;
  }

  /** Starts the overall timeout again. */
  restart(): void {
    this.#deadline = this.#now() + this.#options.timeoutMs;
  }

  /** Extends the deadline, so that time spent waiting for user input does not count. */
  extendBy(ms: number): void {
    this.#deadline += ms;
  }
}
