/**
 * Implements `Disk` (storage/disk.ts) on the real file system, for one folder. Files that are appended to stay open;
 * all other operations open and close the file. Other processes, such as `inspect`, can read data that has been written
 * but not yet synced.
 *
 * Files contain all keys and values, so only their owner may read them (0600).
 */
import {
  type BigIntStats,
  close,
  closeSync,
  constants,
  existsSync,
  fdatasync,
  fdatasyncSync,
  fstatSync,
  fsync,
  fsyncSync,
  ftruncateSync,
  openSync,
  readdirSync,
  renameSync,
  statSync,
  unlinkSync,
} from "node:fs";
import { dirname, join, resolve } from "node:path";
import { errorCode, errorMessage, exitCodes, OperatorError } from "../base/error.ts";
import {
  type Disk,
  DiskError,
  type DiskErrorCode,
  type DiskOperation,
  type FileIdentity,
  type SyncCompleted,
  type SyncOutcome,
  syncSucceeded,
} from "../storage/disk.ts";
import type { ByteSource } from "../storage/record-reader.ts";
import { type DriveFlush, systemDriveFlush } from "./drive-flush.ts";
import { readFully, writeFully } from "./file-io.ts";
import { createFolders, inheritOwner } from "./file-owner.ts";
import { garbageCollector } from "./garbage-collector.ts";

const fileMode = 0o600;
/** Zeros are written page by page. Linux caches a larger write as one unit, which syncs slower. */
const zeroPage = new Uint8Array(4096);
/** Windows cannot open folders; NTFS journals file names itself. */
const canSyncFolders = process.platform !== "win32";

export class FileDisk implements Disk {
  readonly folder: string;
  readonly #onSynced: (synced: SyncCompleted) => void;
  readonly #appendDescriptors = new Map<string, number>();
  /** The inode of each open file at the first call of `isInPlace`. */
  readonly #inodes = new Map<
    string,
    { readonly path: string; readonly dev: bigint; readonly ino: bigint }
  >();
  readonly #fsyncPolicy: FsyncPolicy;
  readonly #driveFlush: DriveFlush | null;
  /** Bytes appended to each file since its last sync. */
  readonly #unsynced = new Map<string, number>();
  #syncsInProgress = 0;
  #removalsInProgress = 0;
  #isClosing = false;
  #lastClose = Promise.resolve();

  /**
   * Creates the folder if it does not exist. `onSynced` is called when a sync has finished: before
   * startSync returns if the sync ran in the event loop, otherwise later.
   */
  constructor(
    folder: string,
    onSynced: (synced: SyncCompleted) => void,
    fsyncPolicy = new FsyncPolicy(),
    driveFlush = systemDriveFlush,
  ) {
    this.#driveFlush = driveFlush;
    this.folder = folder;
    this.#fsyncPolicy = fsyncPolicy;
    this.#onSynced = onSynced;
    withDiskErrors("syncFolder", "", () => createFolder(folder));
  }

  list(): readonly string[] {
    return withDiskErrors("list", "", () => readdirSync(this.folder)).sort();
  }

