/**
 * The journal's interface to the disk: a single folder of files that are only appended to or
 * truncated. All operations are synchronous except `startSync` and `startFolderSync`, which let a
 * node process messages while the disk syncs.
 *
 * platform/disk.ts implements it with real files, and simulator/disk.ts in memory. Both must pass
 * the tests in tests/contract/disk-contract.ts. Each implementation's constructor defines how sync
 * completions are delivered.
 */
import { unreachable } from "../base/assert.ts";

/**
 * An fsync that takes longer than this indicates a slow disk. On a busy server, an fsync can seem
 * to take up to this long even if the disk is fast.
 */
export const slowSyncMs = 100;

export interface Disk {
  /** The folder's path, for use in messages. */
  readonly folder: string;
  /** Returns the names of the files in the folder, sorted. */
  readonly list: () => readonly string[];
  readonly size: (name: string) => number;
  /**
   * Returns a file's identity (its inode number and creation time). Renaming or writing to the file
   * preserves the identity, but a copy gets a new identity. Nodes use this to detect files that
   * were restored from a backup.
   */
  readonly identity: (name: string) => FileIdentity;
  /**
   * Returns `length` bytes starting at `offset`, or fewer at the end of the file. The caller may
   * keep and modify the result.
   */
  readonly read: (name: string, offset: number, length: number) => Uint8Array;
  /**
   * Creates a file containing `bytes`. Fails if the file exists. Neither its name nor its contents
   * are durable yet.
   */
  readonly create: (name: string, bytes: Uint8Array) => void;
  /**
   * Appends bytes to a file. The bytes are visible to readers immediately and become durable after
   * a sync. On error, some of the bytes may have been written. If the file was extended with zeros,
   * pass the position where the zeros begin as `offset`.
   */
  readonly append: (name: string, bytes: Uint8Array, offset?: number) => void;
  /**
   * Pads the file with zeros up to `size`. Later appends overwrite the zeros, so syncing those
   * appends does not have to commit a new file size. On error, some of the zeros may have been
   * written.
   */
  readonly extend: (name: string, size: number) => void;
  /** Truncates the file. The change is durable after a sync. */
  readonly truncate: (name: string, size: number) => void;
  /**
   * Rewrites the file from `offset` to the end with `bytes`, which must equal the current contents
   * of that range.
   *
   * After a failed sync, the kernel may mark cached pages as clean even though they never reached
   * the disk. Later syncs then skip those pages. Rewriting the pages forces the next sync to write
   * them. The caller must read and verify the bytes first, because writing back the result of a bad
   * read would corrupt the file permanently.
   */
  readonly rewriteTail: (name: string, offset: number, bytes: Uint8Array) => void;
  /**
   * Blocks until the whole file is durable. Use this only for rare operations such as opening,
   * rotation and repair.
   */
  readonly sync: (name: string) => void;
  /**
   * Starts syncing the file's current contents. The completion carries `operationId`. At most one
   * sync per file may be in progress. Until the sync completes, the file may only be read and
   * appended to.
   */
  readonly startSync: (name: string, operationId: number) => void;
  /** Renames a file. Fails if the target exists. The change is durable after `syncFolder`. */
  readonly rename: (from: string, to: string) => void;
  /** Removes a file. The change is durable after `syncFolder`. */
  readonly remove: (name: string) => void;
  /** Blocks until all earlier create, rename and remove operations are durable. */
  readonly syncFolder: () => void;
  /**
   * Starts a folder sync, which makes all earlier create, rename and remove operations durable. Its
   * completion is reported with `operationId`.
   */
  readonly startFolderSync: (operationId: number) => void;
}

/**
 * A file's inode number and its creation time in nanoseconds (0 if unknown). The time is needed
 * because a file system can reuse inode numbers.
 */
export type FileIdentity = { readonly inode: bigint; readonly birthTime: bigint };

/** Reports that a `startSync` or `startFolderSync` call has completed. */
export type SyncCompleted = {
  readonly kind: "synced";
  readonly operationId: number;
  readonly outcome: SyncOutcome;
  /** How long the sync blocked an embedded node's thread. Other nodes avoid slow blocking syncs. */
  readonly blockedMs?: number;
};

/**
 * The result of a sync. If a sync fails, the node stops instead of retrying. The kernel may have
 * marked the unwritten pages as clean, so a second sync could succeed without writing them.
 */
export type SyncOutcome =
  { readonly kind: "durable" } | { readonly kind: "failed"; readonly error: DiskError };

export const syncSucceeded: SyncOutcome = { kind: "durable" };

export type DiskErrorCode =
  "disk-full" | "missing" | "exists" | "permission" | "too-many-files" | "io";

export type DiskOperation = Exclude<keyof Disk, "folder">;

/** Thrown when a disk operation fails. The operation may have been partly performed. */
export class DiskError extends Error {
  override readonly name = "DiskError";
  readonly code: DiskErrorCode;
  readonly operation: DiskOperation;
  /** The file's name, or "" for the folder itself. */
  readonly file: string;
  /** For a failed append, the number of bytes that were written before the error. */
  appendedBytes = 0;

  constructor(parts: {
    code: DiskErrorCode;
    operation: DiskOperation;
    file: string;
    /** The operating system's error message, if any. */
    detail?: string;
  }) {
    const detail = parts.detail === undefined ? "" : `: ${parts.detail}`;
    super(`${parts.operation} ${parts.file}: ${parts.code}${detail}`);
    this.code = parts.code;
    this.operation = parts.operation;
    this.file = parts.file;
  }
}

