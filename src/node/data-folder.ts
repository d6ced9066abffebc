/**
 * The owner of a data folder. Code that creates, converts or deletes files there first claims the
 * folder for a purpose. The claim has every lock that the purpose needs, and opens the disk.
 *
 *   locking ──▶ held ──▶ released
 *                 └──▶ supervising ──▶ released     `cluster up`, whose nodes lock the journals
 */
import { rmSync, statSync } from "node:fs";
import { join } from "node:path";
import { assert, must } from "../base/assert.ts";
import { OperatorError } from "../base/error.ts";
import { isNodeId, type NodeId } from "../base/ids.ts";
import { createDataFolder, FileDisk, type FsyncPolicy, listFolder } from "../platform/disk.ts";
import { applicationLockedError, useOtherFolder } from "../platform/locks/journal-lock.ts";
import type { FileLock } from "../platform/locks/socket-lock.ts";
import { findTakeOver } from "../platform/locks/take-over-lock.ts";
import type { Disk } from "../storage/disk.ts";
import { withOpenErrors } from "../storage/errors.ts";
import { format1FilePattern, originalsFolderName } from "../upgrade/format1-files.ts";

export type Purpose =
  /** Runs a node. */
  | "serve"
  /** Runs the nodes of `cluster up` as processes. */
  | "supervise"
  /** Deletes the data of all nodes, and then supervises new nodes. */
  | "delete"
  | "convert"
  /** Reads the journals of a lost cluster, or writes the journals of its replacement. */
  | "recover"
  | "accept-copy";

/** The locks that a runtime can take. Each throws an OperatorError that names the holder. */
export type FolderLocks = {
  readonly journal: (folder: string, node: NodeId) => Promise<FileLock>;
  /** Excludes the first release, and creates no file. An embedded node has the seal instead. */
  readonly firstRelease?: (folder: string, nodes: readonly NodeId[]) => FileLock;
  readonly supervisor?: (folder: string) => FileLock;
};

export type ClaimRequest = {
  readonly locks: FolderLocks;
  /** May throw. It runs before a lock has created a file. */
  readonly check?: () => void;
} & (
  | { readonly purpose: "delete" }
  | { readonly purpose: Exclude<Purpose, "delete">; readonly nodes: readonly NodeId[] }
);

type ClaimState = "locking" | "held" | "supervising" | "released";

/** The part of a claim that a node uses. The node disposes of the claim when it has stopped. */
export type NodeClaim = Pick<FolderClaim, "openDisk"> & Disposable;

type OnSynced = ConstructorParameters<typeof FileDisk>[1];

export class FolderClaim {
  readonly #folder: string;
  readonly #purpose: Purpose;
  #state: ClaimState = "locking";
  #nodes: readonly NodeId[] = [];
  readonly #journalLocks: FileLock[] = [];
  #supervisorLock: FileLock | null = null;
  readonly #disks: FileDisk[] = [];

  private constructor(folder: string, purpose: Purpose) {
    this.#folder = folder;
    this.#purpose = purpose;
  }

  /** Creates the folder, and takes all locks or none. Throws an OperatorError. */
  static async take(folder: string, request: ClaimRequest): Promise<FolderClaim> {
    createDataFolder(folder);
    const claim = new FolderClaim(folder, request.purpose);
    try {
      await claim.#lock(request);
      claim.#state = "held";
      return claim;
    } catch (error) {
      claim.release();
      const isInUse = error instanceof OperatorError && error.details.code === "folder-locked";
      if (!isInUse || request.purpose !== "delete") throw error;
      // Do not suggest ending the other process or removing its lock: its data would be deleted.
      throw new OperatorError({ ...error.details, suggestions: [useOtherFolder] });
    }
  }

