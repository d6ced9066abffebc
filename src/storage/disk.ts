/**
 * The disk interface of the journal: one folder of files that are only appended to or truncated. All operations are
 * synchronous except startSync and startFolderSync, so that a node can process messages while the disk syncs.
 *
 * platform/disk.ts implements it with real files, and simulator/disk.ts in memory. Both must pass the tests in
 * tests/contract/disk-contract.ts. Their constructors define how the completion of a started sync is delivered.
 */
import { unreachable } from "../base/assert.ts";

export interface Disk {
  /** Path of the folder, for messages. */
  readonly folder: string;
  /** Returns the names of the files in the folder, sorted. */
  readonly list: () => readonly string[];
  readonly size: (name: string) => number;
  /**
   * Returns the identity of a file. Renaming and writing do not change it; a copy has another one, which reveals a
   * restored backup.
   */
  readonly identity: (name: string) => FileIdentity;
  /** Returns `length` bytes from `offset`, or fewer at the end of the file. The caller may keep and change them. */
  readonly read: (name: string, offset: number, length: number) => Uint8Array;
  /** Creates a file with these bytes. Fails if it exists. Neither name nor bytes are durable yet. */
  readonly create: (name: string, bytes: Uint8Array) => void;
  /**
   * Appends bytes. They are visible to readers at once, and durable after a sync. After an error,
   * some of them may be in the file. If the file was extended, `offset` is where its zeros begin.
   */
  readonly append: (name: string, bytes: Uint8Array, offset?: number) => void;
  /**
   * Writes zeros after the end of the file until it has this size. Later appends replace the zeros,
   * so their syncs need not commit a new size. After an error, some zeros may be in the file.
   */
  readonly extend: (name: string, size: number) => void;
  /** Truncates the file. Durable after a sync. */
  readonly truncate: (name: string, size: number) => void;
  /**
   * Writes `bytes`, which the file already has from `offset` to its end. After a failed sync the kernel may mark cached
   * bytes as written although they never reached the disk, and later syncs skip them. Rewriting makes the next sync write
   * them. The caller reads the bytes, because it must be sure of them: a wrong read would become permanent.
   */
  readonly rewriteTail: (name: string, offset: number, bytes: Uint8Array) => void;
  /** Blocks until all bytes of the file are durable. Only for rare operations, such as opening, rotation and repair. */
  readonly sync: (name: string) => void;
  /**
   * Starts to sync the current bytes of the file. The completion contains `operationId`. At most one sync per file is
   * in progress, and until it completes the file is only read and appended to.
   */
  readonly startSync: (name: string, operationId: number) => void;
  /** Renames a file. Fails if the target exists. Durable after syncFolder. */
  readonly rename: (from: string, to: string) => void;
  /** Removes a file. Durable after syncFolder. */
  readonly remove: (name: string) => void;
  /** Returns when all previous create, rename and remove operations are durable. */
  readonly syncFolder: () => void;
  /** Starts to make the previous create, rename and remove operations durable. The completion contains `operationId`. */
  readonly startFolderSync: (operationId: number) => void;
}

/**
 * Inode number and creation time in nanoseconds (0: unknown). The time is needed because a file system can reuse an
 * inode number.
 */
export type FileIdentity = { readonly inode: bigint; readonly birthTime: bigint };

/** The completion of startSync or startFolderSync. */
export type SyncCompleted = {
  readonly kind: "synced";
  readonly operationId: number;
  readonly outcome: SyncOutcome;
};

/**
 * A failed sync is not retried; the node stops. The kernel may have marked the bytes as written, so a second sync could
 * succeed without writing them.
 */
export type SyncOutcome =
  | { readonly kind: "durable" }
  | { readonly kind: "failed"; readonly error: DiskError };

export const syncSucceeded: SyncOutcome = { kind: "durable" };

export type DiskErrorCode =
  | "disk-full"
  | "missing"
  | "exists"
  | "permission"
  | "too-many-files"
  | "io";

