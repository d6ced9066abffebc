/**
 * The clock interface. platform/system.ts implements it with the real clock, simulator/clock.ts with a simulated one.
 */
import type { Millis } from "./ids.ts";

export interface Clock {
  /** Monotonic; independent of changes to the wall clock. */
  readonly now: () => Millis;
  /** Calls `callback` once, at `time` or later, never synchronously. Returns a function that cancels it. */
  readonly scheduleAt: (time: Millis, callback: () => void) => () => void;
  /** Calls `callback` once, after the inputs that have already arrived. */
  readonly defer: (callback: () => void) => void;
  /** Calls `callback` once, when the running code has ended and before any input. A simulated clock has no need for it. */
  readonly beforeInput?: (callback: () => void) => void;
}
