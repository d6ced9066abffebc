/** Fakes and helpers for tests that run one component in isolation. */
import { getEventListeners } from "node:events";
import { BoatError } from "../../../../src/library/errors.ts";
import { settle } from "../../../support/harness/stubs.ts";

export const bytes = (text: string) => new TextEncoder().encode(text);
export const address = (port: number) => ({ host: "127.0.0.1", port });
export const failure = (code: string) => new BoatError(code, { code, applied: "no" });

export const listenerCount = (...signals: AbortSignal[]): number =>
  signals.flatMap((signal) => getEventListeners(signal, "abort")).length;

export const formatError = ({ name, code, applied, message }): string =>
  `${name} ${code} ${applied}: ${message}`;

/** Returns the formatted error of a function or promise, or "no error" if it succeeds. */
export const refusalOf = (call): Promise<string> =>
  (async () => (typeof call === "function" ? call() : call))().then(() => "no error", formatError);

/**
 * A manually advanced clock that exposes its pending timers. It starts at 1000 so that tests can
 * tell a timestamp from a duration.
 */
export class ManualClock {
  time = 1000;
  readonly #timers = new Set<{ at: number; callback: () => void }>();

  readonly now = () => this.time;
  readonly defer = (callback) => void this.scheduleAt(this.time, callback);
  readonly scheduleAt = (at, callback) => {
    const timer = { at, callback };
    this.#timers.add(timer);
    return () => void this.#timers.delete(timer);
  };

  /** Milliseconds until each pending timer fires. */
  get delays(): number[] {
    return [...this.#timers].map(({ at }) => at - this.time);
  }

  /** Moves the clock forward by `ms`, then runs the timers that are due. */
  async advance(ms = 0): Promise<void> {
    await settle();
    this.time += ms;
    for (const timer of this.#timers)
      if (timer.at <= this.time && this.#timers.delete(timer)) timer.callback();
    await settle();
  }
}
