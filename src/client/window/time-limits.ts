/**
 * Decides whether a call is *hurried*, which means that its caller may give up on it while a burst
 * still has time. That is the case if the call has an earlier deadline than the burst, or a signal
 * that the burst does not share. A read is compared with reads, and a write with larger writes.
 */
import type { Call } from "./call.ts";
import type { CallKind } from "./window-size.ts";

type Timed = { readonly call: Call; readonly kind: CallKind; readonly isLight: boolean };

export class TimeLimits {
  #latestReadDeadline = 0;
  #latestWriteDeadline = 0;
  #lastReadSignal: object | undefined;
  #signalsOfWrites: WeakSet<object> | null = null;

  /** Call it before adding the first call after the client has been idle. */
  clear(): void {
    this.#latestReadDeadline = 0;
    this.#latestWriteDeadline = 0;
    this.#lastReadSignal = undefined;
    this.#signalsOfWrites = null;
  }

  add({ call: { deadline, signal }, kind, isLight }: Timed): void {
    if (kind === "read") {
      this.#latestReadDeadline = Math.max(this.#latestReadDeadline, deadline);
      this.#lastReadSignal = signal;
      return;
    }
    if (isLight) return;
    this.#latestWriteDeadline = Math.max(this.#latestWriteDeadline, deadline);
    if (signal === undefined) return;
    this.#signalsOfWrites ??= new WeakSet();
    this.#signalsOfWrites.add(signal);
  }

  /** `first` is the call at the front of the line. */
  isHurried({ call: { timeout, deadline, signal }, kind }: Timed, first: Timed | null): boolean {
    const latest = kind === "read" ? this.#latestReadDeadline : this.#latestWriteDeadline;
    if (timeout === "fixed" && deadline < latest) return true;
    if (signal === undefined) return false;
    if (kind === "read")
      return signal !== (first === null ? this.#lastReadSignal : first.call.signal);
    return this.#signalsOfWrites?.has(signal) !== true;
  }
}
