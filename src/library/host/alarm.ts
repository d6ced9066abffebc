/** Lets a loop sleep until a deadline, or until an event wakes it early. */
import { callAfter, callOnAbort, type Host } from "./host.ts";

/** @internal */
export class Alarm {
  readonly #host: Host;
  #ring = (): void => undefined;

  /** Creates an alarm that also rings when `signal` is aborted. */
  constructor(host: Host, signal: AbortSignal) {
    this.#host = host;
    callOnAbort([signal], () => this.ring());
  }

  /** Resolves when the local clock reaches `time`, or earlier if `ring` is called. */
  wait(time: number): Promise<void> {
    return new Promise((resolve) => {
      const cancel = callAfter(this.#host, time - this.#host.clock.now(), resolve);
      this.#ring = () => {
        cancel();
        resolve();
      };
    });
  }

  /**
   * Wakes the loop that is waiting on this alarm. If the loop is not waiting, the call does
   * nothing. No work is missed in that case, because the loop checks its state before each wait.
   */
  ring(): void {
    this.#ring();
  }
}
