/**
 * A simulated disk: an in-memory directory that is as unreliable as the Disk contract allows. For
 * both file contents and directory entries, it tracks what readers see and what would survive a
 * power cut.
 *
 * All synced bytes survive a power cut. Everything else is decided at random:
 *
 * - Unsynced bytes may be lost, kept, kept up to some offset, or replaced with zeros or random
 *   bytes. They may also be kept only in some sectors, while the other sectors contain zeros,
 *   random bytes or old bytes. If the unsynced bytes overwrote zero padding that was already
 *   synced, the file keeps its size.
 * - Directory changes (creates, renames and removes) since the last `syncFolder` may be lost. The
 *   surviving changes are either the earliest ones or an arbitrary subset.
 *
 * The disk can also simulate problems that the contract does not cover. It can return wrong bytes
 * from a read (`misreads`), lose synced bytes at the end of a file (`loseEnd`), and be copied
 * slowly while it is being written to (`copySlowly`).
 *
 * Randomness and faults are injected, so runs are reproducible.
 */
import { assert, must, unreachable } from "../base/assert.ts";
import { bytesEqual } from "../base/bytes.ts";
import type { Random } from "../base/random.ts";
import {
  type Disk,
  DiskError,
  type DiskErrorCode,
  type DiskOperation,
  type FileIdentity,
  type SyncCompleted,
  syncSucceeded,
} from "../storage/disk.ts";
import type { ByteSource } from "../storage/record-reader.ts";
import { pick, randomBytes } from "./distributions.ts";

/** A fault to inject into a disk operation. */
export type DiskFault =
  /** The operation fails without any effect. For `startSync`, the sync never starts. */
  | { readonly kind: "refused"; readonly code: DiskErrorCode }
  /**
   * The operation fails after writing `bytes` bytes. Applies to `create`, `append` and `extend`.
   */
  | { readonly kind: "partial-write"; readonly code: DiskErrorCode; readonly bytes: number }
  /**
   * The sync fails, and the data that it should have written is lost. Later syncs succeed, but do
   * not write that data. Applies to `sync`, `startSync` and `startFolderSync`.
   */
  | { readonly kind: "sync-lost" }
  /** Power is cut just before the operation, which throws a PowerCut. */
  | { readonly kind: "power-cut" };

/**
 * Signals a power cut. It propagates through all of the simulated machine's code and is caught by
 * the simulator.
 */
export class PowerCut extends Error {
  override readonly name = "PowerCut";
}

/**
 * Decides which fault to inject, if any. Called before every operation that modifies the disk.
 * `count` starts at 1.
 */
export type DiskFaultPlan = (operation: {
  readonly count: number;
  readonly kind: DiskOperation;
  readonly file: string;
}) => DiskFault | null;

/**
 * Decides what a disk read returns. It is called for every read, receives the correct bytes, and
 * may modify them. `count` starts at 1.
 */
export type MisreadPlan = (read: {
  readonly count: number;
  readonly file: string;
  readonly bytes: Uint8Array;
}) => Uint8Array;

export const misreadStyles = ["flipped-bit", "zeros", "short"] as const;

/**
 * Returns a corrupted copy of the bytes from a read. Depending on `style`, the copy has a flipped
 * bit at offset `at`, contains only zeros from that offset on, or ends at that offset.
 */
export function misread(
  style: (typeof misreadStyles)[number],
  bytes: Uint8Array,
  at: number,
): Uint8Array {
  switch (style) {
    case "flipped-bit":
      return bytes.map((byte, index) => (index === at ? byte ^ 1 : byte));
    case "zeros":
      return bytes.slice().fill(0, at);
    case "short":
      return bytes.slice(0, at);
    default:
      return unreachable(style);
  }
}

type Directory = ReadonlyMap<string, SimFile>;
type Rename = (name: string) => string;

/**
 * A change to the directory, made by a create, rename or remove. It removes the entry `from` and
 * adds the entry `to`. `from` is null for a create, and `to` is null for a remove.
 */
type DirectoryChange = {
  readonly from: string | null;
  readonly to: string | null;
  readonly file: SimFile;
};

type PendingSync = {
  /** The file being synced, or null for a folder sync. */
  readonly file: SimFile | null;
  readonly fails: boolean;
  /**
   * Completes the sync. The data written before the sync started becomes durable, or is lost if
   * `fails` is true.
   */
  readonly complete: (fails: boolean) => void;
};

