/**
 * Remembers when the cluster has answered a client's calls. A default timeout starts again whenever
 * a call that is ahead is answered, so that the wait behind the client's own calls does not count.
 * Answers to later calls do not restart it, or a call that the cluster ignores would never fail.
 */

import type { Line } from "../call.ts";

type LineState = { inFlightCount: number; lastSentAt: number; movedAt: number };

const idleLine = (): LineState => ({
  inFlightCount: 0,
  lastSentAt: Number.NEGATIVE_INFINITY,
  movedAt: Number.NEGATIVE_INFINITY,
});

/** Calls that are sent within about this time of each other can be answered in any order. */
const slotMs = 250;

export class Progress {
  readonly #lines: Readonly<Record<Line, LineState>> = {
    small: idleLine(),
    large: idleLine(),
    reads: idleLine(),
    "other-writes": idleLine(),
  };
  readonly #states = Object.values(this.#lines);
  readonly #timeoutMs: number;
  /** The time of the last slow answer, by the time slot in which its call was sent. */
  readonly #answeredAt = new Map<number, number>();

  constructor(timeoutMs: number) {
    this.#timeoutMs = timeoutMs;
  }

  /** Returns the time of the last answer to a call that the line's waiting calls were behind. */
  movedAt(line: Line): number {
    return this.#lines[line].movedAt;
  }

  onSent(line: Line, now: number): void {
    const state = this.#lines[line];
    state.inFlightCount += 1;
    state.lastSentAt = now;
  }

  onEnded(line: Line): void {
    this.#lines[line].inFlightCount -= 1;
  }

  onAnswer(sentAt: number, now: number): void {
    // If a line has nothing in flight, its calls can only be waiting for those of other lines.
    for (const state of this.#states)
      if (state.inFlightCount === 0 || sentAt <= state.lastSentAt) state.movedAt = now;
    if (now - sentAt < slotMs) return;
    const slot = Math.floor(sentAt / slotMs);
    if (!this.#answeredAt.has(slot))
      for (const [old, at] of this.#answeredAt)
        if (now - at > this.#timeoutMs) this.#answeredAt.delete(old);
    this.#answeredAt.set(slot, now);
  }

  /** Call it when no call is in flight. Later calls start from `movedAt`. */
  clear(): void {
    if (this.#answeredAt.size > 0) this.#answeredAt.clear();
  }

  /** Returns the last time at which a call was answered that was ahead of one sent at `sentAt`. */
  aheadOf(sentAt: number): number {
    let last = Number.NEGATIVE_INFINITY;
    for (const [slot, at] of this.#answeredAt)
      if (slot * slotMs <= sentAt + slotMs) last = Math.max(last, at);
    return last;
  }
}