/**
 * A disk operation represented as data. Both the simulator and the real node pass disk effects to a
 * `DiskQueue` (disk-queue.ts). A `DiskError` normally stops the node. However, if the disk is full,
 * the queue can wait for free space instead.
 */
export type DiskEffect =
  /**
   * Appends to a file. The journal may reuse the `bytes` buffer, so the bytes must be written
   * before the journal's next flush. Do not keep a reference to the buffer.
   */
  | {
      readonly kind: "append";
      readonly file: string;
      readonly bytes: Uint8Array;
      readonly offset?: number;
    }
  | FileExtension
  | { readonly kind: "truncate"; readonly file: string; readonly size: number }
  | { readonly kind: "sync"; readonly file: string; readonly operationId: number }
  | SegmentRotation
  /** Creates the file for a snapshot that is being written or received. */
  | { readonly kind: "create"; readonly file: string; readonly bytes: Uint8Array }
  | { readonly kind: "rename"; readonly from: string; readonly to: string }
  /**
   * `mayOvertake` marks the removal of an obsolete file, and the folder sync after it. They do not
   * wait behind writes that a full disk has refused, because they free space for those writes.
   */
  | { readonly kind: "remove"; readonly file: string; readonly mayOvertake?: true }
  | { readonly kind: "sync-folder"; readonly operationId: number; readonly mayOvertake?: true }
  /** Reads part of a file. The result is delivered as a `ReadCompleted`. */
  | ({ readonly kind: "read"; readonly operationId: number } & FileRead);

export type FileRead = {
  readonly file: string;
  readonly offset: number;
  readonly length: number;
  /** If true, a read that fails returns no bytes instead of stopping the node. */
  readonly mayFail?: true;
};

/** The result of a "read" effect. */
export type ReadCompleted = {
  readonly kind: "read-done";
  readonly operationId: number;
  readonly bytes: Uint8Array;
};

/**
 * Pads a file with zeros from `end`, its current size, up to `size`. Has no effect if the disk is
 * full.
 */
type FileExtension = {
  readonly kind: "extend";
  readonly file: string;
  readonly end: number;
  readonly size: number;
};

/**
 * Renames the full active segment to `closed`, and creates a new active segment that starts with
 * `header`.
 */
export type SegmentRotation = {
  readonly kind: "rotate";
  readonly active: string;
  readonly closed: string;
  readonly temporary: string;
  /** Null if the active segment and the temporary file with its header are already durable. */
  readonly header: Uint8Array | null;
};

/** Performs a disk effect. Returns the result of a "read", and null for all other effects. */
export function performDiskEffect(disk: Disk, effect: DiskEffect): ReadCompleted | null {
  switch (effect.kind) {
    case "append":
      disk.append(effect.file, effect.bytes, effect.offset);
      return null;
    case "extend":
      extendIfSpaceAllows(disk, effect);
      return null;
    case "truncate":
      disk.truncate(effect.file, effect.size);
      return null;
    case "sync":
      disk.startSync(effect.file, effect.operationId);
      return null;
    case "rotate":
      rotateSegment(disk, effect);
      return null;
    case "create":
      disk.create(effect.file, effect.bytes);
      return null;
    case "rename":
      disk.rename(effect.from, effect.to);
      return null;
    case "remove":
      removeIfPresent(disk, effect.file);
      return null;
    case "sync-folder":
      disk.startFolderSync(effect.operationId);
      return null;
    case "read":
      return { kind: "read-done", operationId: effect.operationId, bytes: read(disk, effect) };
    default:
      return unreachable(effect);
  }
}

function read(disk: Disk, { file, offset, length, mayFail }: FileRead): Uint8Array {
  try {
    return disk.read(file, offset, length);
  } catch (error) {
    if (mayFail !== true || !(error instanceof DiskError)) throw error;
    return new Uint8Array(0);
  }
}

/** A cleanup job may already have deleted a file that the node no longer needs. */
function removeIfPresent(disk: Disk, file: string): void {
  try {
    disk.remove(file);
  } catch (error) {
    if (!(error instanceof DiskError) || error.code !== "missing") throw error;
  }
}

function extendIfSpaceAllows(disk: Disk, { file, end, size }: FileExtension): void {
  try {
    disk.extend(file, size);
  } catch (error) {
    if (!(error instanceof DiskError) || error.code !== "disk-full") throw error;
    // The disk is full and the zero padding is optional, so remove the padding to leave the
    // remaining space for other files.
    disk.truncate(file, end);
  }
}

/**
 * Closes the active segment and starts a new segment, making each step durable before the next.
 * After a crash, open-journal.ts either completes the rotation or removes the new file. A closed
 * segment is fully synced, so an invalid byte in a closed segment always means damage rather than a
 * torn write.
 */
function rotateSegment(disk: Disk, { active, closed, temporary, header }: SegmentRotation): void {
  if (header !== null) {
    disk.sync(active);
    createTemporaryFile(disk, { temporary, header });
  }
  disk.rename(active, closed);
  disk.syncFolder();
  disk.rename(temporary, active);
  disk.syncFolder();
}

/**
 * Creates a file under a temporary name, writes `header` to it, and syncs both the file and its
 * folder.
 */
export function createTemporaryFile(
  disk: Disk,
  file: { readonly temporary: string; readonly header: Uint8Array },
): void {
  disk.create(file.temporary, file.header);
  disk.sync(file.temporary);
  disk.syncFolder();
}