export class SimDisk implements Disk {
  readonly folder: string;
  faults: DiskFaultPlan = () => null;
  misreads: MisreadPlan | null = null;
  /** Number of reads so far. */
  readCount = 0;
  #files: Directory = new Map();
  #filesOnDisk: Directory = new Map();
  /** Directory changes since the last `syncFolder`, in order. */
  #unsyncedChanges: DirectoryChange[] = [];
  pendingSyncs = new Map<number, PendingSync>();
  /** Number of modifying operations so far. */
  operationCount = 0;
  /** A counter that increases whenever more data may have become durable. */
  durableVersion = 0;
  readonly #onSyncStarted: (operationId: number) => void;

  /**
   * `onSyncStarted` is called for every `startSync` and `startFolderSync`. The callback must
   * arrange for `finishSync` to be called when the sync should complete.
   */
  constructor(parts: {
    readonly folder: string;
    readonly onSyncStarted: (operationId: number) => void;
  }) {
    this.folder = parts.folder;
    this.#onSyncStarted = parts.onSyncStarted;
  }

  /**
   * The files whose directory entries would survive a power cut. See also `SimFile.durableSize`.
   */
  get durableFiles(): ReadonlyMap<string, SimFile> {
    return this.#filesOnDisk;
  }

  list(): readonly string[] {
    return [...this.#files.keys()].sort();
  }

  size(name: string): number {
    return this.#existingFile("size", name).size;
  }

  identity(name: string): FileIdentity {
    return { inode: this.#existingFile("identity", name).inode, birthTime: 0n };
  }

  read(name: string, offset: number, length: number): Uint8Array {
    const bytes = this.#existingFile("read", name).read(offset, length);
    this.readCount += 1;
    return this.misreads?.({ count: this.readCount, file: name, bytes }) ?? bytes;
  }

  create(name: string, bytes: Uint8Array): void {
    const fault = this.#writeFault("create", name);
    if (this.#files.has(name)) throw diskError("exists", "create", name);
    const part = fault === null ? bytes : bytes.subarray(0, fault.bytes);
    this.#applyDirectoryChange({ from: null, to: name, file: new SimFile(part) });
    if (fault !== null) throw diskError(fault.code, "create", name);
  }

  append(name: string, bytes: Uint8Array, offset?: number): void {
    const fault = this.#writeFault("append", name);
    const file = this.#existingFile("append", name);
    file.append(fault === null ? bytes : bytes.subarray(0, fault.bytes), offset);
    if (fault === null) return;
    const appendedBytes = Math.min(fault.bytes, bytes.length);
    throw Object.assign(diskError(fault.code, "append", name), { appendedBytes });
  }

  extend(name: string, size: number): void {
    const fault = this.#writeFault("extend", name);
    const file = this.#existingFile("extend", name);
    file.extend(fault === null ? size : Math.min(size, file.size + fault.bytes));
    if (fault !== null) throw diskError(fault.code, "extend", name);
  }

  truncate(name: string, size: number): void {
    this.#writeFault("truncate", name);
    this.#existingFile("truncate", name).truncate(size);
  }

  rewriteTail(name: string, offset: number, bytes: Uint8Array): void {
    this.#writeFault("rewriteTail", name);
    this.#existingFile("rewriteTail", name).rewriteTail(offset, bytes);
  }

  sync(name: string): void {
    const file = this.#existingFile("sync", name);
    const fails = this.#syncFails("sync", name);
    if (!fails) {
      this.durableVersion += 1;
      return file.sync(file.extent);
    }
    file.failSync(file.extent);
    throw diskError("io", "sync", name);
  }

  startSync(name: string, operationId: number): void {
    const file = this.#existingFile("startSync", name);
    const fails = this.#syncFails("startSync", name);
    for (const other of this.pendingSyncs.values()) {
      assert(other.file !== file, "a file has at most one pending sync");
    }
    const { extent } = file;
    const complete = (fails: boolean) => (fails ? file.failSync(extent) : file.sync(extent));
    this.pendingSyncs.set(operationId, { file, fails, complete });
    this.#onSyncStarted(operationId);
  }

  startFolderSync(operationId: number): void {
    const fails = this.#syncFails("startFolderSync", "");
    const changes = new Set(this.#unsyncedChanges);
    const complete = (fails: boolean): void => {
      if (fails) return;
      const synced = this.#unsyncedChanges.filter((change) => changes.has(change));
      this.#filesOnDisk = synced.reduce(applyChange, this.#filesOnDisk);
      this.#unsyncedChanges = this.#unsyncedChanges.slice(synced.length);
    };
    this.pendingSyncs.set(operationId, { file: null, fails, complete });
    this.#onSyncStarted(operationId);
  }

  rename(from: string, to: string): void {
    this.#writeFault("rename", from);
    const file = this.#existingFile("rename", from);
    if (this.#files.has(to)) throw diskError("exists", "rename", to);
    this.#applyDirectoryChange({ from, to, file });
  }

  remove(name: string): void {
    this.#writeFault("remove", name);
    this.#applyDirectoryChange({ from: name, to: null, file: this.#existingFile("remove", name) });
  }

  syncFolder(): void {
    this.#writeFault("syncFolder", "");
    this.#persistDirectory();
  }

  /**
   * Completes the pending sync with this operation ID, and returns the input to pass to the
   * replica.
   */
  finishSync(operationId: number): SyncCompleted {
    const { file, fails, complete } = must(
      this.pendingSyncs.get(operationId),
      "the sync is pending",
    );
    this.pendingSyncs.delete(operationId);
    complete(fails);
    if (!fails) {
      this.durableVersion += 1;
      return { kind: "synced", operationId, outcome: syncSucceeded };
    }
    const error = diskError("io", file === null ? "startFolderSync" : "startSync", "");
    return { kind: "synced", operationId, outcome: { kind: "failed", error } };
  }

  /**
   * Simulates a power cut. Afterward, the disk contains the synced data and a random part of the
   * unsynced data. With "lose-all", all unsynced data is lost.
   */
  crash(random: Random | "lose-all"): void {
    const kept = random === "lose-all" ? [] : survivingChanges(this.#unsyncedChanges, random);
    this.#files = kept.reduce(applyChange, this.#filesOnDisk);
    this.#filesOnDisk = this.#files;
    this.#unsyncedChanges = [];
    this.pendingSyncs = new Map();
    for (const file of this.#files.values()) file.crash(random);
  }

  /**
   * Simulates the process exiting while the machine keeps running. No data is lost, but pending
   * syncs never complete.
   */
  onProcessExit(): void {
    this.pendingSyncs = new Map();
  }

  /** Deletes all files. */
  wipe(): void {
    this.#files = new Map();
    this.#persistDirectory();
    this.pendingSyncs = new Map();
  }

  /**
   * Swaps the files of this disk with the files of `other`. The names of this disk's files are
   * mapped with `rename.mine`, and the names of the other disk's files with `rename.theirs`.
   */
  swapFiles(other: SimDisk, rename: { readonly mine: Rename; readonly theirs: Rename }): void {
    assert(
      this.pendingSyncs.size + other.pendingSyncs.size === 0,
      "the disks have no pending sync when their files are exchanged",
    );
    const renamed = (names: Directory, to: Rename): Directory =>
      new Map([...names].map(([name, file]) => [to(name), file]));
    const mine = renamed(this.#files, rename.mine);
    this.#files = renamed(other.#files, rename.theirs);
    other.#files = mine;
    this.#persistDirectory();
    other.#persistDirectory();
  }

  /**
   * Returns a copy of the disk with no fault injection, for examining what a power cut would leave
   * behind.
   */
  copy(): SimDisk {
    const copy = new SimDisk({ folder: this.folder, onSyncStarted: () => {} });
    const files = new Map<SimFile, SimFile>();
    const copyNames = (names: Directory): Directory =>
      new Map([...names].map(([name, file]) => [name, copyOnce(files, file)]));
    copy.#files = copyNames(this.#files);
    copy.#filesOnDisk = copyNames(this.#filesOnDisk);
    copy.#unsyncedChanges = this.#unsyncedChanges.map(({ from, to, file }) => ({
      from,
      to,
      file: copyOnce(files, file),
    }));
    return copy;
  }

  /** Corrupts stored data by flipping one bit. Bit 0 is the lowest bit of the first byte. */
  flipBit(name: string, bit: number): void {
    const at = bit >>> 3;
    const [byte] = this.read(name, at, 1);
    this.overwrite(
      name,
      at,
      Uint8Array.of(must(byte, "the bit is in the file") ^ (1 << (bit & 7))),
    );
  }

  /** Corrupts stored data by overwriting it, like a misdirected write. */
  overwrite(name: string, at: number, bytes: Uint8Array): void {
    this.#existingFile("read", name).overwrite(at, bytes);
  }

  /**
   * Simulates the disk losing synced bytes from `offset` to the end of the file. They are either
   * replaced with zeros or cut off.
   */
  loseEnd(name: string, offset: number, leaves: "zeros" | "nothing"): void {
    const file = this.#existingFile("read", name);
    if (leaves === "zeros") return file.overwrite(offset, new Uint8Array(file.size - offset));
    file.truncate(offset);
    file.sync(file.extent);
  }

  /**
   * Copies the folder the way `tar` would, by listing the files once and then reading them one by
   * one. The copy omits any bytes appended after a file was opened, as well as files removed since
   * the listing. The generator yields after each block, so that the caller can write to the disk in
   * between.
   */
  *copySlowly(blockBytes: number): Generator<void, SimDisk> {
    const copy = new SimDisk({ folder: this.folder, onSyncStarted: () => {} });
    for (const name of this.list()) {
      const file = this.#files.get(name);
      if (file === undefined) continue;
      const bytes = new Uint8Array(file.size);
      for (let at = 0; at < bytes.length; at += blockBytes) {
        bytes.set(file.read(at, Math.min(blockBytes, bytes.length - at)), at);
        yield;
      }
      copy.create(name, bytes);
      copy.sync(name);
    }
    copy.syncFolder();
    return copy;
  }

  #persistDirectory(): void {
    this.#filesOnDisk = this.#files;
    this.#unsyncedChanges = [];
    this.durableVersion += 1;
  }

  #applyDirectoryChange(change: DirectoryChange): void {
    this.#files = applyChange(this.#files, change);
    this.#unsyncedChanges.push(change);
  }

  #existingFile(operation: DiskOperation, name: string): SimFile {
    const file = this.#files.get(name);
    if (file === undefined) throw diskError("missing", operation, name);
    return file;
  }

  /**
   * Looks up the fault to inject into an operation that writes data or directory entries. Returns a
   * partial-write fault, or null if no fault is planned. Throws if the fault prevents the operation
   * entirely.
   */
  #writeFault(kind: DiskOperation, file: string): (DiskFault & { kind: "partial-write" }) | null {
    const fault = this.#nextFault(kind, file);
    if (fault === null) return null;
    assert(fault.kind === "partial-write", "only a sync can fail with sync-lost");
    return fault;
  }

  #syncFails(kind: DiskOperation, file: string): boolean {
    const fault = this.#nextFault(kind, file);
    if (fault === null) return false;
    assert(fault.kind === "sync-lost", "a sync succeeds or fails with sync-lost");
    return true;
  }

