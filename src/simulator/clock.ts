/**
 * The simulated clock. Time jumps from one scheduled event to the next. Events scheduled for the
 * same time run in the order in which they were added, so a run depends only on its seed.
 */
import { assert } from "../base/assert.ts";
import type { Clock } from "../base/clock.ts";
import { addMs, type Millis, millis, noDeadline } from "../base/ids.ts";

type Alarm = { readonly at: Millis; callback: (() => void) | null };

/** The wall-clock time at which every simulation starts: 2030-01-01T00:00:00Z. */
export const simulatedEpochMs = 1_893_456_000_000;

export class SimClock implements Clock {
  #time: Millis = millis(0);
  /** Pending alarms, sorted so that the next one to fire is at the end. */
  readonly #alarms: Alarm[] = [];

  /** The true wall-clock time at simulation time 0, in Unix milliseconds. */
  epochMs = simulatedEpochMs;

  readonly now = (): Millis => this.#time;

  readonly unixMs = (): number => this.epochMs + this.#time;

  readonly scheduleAt = (time: Millis, callback: () => void): (() => void) => {
    const at = time > this.#time ? time : this.#time;
    const alarm: Alarm = { at, callback };
    // Alarms fire from the end of the array. The new alarm must fire after existing alarms with the
    // same time, so it is inserted in front of those alarms.
    if (at < Number.POSITIVE_INFINITY) this.#alarms.splice(this.#countAfter(at), 0, alarm);
    return () => {
      alarm.callback = null;
    };
  };

  readonly defer = (callback: () => void): void => void this.scheduleAt(this.#time, callback);

  after(ms: number, callback: () => void): void {
    this.scheduleAt(addMs(this.#time, ms), callback);
  }

  /** Returns the number of alarms scheduled later than `time`. */
  #countAfter(time: Millis): number {
    let low = 0;
    let high = this.#alarms.length;
    while (low < high) {
      const middle = (low + high) >> 1;
      if (this.#alarms[middle]!.at > time) low = middle + 1;
      else high = middle;
    }
    return low;
  }

  /** Advances the clock by `ms`, running all events that become due. */
  advance(ms: number): void {
    const end = addMs(this.#time, ms);
    while ((this.#alarms.at(-1)?.at ?? noDeadline) <= end) this.runNext();
    this.#time = end;
  }

  /** Advances to the next event and runs it. Returns false if there is none. */
  runNext(): boolean {
    const event = this.#alarms.pop();
    if (event === undefined) return false;
    assert(event.at >= this.#time, "time does not go back");
    this.#time = event.at;
    event.callback?.();
    return true;
  }
}

/**
 * Alarm times are rounded up to a multiple of `1 / unitsPerMs` milliseconds, so that rounding
 * errors never make an alarm fire early.
 */
const unitsPerMs = 1024;

/**
 * The clock of one simulated machine. It can run faster or slower than the simulation clock, and it
 * can jump ahead, like the clock of a suspended machine. It never goes backward, as required by
 * base/clock.ts.
 */
export class LocalClock implements Clock {
  readonly #simulationClock: Clock;
  #simulationStart: Millis = millis(0);
  #localStart: Millis = millis(0);
  #currentRate = 1;

  constructor(simulationClock: Clock) {
    this.#simulationClock = simulationClock;
  }

  get rate(): number {
    return this.#currentRate;
  }

  readonly now = (): Millis =>
    millis(
      this.#localStart + (this.#simulationClock.now() - this.#simulationStart) * this.#currentRate,
    );

  readonly scheduleAt = (time: Millis, callback: () => void): (() => void) =>
    this.#simulationClock.scheduleAt(this.#toSimulationTime(time), callback);

  readonly defer = (callback: () => void): void => this.#simulationClock.defer(callback);

  /**
   * Changes the clock's speed. Existing alarms are not adjusted, so the caller must reschedule
   * them.
   */
  setRate(rate: number): void {
    assert(rate > 0, "a clock runs");
    this.#restart(this.now());
    this.#currentRate = rate;
  }

  jump(ms: number): void {
    assert(ms >= 0, "a monotonic clock never goes back");
    this.#restart(addMs(this.now(), ms));
  }

  #restart(localTime: Millis): void {
    this.#simulationStart = this.#simulationClock.now();
    this.#localStart = localTime;
  }

  #toSimulationTime(localTime: Millis): Millis {
    if (localTime === noDeadline) return noDeadline;
    const exact = this.#simulationStart + (localTime - this.#localStart) / this.#currentRate;
    const rounded = Math.ceil(exact * unitsPerMs) / unitsPerMs;
    const roundedLocal = this.#localStart + (rounded - this.#simulationStart) * this.#currentRate;
    return millis(roundedLocal < localTime ? rounded + 1 / unitsPerMs : rounded);
  }
}
