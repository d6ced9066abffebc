/**
 * Drives a component that does no I/O itself: a replica, a client or a watch. The component runs in
 * turns. In each turn, it receives the current time and any new inputs. It then returns the effects
 * that need to be carried out.
 */
import type { Clock } from "../base/clock.ts";
import { addMs, distantPast, type Millis, noDeadline } from "../base/ids.ts";

/** Minimum time between two timer cancellations by `dropEarlyTimer`. */
const timerMsMin = 20;

/** The delay before the next turn if a turn has thrown, and so has not returned its deadline. */
const recoveryMs = 100;

export class EventLoop {
  readonly #clock: Clock;
  readonly #turn: (now: Millis) => Millis;
  #isScheduled = false;
  #isStopped = false;
  #timerAt: Millis = noDeadline;
  #timerSetAt: Millis = distantPast;
  #cancelTimer: (() => void) | null = null;
  readonly #run = () => this.run();

  /**
   * `turn` runs one turn and returns the time at which the next turn should run if no input arrives
   * first.
   */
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

  /**
   * Schedules a turn, unless one is already scheduled. That single turn handles all inputs that
   * arrive before it runs.
   */
  schedule(): void {
    if (this.#isScheduled || this.#isStopped) return;
    this.#isScheduled = true;
    this.#clock.defer(this.#run);
  }

  /**
   * Runs a turn now. An exception reaches the caller, but a later turn is still scheduled. Some
   * hosts only log an uncaught exception, and the component's timeouts must keep working there.
   */
  run(): void {
    this.#isScheduled = false;
    if (this.#isStopped) return;
    try {
      this.wakeAt(this.#turn(this.#clock.now()));
    } catch (error) {
      this.wakeAt(addMs(this.#clock.now(), recoveryMs));
      throw error;
    }
  }

  stop(): void {
    this.#isStopped = true;
    this.#cancelTimer?.();
  }

  /**
   * Cancels the timer if it would fire before `time`. Call this method only from the `turn`
   * callback. The callback must then return `time`, so that the timer is set again.
   *
   * Use this method for a deadline that moves later with every input. Without it, infrequent inputs
   * would each be followed by a useless wake-up from the outdated timer. The method stays cheap
   * when inputs are frequent, because it resets the timer at most once per `timerMsMin`.
   */
  dropEarlyTimer(now: Millis, time: Millis): void {
    if (time <= this.#timerAt || now - this.#timerSetAt < timerMsMin) return;
    this.#cancelTimer?.();
    this.#timerAt = noDeadline;
    this.#timerSetAt = now;
  }

  /**
   * Ensures that a turn runs no later than `time`. A timer that fires earlier is left in place,
   * because an early turn is harmless.
   */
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
