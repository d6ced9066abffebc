/** Lets a loop wait for a time, or until something that it waits for has happened. */
import { callAfter, callOnAbort, type Host } from "./host.ts";

/** @internal */
export class Alarm {
  readonly #host: Host;
  #ring = (): void => undefined;

  /** The alarm also rings when the signal is aborted. */
  constructor(host: Host, signal: AbortSignal) {
    this.#host = host;
    callOnAbort([signal], () => this.ring());
  }

  /** `time` is one of the local clock. */
  wait(time: number): Promise<void> {
    return new Promise((resolve) => {
      const cancel = callAfter(this.#host, time - this.#host.clock.now(), resolve);
      this.#ring = () => {
        cancel();
        resolve();
      };
    });
  }

  /** Has no effect if the loop does not wait: it looks at its state before it does. */
  ring(): void {
    this.#ring();
  }
}
