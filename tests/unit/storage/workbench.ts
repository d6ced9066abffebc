/**
 * A journal on a simulated disk, together with a model that records its expected state after every
 * record. Recovery must always produce one of these states, and never one that is older than the
 * last durable state.
 */

import { assert, must } from "../../../src/base/assert.ts";
import {
  type LogIndex,
  logIndex,
  millis,
  type NodeId,
  nodeId,
  noIndex,
  revision,
  term,
} from "../../../src/base/ids.ts";
import { between, type Random } from "../../../src/base/random.ts";
import type {
  Configuration,
  Entry,
  HardState,
  SnapshotId,
  SnapshotMetadata,
} from "../../../src/raft/types.ts";
import { SimDisk } from "../../../src/simulator/disk.ts";
import type { DiskEffect } from "../../../src/storage/disk.ts";
import { performDiskEffect } from "../../../src/storage/disk.ts";
import { snapshotName, temporarySnapshotName } from "../../../src/storage/file-names.ts";
import type { Journal } from "../../../src/storage/journal.ts";
import { openJournal, type RecoveredJournal } from "../../../src/storage/open-journal.ts";
import { type ScanResult, scanJournal } from "../../../src/storage/scan.ts";
import { findSegmentFiles } from "../../../src/storage/segment-files.ts";
import { encodeSnapshot } from "../../../src/storage/snapshot.ts";
import { putValue } from "../../../src/store/keys/keyspace.ts";
import { restoreStore, storeSections } from "../../../src/store/snapshot-sections.ts";
import { createStore } from "../../../src/store/store.ts";

export const me = nodeId(1);
export const cluster = 0x1234;
export const three: Configuration = {
  voters: [nodeId(1), nodeId(2), nodeId(3)],
  outgoing: [],
  learners: [],
};

/** The segment size, which is small so that even a short workload rotates segments. */
export const segmentBytesMax = 4096;

export const newDisk = (): SimDisk => new SimDisk({ folder: "data", onSyncStarted: () => {} });

/** Scans the journal as a node does at startup, without modifying it. */
export const scan = (disk: SimDisk): ScanResult =>
  scanJournal(findSegmentFiles(disk, me).files, { from: "first-segment", keep: "entries" });

export const open = (
  disk: SimDisk,
  extensionBytes = 0,
): { journal: Journal; recovered: RecoveredJournal } =>
  openJournal({
    disk,
    node: me,
    cluster,
    create: { incarnation: 0xabc, configuration: three },
    segmentBytesMax,
    extensionBytes,
    restore: restoreStore,
  });

/**
 * Serializes a recovered journal for comparison, leaving out the entries that its snapshot covers.
 */
export const contents = ({ snapshot, ...recovered }: RecoveredJournal): string =>
  picture({ ...recovered, snapshot: snapshot?.metadata ?? null });

/**
 * The parts of a journal that are compared. `configuration` is the configuration before the first
 * entry.
 */
type Pictured = Pick<RecoveredJournal, "hardState" | "entries" | "peers" | "configuration"> & {
  readonly snapshot: SnapshotMetadata | null;
};

/**
 * Serializes a journal state. The result includes the configuration at the start of the log, so
 * that comparing two results also compares the membership at every index.
 */
const picture = ({ hardState, entries, peers, configuration, snapshot }: Pictured): string => {
  const start = snapshot?.last.index ?? noIndex;
  return JSON.stringify([
    hardState,
    entries.filter(({ index }) => index > start).map(entryPicture),
    [...peers].sort(([a], [b]) => a - b),
    snapshot === null ? null : [snapshot.last, snapshot.configuration],
    configurationAt(start, { entries, configuration }),
  ]);
};

/**
 * Returns the configuration that is in effect at `index`, which must not be before the start of the
 * log.
 */
const configurationAt = (
  index: LogIndex,
  log: Pick<Pictured, "entries" | "configuration">,
): Configuration => {
  const changes = log.entries.filter((entry) => entry.kind === "configuration");
  return changes.findLast((change) => change.index <= index)?.body ?? log.configuration;
};

export const entryPicture = (entry: Entry): string =>
  `${entry.index}.${entry.term} ${entry.kind} ` +
  (entry.kind === "command" ? `${entry.body.length}:${entry.body[0]}` : JSON.stringify(entry.body));

