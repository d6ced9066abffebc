/**
 * Delays the next snapshot for a follower that the writes have outrun. Under the same load, that
 * snapshot would be useless too, and taking and sending it would only burden the leader.
 *
 * The pause doubles with each failure until the follower has caught up. It ends early if the load
 * falls, or if commits stop, because the quorum may then need this follower.
 */
import { exponentialBackoff } from "../../base/duration.ts";
import { addMs, type Millis, type NodeId, noIndex } from "../../base/ids.ts";
import { followerProgress, isCaughtUp } from "../../raft/replication.ts";
import type { Progress, RaftState } from "../../raft/state.ts";
import type { Journal } from "../../storage/journal.ts";

const pauseLimits = {
  /** The maximum is also the longest time that a follower waits after its fault has ended. */
  pauseMs: { min: 2000, max: 30_000 },
  sampleMs: 1000,
  /** A pause ends if the load falls to this fraction of the load that outran the follower. */
  loadShare: 1 / 2,
} as const;

type OutrunFollower = {
  readonly progress: Progress;
  readonly failures: number;
  peakBytesPerMs: number;
  resumeAt: Millis;
};

export class SnapshotPauses {
  readonly #state: RaftState;
  readonly #journal: Pick<Journal, "bytesWritten">;
  readonly #followers = new Map<NodeId, OutrunFollower>();
  /** The latest measurement of the load. */
  #sample = { at: 0, journalBytes: 0, bytesPerMs: 0, commitIndex: noIndex };

  constructor(state: RaftState, journal: Pick<Journal, "bytesWritten">) {
    this.#state = state;
    this.#journal = journal;
  }

  /** Starts a pause, because the follower could not keep up with the writes. */
  start(id: NodeId, progress: Progress): void {
    const failures = this.#followers.get(id)?.failures ?? 0;
    this.#followers.set(id, {
      progress,
      failures: failures + 1,
      peakBytesPerMs: this.#sample.bytesPerMs,
      resumeAt: addMs(this.#state.now, exponentialBackoff(pauseLimits.pauseMs, failures)),
    });
  }

  isPaused(id: NodeId): boolean {
    const follower = this.#followers.get(id);
    return follower !== undefined && this.#state.now < follower.resumeAt;
  }

  /** Ends the pauses that have lost their reason. Called once per replica turn. */
  update(): void {
    const state = this.#state;
    const { now, commitIndex } = state;
    const before = this.#sample;
    if (now - before.at < pauseLimits.sampleMs) return;
    const journalBytes = this.#journal.bytesWritten;
    const bytesPerMs = (journalBytes - before.journalBytes) / (now - before.at);
    this.#sample = { at: now, journalBytes, bytesPerMs, commitIndex };
    for (const [id, follower] of this.#followers) {
      follower.peakBytesPerMs = Math.max(follower.peakBytesPerMs, bytesPerMs);
      const hasLoadFallen = bytesPerMs <= pauseLimits.loadShare * follower.peakBytesPerMs;
      if (hasLoadFallen || commitIndex === before.commitIndex) follower.resumeAt = now;
      if (followerProgress(state, id) !== follower.progress || isCaughtUp(state, id))
        this.#followers.delete(id);
    }
  }
}
