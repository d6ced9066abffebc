/**
 * The clock interface. The real clock is implemented in platform/system.ts, and the simulated clock
 * in simulator/clock.ts.
 */
import type { Millis } from "./ids.ts";

export interface Clock {
  /** Returns monotonic time, which is not affected by changes to the wall clock. */
  readonly now: () => Millis;
  /**
   * Calls `callback` once, at or after `time`, and never synchronously. Returns a function that
   * cancels the timer.
   */
  readonly scheduleAt: (time: Millis, callback: () => void) => () => void;
  /** Calls `callback` once, after the inputs that have already arrived have been processed. */
  readonly defer: (callback: () => void) => void;
  /**
   * Calls `callback` once, as a microtask: after the current code finishes and before any new input
   * is processed. Simulated clocks do not need to implement this.
   */
  readonly beforeInput?: (callback: () => void) => void;
  /** Returns true while `now` can fall behind real time, as it does under fake timers. */
  readonly canLag?: () => boolean;
}