export class Workbench {
  readonly disk: SimDisk;
  journal: Journal;
  recovered: RecoveredJournal;
  /** The expected state after each record, including records from before a restart. */
  readonly states: string[];
  durableCount = 0;
  commitIndex: LogIndex = noIndex;
  /** The expected log entries, excluding those that a received snapshot has replaced. */
  entries: Entry[] = [];
  /** The configuration before the first entry. */
  configuration: Configuration = three;
  snapshot: SnapshotMetadata | null = null;
  /** The number of closed segments that have been removed. */
  removed = 0;
  /** The previous snapshot file, which is removed once the new snapshot's record is durable. */
  #outdated: { readonly at: number; readonly name: string | null } | null = null;
  /** The ID of the sync that is in progress, or null. */
  readonly #operationIds: number[] = [];
  isDiskSlow = false;
  #hardState: HardState;
  #peers = new Map<NodeId, number>();
  /** The number of records that were written before the last restart. */
  #earlier = 0;

  readonly #extensionBytes: number;

  constructor(disk: SimDisk = newDisk(), extensionBytes = 0) {
    this.disk = disk;
    this.#extensionBytes = extensionBytes;
    const { journal, recovered } = open(disk, extensionBytes);
    this.journal = journal;
    this.recovered = recovered;
    this.#hardState = recovered.hardState;
    this.states = [this.#state()];
  }

  recordState(termNumber: number, votedFor: NodeId | null): void {
    this.#hardState = { term: term(termNumber), votedFor };
    this.journal.recordState(this.#hardState);
    this.#recorded();
  }

  /** Records an entry at `index`, which defaults to the end of the log. */
  recordEntry(
    body: Uint8Array | Configuration | null,
    index: LogIndex = logIndex(this.lastIndex + 1),
  ): void {
    const id = { index, term: this.#hardState.term, time: millis(1000 + index) };
    const entry: Entry =
      body === null
        ? { ...id, kind: "noop", body }
        : body instanceof Uint8Array
          ? { ...id, kind: "command", body }
          : { ...id, kind: "configuration", body };
    this.entries = [...this.entries.filter((held) => held.index < index), entry];
    this.journal.recordEntry(entry);
    this.#recorded();
  }

  recordPeer(node: NodeId, incarnation: number): void {
    this.#peers.set(node, incarnation);
    this.journal.recordPeer(node, incarnation);
    this.#recorded();
  }

  get lastIndex(): LogIndex {
    return this.entries.at(-1)?.index ?? this.snapshot?.last.index ?? noIndex;
  }

  /**
   * Writes and records a snapshot. With "kept", it is the node's own snapshot up to the commit
   * index. With "discarded", it is a received snapshot that extends past the end of the log and has
   * the configuration `received`.
   */
  recordSnapshot(log: "kept" | "discarded", received: Configuration = three): void {
    const index = log === "kept" ? this.commitIndex : logIndex(this.lastIndex + 3);
    if (this.#outdated !== null || index <= (this.snapshot?.last.index ?? 0)) return;
    const held = this.entries.find((entry) => entry.index === index);
    const last = { index, term: held?.term ?? this.#hardState.term };
    const configuration = log === "kept" ? configurationAt(index, this) : received;
    const end = { last, time: millis(1000 + index), configuration };
    const temporary = temporarySnapshotName(me, index, "made");
    const id = this.#write(temporary, end);
    this.disk.sync(temporary);
    this.disk.rename(temporary, snapshotName(me, id));
    this.disk.syncFolder();
    const before = this.snapshot;
    this.snapshot = end;
    if (log === "discarded") {
      this.entries = [];
      this.configuration = configuration;
    }
    if (index > this.commitIndex) this.commitIndex = index;
    this.journal.recordSnapshot(id, { log, configuration });
    this.#recorded();
    const name = before === null ? null : snapshotName(me, { ...id, last: before.last });
    this.#outdated = { at: this.states.length - 1, name };
  }

  /** Writes a snapshot with two keys. */
  #write(file: string, end: SnapshotMetadata): SnapshotId {
    const store = createStore();
    for (const key of ["a", "b"]) {
      putValue(store, key, new Uint8Array(300), {
        revision: revision(end.last.index + 1),
        lease: 0,
      });
    }
    const { id, bytes } = encodeSnapshot({ ...end, cluster }, storeSections(store));
    performDiskEffect(this.disk, { kind: "create", file, bytes });
    return id;
  }

  #removeDurably(file: string): void {
    this.disk.remove(file);
    this.disk.syncFolder();
  }

  /**
   * Removes the files that the snapshot makes obsolete, one at a time. Does nothing until the
   * snapshot's record is durable.
   */
  removeObsoleteFiles(): void {
    const outdated = this.#outdated;
    if (outdated === null || this.durableCount < outdated.at) return;
    const { name } = outdated;
    this.#outdated = null;
    if (name !== null) this.#removeDurably(name);
    const base = must(this.snapshot, "a snapshot was recorded").last.index;
    for (let file = this.journal.takeObsoleteSegment(base); file !== null;) {
      this.#removeDurably(file);
      this.removed += 1;
      file = this.journal.takeObsoleteSegment(base);
    }
  }

  flush(): void {
    this.#perform(
      this.journal.flush({ commitIndex: this.commitIndex, isDiskSlow: this.isDiskSlow }),
    );
  }

  writeTrailer(): void {
    this.#perform(this.journal.writeTrailer({ commitIndex: this.commitIndex }));
  }

  cutZeros(): void {
    this.#perform(this.journal.cutZeros());
  }

  finishSync(): void {
    // The syncs of a prepared rotation complete in any order.
    const ids = this.#operationIds;
    while (ids.length > 0) {
      const [id] = ids.splice(this.states.length % ids.length, 1);
      const { operationId, outcome } = this.disk.finishSync(id);
      if (outcome.kind === "failed") throw outcome.error;
      const durable = this.journal.onSynced(operationId);
      assert((durable === null) === ids.length > 0, "a batch waits for all of its syncs");
      if (durable !== null) this.durableCount = this.#earlier + durable;
    }
  }

  /** Writes and syncs all records. */
  syncAll(): void {
    this.finishSync();
    this.flush();
    this.finishSync();
  }

  reopen(): void {
    this.syncAll();
    this.#earlier = this.durableCount;
    // Opening the journal removes all snapshots except the active one.
    this.#outdated = null;
    const { journal, recovered } = open(this.disk, this.#extensionBytes);
    assert(contents(recovered) === this.states.at(-1), "a restart recovers the last state");
    this.journal = journal;
    this.recovered = recovered;
  }

  #perform(effects: readonly DiskEffect[]): void {
    for (const effect of effects) {
      performDiskEffect(this.disk, effect);
      if ("operationId" in effect) this.#operationIds.push(effect.operationId);
    }
  }

  #recorded(): void {
    this.states.push(this.#state());
  }

  #state(): string {
    const { entries, configuration, snapshot } = this;
    const hardState = this.#hardState;
    const peers = this.#peers;
    return picture({ hardState, entries, peers, configuration, snapshot });
  }
}

/**
 * Performs one random workload step, such as writing a record, syncing, overwriting entries, taking
 * a snapshot or restarting.
 */
export function performRandomStep(bench: Workbench, random: Random): void {
  const { term: current } = JSON.parse(must(bench.states.at(-1), "a state"))[0] as HardState;
  if (current === 0) return bench.recordState(1, me);
  const last = bench.lastIndex;
  switch (random.below(14)) {
    case 0:
      return bench.recordState(current + 1, random.below(2) === 0 ? null : nodeId(2));
    case 1:
      return bench.recordPeer(nodeId(between(random, { min: 2, max: 4 })), random.below(2 ** 40));
    case 2:
      // Start a new term first, because two different entries must never have the same index and
      // term.
      bench.recordState(current + 1, null);
      return bench.recordEntry(
        randomMembers(random),
        logIndex(between(random, { min: bench.commitIndex + 1, max: last + 1 })),
      );
    case 3:
      bench.recordState(current + 1, null);
      return bench.recordEntry(
        randomBytes(random),
        logIndex(between(random, { min: bench.commitIndex + 1, max: last + 1 })),
      );
    case 4:
      bench.commitIndex = logIndex(between(random, { min: bench.commitIndex, max: last }));
      return;
    case 5:
      return bench.writeTrailer();
    case 6:
      return random.below(4) === 0 ? bench.reopen() : bench.recordEntry(null);
    case 7:
    case 8:
      bench.flush();
      return;
    case 9:
      bench.finishSync();
      return;
    case 10:
      return random.below(8) === 0
        ? bench.recordSnapshot("discarded", randomMembers(random))
        : bench.recordSnapshot("kept");
    case 11:
      return bench.removeObsoleteFiles();
    default:
      return bench.recordEntry(randomBytes(random));
  }
}

/**
 * Returns a configuration with a random learner, so that the configurations in a workload usually
 * differ.
 */
const randomMembers = (random: Random): Configuration => ({
  ...three,
  learners: [nodeId(between(random, { min: 4, max: 1000 }))],
});

function randomBytes(random: Random): Uint8Array {
  const bytes = new Uint8Array(random.below(900));
  for (let at = 0; at < bytes.length; at++) bytes[at] = random.below(256);
  return bytes;
}
