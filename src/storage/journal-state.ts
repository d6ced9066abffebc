/**
 * The state that results from a journal's records: everything that the next segment header must repeat. The writer
 * and the reader both use this class, so that the reader rejects any record that the writer would not write, even if
 * its checksum matches.
 */
import { indexAfter, type LogIndex, maxIndex, type NodeId } from "../base/ids.ts";
import type {
  Configuration,
  Entry,
  EntryId,
  HardState,
  SnapshotId,
  SnapshotMetadata,
} from "../raft/types.ts";
import type { BatchHeader, SegmentHeader, SnapshotRecord } from "./record.ts";

/** Why a record is inconsistent with the records before it. */
export type Inconsistency =
  /** The previous entry is missing. */
  | "entry-gap"
  | "committed-entry-replaced"
  /** Terms never decrease along a log. */
  | "entry-term-decreases"
  /** The current term is recorded before entries of that term. */
  | "entry-of-unknown-term"
  | "term-decreases"
  /** A node votes only once in a term. */
  | "vote-changed"
  | "commit-decreases"
  | "commit-of-unknown-entry"
  | "gap-too-long"
  /** Term, vote, last entry or overwritten count of a batch header do not match the records before it. */
  | "batch-header-mismatch"
  /** A snapshot ends after the previous one. */
  | "snapshot-decreases"
  /** According to the record, the log is kept, but the log ends before the snapshot. */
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
  /** How often an entry has replaced earlier ones in the current file. */
  overwrittenCount = 0;
  /** The active snapshot. */
  snapshot: SnapshotId | null;
  /** The configurations in the log. The last one is the current one. Never empty. */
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

  /** Fields of a segment header that is written now. */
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

  /** All entries of a snapshot are committed. If the log does not contain its last entry, the log restarts after it. */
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

  /** Sets the configuration at the end of a snapshot. The remaining files may not contain it. */
  setSnapshotConfiguration({
    last,
    configuration,
  }: Pick<SnapshotMetadata, "last" | "configuration">): void {
    const later = this.#configurations.filter(({ index }) => index > last.index);
    this.#configurations = [{ index: last.index, configuration }, ...later];
  }

  /** Call it for a segment header after a damaged range. Batch headers do not repeat the peers and the configuration. */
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
