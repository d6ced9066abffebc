/**
 * Client side of a session (dissertation 6.3). Numbers the writes and tells the cluster up to which
 * number all replies have arrived. A write that has timed out with an unknown outcome stays unacknowledged,
 * so it can be retried with the same id while the session exists. If such a write blocks the
 * window, the client registers a new session.
 */
import { assert } from "../base/assert.ts";
import type { Millis } from "../base/ids.ts";

export type ClientSessionLimits = {
  readonly window: number;
  /** After this idle time the session is not used for new writes. */
  readonly idleMsMax: number;
};

export class ClientSession {
  readonly id: number;
  /** All sequence numbers below this one are complete. */
  acknowledged = 1;
  usedAt: Millis;
  #next = 1;
  readonly #window: number;
  readonly #idleMsMax: number;
  /** Completed sequence numbers above `acknowledged`. */
  readonly #completed = new Set<number>();
  /** Sequence numbers of writes with an unknown outcome. */
  readonly #unknown = new Set<number>();

  constructor(id: number, now: Millis, limits: ClientSessionLimits) {
    this.id = id;
    this.usedAt = now;
    this.#window = limits.window;
    this.#idleMsMax = limits.idleMsMax;
  }

  /**
   * Whether a new write can be numbered now. `full`: wait for replies. `exhausted`: register a new
   * session.
   */
  state(now: Millis): "open" | "full" | "exhausted" {
    const pending = this.#next - this.acknowledged - this.#completed.size - this.#unknown.size;
    if (pending === 0 && now - this.usedAt >= this.#idleMsMax) return "exhausted";
    if (this.#next < this.acknowledged + this.#window) return "open";
    // A full window drains as replies arrive. A write that has timed out leaves it only if the caller retries that write.
    return this.#unknown.has(this.acknowledged) ? "exhausted" : "full";
  }

  nextSequence(now: Millis): number {
    assert(this.state(now) === "open", "the window has room");
    this.usedAt = now;
    const sequence = this.#next;
    this.#next++;
    return sequence;
  }

  /** The client no longer needs this reply: it has arrived, the write had no effect, or the cluster has lost the reply. */
  acknowledge(sequence: number): void {
    assert(sequence >= this.acknowledged, "a sequence number is completed once");
    // Replies usually arrive in order.
    if (sequence === this.acknowledged) this.acknowledged++;
    else this.#completed.add(sequence);
    while (this.#completed.size > 0 && this.#completed.delete(this.acknowledged))
      this.acknowledged++;
  }

  /** The write has timed out with an unknown outcome. */
  markUnknown(sequence: number): void {
    this.#unknown.add(sequence);
  }

  /** A write with an unknown outcome was retried and is complete now. */
  resolveUnknown(sequence: number): void {
    if (this.#unknown.delete(sequence)) this.acknowledge(sequence);
  }
}