  #nextFault(kind: DiskOperation, file: string): DiskFault | null {
    this.operationCount += 1;
    const fault = this.faults({ count: this.operationCount, kind, file });
    if (fault?.kind === "power-cut") throw new PowerCut("power cut");
    if (fault?.kind === "refused") throw diskError(fault.code, kind, file);
    return fault;
  }
}

const diskError = (code: DiskErrorCode, operation: DiskOperation, file: string): DiskError =>
  new DiskError({ code, operation, file });

function applyChange(names: Directory, { from, to, file }: DirectoryChange): Directory {
  const after = new Map(names);
  if (from !== null) after.delete(from);
  if (to !== null) after.set(to, file);
  return after;
}

function survivingChanges(
  changes: readonly DirectoryChange[],
  random: Random,
): readonly DirectoryChange[] {
  if (random.below(2) === 0) return changes.slice(0, random.below(changes.length + 1));
  return changes.filter(() => random.below(2) === 0);
}

function copyOnce(copies: Map<SimFile, SimFile>, file: SimFile): SimFile {
  const copy = copies.get(file) ?? file.copy();
  copies.set(file, copy);
  return copy;
}

export const sectorBytes = 512;

/** The ways in which a power cut can affect bytes written since the last sync. */
type TearStyle = "lost" | "kept" | "prefix" | "sectors" | "grown";
const tearStyles: readonly TearStyle[] = ["lost", "kept", "prefix", "sectors", "sectors", "grown"];