  async #lock(request: ClaimRequest): Promise<void> {
    const { purpose, locks } = request;
    const folder = this.#folder;
    const lockSupervisor = (): void => {
      if (!isSupervisor(purpose)) return;
      this.#supervisorLock ??= must(locks.supervisor, "only the executable supervises")(folder);
    };
    // A running cluster is reported as a whole. The folder of an application gets no new file.
    if (listFolder(folder).includes("cluster.lock.sqlite")) lockSupervisor();
    this.#nodes = nodesToLock(folder, request);
    // A node converts the files of the first release before it serves. NFS can refuse this lock.
    if (purpose !== "serve" && purpose !== "supervise" && locks.firstRelease !== undefined)
      this.#journalLocks.push(locks.firstRelease(folder, this.#nodes));
    if (purpose !== "serve") await refuseDuringTakeOver(folder, this.#nodes);
    request.check?.();
    for (const node of this.#nodes) this.#journalLocks.push(await locks.journal(folder, node));
    lockSupervisor();
  }

  /** The path, for the files of a supervisor, which belong to no journal. */
  get folder(): string {
    assert(this.#state === "held" || this.#state === "supervising", "the folder is claimed");
    return this.#folder;
  }

  /** The disk of the journals. `release` closes it. */
  openDisk(onSynced: OnSynced = () => {}, policy?: FsyncPolicy): FileDisk {
    return this.#open(this.#folder, onSynced, policy);
  }

  /** A claim for a node that another node will follow: its end closes the disk, and keeps the locks. */
  lend(): NodeClaim {
    return { openDisk: this.openDisk.bind(this), [Symbol.dispose]: () => this.#closeDisks() };
  }

  /** The disk on which a conversion keeps the original files. */
  openOriginals(): FileDisk {
    assert(this.#purpose === "convert", "only a conversion has originals");
    return this.#open(join(this.#folder, originalsFolderName), () => {});
  }

  #open(path: string, onSynced: OnSynced, policy?: FsyncPolicy): FileDisk {
    assert(this.#state === "held", "the journals are locked");
    const disk = new FileDisk(path, onSynced, policy);
    this.#disks.push(disk);
    return disk;
  }

  /** A node that has begun a journal since the claim keeps its files. */
  removeDataFiles(): void {
    assert(this.#purpose === "delete" && this.#state === "held", "the claim allows deleting");
    for (const name of listFolder(this.#folder).filter(isDataFile)) {
      const node = nodeOfFile(name);
      if (node !== null && !this.#nodes.includes(node)) continue;
      const path = join(this.#folder, name);
      if (statSync(path).isFile()) rmSync(path);
    }
  }

  /** Unlocks the journals for the nodes that the supervisor starts. */
  beginSupervising(): void {
    assert(isSupervisor(this.#purpose) && this.#state === "held", "a supervisor has the journals");
    this.#state = "supervising";
    this.#releaseJournals();
  }

  release(): void {
    this.#state = "released";
    try {
      this.#releaseJournals();
    } finally {
      this.#supervisorLock?.release();
      this.#supervisorLock = null;
    }
  }

  [Symbol.dispose](): void {
    this.release();
  }

  #closeDisks(): void {
    for (const disk of this.#disks.splice(0)) disk.close();
  }

  #releaseJournals(): void {
    try {
      this.#closeDisks();
    } finally {
      for (const lock of this.#journalLocks.splice(0).reverse()) lock.release();
    }
  }
}

const isSupervisor = (purpose: Purpose): boolean => purpose === "supervise" || purpose === "delete";

/** During a take-over of a shared folder, the journal is unlocked but still in use. */
async function refuseDuringTakeOver(folder: string, nodes: readonly NodeId[]): Promise<void> {
  for (const node of nodes) {
    const guest = await findTakeOver(folder, node);
    if (guest !== null) throw applicationLockedError(folder, node, guest);
  }
}

function nodesToLock(folder: string, request: ClaimRequest): readonly NodeId[] {
  const present = new Set(listFolder(folder).flatMap((name) => nodeOfFile(name) ?? []));
  if (request.purpose === "delete") return [...present].sort((a, b) => a - b);
  // A new node creates its own lock files.
  if (request.purpose === "supervise") return request.nodes.filter((node) => present.has(node));
  return request.nodes;
}

/** Lock files count too, because a node that starts has no other file yet. */
function nodeOfFile(name: string): NodeId | null {
  const id = Number(/^\.?node(\d+)\./.exec(name)?.[1]);
  return isNodeId(id) ? id : null;
}

/** Reads a folder that exists, without a claim. A node may be writing to it. */
export const readFolder = <T>(folder: string, read: (disk: Disk) => T): T =>
  withOpenErrors({ folder }, () => {
    const disk = new FileDisk(folder, () => {});
    try {
      return read(disk);
    } finally {
      disk.close();
    }
  });

/**
 * `removeDataFiles` deletes these files and no others. Lock files are kept: if one were deleted
 * while a process holds the lock, a second process could lock a new file with the same name.
 */
const dataFilePatterns = [
  /^node\d+\.(log|txt|snap)$/,
  /** Closed segments, snapshots, and cut, damaged or temporary files (storage/file-names.ts). */
  /^node\d+\.(\d{15}\.)?(log|snap)(\.(new|part|repaired|repairing|(damaged|truncated)(-\d+)+))?$/,
  /^node\d+\.location(-\d+|\.new)$/,
  format1FilePattern,
  /^cluster\.json(\.new)?$/,
  /^backup\.\w+-\w+\.checked$/,
  /^(cluster|gateway)\.txt$/,
];

export const isDataFile = (name: string): boolean =>
  dataFilePatterns.some((pattern) => pattern.test(name));
