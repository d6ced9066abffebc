/** Snapshot files: their names and limits, and how they are written and read. */
import { assert } from "../../base/assert.ts";
import type { NodeId } from "../../base/ids.ts";
import type { SnapshotId, SnapshotMetadata } from "../../raft/types.ts";
import type { DiskEffect } from "../../storage/disk.ts";
import { snapshotName } from "../../storage/file-names.ts";
import { type CostRule, defaultCostRule } from "./cost-policy.ts";

export type SnapshotFile = {
  readonly id: SnapshotId;
  readonly metadata: SnapshotMetadata;
  readonly file: string;
};

export const snapshotFile = (
  me: NodeId,
  id: SnapshotId,
  metadata: SnapshotMetadata,
): SnapshotFile => ({
  id,
  metadata,
  file: snapshotName(me, id.last.index),
});

export type SnapshotSettings = {
  /** A snapshot is taken after this many log entries, */
  readonly everyEntries: number;
  /** or after this many bytes of the journal. */
  readonly everyBytes: number;
  /** When to take a snapshot earlier than that. null: never. */
  readonly costRule: CostRule | null;
  /**
   * Maximum number and size of the entries that stay in the log although a snapshot contains them. Followers that lag a
   * little need them. They cover some seconds at full load. The size also bounds the applied entries after the snapshot.
   */
  readonly keptEntriesMax: number;
  readonly keptBytesMax: number;
  /** Room for the backlog (backlog.ts) if the state is full. Default: unlimited. */
  readonly backlogBytesMax?: number;
  /** The size of a full state. The backlog may use a part of what the state leaves free. Default: 0. */
  readonly stateBytesMax?: number;
  /** Approximate size of a block, which is encoded at once. */
  readonly blockBytes: number;
  /** A snapshot is written in slices of this size. The server handles other inputs between two slices. */
  readonly sliceBytes: number;
  /** Their size under a heavy load. The buffer for a slice can take twice as much. */
  readonly sliceBytesMax: number;
  /** Size of the chunks in which a snapshot is sent. */
  readonly chunkBytes: number;
  /**
   * A received snapshot up to this size is loaded while it arrives, besides the old state. A larger one is loaded from its file
   * after the old state was dropped, and the server answers no reads meanwhile.
   */
  readonly secondStateBytesMax: number;
};

export const defaultSnapshotSettings: SnapshotSettings = {
  everyEntries: 500_000,
  everyBytes: 64 << 20,
  costRule: null,
  keptEntriesMax: 250_000,
  keptBytesMax: 32 << 20,
  blockBytes: 1 << 15,
  sliceBytes: 1 << 16,
  sliceBytesMax: 1 << 22,
  chunkBytes: 1 << 18,
  secondStateBytesMax: 4 << 20,
};

/** Fills in the defaults. An operator who has chosen a number of entries gets snapshots at that interval, and none by cost. */
export function completeSnapshotSettings(given: Partial<SnapshotSettings> = {}): SnapshotSettings {
  const { everyEntries } = defaultSnapshotSettings;
  const costRule = (given.everyEntries ?? everyEntries) === everyEntries ? defaultCostRule : null;
  return { ...defaultSnapshotSettings, costRule, ...given };
}

export const snapshotLimits = {
  /** Interval between the slices of a snapshot that is written. */
  sliceMs: 2,
  /**
   * While a snapshot is written, the server keeps the new log entries and the versions that they replace. So under a heavy load, slices
   * grow up to `sliceBytesMax`, until the snapshot is written this many times as fast as the journal.
   */
  bytesPerJournalByte: 16,
  /** While writes are slowed for a snapshot, its slices are this many times the usual size. */
  hurryFactor: 8,
  /** With a large state, the log in memory may have this share of its size, so that a restarted follower rarely needs a snapshot. */
  logShareMax: 1 / 8,
  /** A file is synced after this many bytes, because a sync of the journal can wait for it on the same disk. */
  syncBytes: 1 << 20,
  /** Unacknowledged chunks for a follower with a stream. They cover the round trips in which it repairs a loss. */
  streamedChunksMax: 16,
  /** Maximum interval between retries of a chunk. */
  resendMsMax: 5000,
  /** Number of election timeouts without progress after which a transfer restarts with the newest snapshot. */
  stalledElectionTimeouts: 10,
} as const;