export type DiskOperation = Exclude<keyof Disk, "folder">;

/** A disk operation failed. It may have been partly executed. */
export class DiskError extends Error {
  override readonly name = "DiskError";
  readonly code: DiskErrorCode;
  readonly operation: DiskOperation;
  /** Name of the file; "" for the folder itself. */
  readonly file: string;
  /** Of a failed append: how many of its bytes are in the file. */
  appendedBytes = 0;

  constructor(parts: {
    code: DiskErrorCode;
    operation: DiskOperation;
    file: string;
    /** Error message of the operating system, if any. */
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
 * A disk operation as data. The simulator and the real node both pass them to a DiskQueue (disk-queue.ts). A DiskError
 * stops the node, unless the queue waits for room.
 */
export type DiskEffect =
  /** `bytes` can be a buffer that the journal reuses. Write them before the next flush, and do not keep them. */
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
  /** Creates a snapshot file that is written or received. */
  | { readonly kind: "create"; readonly file: string; readonly bytes: Uint8Array }
  | { readonly kind: "rename"; readonly from: string; readonly to: string }
  | { readonly kind: "remove"; readonly file: string }
  | { readonly kind: "sync-folder"; readonly operationId: number }
  /** Reads a part of a file. The result is a ReadCompleted. */
  | {
      readonly kind: "read";
      readonly file: string;
      readonly offset: number;
      readonly length: number;
      readonly operationId: number;
    };

/** The completion of a "read" effect. */
export type ReadCompleted = {
  readonly kind: "read-done";
  readonly operationId: number;
  readonly bytes: Uint8Array;
};

/** Writes zeros from `end`, the end of the file, up to `size`. Does nothing on a full disk. */
type FileExtension = {
  readonly kind: "extend";
  readonly file: string;
  readonly end: number;
  readonly size: number;
};

/** Renames the full active file to `closed` and creates a new one with `header`. */
export type SegmentRotation = {
  readonly kind: "rotate";
  readonly active: string;
  readonly closed: string;
  readonly temporary: string;
  readonly header: Uint8Array;
};

/** Performs the effect. Returns the completion of a "read", otherwise null. */
export function performDiskEffect(disk: Disk, effect: DiskEffect): ReadCompleted | null {
  switch (effect.kind) {
    case "append":
      disk.append(effect.file, effect.bytes, effect.offset);
      return null;
    case "extend":
      extendIfRoom(disk, effect);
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
      disk.remove(effect.file);
      return null;
    case "sync-folder":
      disk.startFolderSync(effect.operationId);
      return null;
    case "read": {
      const bytes = disk.read(effect.file, effect.offset, effect.length);
      return { kind: "read-done", operationId: effect.operationId, bytes };
    }
    default:
      return unreachable(effect);
  }
}

function extendIfRoom(disk: Disk, { file, end, size }: FileExtension): void {
  try {
    disk.extend(file, size);
  } catch (error) {
    if (!(error instanceof DiskError) || error.code !== "disk-full") throw error;
    // Leave the last free space to files that need it.
    disk.truncate(file, end);
  }
}

/**
 * Each step is durable before the next one starts. After a crash, open-journal.ts completes the rotation or removes the
 * new file. A closed file is durable up to its end, so any invalid byte in it is damage.
 */
function rotateSegment(disk: Disk, { active, closed, temporary, header }: SegmentRotation): void {
  disk.sync(active);
  createTemporaryFile(disk, { temporary, header });
  disk.rename(active, closed);
  disk.syncFolder();
  disk.rename(temporary, active);
  disk.syncFolder();
}

/** Creates a file under a temporary name and syncs its first record. */
export function createTemporaryFile(
  disk: Disk,
  file: { readonly temporary: string; readonly header: Uint8Array },
): void {
  disk.create(file.temporary, file.header);
  disk.sync(file.temporary);
  disk.syncFolder();
}
