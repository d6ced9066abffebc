/**
 * Remembers when the cluster has answered a client's calls. A default timeout starts again whenever
 * a call that is ahead is answered, so that the wait behind the client's own calls does not count.
 * Answers to later calls do not restart it, or a call that the cluster ignores would never fail.
 */

/** Calls that are sent within about this time of each other can be answered in any order. */
const slotMs = 250;

export class Progress {
  /** The last answer to a call that was sent from the front of the line, or that holds it up. */
  movedAt = Number.NEGATIVE_INFINITY;
  /** The calls that were sent until this time hold up the line, even if they have overtaken it. */
  aheadUntil = Number.NEGATIVE_INFINITY;
  hasSlowAnswers = false;
  readonly #timeoutMs: number;
  /** The time of the last slow answer, by the time slot in which its call was sent. */
  readonly #answeredAt = new Map<number, number>();

  constructor(timeoutMs: number) {
    this.#timeoutMs = timeoutMs;
  }

  onAnswer(call: { readonly sentAt: number; readonly wasFirst: boolean }, now: number): void {
    if (call.wasFirst || call.sentAt <= this.aheadUntil) this.movedAt = now;
    if (now - call.sentAt < slotMs) return;
    const slot = Math.floor(call.sentAt / slotMs);
    if (!this.#answeredAt.has(slot))
      for (const [old, at] of this.#answeredAt)
        if (now - at > this.#timeoutMs) this.#answeredAt.delete(old);
    this.hasSlowAnswers = true;
    this.#answeredAt.set(slot, now);
  }

  /** Call it when no call is in flight. Later calls start from `movedAt`. */
  clear(): void {
    this.#answeredAt.clear();
    this.hasSlowAnswers = false;
  }

  /** Returns the last time at which a call was answered that was ahead of one sent at `sentAt`. */
  aheadOf(sentAt: number): number {
    let last = Number.NEGATIVE_INFINITY;
    for (const [slot, at] of this.#answeredAt)
      if (slot * slotMs <= sentAt + slotMs) last = Math.max(last, at);
    return last;
  }
}
