/** The backoff for background work that is retried until it succeeds. */
import type { Clock } from "../../base/clock.ts";
import { retryMs } from "./host.ts";

/** The number of consecutive failures that are treated as a brief interruption. */
const briefFailuresMax = 3;
/**
 * The factor by which the delay grows. It is small so that the work resumes soon after the cause is
 * gone: the delay stays below a third of the time for which the work has been failing.
 */
const growth = 1.25;
/** An attempt that lasted this long before it failed, such as a watch, counts as a success. */
const healthyMs = 60_000;

/** @internal Tracks the consecutive failures of one task. */
export class Retries {
  readonly #clock: Pick<Clock, "now">;
  readonly #delayMsMax: number;
  #failures = 0;
  #retryAt = 0;

  constructor(clock: Pick<Clock, "now">, delayMsMax = 30_000) {
    this.#clock = clock;
    this.#delayMsMax = delayMsMax;
  }

  /**
   * True if the task keeps failing. A task that normally retries silently or immediately must then
   * report its error and wait for the delay.
   */
  get isPersistent(): boolean {
    return this.#failures > briefFailuresMax;
  }

  /** True if the latest failure is the one that made `isPersistent` true. */
  get isNewlyPersistent(): boolean {
    return this.#failures === briefFailuresMax + 1;
  }

  /** Records a failure, and returns the milliseconds to wait before the next attempt. */
  onFailure(): number {
    const now = this.#clock.now();
    this.#failures = now > this.#retryAt + healthyMs ? 1 : this.#failures + 1;
    const steps = Math.max(0, this.#failures - briefFailuresMax);
    const delayMs = Math.min(Math.round(retryMs * growth ** steps), this.#delayMsMax);
    this.#retryAt = now + delayMs;
    return delayMs;
  }

  onSuccess(): void {
    this.#failures = 0;
  }
}
