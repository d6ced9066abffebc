/**
 * One server in the Raft test harness. It combines the real Raft state with a simulated disk that
 * keeps only completed writes. As in replica/, a durability gate holds back votes and
 * acknowledgements until the state that they depend on is on disk.
 */
import { assert, must } from "../../../src/base/assert.ts";
import type { LogIndex, NodeId, Term } from "../../../src/base/ids.ts";
import { millis } from "../../../src/base/ids.ts";
import type { Random } from "../../../src/base/random.ts";
import { zeroEntryId } from "../../../src/raft/log.ts";
import type { Message } from "../../../src/raft/message.ts";
import { drainEffects } from "../../../src/raft/raft.ts";
import type { RaftEffects, RaftSettings, RaftState } from "../../../src/raft/state.ts";
import { createRaftState } from "../../../src/raft/state.ts";
import type {
  Configuration,
  Entry,
  EntryId,
  HardState,
  SnapshotMetadata,
} from "../../../src/raft/types.ts";

/**
 * Controls when disk writes complete: immediately ("at-once"), or when the test completes them
 * ("by-hand").
 */
export type DiskMode = "at-once" | "by-hand";

/**
 * A simulated snapshot. `terms` lists the term of every entry that it covers, for the safety
 * checker.
 */
export type Snapshot = SnapshotMetadata & { readonly terms: readonly Term[] };

/** The durable state of a server. `entries` contains only the entries after the snapshot. */
export type DiskContents = {
  hardState: HardState;
  commitIndex: LogIndex;
  snapshot: Snapshot | null;
  entries: Entry[];
};

/** A pending disk write, along with the messages that cannot be sent until it completes. */
type Write = {
  readonly hardState: HardState;
  /** The commit index at the time of the write. */
  readonly commitIndex: LogIndex;
  readonly install: Install | null;
  readonly entries: readonly Entry[];
  readonly last: EntryId;
  readonly waiting: Message[];
};

type Install = { readonly snapshot: Snapshot; readonly log: "keep-log" | "discard-log" };

const durabilityGated: ReadonlySet<Message["kind"]> = new Set([
  "vote-request",
  "vote-response",
  "append-response",
]);

export class Server {
  readonly id: NodeId;
  readonly disk: DiskContents;
  readonly #settings: RaftSettings;
  readonly #configuration: Configuration;
  readonly #random: Random;
  #recorded: HardState;
  #writes: Write[] = [];
  #installing: Install | null = null;
  /** The server's Raft state, or null while the server is down. */
  state: RaftState | null = null;

  constructor(parts: {
    settings: RaftSettings;
    configuration: Configuration;
    random: Random;
    disk: DiskContents;
  }) {
    this.id = parts.settings.me;
    this.#settings = parts.settings;
    this.#configuration = parts.configuration;
    this.#random = parts.random;
    this.disk = parts.disk;
    this.#recorded = parts.disk.hardState;
  }

  get live(): RaftState {
    return must(this.state, `n${this.id} is up`);
  }

  get pendingWrites(): number {
    return this.#writes.length;
  }

