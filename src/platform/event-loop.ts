/**
 * Event loop around a core without I/O: a replica, a client or a watch. A turn gives the core the time
 * and what has arrived, and performs what the core returns.
 */
import type { Clock } from "../base/clock.ts";
import { distantPast, type Millis, noDeadline } from "../base/ids.ts";

/** See `dropEarlyTimer`. */
const timerMsMin = 20;

export class EventLoop {
  readonly #clock: Clock;
  readonly #turn: (now: Millis) => Millis;
  #isScheduled = false;
  #isStopped = false;
  #timerAt: Millis = noDeadline;
  #timerSetAt: Millis = distantPast;
  #cancelTimer: (() => void) | null = null;
  readonly #run = () => this.run();

  /** `turn` returns the time of the next turn, in case no input arrives before. */
  constructor(clock: Clock, turn: (now: Millis) => Millis) {
    this.#clock = clock;
    this.#turn = turn;
  }

  get isStopped(): boolean {
    return this.#isStopped;
  }

  get isScheduled(): boolean {
    return this.#isScheduled;
  }

  /** Runs one turn for everything that has arrived by then. */
  schedule(): void {
    if (this.#isScheduled || this.#isStopped) return;
    this.#isScheduled = true;
    this.#clock.defer(this.#run);
  }

  run(): void {
    this.#isScheduled = false;
    if (!this.#isStopped) this.wakeAt(this.#turn(this.#clock.now()));
  }

  stop(): void {
    this.#isStopped = true;
    this.#cancelTimer?.();
  }

  /**
   * For a deadline that each input postpones: with rare inputs, each would be followed by an empty turn. With frequent ones, the timer
   * stays for a while. The turn must return `time`.
   */
  dropEarlyTimer(now: Millis, time: Millis): void {
    if (time <= this.#timerAt || now - this.#timerSetAt < timerMsMin) return;
    this.#cancelTimer?.();
    this.#timerAt = noDeadline;
    this.#timerSetAt = now;
  }

  /** The timer is only replaced if the new time is earlier: an early turn does no harm. */
  wakeAt(time: Millis): void {
    if (this.#timerAt <= time || this.#isStopped) return;
    this.#cancelTimer?.();
    this.#timerAt = time;
    this.#cancelTimer = this.#clock.scheduleAt(time, () => {
      this.#timerAt = noDeadline;
      this.schedule();
    });
  }
}