/** The extent of a file. Appended data runs up to `end`, followed by zeros up to `size`. */
type FileExtent = { readonly end: number; readonly size: number };

/** Counter for inode numbers, which are unique across all disks. */
let fileCount = 0n;

/**
 * A file on the simulated disk. It tracks both the visible content (what readers see) and the
 * durable content (what survives a power cut). Files are only appended to and truncated, so the
 * visible and durable contents are identical up to some offset.
 */
export class SimFile {
  readonly inode: bigint;
  #visible: FileContent;
  #durable: FileContent;
  /** End offset of the appended data. Anything after it is zero padding added by `extend`. */
  #end: number;
  /**
   * The size to which the file has been durably extended, or 0 if it has not. A power cut never
   * shrinks the file below this size.
   */
  #durableExtension = 0;
  /** The first offset at which the visible and durable content may differ. */
  #dirtyFrom = 0;
  /**
   * The offset of the first byte that a failed sync did not write to disk. Readers still see the
   * data from this offset on, but later syncs do not make that data durable.
   */
  #lostWriteFrom: number = Number.POSITIVE_INFINITY;

  constructor(bytes: Uint8Array, inode: bigint = ++fileCount) {
    this.inode = inode;
    this.#visible = new FileContent(bytes);
    this.#end = bytes.length;
    this.#durable = new FileContent(new Uint8Array(0));
  }

