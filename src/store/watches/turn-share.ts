/**
 * Limits the work that a replica's turn spends on watchers. The limits grow with the writes that the
 * store has applied, up to `scaleMax` times, and all watchers share them. One watcher therefore keeps
 * up with a burst that several may not. Watchers that are catching up on an idle node still leave
 * most of its time to requests and heartbeats.
 */

import { addMs, type Millis, millis } from "../../base/ids.ts";
import { watcherLimits } from "../../operations/watch-messages.ts";

/** Two counters of a key table that grow with each write. */
type Written = { readonly changesEnd: number; readonly writtenBytes: number };

export class TurnShare {
  /** The factor by which this turn's limits exceed those in `watcherLimits`. */
  scale = 1;
  /** The number of changes read, bytes sent and batches sent so far in this turn. */
  #used = { changes: 0, bytes: 0, batches: 0 };
  /** The table's counters when the watchers were last served. */
  #written: Written;
  /** Start time of the previous turn if it left work unfinished, and null otherwise. */
  #unfinishedAt: Millis | null = null;
  /** Watchers are not served before this time. */
  #resumeAt: Millis = millis(0);

  constructor({ changesEnd, writtenBytes }: Written) {
    this.#written = { changesEnd, writtenBytes };
  }

  /** Returns false if the watchers are paused. The writes of such a turn count for the next one. */
  begin(now: Millis, { changesEnd, writtenBytes }: Written): boolean {
    const { pauseTurns, pauseMsMax, changesPerTurn, bytesPerTurn } = watcherLimits;
    if (this.#unfinishedAt !== null) {
      this.#resumeAt = addMs(now, Math.min(pauseTurns * (now - this.#unfinishedAt), pauseMsMax));
      this.#unfinishedAt = null;
    }
    if (now < this.#resumeAt) return false;
    // The counters start anew when a snapshot replaces the table.
    const writtenTurns = Math.max(
      0,
      (changesEnd - this.#written.changesEnd) / changesPerTurn,
      (writtenBytes - this.#written.writtenBytes) / bytesPerTurn,
    );
    this.scale = Math.min(1 + watcherLimits.writtenFactor * writtenTurns, watcherLimits.scaleMax);
    this.#written = { changesEnd, writtenBytes };
    this.#used = { changes: 0, bytes: 0, batches: 0 };
    return true;
  }

  readonly onChangeRead = (): void => void this.#used.changes++;

  onBatchSent(bytes: number): void {
    this.#used.batches += 1;
    this.#used.bytes += bytes;
  }

  get isUsedUp(): boolean {
    const { changesPerTurn, bytesPerTurn, batchesPerTurn } = watcherLimits;
    const { changes, bytes, batches } = this.#used;
    const used = Math.max(changes / changesPerTurn, bytes / bytesPerTurn, batches / batchesPerTurn);
    return used >= this.scale;
  }

  /** Records that the turn that began at `now` has left work for a later one. */
  leaveUnfinished(now: Millis): void {
    this.#unfinishedAt = now;
  }

  /** Returns when the unfinished work can continue, or null if the watchers are not paused. */
  nextDeadline(now: Millis): Millis | null {
    // The pause depends on the duration of the last turn, which the next turn measures.
    if (this.#unfinishedAt !== null) return now;
    return this.#resumeAt > now ? this.#resumeAt : null;
  }
}