  restart(): void {
    assert(this.state === null, `n${this.id} is down before it restarts`);
    const { snapshot } = this.disk;
    const recovered = {
      hardState: this.disk.hardState,
      base: snapshot?.last ?? zeroEntryId,
      baseTime: snapshot?.time ?? millis(0),
      entries: [...this.disk.entries],
      configuration: snapshot?.configuration ?? this.#configuration,
      commitIndex: snapshot?.last.index ?? zeroEntryId.index,
    };
    this.#recorded = this.disk.hardState;
    this.state = createRaftState(this.#settings, recovered, this.#random);
  }

  /** Simulates a power loss. Only the first `survivingWrites` pending writes reach the disk. */
  crash(survivingWrites: number): void {
    assert(
      survivingWrites <= this.#writes.length,
      "survivingWrites is at most the number of pending writes",
    );
    for (const write of this.#writes.slice(0, survivingWrites)) this.#persist(write);
    this.#writes = [];
    this.#installing = null;
    this.state = null;
  }

  /**
   * Drains the effects of the latest steps and queues any resulting disk write. `free` contains the
   * messages that can be sent without waiting for the disk.
   */
  drainEffects(): { readonly free: readonly Message[]; readonly effects: RaftEffects } {
    const state = this.live;
    const effects = drainEffects(state);
    const entries = state.log.drainUnrecorded();
    const { term, votedFor, commitIndex } = state;
    const same = term === this.#recorded.term && votedFor === this.#recorded.votedFor;
    const install = this.#installing;
    if (!same || entries.length > 0 || install !== null) {
      this.#recorded = { term, votedFor };
      const { last } = state.log;
      this.#writes.push({
        hardState: this.#recorded,
        commitIndex,
        install,
        entries,
        last,
        waiting: [],
      });
      this.#installing = null;
    }
    return { free: effects.messages.filter((message) => this.#canSendNow(message)), effects };
  }

  #canSendNow(message: Message): boolean {
    const last = this.#writes[this.#writes.length - 1];
    if (last === undefined) return true;
    if (!durabilityGated.has(message.kind) && message.term <= this.disk.hardState.term) return true;
    last.waiting.push(message);
    return false;
  }

  /**
   * Completes the oldest pending write. Returns the last log entry as of that write, and the
   * messages that were waiting for it.
   */
  completeWrite(): { readonly last: EntryId; readonly freed: readonly Message[] } {
    const write = must(this.#writes.shift(), `n${this.id} has a pending write`);
    this.#persist(write);
    return { last: write.last, freed: write.waiting };
  }

  /**
   * Applies a write to the disk. As in the real journal, writing an entry replaces the existing
   * entry at that index and discards all later entries.
   */
  #persist(write: Write): void {
    this.disk.hardState = write.hardState;
    this.disk.commitIndex = write.commitIndex;
    if (write.install !== null) this.#recordSnapshot(write.install);
    for (const entry of write.entries) {
      this.disk.entries = this.disk.entries.filter(({ index }) => index < entry.index);
      this.disk.entries.push(entry);
    }
  }

  #recordSnapshot({ snapshot, log }: Install): void {
    this.disk.snapshot = snapshot;
    this.disk.entries =
      log === "keep-log"
        ? this.disk.entries.filter(({ index }) => index > snapshot.last.index)
        : [];
  }

  /** Queues a received snapshot to be installed by the next write. */
  install(snapshot: Snapshot, log: Install["log"]): void {
    this.#installing = { snapshot, log };
  }

  /**
   * Takes a snapshot up to index `to`, and compacts the log on disk. The entry at `to` must be
   * committed and durable.
   */
  compact(to: LogIndex): Snapshot {
    const { log, commitIndex, membership } = this.live;
    assert(
      to > log.base.index && to <= commitIndex,
      "the entry is committed and not compacted yet",
    );
    assert(to > (this.disk.snapshot?.last.index ?? 0), "a snapshot is newer than the last one");
    const { time, ...last } = log.entryAt(to);
    assert(this.durableTermAt(to) === last.term, "the entry is on the disk");
    const terms = Array.from({ length: to }, (_, at) =>
      must(this.durableTermAt(at + 1), "the disk has all earlier entries"),
    );
    const configuration = membership.configurationAt(to);
    const snapshot = { last: { index: to, term: last.term }, time, configuration, terms };
    this.#recordSnapshot({ snapshot, log: "keep-log" });
    return snapshot;
  }

  /** Returns the term of the entry at `index` on disk, or null if the disk has no such entry. */
  durableTermAt(index: number): Term | null {
    const { snapshot, entries } = this.disk;
    const inSnapshot = snapshot?.terms[index - 1];
    if (inSnapshot !== undefined) return inSnapshot;
    return entries[index - 1 - (snapshot?.last.index ?? 0)]?.term ?? null;
  }
}