  get size(): number {
    return this.#visible.size;
  }

  get extent(): FileExtent {
    return { end: this.#end, size: this.size };
  }

  /** Number of bytes at the start of the file that would survive a power cut. */
  get durableSize(): number {
    return Math.min(this.#dirtyFrom, this.#durable.size, this.#lostWriteFrom);
  }

  /** Returns a reader for the bytes that would survive a power cut. */
  durableSource(): ByteSource {
    const size = this.durableSize;
    const { bytes } = this.#durable;
    return { size, read: (offset, length) => bytes.slice(offset, Math.min(offset + length, size)) };
  }

  read(offset: number, length: number): Uint8Array {
    return this.#visible.bytes.slice(offset, Math.min(offset + length, this.#visible.size));
  }

  append(bytes: Uint8Array, offset: number = this.size): void {
    assert(offset === this.#end, "an append overwrites no appended bytes and leaves no gap");
    this.#visible.write(offset, bytes);
    this.#end += bytes.length;
  }

  extend(size: number): void {
    if (size > this.size) this.#visible.resize(size);
  }

  truncate(size: number): void {
    assert(size <= this.#visible.size, "truncate does not extend a file");
    this.#visible.resize(size);
    this.#end = Math.min(this.#end, size);
    this.#durableExtension = 0;
    this.#dirtyFrom = Math.min(this.#dirtyFrom, size);
  }

  /**
   * Makes the content within the given extent durable. If the file has been truncated, its durable
   * size shrinks as well.
   */
  sync({ end, size }: FileExtent): void {
    const upTo = Math.min(end, this.#end);
    if (upTo > this.#dirtyFrom) {
      this.#durable.write(this.#dirtyFrom, this.#visible.bytes.subarray(this.#dirtyFrom, upTo));
    }
    this.#durable.resize(Math.max(upTo, this.#dirtyFrom));
    this.#dirtyFrom = Math.max(upTo, this.#dirtyFrom);
    this.#durableExtension = size > end ? size : 0;
    this.#keepExtension();
  }

  #keepExtension(): void {
    if (this.#durable.size < this.#durableExtension) this.#durable.resize(this.#durableExtension);
  }

  /**
   * Simulates a failed sync after which the kernel marks the dirty bytes as clean ("fsyncgate"). No
   * later sync writes those bytes, but they remain visible to readers until the power is cut.
   */
  failSync({ end }: FileExtent): void {
    this.#lostWriteFrom = Math.min(this.#lostWriteFrom, this.#dirtyFrom);
    this.#dirtyFrom = Math.max(this.#dirtyFrom, Math.min(end, this.#end));
  }

  /**
   * Rewrites the file from `offset` to the end, so that the next sync makes that part durable.
   * `bytes` is expected to equal the current content. If the caller passes different bytes, this
   * method writes them anyway and thereby corrupts the file.
   */
  rewriteTail(offset: number, bytes: Uint8Array): void {
    assert(offset + bytes.length === this.size, "the bytes reach the end of the file");
    if (!bytesEqual(bytes, this.read(offset, bytes.length))) this.overwrite(offset, bytes);
    // If a full disk cut an append short, preallocated zeros may have completed its last record.
    this.#end = this.size;
    if (offset > this.#lostWriteFrom) return;
    this.#dirtyFrom = Math.min(this.#dirtyFrom, this.#lostWriteFrom);
    this.#lostWriteFrom = Number.POSITIVE_INFINITY;
  }

  /** Simulates a power cut. Synced bytes survive, and the fate of the rest is random. */
  crash(random: Random | "lose-all"): void {
    const style = random === "lose-all" ? "lost" : pick(random, tearStyles);
    if (random !== "lose-all" && style !== "lost" && this.#dirtyFrom <= this.#visible.size) {
      this.#tear(style, random);
      this.#keepExtension();
    }
    this.#end = this.#durable.size;
    this.#durableExtension = 0;
    this.#visible = new FileContent(this.#durable.copy());
    this.#dirtyFrom = this.#durable.size;
    this.#lostWriteFrom = Number.POSITIVE_INFINITY;
  }

  /** Returns a copy of the file, for examining what a power cut would leave behind. */
  copy(): SimFile {
    const copy = new SimFile(this.#visible.copy(), this.inode);
    copy.#durable = new FileContent(this.#durable.copy());
    copy.#end = this.#end;
    copy.#durableExtension = this.#durableExtension;
    copy.#dirtyFrom = this.#dirtyFrom;
    copy.#lostWriteFrom = this.#lostWriteFrom;
    return copy;
  }

  /** Corrupts stored data by overwriting it, like a misdirected write. */
  overwrite(at: number, bytes: Uint8Array): void {
    assert(at + bytes.length <= this.#visible.size, "the bytes are in the file");
    this.#visible.write(at, bytes);
    if (at < this.#durable.size)
      this.#durable.write(at, bytes.subarray(0, this.#durable.size - at));
  }

  #tear(style: Exclude<TearStyle, "lost">, random: Random): void {
    const from = this.#dirtyFrom;
    // A power cut does not damage zero padding that was already synced, except where an unsynced
    // append has overwritten the padding.
    const end = this.size === this.#durableExtension ? this.#end : this.size;
    const unsynced = end - from;
    switch (style) {
      case "kept":
        return this.#persistUpTo(end);
      case "prefix":
        return this.#persistUpTo(from + random.below(unsynced + 1));
      case "sectors": {
        const size = from + random.below(unsynced + 1);
        return this.#persistSectors(random.below(2) === 0 ? end : size, random);
      }
      case "grown":
        this.#durable.resize(from);
        this.#durable.write(from, zerosOrRandomBytes(unsynced, random));
        return;
      default:
        return unreachable(style);
    }
  }

  #persistUpTo(size: number): void {
    this.#durable.resize(this.#dirtyFrom);
    this.#durable.write(this.#dirtyFrom, this.#visible.bytes.subarray(this.#dirtyFrom, size));
  }

  /**
   * Sets the durable size to `size`. Each unsynced sector is either written correctly or left with
   * zeros, random bytes or old bytes.
   */
  #persistSectors(size: number, random: Random): void {
    const before = this.#durable.copy();
    this.#durable.resize(size);
    let at = this.#dirtyFrom;
    while (at < size) {
      const end = Math.min(size, at - (at % sectorBytes) + sectorBytes);
      if (random.below(2) === 0) {
        this.#durable.write(at, this.#visible.bytes.subarray(at, end));
      } else {
        this.#durable.write(at, zerosOrRandomBytes(end - at, random));
        if (random.below(2) === 0) this.#durable.write(at, before.subarray(at, end));
      }
      at = end;
    }
  }
}

const zerosOrRandomBytes = (length: number, random: Random): Uint8Array =>
  random.below(2) === 0 ? new Uint8Array(length) : randomBytes(length, random);

/** Growable byte buffer. A gap between the old end and a later write is filled with zeros. */
class FileContent {
  bytes: Uint8Array;
  size: number;

  constructor(bytes: Uint8Array) {
    this.bytes = bytes.slice();
    this.size = bytes.length;
  }

  write(at: number, bytes: Uint8Array): void {
    const end = at + bytes.length;
    if (end > this.size) this.resize(end);
    this.bytes.set(bytes, at);
  }

  resize(size: number): void {
    if (size > this.bytes.length) {
      const larger = new Uint8Array(Math.max(size, this.bytes.length * 2));
      larger.set(this.bytes.subarray(0, this.size));
      this.bytes = larger;
    } else if (size > this.size) {
      this.bytes.fill(0, this.size, size);
    }
    this.size = size;
  }

  copy(): Uint8Array {
    return this.bytes.slice(0, this.size);
  }
}