/**
 * A snapshot file until it is activated. It is written under a temporary name, synced, and renamed; then the folder is synced.
 * Intermediate fsyncs keep the last one short, and writing pauses while too many bytes wait for the disk. A discarded file is
 * removed after its fsync has completed.
 */
export class TemporaryFile {
  /**
   * "complete": all bytes are written; "synced": they are durable; "renamed": the file has its final name; "durable": that
   * name is durable; "discarded": the file will be removed; "removed": the removal was returned as an effect.
   */
  state: "open" | "complete" | "synced" | "renamed" | "durable" | "discarded" | "removed" = "open";
  #name: string;
  readonly #finalName: string;
  readonly #nextOperationId: () => number;
  #effects: DiskEffect[];
  #unsyncedBytes = 0;
  /** The fsync in flight, and the state in which it began. */
  #sync: { readonly operationId: number; readonly state: TemporaryFile["state"] } | null = null;

  constructor(
    names: { readonly temporary: string; readonly final: string },
    nextOperationId: () => number,
  ) {
    this.#name = names.temporary;
    this.#finalName = names.final;
    this.#nextOperationId = nextOperationId;
    this.#effects = [{ kind: "create", file: this.#name, bytes: new Uint8Array(0) }];
  }

  append(bytes: Uint8Array): void {
    assert(this.state === "open", "only an open file can be appended to");
    if (bytes.length === 0) return;
    this.#effects.push({ kind: "append", file: this.#name, bytes });
    this.#unsyncedBytes += bytes.length;
  }

  canAppend(): boolean {
    return this.#sync === null || this.#unsyncedBytes < snapshotLimits.syncBytes;
  }

  finish(): void {
    this.state = "complete";
  }

  discard(): void {
    this.state = "discarded";
  }

  /** Called for every fsync. Ignores those of other files. */
  onSynced(operationId: number): void {
    if (this.#sync?.operationId !== operationId) return;
    if (this.state === "complete" && this.#sync.state === "complete") this.state = "synced";
    else if (this.state === "renamed") this.state = "durable";
    this.#sync = null;
  }

  drainDiskEffects(): readonly DiskEffect[] {
    if (this.#sync === null) this.#startNextStep();
    if (this.#effects.length === 0) return none;
    const effects = this.#effects;
    this.#effects = [];
    return effects;
  }

  #startNextStep(): void {
    const { state } = this;
    if (
      state === "complete" ||
      (state === "open" && this.#unsyncedBytes >= snapshotLimits.syncBytes)
    ) {
      this.#unsyncedBytes = 0;
      this.#effects.push({ kind: "sync", file: this.#name, operationId: this.#beginSync() });
    } else if (state === "synced") {
      this.#effects.push({ kind: "rename", from: this.#name, to: this.#finalName });
      this.#name = this.#finalName;
      this.state = "renamed";
      this.#effects.push({ kind: "sync-folder", operationId: this.#beginSync() });
    } else if (state === "discarded") {
      // The removal need not be durable: a node that starts removes every snapshot that its journal does not refer to.
      this.#effects.push({ kind: "remove", file: this.#name });
      this.state = "removed";
    }
  }

  /** Returns the operation id. */
  #beginSync(): number {
    this.#sync = { operationId: this.#nextOperationId(), state: this.state };
    return this.#sync.operationId;
  }
}

const none: readonly DiskEffect[] = [];

/** Reads chunks of snapshot files for other servers. */
export class ChunkReader {
  readonly #nextOperationId: () => number;
  readonly #pending = new Map<number, (bytes: Uint8Array) => void>();
  #effects: DiskEffect[] = [];

  constructor(nextOperationId: () => number) {
    this.#nextOperationId = nextOperationId;
  }

  /** `onRead` is called in a later turn. It gets fewer bytes at the end of the file. */
  read(
    chunk: { readonly file: string; readonly offset: number; readonly length: number },
    onRead: (bytes: Uint8Array) => void,
  ): void {
    const operationId = this.#nextOperationId();
    this.#pending.set(operationId, onRead);
    this.#effects.push({ kind: "read", ...chunk, operationId });
  }

  onRead(operationId: number, bytes: Uint8Array): void {
    this.#pending.get(operationId)?.(bytes);
    this.#pending.delete(operationId);
  }

  /** The caller must perform these reads before it removes files. */
  drainDiskEffects(): readonly DiskEffect[] {
    if (this.#effects.length === 0) return none;
    const effects = this.#effects;
    this.#effects = [];
    return effects;
  }
}
