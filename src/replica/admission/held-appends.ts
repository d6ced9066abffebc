/**
 * Bounds a follower's unapplied work. While the follower is too far behind with applying, it leaves
 * new appends unanswered, so the leader's in-flight window closes. Heartbeats are not affected. To
 * Raft, a held append is just a delayed message.
 */
import type { LogIndex } from "../../base/ids.ts";
import { estimatedEntryBytes } from "../../raft/log.ts";
import type { AppendRequest } from "../../raft/message.ts";
import type { RaftState } from "../../raft/state.ts";
import type { Applier } from "../applier.ts";
import { workLimits } from "./limits.ts";

/** The memory of an append without its entries. */
const appendBytes = 256;
/** Limits the committed entries that wait to be applied, which are not packed in memory. */
const unappliedBytesMax = 4 << 20;

type Options = {
  readonly state: Pick<RaftState, "log" | "commitIndex" | "role">;
  readonly applier: Pick<Applier, "applied" | "spentUs" | "isLoading">;
  /** The memory for pending writes, which a follower does not otherwise use. */
  readonly pendingBytesMax: number;
};

/** A commit index, with the applier's progress at the time when that index was reached. */
type Commit = { readonly index: LogIndex; readonly applied: LogIndex; readonly spentUs: number };

export class HeldAppends {
  readonly #options: Options;
  readonly #appends: AppendRequest[] = [];
  #bytes = 0;
  /** The commit indexes that have not been applied. */
  readonly #commits: Commit[] = [];
  #isBehind = false;

  constructor(options: Options) {
    this.#options = options;
  }

  get canRelease(): boolean {
    return !this.#isBehind && this.#appends.length > 0;
  }

  /** Returns true if the append must not be handled now. Beyond the memory limit, it is dropped. */
  hold(append: AppendRequest): boolean {
    if (!this.#isBehind) return false;
    if (this.#bytes >= this.#options.pendingBytesMax) return true;
    this.#appends.push(append);
    this.#bytes += appendBytes;
    for (const entry of append.entries) this.#bytes += estimatedEntryBytes(entry);
    return true;
  }

  release(): readonly AppendRequest[] {
    this.#bytes = 0;
    return this.#appends.splice(0);
  }

  /** Measures how far the follower is behind. Call it after applying entries. */
  measure(): void {
    const { state, applier, pendingBytesMax } = this.#options;
    const { log, commitIndex, role } = state;
    const { applied } = applier;
    const commits = this.#commits;
    while (commits.length > 0 && commits[0]!.index <= applied) commits.shift();
    this.#isBehind = false;
    // While a snapshot is loading, the backlog limits the entries (snapshots/backlog.ts).
    if (applied >= commitIndex || applier.isLoading || role.kind === "leader") return;
    const { spentUs } = applier;
    if (commits.at(-1)?.index !== commitIndex)
      commits.push({ index: commitIndex, applied, spentUs });
    const oldest = commits[0]!;
    const waitedUs = spentUs - oldest.spentUs;
    // The wait stays long until the whole backlog is gone, and commits should not pause that long.
    const remainingUs =
      (waitedUs / Math.max(1, applied - oldest.applied)) * (commitIndex - applied);
    const bytes = Math.min(unappliedBytesMax, pendingBytesMax / 4);
    this.#isBehind =
      Math.min(waitedUs, remainingUs) > workLimits.followerLagUs ||
      log.compactionPoint(commitIndex, { entries: commitIndex - applied, bytes }) > applied;
  }
}
