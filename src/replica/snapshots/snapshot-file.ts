/** Settings and limits for snapshots, and helpers for naming, writing and reading their files. */
import { assert, must } from "../../base/assert.ts";
import type { NodeId } from "../../base/ids.ts";
import type { SnapshotMetadata } from "../../raft/types.ts";
import type { DiskEffect, FileRead } from "../../storage/disk.ts";
import { type StoredSnapshotId, snapshotName } from "../../storage/file-names.ts";
import { type CostRule, defaultCostRule } from "./cost-policy.ts";

export type SnapshotFile = {
  readonly id: StoredSnapshotId;
  readonly metadata: SnapshotMetadata;
  readonly file: string;
};

export const snapshotFile = (
  me: NodeId,
  id: StoredSnapshotId,
  metadata: SnapshotMetadata,
): SnapshotFile => ({
  id,
  metadata,
  file: snapshotName(me, id),
});

export type SnapshotSettings = {
  /** Number of log entries after which a snapshot is taken. */
  readonly everyEntries: number;
  /**
   * Number of journal bytes after which a snapshot is taken, even if `everyEntries` has not been
   * reached.
   */
  readonly everyBytes: number;
  /**
   * A rule that triggers a snapshot before `everyEntries` or `everyBytes` is reached, based on the
   * estimated cost of replaying the log. Null disables the rule.
   */
  readonly costRule: CostRule | null;
  /**
   * Maximum number of entries to keep in the log even though a snapshot covers them. These entries
   * allow slightly lagging followers to catch up without a snapshot. This limit applies only if
   * `costRule` is null.
   *
   * `keptBytesMax` limits the total size of these entries. It also limits the size of the applied
   * entries that are newer than the snapshot and still in memory. A large state can raise the size
   * limit (see `snapshotLimits.logShareMax`). The defaults are enough for a few seconds of writes
   * at full load.
   */
  readonly keptEntriesMax: number;
  readonly keptBytesMax: number;
  /**
   * How much of the journal the leader keeps for a lagging follower. A large state or backlog raises
   * this limit, and a lack of disk space lowers it (catch-up/retained-log.ts).
   */
  readonly lagBytesMax: number;
  /** How much of that log may stay in memory. Only tests set this, to force reads of the journal. */
  readonly lagMemoryBytesMax?: number;
  /**
   * Memory available to the backlog (backlog.ts) when the state is at its maximum size. Unlimited
   * by default.
   */
  readonly backlogBytesMax?: number;
  /**
   * Maximum size of the state, in bytes. While the state is below this size, the backlog
   * (backlog.ts) may borrow some of the unused memory. Defaults to 0.
   */
  readonly stateBytesMax?: number;
  /** The last part of `stateBytesMax`, which the state borrows from the backlog. Defaults to 0. */
  readonly borrowedStateBytes?: number;
  /** Approximate size of a block, the unit in which the state is encoded. */
  readonly blockBytes: number;
  /**
   * Snapshots are written in slices of this size, and the server handles other inputs between
   * slices.
   */
  readonly sliceBytes: number;
  /**
   * Maximum size to which slices can grow under heavy load. The buffer for a slice can be up to
   * twice this size.
   */
  readonly sliceBytesMax: number;
  /** Size of the chunks in which a snapshot is sent, and in which the journal is read back. */
  readonly chunkBytes: number;
  /**
   * Size limit for a received snapshot that is loaded during the transfer, alongside the old state.
   * For a larger snapshot, the server first drops the old state and then loads the snapshot from
   * its file. The server cannot serve reads during that load.
   */
  readonly secondStateBytesMax: number;
};

export const defaultSnapshotSettings: SnapshotSettings = {
  everyEntries: 500_000,
  everyBytes: 64 << 20,
  costRule: null,
  keptEntriesMax: 250_000,
  keptBytesMax: 32 << 20,
  lagBytesMax: 256 << 20,
  blockBytes: 1 << 15,
  sliceBytes: 1 << 16,
  sliceBytesMax: 1 << 22,
  chunkBytes: 1 << 18,
  secondStateBytesMax: 4 << 20,
};

/**
 * Fills in defaults for missing settings. The cost rule is enabled by default, unless
 * `everyEntries` is given.
 */
export function completeSnapshotSettings(given: Partial<SnapshotSettings> = {}): SnapshotSettings {
  const costRule = given.everyEntries === undefined ? defaultCostRule : null;
  return { ...defaultSnapshotSettings, costRule, ...given };
}

