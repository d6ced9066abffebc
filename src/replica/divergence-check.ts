/**
 * Detects servers that have applied the same log but have different stores.
 *
 * The leader periodically sends its store's hash together with its last applied index. Once a
 * follower has applied the same index, it compares the leader's hash with its own. A mismatch
 * indicates a bug, faulty memory or a different software version. The follower cannot fix any of
 * these causes, so it shuts down.
 *
 * If the error is in the leader's store, the followers shut down and the leader loses its quorum.
 * The hashes alone do not show which store is correct. To find out, compare the logs
 * (`inspect --diff`) and replay them (`inspect --at`).
 */
import type { LogIndex, Millis, NodeId } from "../base/ids.ts";
import { addMs, millis, noIndex } from "../base/ids.ts";
import type { StoreHash } from "../protocol/peer-messages.ts";
import type { Counters } from "./counters.ts";

export const divergenceCheckTiming = {
  /** Interval at which the leader sends its hash. */
  hashIntervalMs: 1000,
} as const;

export type Divergence = {
  readonly index: LogIndex;
  readonly peer: NodeId;
  readonly theirs: number;
  readonly ours: number;
};

export class DivergenceCheck {
  /** Log index at which the next hash comparison is due, or 0 if no comparison is pending. */
  awaitedIndex: LogIndex = noIndex;
  /** Set when a hash mismatch is detected. The server must then shut down. */
  divergence: Divergence | null = null;
  #expected: { readonly peer: NodeId; readonly hash: number } | null = null;
  #nextHashAt: Millis = millis(0);
  readonly #counters: Counters;

  constructor(counters: Counters) {
    this.#counters = counters;
  }

  /** Returns the hash for the leader to broadcast, or null if the next broadcast is not due yet. */
  nextHash(now: Millis, applied: LogIndex, hash: number): StoreHash | null {
    if (now < this.#nextHashAt || applied === noIndex) return null;
    this.#nextHashAt = addMs(now, divergenceCheckTiming.hashIntervalMs);
    return { index: applied, hash };
  }

  /**
   * Handles a store hash received from a peer. `applied` is this server's last applied index, and
   * `ours` is its store hash at that index.
   */
  onPeerHash(
    peer: NodeId,
    theirs: StoreHash,
    { applied, ours }: { applied: LogIndex; ours: number },
  ): void {
    if (this.awaitedIndex <= applied) this.awaitedIndex = noIndex;
    if (theirs.index < applied) return this.#counters.add("late-hashes");
    // A comparison is already pending, so ignore the newer hash. If every new hash replaced the
    // pending hash, a follower that lags far behind would never complete a comparison.
    if (theirs.index > applied && this.awaitedIndex !== noIndex) return;
    this.awaitedIndex = theirs.index;
    this.#expected = { peer, hash: theirs.hash };
    if (theirs.index === applied) this.onApplied(ours);
  }

  onApplied(ours: number): void {
    const { awaitedIndex: index } = this;
    const expected = this.#expected;
    this.awaitedIndex = noIndex;
    this.#expected = null;
    if (expected === null) return;
    this.#counters.add("hashes-compared");
    if (expected.hash === ours) return;
    this.divergence = { index, peer: expected.peer, theirs: expected.hash, ours };
  }
}
