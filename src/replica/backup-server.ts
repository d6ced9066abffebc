/**
 * Serves requests from backup clients (protocol/backup-messages.ts), without keeping any per-client
 * state.
 *
 * A backup client can download a snapshot file. That file is the only consistent copy of the store
 * that compaction cannot remove, and serving the file takes no memory. A snapshot reveals more than
 * ordinary reads do, because it contains cached replies and values that have since been deleted or
 * compacted. Even so, every role may download a snapshot.
 *
 * A node cannot distinguish a backup from other reads, nor can it know whether the backup's files
 * were written. The backup client therefore reports what it has stored. The client may have the
 * reader role, which cannot write to the log, so the node keeps the latest report only in memory.
 */
import type { Address } from "../base/address.ts";
import { unreachable } from "../base/assert.ts";
import { addMs, distantPast, type LogIndex, type Millis, millis } from "../base/ids.ts";
import {
  type BackupAnswer,
  type BackupRequest,
  backupChunkBytes,
  backupResponseSchema,
  type ChangesQuery,
} from "../protocol/backup-messages.ts";
import type { StatusFields } from "../protocol/status.ts";
import type { SnapshotManager } from "./snapshots/manager.ts";
import type { SnapshotFile } from "./snapshots/snapshot-file.ts";
import type { ReplicaTransport } from "./transport.ts";

export const backupServerLimits = {
  /**
   * How long a snapshot file is retained after the last request for it, even if a newer snapshot
   * has replaced it.
   */
  keepAfterRequestMs: 30_000,
  /**
   * Maximum number of snapshot files retained for backups. A backup that needs an additional file
   * has to wait.
   */
  keptFilesMax: 2,
  /**
   * Maximum number of data requests served per replica turn. Excess requests are dropped, and their
   * clients retry.
   */
  readsPerTurn: 8,
} as const;

type BackupServerOptions = {
  readonly transport: Pick<ReplicaTransport, "clients">;
  readonly snapshots: Pick<SnapshotManager, "current" | "chunkReader" | "request" | "onUnpinned">;
  /** Returns true if the disk has enough free space for the next snapshot. */
  readonly hasDiskRoom: () => boolean;
  readonly readChanges: (query: ChangesQuery) => BackupAnswer;
};

export class BackupServer {
  readonly #options: BackupServerOptions;
  /** Snapshots retained for backups, by their last log index. */
  readonly #kept = new Map<LogIndex, { readonly snapshot: SnapshotFile; readonly until: Millis }>();
  #turn = { at: distantPast, reads: 0 };
  #stored: { readonly revision: number; readonly at: number } | null = null;

  constructor(options: BackupServerOptions) {
    this.#options = options;
  }

  onRequest(now: Millis, from: Address, { id, query }: BackupRequest): void {
    const { transport, snapshots, readChanges } = this.#options;
    const respond = (answer: BackupAnswer): void =>
      transport.clients.send(from, "backup-response", backupResponseSchema.encode({ id, answer }));
    for (const [index, { until }] of this.#kept) if (until <= now) this.#kept.delete(index);
    if (this.#turn.at !== now) this.#turn = { at: now, reads: 0 };
    if (query.kind !== "snapshot" && ++this.#turn.reads > backupServerLimits.readsPerTurn) return;
    switch (query.kind) {
      case "snapshot":
        return respond(this.#offerSnapshot(now, query.index));
      case "chunk": {
        const snapshot = this.#kept.get(query.index)?.snapshot;
        if (snapshot === undefined || query.offset >= snapshot.id.bytes) return respond(gone);
        this.#keep(now, snapshot);
        const chunk = { file: snapshot.file, offset: query.offset, length: backupChunkBytes };
        return snapshots.chunkReader.read(chunk, (bytes) =>
          respond(bytes.length === 0 ? gone : { kind: "data", bytes }),
        );
      }
      case "changes":
      case "changes-without-caches":
      case "ttls":
        return respond(readChanges(query));
      case "stored":
        if (this.#stored === null || now - query.ageMs >= this.#stored.at)
          this.#stored = { revision: query.revision, at: now - query.ageMs };
        return respond({ kind: "noted" });
      default:
        return unreachable(query);
    }
  }

  /** Returns the last reported backup, for the node's status. */
  describe(now: Millis): StatusFields["backup"] {
    if (this.#stored === null) return null;
    const { revision, at } = this.#stored;
    return { revision, ageMs: Math.max(0, Math.round(now - at)) };
  }

  /**
   * Releases superseded snapshots when disk space is running low. Those snapshots are kept only for
   * backups, and no disk space is reserved for them. Called once per replica turn.
   */
  protectDisk(): void {
    const { snapshots, hasDiskRoom } = this.#options;
    if (this.#kept.size === 0 || hasDiskRoom()) return;
    for (const [index, { snapshot }] of this.#kept) {
      if (snapshot === snapshots.current) continue;
      this.#kept.delete(index);
      snapshots.onUnpinned();
    }
  }

  /**
   * Returns the time until which `file` must not be deleted, because a backup may still request
   * chunks of it.
   */
  pinnedUntil(file: string): Millis {
    return (
      [...this.#kept.values()].find(({ snapshot }) => snapshot.file === file)?.until ?? millis(0)
    );
  }

  #offerSnapshot(now: Millis, index: LogIndex): BackupAnswer {
    const { snapshots } = this.#options;
    const hasRoom = this.#kept.size < backupServerLimits.keptFilesMax;
    const candidates = [...this.#kept.values()].map(({ snapshot }) => snapshot);
    if (hasRoom && snapshots.current !== null) candidates.push(snapshots.current);
    const snapshot = candidates.find(({ id }) => id.last.index >= index);
    if (snapshot === undefined) {
      if (hasRoom) snapshots.request(index);
      return { kind: "pending" };
    }
    this.#keep(now, snapshot);
    return { kind: "snapshot", index: snapshot.id.last.index, bytes: snapshot.id.bytes };
  }

  #keep(now: Millis, snapshot: SnapshotFile): void {
    const until = addMs(now, backupServerLimits.keepAfterRequestMs);
    this.#kept.set(snapshot.id.last.index, { snapshot, until });
  }
}

const gone: BackupAnswer = { kind: "gone" };
