/**
 * The client side of a session (dissertation 6.3). The session assigns sequence numbers to writes
 * and tells the cluster which replies the client has received.
 *
 * A write that times out with an unknown outcome stays unacknowledged. The caller can therefore
 * retry the write with the same ID for as long as the session exists. However, the session's window
 * of sequence numbers cannot advance past such a write. If the window fills up as a result, the
 * client registers a new session.
 */
import { assert } from "../base/assert.ts";
import type { Millis } from "../base/ids.ts";
import { clientLimits } from "./timing.ts";

export type ClientSessionLimits = {
  readonly window: number;
  /** A session that has been idle for this long is not used for new writes. */
  readonly idleMsMax: number;
};

export class ClientSession {
  readonly id: number;
  /** The lowest sequence number whose write has not completed yet. */
  acknowledged = 1;
  usedAt: Millis;
  /** The sequence number of the newest large write, or 0 if there has been none. */
  #lastLarge = 0;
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

  /** The number of writes that are waiting for their replies. */
  get #pendingCount(): number {
    return this.#next - this.acknowledged - this.#completed.size - this.#unknown.size;
  }

  /** True if a busy leader could keep a new write waiting behind the pending ones for long. */
  get isInBurst(): boolean {
    return (
      this.#lastLarge >= this.acknowledged || this.#pendingCount >= clientLimits.burstWritesMin
    );
  }

  /**
   * Returns whether the session can accept a new write. If the result is "full", the caller must
   * wait for replies. If the result is "exhausted", the caller must register a new session.
   */
  state(now: Millis): "open" | "full" | "exhausted" {
    if (now - this.usedAt >= this.#idleMsMax && this.#pendingCount === 0) return "exhausted";
    if (this.#next < this.acknowledged + this.#window) return "open";
    // A full window normally drains as replies arrive. However, if the oldest write in the window
    // has timed out, only a retry of that write can unblock the window. The caller may never retry,
    // so the session counts as exhausted.
    return this.#unknown.has(this.acknowledged) ? "exhausted" : "full";
  }

  nextSequence(now: Millis): number {
    assert(this.state(now) === "open", "the window has room");
    this.usedAt = now;
    const sequence = this.#next;
    this.#next++;
    return sequence;
  }

  /**
   * Marks a write's reply as no longer needed. The client calls this method when the reply has
   * arrived, when the write had no effect, or when the cluster has lost the reply.
   */
  acknowledge(sequence: number): void {
    assert(sequence >= this.acknowledged, "a sequence number is completed once");
    // Replies usually arrive in order.
    if (sequence === this.acknowledged) this.acknowledged++;
    else this.#completed.add(sequence);
    while (this.#completed.size > 0 && this.#completed.delete(this.acknowledged))
      this.acknowledged++;
  }

  /** Records that the newest write is large. */
  markLarge(): void {
    this.#lastLarge = this.#next - 1;
  }

  /** Records that a write timed out with an unknown outcome. */
  markUnknown(sequence: number): void {
    this.#unknown.add(sequence);
  }

  /** Records that a write with an unknown outcome is being sent again. */
  markPending(sequence: number): void {
    this.#unknown.delete(sequence);
  }

  /** Acknowledges a write whose unknown outcome has been resolved by a retry. */
  resolveUnknown(sequence: number): void {
    if (this.#unknown.delete(sequence)) this.acknowledge(sequence);
  }
}
