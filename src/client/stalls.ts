/**
 * Tracks the periods in which the client could not run because its process was busy or suspended. A
 * timeout during such a stall says nothing about the health of the nodes.
 */
import { type Millis, noDeadline } from "../base/ids.ts";

const limits = { stallMsMin: 100, stallsMax: 64 } as const;

export class Stalls {
  /** When the client is next expected to run. If it runs later than this, it may have stalled. */
  #dueAt: Millis = noDeadline;
  #recent: { readonly from: Millis; readonly to: Millis }[] = [];
  #totalMs = 0;

  expectTurnAt(time: Millis): void {
    if (time < this.#dueAt) this.#dueAt = time;
  }

  onTurn(now: Millis): void {
    if (now - this.#dueAt >= limits.stallMsMin) {
      this.#recent = this.#including(now);
      this.#totalMs = this.totalMs(now);
    }
    this.#dueAt = noDeadline;
  }

  /**
   * Returns the total length of all stalls so far. The start of each stall is left out, so that some
   * time passes for a process that stalls in every turn.
   */
  readonly totalMs = (now: Millis): number =>
    this.#totalMs + Math.max(0, now - this.#dueAt - limits.stallMsMin);

  /**
   * Returns how long the client has been blocked since `start`. Returns 0 unless the client was
   * blocked for most of that period.
   */
  blockedMsSince(start: Millis, now: Millis): number {
    let ms = 0;
    for (const { from, to } of this.#including(now)) ms += Math.max(0, to - Math.max(from, start));
    return ms >= limits.stallMsMin && 2 * ms > now - start ? ms : 0;
  }

  #including(now: Millis): { readonly from: Millis; readonly to: Millis }[] {
    if (now - this.#dueAt < limits.stallMsMin) return this.#recent;
    return [...this.#recent, { from: this.#dueAt, to: now }].slice(-limits.stallsMax);
  }
}