  size(name: string): number {
    return withDiskErrors("size", name, () => statSync(this.#path(name)).size);
  }

  identity(name: string): FileIdentity {
    const path = resolve(this.#path(name));
    const file = withDiskErrors("identity", name, () => statSync(path, { bigint: true }));
    return { inode: file.ino, birthTime: keepsBirthTimes(path, file) ? file.birthtimeNs : 0n };
  }

  /** Whether the name still refers to the file that `append` writes to. It keeps that file open. */
  isInPlace(name: string): boolean {
    try {
      this.#descriptor(name);
      const known = this.#inodes.get(name);
      const path = known?.path ?? this.#path(name);
      const { dev, ino } = statSync(path, { bigint: true });
      if (known === undefined) this.#inodes.set(name, { path, dev, ino });
      return known === undefined || (known.dev === dev && known.ino === ino);
    } catch (error) {
      // Other errors say nothing about the file.
      return codeOf(errorCode(error) ?? "") !== "missing";
    }
  }

  read(name: string, offset: number, length: number): Uint8Array {
    // A node that starts reads all its files before any timer runs.
    garbageCollector.onTraffic(length);
    return withDiskErrors("read", name, () => readBytes(this.#path(name), offset, length));
  }

  create(name: string, bytes: Uint8Array): void {
    const flags = constants.O_WRONLY | constants.O_CREAT | constants.O_EXCL;
    withDiskErrors("create", name, () =>
      withFile(this.#path(name), flags, (descriptor) => {
        inheritOwner(this.#path(name));
        writeFully(descriptor, bytes, 0);
      }),
    );
  }

  append(name: string, bytes: Uint8Array, offset?: number): void {
    const progress = { bytes: 0 };
    try {
      const descriptor = this.#descriptor(name);
      const at = offset ?? fstatSync(descriptor).size;
      writeFully(descriptor, bytes, at, progress);
    } catch (error) {
      throw Object.assign(diskError("append", name, error), { appendedBytes: progress.bytes });
    }
    this.#unsynced.set(name, (this.#unsynced.get(name) ?? 0) + bytes.length);
    garbageCollector.onTraffic(bytes.length);
  }

  /** Writes real zeros: in a hole or after `fallocate`, each new block would change metadata. */
  extend(name: string, size: number): void {
    withDiskErrors("extend", name, () => {
      const descriptor = this.#descriptor(name);
      for (let at = fstatSync(descriptor).size; at < size; ) {
        const length = Math.min(zeroPage.length - (at % zeroPage.length), size - at);
        writeFully(descriptor, zeroPage.subarray(0, length), at);
        at += length;
      }
    });
  }

  truncate(name: string, size: number): void {
    withDiskErrors("truncate", name, () =>
      withFile(this.#path(name), constants.O_WRONLY, (descriptor) =>
        ftruncateSync(descriptor, size),
      ),
    );
  }

  rewriteTail(name: string, offset: number, bytes: Uint8Array): void {
    withDiskErrors("rewriteTail", name, () =>
      withFile(this.#path(name), constants.O_WRONLY, (descriptor) =>
        writeFully(descriptor, bytes, offset),
      ),
    );
  }

  sync(name: string): void {
    this.#unsynced.delete(name);
    const sync = (descriptor: number): void => syncFully(descriptor, this.#driveFlush);
    withDiskErrors("sync", name, () => withFile(this.#path(name), constants.O_RDWR, sync));
  }

  startSync(name: string, operationId: number): void {
    const descriptor = withDiskErrors("startSync", name, () => this.#descriptor(name));
    const startedAt = performance.now();
    const bytes = this.#unsynced.get(name) ?? 0;
    this.#unsynced.delete(name);
    const onDone = (error: unknown) => {
      const outcome = outcomeOf({ operation: "startSync", name, error });
      this.#fsyncPolicy.record(performance.now() - startedAt, bytes);
      this.#onSynced({ kind: "synced", operationId, outcome });
    };
    // A sync can wait for other work of the file system, such as writing a snapshot or freeing an old one (40 ms).
    const isIdle = this.#syncsInProgress + this.#removalsInProgress + this.#unsynced.size === 0;
    if (this.#fsyncPolicy.isAlwaysInline)
      return onDone(this.#flushNow(descriptor, syncNow(descriptor)));
    if (isIdle && this.#driveFlush === null && this.#fsyncPolicy.modeFor(bytes) === "inline")
      return onDone(syncNow(descriptor));
    this.#syncsInProgress += 1;
    this.#syncInThread(fdatasync, descriptor, (error) => this.#onThreadSynced(() => onDone(error)));
  }

  startFolderSync(operationId: number): void {
    const operation = "startFolderSync";
    if (!canSyncFolders)
      return this.#onSynced({ kind: "synced", operationId, outcome: syncSucceeded });
    if (this.#fsyncPolicy.isAlwaysInline) {
      this.syncFolder();
      return this.#onSynced({ kind: "synced", operationId, outcome: syncSucceeded });
    }
    const descriptor = withDiskErrors(operation, "", () => openSync(this.folder, "r"));
    this.#syncsInProgress += 1;
    this.#syncInThread(fsync, descriptor, (error) => {
      const outcome = outcomeOf({ operation, name: "", error });
      closeSync(descriptor);
      this.#onThreadSynced(() => this.#onSynced({ kind: "synced", operationId, outcome }));
    });
  }

  /** Follows a sync that has ended with `syncError`. Returns the first error, or null. */
  #flushNow(descriptor: number, syncError: unknown): unknown {
    try {
      if (syncError === null) this.#driveFlush?.now(descriptor);
      return syncError;
    } catch (error) {
      return error;
    }
  }

  #syncInThread(
    sync: (descriptor: number, onDone: (error: unknown) => void) => void,
    descriptor: number,
    onDone: (error: unknown) => void,
  ): void {
    sync(descriptor, (error) => {
      if (error != null || this.#driveFlush === null) onDone(error);
      else this.#driveFlush.start(descriptor, onDone);
    });
  }

  /** After `close`, the result of a sync is not reported. */
  #onThreadSynced(report: () => void): void {
    this.#syncsInProgress -= 1;
    if (!this.#isClosing) return report();
    if (this.#syncsInProgress === 0) this.#closeDescriptors();
  }

  rename(from: string, to: string): void {
    withDiskErrors("rename", from, () => {
      if (existsSync(this.#path(to))) {
        throw new DiskError({ code: "exists", operation: "rename", file: to });
      }
      renameSync(this.#path(from), this.#path(to));
    });
    this.#closeDescriptor(from);
  }

  /**
   * The system frees a file when its last descriptor is closed, which takes about 1 ms per MiB. So the file stays open while its
   * name is removed, and the thread pool closes it: one file at a time, because syncs need the same threads.
   */
  remove(name: string): void {
    // Windows keeps the name of an open file, and refuses to create another one with it.
    const descriptor = process.platform === "win32" ? null : tryOpen(this.#path(name));
    try {
      withDiskErrors("remove", name, () => unlinkSync(this.#path(name)));
      this.#closeDescriptor(name);
    } finally {
      if (descriptor !== null) this.#closeRemoved(descriptor);
    }
  }

  #closeRemoved(descriptor: number): void {
    this.#removalsInProgress += 1;
    this.#lastClose = this.#lastClose.then(async () => {
      await closeInThread(descriptor);
      this.#removalsInProgress -= 1;
    });
  }

  syncFolder(): void {
    withDiskErrors("syncFolder", "", () => syncFolder(this.folder));
  }

  /**
   * Closes all files when the syncs in progress have finished. `onSynced` is not called for these syncs. No other
   * method may be called afterwards.
   */
  close(): void {
    this.#isClosing = true;
    if (this.#syncsInProgress === 0) this.#closeDescriptors();
  }

  #path(name: string): string {
    return join(this.folder, name);
  }

  /** Returns the descriptor for appending and keeps it open. */
  #descriptor(name: string): number {
    const open = this.#appendDescriptors.get(name);
    if (open !== undefined) return open;
    const descriptor = openSync(this.#path(name), constants.O_WRONLY);
    this.#appendDescriptors.set(name, descriptor);
    return descriptor;
  }

  #closeDescriptor(name: string): void {
    this.#unsynced.delete(name);
    const descriptor = this.#appendDescriptors.get(name);
    if (descriptor !== undefined) closeSync(descriptor);
    this.#appendDescriptors.delete(name);
    this.#inodes.delete(name);
  }

  #closeDescriptors(): void {
    for (const name of [...this.#appendDescriptors.keys()]) this.#closeDescriptor(name);
  }
}

/** An open file. It stays readable after it is renamed. */
export type OpenFile = {
  readonly path: string;
  readonly inode: number;
  /** The file with its current size. */
  readonly source: () => ByteSource;
  readonly close: () => void;
};

/** Opens any file for `inspect`. Throws a DiskError. */
export function openFile(path: string): OpenFile {
  const descriptor = withDiskErrors("read", path, () => openSync(path, constants.O_RDONLY));
  return {
    path,
    inode: fstatSync(descriptor).ino,
    source: () => ({
      size: withDiskErrors("size", path, () => fstatSync(descriptor).size),
      read: (offset, length) =>
        withDiskErrors("read", path, () => readAll(descriptor, offset, length)),
    }),
    close: () => closeSync(descriptor),
  };
}

/** Returns this range of a file, or less at the end of the file. Throws system errors, not DiskError. */
export const readBytes = (path: string, offset: number, length: number): Uint8Array =>
  withFile(path, constants.O_RDONLY, (descriptor) => readAll(descriptor, offset, length));

function withFile<T>(path: string, flags: number, use: (descriptor: number) => T): T {
  const descriptor = openSync(path, flags, fileMode);
  try {
    return use(descriptor);
  } finally {
    closeSync(descriptor);
  }
}

/**
 * Without `statx`, the runtimes report the time of the last change as the creation time. A new file has equal times too, so the
 * folders above it on its file system decide. Windows gives a new file the creation time of an earlier one with its name, and
 * does not reuse the ids of files.
 */
function keepsBirthTimes(path: string, file: BigIntStats): boolean {
  if (process.platform === "win32") return false;
  if (file.birthtimeNs !== file.ctimeNs) return true;
  const parent = dirname(path);
  try {
    const folder = statSync(parent, { bigint: true });
    return parent !== path && folder.dev === file.dev && keepsBirthTimes(parent, folder);
  } catch {
    return false;
  }
}

function tryOpen(path: string): number | null {
  try {
    return openSync(path, constants.O_RDONLY);
  } catch {
    return null;
  }
}

/** Ignores errors: nothing was written through the descriptor. */
const closeInThread = (descriptor: number): Promise<void> =>
  new Promise((resolve) => close(descriptor, () => resolve()));

function syncFully(descriptor: number, driveFlush = systemDriveFlush): void {
  fsyncSync(descriptor);
  driveFlush?.now(descriptor);
}

function readAll(descriptor: number, offset: number, length: number): Uint8Array {
  const available = Math.max(0, fstatSync(descriptor).size - offset);
  const bytes = new Uint8Array(Math.min(length, available));
  const count = readFully(descriptor, bytes, offset);
  return count === bytes.length ? bytes : bytes.slice(0, count);
}

/** Returns the error, or null on success. */
function syncNow(descriptor: number): unknown {
  try {
    fdatasyncSync(descriptor);
    return null;
  } catch (error) {
    return error;
  }
}

function outcomeOf(sync: {
  readonly operation: DiskOperation;
  readonly name: string;
  readonly error: unknown;
}): SyncOutcome {
  const { operation, name, error } = sync;
  if (error !== null && error !== undefined) {
    return { kind: "failed", error: diskError(operation, name, error) };
  }
  return syncSucceeded;
}

/** Calls `run` and converts system errors to DiskError. Other errors are passed on unchanged. */
export function withDiskErrors<T>(operation: DiskOperation, file: string, run: () => T): T {
  try {
    return run();
  } catch (error) {
    throw diskError(operation, file, error);
  }
}

export function diskError(operation: DiskOperation, file: string, error: unknown): DiskError {
  if (error instanceof DiskError) return error;
  const code = errorCode(error);
  if (code === null) throw error;
  return new DiskError({ code: codeOf(code), operation, file, detail: errorMessage(error) });
}

function codeOf(code: string): DiskErrorCode {
  switch (code) {
    case "ENOSPC":
    case "EDQUOT":
    case "EFBIG":
      return "disk-full";
    case "ENOENT":
    case "ENOTDIR":
      return "missing";
    case "EEXIST":
      return "exists";
    case "EACCES":
    case "EPERM":
    case "EROFS":
      return "permission";
    case "EMFILE":
    case "ENFILE":
      return "too-many-files";
    default:
      return "io";
  }
}

export const fsyncLimits = {
  /** A sync of more bytes always runs in the thread pool. */
  bytesMax: 1 << 18,
  /**
   * Syncs run in the event loop only if this share of them takes at most `fastMs`. A busy processor prolongs most syncs of a fast disk,
   * and the thread pool would make it busier.
   */
  fastMs: 1,
  fastShareMin: 1 / 8,
  /** And only up to this average duration. */
  averageMsMax: 5,
  /** A sync that takes at least this long is slow, and moves the following syncs to the thread pool. */
  slowMs: 30,
  /**
   * Number of consecutive syncs below `slowMs` before syncs run in the event loop: after the start, and after a slow
   * sync.
   */
  fastSyncsNeeded: { atFirst: 32, afterSlowSync: 1000 },
  /** Weight of the newest sync in the moving averages. */
  smoothing: 1 / 32,
} as const;

/**
 * Decides whether fdatasync runs in the event loop (`inline`) or in the thread pool.
 *
 * On a fast disk, fdatasync takes about as long as a switch to a worker thread and back, and the
 * node can do little else meanwhile. On a slow disk it must not block the event loop, because
 * heartbeats are due. So it runs inline only after a series of short syncs, and only for few bytes.
 * One slow sync switches back to the thread pool. A disk that stalls can block the event loop once; for the
 * other nodes this looks like a paused node.
 *
 * On macOS, the slow flush of the drive's cache (drive-flush.ts) follows each sync, so none runs inline.
 *
 * An embedded node shares the thread pool with its application, whose work can fill it for seconds. So its journal's syncs run inline.
 * A sync that nothing waits for, such as that of the location file, never does.
 */
export class FsyncPolicy {
  readonly isAlwaysInline: boolean;
  readonly #isNeverInline: boolean;
  #averageMs = 0;
  #fastShare = 0;
  #fastSyncsLeft: number = fsyncLimits.fastSyncsNeeded.atFirst;

  constructor({ isAlwaysInline = false, isNeverInline = false } = {}) {
    this.#isNeverInline = isNeverInline;
    this.isAlwaysInline = isAlwaysInline;
  }

  /** Returns how to sync this number of bytes. */
  modeFor(bytes: number): "inline" | "thread-pool" {
    if (this.#isNeverInline || bytes > fsyncLimits.bytesMax) return "thread-pool";
    const { fastShareMin, averageMsMax } = fsyncLimits;
    const isFast = this.#fastShare >= fastShareMin && this.#averageMs <= averageMsMax;
    return isFast && this.#fastSyncsLeft === 0 ? "inline" : "thread-pool";
  }

  /** Records the duration of a sync, including the switches to the thread pool and back. */
  record(ms: number, bytes: number): void {
    if (bytes > fsyncLimits.bytesMax) return;
    const { fastMs, smoothing } = fsyncLimits;
    this.#averageMs += (ms - this.#averageMs) * smoothing;
    this.#fastShare += (Number(ms <= fastMs) - this.#fastShare) * smoothing;
    if (ms >= fsyncLimits.slowMs) this.#fastSyncsLeft = fsyncLimits.fastSyncsNeeded.afterSlowSync;
    else if (this.#fastSyncsLeft > 0) this.#fastSyncsLeft -= 1;
  }
}

/**
 * Creates the folder and its missing parents. A new folder survives a power failure only if its parent has been synced
 * too. Throws system errors, not DiskError.
 */
function createFolder(folder: string): void {
  const missing = createFolders(folder);
  if (missing.length === 0) syncParentIfPossible(resolve(folder));
  for (const made of missing.toReversed()) syncFolder(dirname(made));
}

/** Like createFolder, but throws an OperatorError. */
export function createDataFolder(folder: string): void {
  try {
    createFolder(folder);
  } catch (error) {
    throw new OperatorError({
      code: "folder-unusable",
      message: `cannot create the data folder ${folder}`,
      reason: errorMessage(error),
      suggestions: ["use another folder: --data FOLDER"],
      exitCode: exitCodes.environment,
    });
  }
}

/**
 * Syncs the parent of an existing data folder, because the process that created the folder may have ended before it did
 * so. A parent that may not be read, or whose file system has no sync, such as a read-only root, is assumed to be durable.
 */
function syncParentIfPossible(path: string): void {
  try {
    syncFolder(dirname(path));
  } catch (error) {
    const codes = ["EACCES", "EPERM", "EINVAL", "EROFS", "ENOTSUP"];
    if (!codes.includes(errorCode(error) ?? "")) throw error;
  }
}

function syncFolder(path: string): void {
  if (canSyncFolders) withFile(path, constants.O_RDONLY, syncFully);
}

/** Names in a folder. Empty if the folder does not exist. */
export function listFolder(folder: string): readonly string[] {
  try {
    return readdirSync(folder);
  } catch (error) {
    if (errorCode(error) === "ENOENT") return [];
    throw folderError(folder, error);
  }
}

export const folderError = (path: string, error: unknown): OperatorError =>
  new OperatorError({
    code: "folder-unusable",
    message: `cannot access ${path}`,
    reason: errorMessage(error),
    suggestions: ["run the command as the user that runs the nodes", "use another folder"],
    exitCode: exitCodes.environment,
    effect: "nothing was changed",
  });
