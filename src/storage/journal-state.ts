/**
 * The state that results from applying a journal's records, such as the term, vote and last entry.
 * Each new segment header repeats this state.
 *
 * The journal's writer and reader both use this class to check each record against the earlier
 * records. The reader therefore rejects an inconsistent record even if its checksum is valid.
 */
import { indexAfter, type LogIndex, maxIndex, type NodeId } from "../base/ids.ts";
import type { Configuration, Entry, EntryId, HardState, SnapshotMetadata } from "../raft/types.ts";
import type { StoredSnapshotId } from "./file-names.ts";
import type { BatchHeader, SegmentHeader, SnapshotRecord } from "./record.ts";

/** The ways in which a record can be inconsistent with the records before it. */
export type Inconsistency =
  /** The previous entry is missing. */
  | "entry-gap"
  | "committed-entry-replaced"
  /** An entry has a lower term than the previous entry. */
  | "entry-term-decreases"
  /**
   * An entry's term is higher than the current term. A term must be recorded before any of its
   * entries.
   */
  | "entry-of-unknown-term"
  | "term-decreases"
  /**
   * The journal records two different votes in the same term. A node may vote only once per term.
   */
  | "vote-changed"
  | "commit-decreases"
  | "commit-of-unknown-entry"
  | "gap-too-long"
  /**
   * A batch header's term, vote, last entry or overwritten count does not match the records before
   * it.
   */
  | "batch-header-mismatch"
  /** A snapshot's last index is not greater than that of the previous snapshot. */
  | "snapshot-decreases"
  /**
   * A snapshot record has `log: "kept"`, which requires the log to contain the snapshot's last
   * entry, but the log ends before that entry.
   */
  | "snapshot-of-unknown-entry";

type LoggedConfiguration = { readonly index: LogIndex; readonly configuration: Configuration };

export type HeaderFields = Pick<
  SegmentHeader,
  "previous" | "hardState" | "commitIndex" | "peers" | "configuration" | "snapshot"
>;

export class JournalState {
  hardState: HardState;
  last: EntryId;
  commitIndex: LogIndex;
  peers: ReadonlyMap<NodeId, number>;
  /** The number of times that earlier entries have been overwritten in the current segment. */
  overwrittenCount = 0;
  /** The active snapshot, from which the node restarts, or null if there is none. */
  snapshot: StoredSnapshotId | null;
  /** The configurations in the log, oldest first, so the last one is current. Never empty. */
  #configurations: readonly LoggedConfiguration[];

  constructor(parts: HeaderFields) {
    this.hardState = parts.hardState;
    this.last = parts.previous;
    this.commitIndex = parts.commitIndex;
    this.peers = parts.peers;
    this.snapshot = parts.snapshot;
    this.#configurations = [{ index: parts.previous.index, configuration: parts.configuration }];
  }

  get configuration(): Configuration {
    return this.#configurations[this.#configurations.length - 1]!.configuration;
  }

  /** Returns an independent copy. */
  copy(): JournalState {
    const copy = new JournalState(this.headerFields());
    copy.#configurations = this.#configurations;
    copy.overwrittenCount = this.overwrittenCount;
    return copy;
  }

  /** Returns the fields for a segment header written at this point. */
  headerFields(): HeaderFields {
    const { hardState, last, commitIndex, peers, configuration, snapshot } = this;
    const previous = { index: last.index, term: last.term };
    return { previous, hardState, commitIndex, peers, configuration, snapshot };
  }

  applyEntry(entry: Entry): Inconsistency | null {
    const { last } = this;
    if (entry.index > indexAfter(last.index)) return "entry-gap";
    if (entry.index <= this.commitIndex) return "committed-entry-replaced";
    if (entry.term > this.hardState.term) return "entry-of-unknown-term";
    if (entry.index > last.index) {
      if (entry.term < last.term) return "entry-term-decreases";
    } else {
      this.overwrittenCount += 1;
      this.#configurations = this.#configurations.filter(
        ({ index }, at) => at === 0 || index < entry.index,
      );
    }
    if (entry.kind === "configuration") {
      const logged = { index: entry.index, configuration: entry.body };
      this.#configurations = [...this.#configurations, logged];
    }
    this.last = entry;
    return null;
  }

  applyHardState(state: HardState): Inconsistency | null {
    const { term, votedFor } = this.hardState;
    if (state.term < term) return "term-decreases";
    if (state.term === term && votedFor !== null && state.votedFor !== votedFor) {
      return "vote-changed";
    }
    this.hardState = state;
    return null;
  }

  /**
   * Applies a snapshot record. All entries in a snapshot are committed. If the log does not contain
   * the snapshot's last entry, the log is discarded and restarts after that entry.
   */
  applySnapshot({ id, log, configuration }: SnapshotRecord): Inconsistency | null {
    const { index } = id.last;
    if (this.snapshot !== null && index <= this.snapshot.last.index) return "snapshot-decreases";
    if (log === "kept") {
      if (index > this.last.index) return "snapshot-of-unknown-entry";
    } else {
      if (index <= this.commitIndex) return "committed-entry-replaced";
      if (id.last.term > this.hardState.term) return "entry-of-unknown-term";
      this.last = id.last;
      this.overwrittenCount += 1;
      this.#configurations = [{ index, configuration }];
    }
    this.commitIndex = maxIndex(this.commitIndex, index);
    this.snapshot = id;
    return null;
  }

  /**
   * Sets the cluster configuration as of a snapshot's last entry. The segment that originally
   * recorded this configuration may have been removed, so the configuration has to come from the
   * snapshot.
   */
  setSnapshotConfiguration({
    last,
    configuration,
  }: Pick<SnapshotMetadata, "last" | "configuration">): void {
    const later = this.#configurations.filter(({ index }) => index > last.index);
    this.#configurations = [{ index: last.index, configuration }, ...later];
  }

  /**
   * Restores the peers and the configuration from a segment header that follows a damaged range.
   * Batch headers do not repeat these fields.
   */
  restoreFromHeader({ peers, previous, configuration }: HeaderFields): void {
    this.peers = peers;
    this.#configurations = [...this.#configurations, { index: previous.index, configuration }];
  }

  applyPeer(node: NodeId, incarnation: number): void {
    this.peers = new Map(this.peers).set(node, incarnation);
  }

  applyBatchHeader({
    commitIndex,
    hardState,
    last,
    overwrittenCount,
  }: BatchHeader): Inconsistency | null {
    const { term, votedFor } = this.hardState;
    if (hardState.term !== term || hardState.votedFor !== votedFor) return "batch-header-mismatch";
    if (overwrittenCount !== this.overwrittenCount) return "batch-header-mismatch";
    if (last.index !== this.last.index || last.term !== this.last.term)
      return "batch-header-mismatch";
    return this.applyCommit(commitIndex);
  }

  applyCommit(commitIndex: LogIndex): Inconsistency | null {
    if (commitIndex < this.commitIndex) return "commit-decreases";
    if (commitIndex > this.last.index) return "commit-of-unknown-entry";
    this.commitIndex = maxIndex(this.commitIndex, commitIndex);
    return null;
  }
}
