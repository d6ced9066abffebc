/**
 * Event loop around a core without I/O: a replica, a client or a watch. A turn gives the core the time
 * and what has arrived, and performs what the core returns.
 */
import type { Clock } from "../base/clock.ts";
import { type Millis, noDeadline } from "../base/ids.ts";

export class EventLoop {
  readonly #clock: Clock;
  readonly #turn: (now: Millis) => Millis;
  #isScheduled = false;
  #isStopped = false;
  #timerAt: Millis = noDeadline;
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