export const snapshotLimits = {
  /** Interval between slices while a snapshot is being written. */
  sliceMs: 2,
  /**
   * Target number of snapshot bytes to write for each byte written to the journal. To keep up with
   * this target, the server enlarges the snapshot slices, up to `sliceBytesMax`.
   *
   * A snapshot must finish quickly under heavy load. Until it finishes, the server has to retain
   * all new log entries and every key version that those entries replace.
   */
  bytesPerJournalByte: 16,
  /**
   * An urgent snapshot is written in slices that are this many times larger than usual. A snapshot
   * is urgent while it is causing writes to be throttled or is holding up a shutdown.
   */
  hurryFactor: 8,
  /**
   * For a large state, the in-memory log may grow to this fraction of the state's size, so that a
   * restarted follower rarely needs a snapshot.
   */
  logShareMax: 1 / 8,
  /**
   * A snapshot file is synced every time this many bytes have been written. Journal fsyncs on the
   * same disk may have to wait for a snapshot fsync, so each snapshot fsync must be short.
   */
  syncBytes: 1 << 20,
  /**
   * Maximum number of unacknowledged snapshot chunks when the follower is reached over a stream.
   * This window is large enough for the leader to keep sending while the stream recovers from
   * packet loss.
   */
  streamedChunksMax: 16,
  /** Maximum interval between retries of a chunk. */
  resendMsMax: 5000,
  /**
   * If a snapshot transfer makes no progress for this many election timeouts, it restarts with the
   * newest snapshot.
   */
  stalledElectionTimeouts: 10,
} as const;

/**
 * A snapshot file that is being written and has not been activated yet. It is written under a
 * temporary name, synced and renamed, and then its directory is synced.
 *
 * Intermediate fsyncs keep the final fsync short, and writing pauses while too many bytes are
 * unsynced. A discarded file is removed once any fsync in flight has completed.
 */
export class TemporaryFile {
  /**
   * The file's stage in its lifecycle:
   *
   * - "open": bytes can be appended.
   * - "complete": all bytes have been written.
   * - "synced": all bytes are durable.
   * - "renamed": the file has its final name.
   * - "durable": the final name is durable.
   * - "discarded": the file will be removed.
   * - "removed": the removal has been returned as a disk effect.
   */
  state: "open" | "complete" | "synced" | "renamed" | "durable" | "discarded" | "removed" = "open";
  #name: string;
  /** Set by `finish`, because the name of a received snapshot depends on its contents. */
  #finalName: string | null = null;
  readonly #nextOperationId: () => number;
  #effects: DiskEffect[];
  #unsyncedBytes = 0;
  /** The fsync in flight, and the file's state when that fsync started. */
  #sync: { readonly operationId: number; readonly state: TemporaryFile["state"] } | null = null;

  constructor(temporaryName: string, nextOperationId: () => number) {
    this.#name = temporaryName;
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

  finish(finalName: string): void {
    this.#finalName = finalName;
    this.state = "complete";
  }

  discard(): void {
    this.state = "discarded";
  }

  /** Handles a completed fsync. Fsyncs that belong to other files are ignored. */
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
      const to = must(this.#finalName, "a complete file has a final name");
      this.#effects.push({ kind: "rename", from: this.#name, to });
      this.#name = to;
      this.state = "renamed";
      this.#effects.push({ kind: "sync-folder", operationId: this.#beginSync() });
    } else if (state === "discarded") {
      // The removal does not need to be durable, because at startup a node deletes every snapshot
      // that its journal does not refer to.
      this.#effects.push({ kind: "remove", file: this.#name });
      this.state = "removed";
    }
  }

  /** Marks an fsync as in flight and returns its operation ID. */
  #beginSync(): number {
    this.#sync = { operationId: this.#nextOperationId(), state: this.state };
    return this.#sync.operationId;
  }
}

const none: readonly DiskEffect[] = [];

/**
 * Reads chunks of snapshots and journal segments asynchronously, for sending to peers and backups
 * or for loading locally.
 */
export class ChunkReader {
  readonly #nextOperationId: () => number;
  readonly #pending = new Map<number, (bytes: Uint8Array) => void>();
  #effects: DiskEffect[] = [];

  constructor(nextOperationId: () => number) {
    this.#nextOperationId = nextOperationId;
  }

  /**
   * Queues a read. `onRead` is called in a later iteration of the replica's event loop. If the read
   * reaches the end of the file, `onRead` may receive fewer than `length` bytes.
   */
  read(chunk: FileRead, onRead: (bytes: Uint8Array) => void): void {
    const operationId = this.#nextOperationId();
    this.#pending.set(operationId, onRead);
    this.#effects.push({ kind: "read", ...chunk, operationId });
  }

  onRead(operationId: number, bytes: Uint8Array): void {
    this.#pending.get(operationId)?.(bytes);
    this.#pending.delete(operationId);
  }

  /** Returns the queued reads. The caller must perform them before it removes any files. */
  drainDiskEffects(): readonly DiskEffect[] {
    if (this.#effects.length === 0) return none;
    const effects = this.#effects;
    this.#effects = [];
    return effects;
  }
}
