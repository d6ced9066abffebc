/**
 * Slows the writes of clients while the leader's log in memory is above its budget. The log cannot be compacted while a
 * snapshot is written or sent, and clients can write faster than that. Writes never stop completely, because the log is
 * only compacted as it grows; the snapshot manager enforces the hard limit.
 */
import { addMs, distantPast, type Millis, millis } from "../base/ids.ts";
import type { RaftState } from "../raft/state.ts";

export const throttleLimits = {
  bytesPerMs: 2048,
  /** Writes up to this size, such as a new lock, may run ahead of the rate for this time, so that large ones do not starve them. */
  smallBytesMax: 16 << 10,
  smallAheadMs: 1000,
  checkMs: 20,
} as const;

export class LogThrottle {
  readonly #state: Pick<RaftState, "log" | "now">;
  readonly #logBytesMax: number;
  #isOverBudget = false;
  /** Measuring the log takes time. So it is done after some bytes, and at an interval while it is too large. */
  #uncheckedBytes = 0;
  #checkAt: Millis = distantPast;
  /** When the writes so far have been paid for at the limited rate. */
  #paidAt: Millis = distantPast;

  constructor(state: Pick<RaftState, "log" | "now">, logBytesMax = Number.POSITIVE_INFINITY) {
    this.#state = state;
    this.#logBytesMax = logBytesMax;
  }

  /** Returns whether a write of this size may be proposed now, and counts it if so. `isUpkeep`: see `Proposal`. */
  admit(bytes: number, isUpkeep = false): boolean {
    const { now } = this.#state;
    const { bytesPerMs, smallBytesMax, smallAheadMs } = throttleLimits;
    this.#uncheckedBytes += bytes;
    if (this.#isOverBudget ? now >= this.#checkAt : this.#uncheckedBytes > this.#logBytesMax / 16)
      this.#check();
    if (!this.#isOverBudget) return true;
    // A transaction that only deletes can still have large values in its conditions.
    if (isUpkeep && bytes <= smallBytesMax) return true;
    if (this.#paidAt > addMs(now, bytes <= smallBytesMax ? smallAheadMs : 0)) return false;
    this.#paidAt = millis(Math.max(this.#paidAt, now) + bytes / bytesPerMs);
    return true;
  }

  #check(): void {
    const { log, now } = this.#state;
    const budget = { entries: Number.POSITIVE_INFINITY, bytes: this.#logBytesMax };
    this.#isOverBudget = log.compactionPoint(log.lastIndex, budget) > log.base.index;
    this.#uncheckedBytes = 0;
    this.#checkAt = addMs(now, throttleLimits.checkMs);
  }
}
