/**
 * Decides what a running node does when another program damages its folder:
 *
 * - If a needed segment is truncated, the node rescues its store (rescue.ts) and stops.
 * - If the active segment is deleted, the node stops, and then rescues its store.
 * - If another needed file is lost, the node replaces it (file-replacer.ts). If it has to stop before
 *   it has done so, it rescues its store.
 * - If the folder or all of the node's files are gone, the node stops and writes nothing.
 */

import { OperatorError } from "../base/error.ts";
import { sleep } from "../platform/deferred.ts";
import type { FileDisk } from "../platform/disk.ts";
import { systemClock } from "../platform/system.ts";
import type { ReplicaInput } from "../replica/replica.ts";
import { DiskError } from "../storage/disk.ts";
import { activeSegmentName } from "../storage/file-names.ts";
import { FileReplacer, lossTiming } from "./file-replacer.ts";
import { guardFolder, watchFolder } from "./folder-guard.ts";
import type { Logger } from "./logger.ts";
import { type LostFile, NeededFiles, type RunningNode } from "./needed-files.ts";
import { rescueStore } from "./rescue.ts";

type KeptNode = RunningNode & {
  readonly disk: FileDisk;
  readonly log: Logger;
  readonly push: (input: ReplicaInput) => void;
};

/** The failures after which the store in memory can still be trusted. */
const fileErrorCodes: readonly string[] = ["folder-lost", "disk-failed", "disk-full"];

export class FolderKeeper {
  /** Throws if the replica must not have another turn. */
  readonly beforeTurn: ReturnType<typeof guardFolder>;
  readonly #node: KeptNode;
  readonly #activeName: string;
  readonly #folderInode: bigint;
  readonly #files: NeededFiles;
  readonly #replacer: FileReplacer;
  readonly #wake = (): void => this.#node.push({ kind: "tick" });
  #stopWatching: (() => void) | null = null;
  #rescueError: OperatorError | null = null;

  constructor(node: KeptNode, rewriteLocation: () => void) {
    const { disk, journal, replica, log, push } = node;
    const { node: id } = journal.identity;
    this.#node = node;
    this.#activeName = activeSegmentName(id);
    this.#folderInode = disk.identity(".").inode;
    this.#files = new NeededFiles(node);
    this.#replacer = new FileReplacer({
      node: id,
      disk,
      clock: systemClock,
      wake: this.#wake,
      requestSnapshot: (index) => push({ kind: "snapshot-needed", index }),
      rewriteLocation,
      warn: log.warn,
    });
    this.beforeTurn = guardFolder(disk, id, {
      isReplicated: () => replica.state.membership.current.voters.length > 1,
      rescue: (name) => this.#rescue({ name, cause: "truncated" }),
      checkOtherFiles: () => this.#checkOtherFiles(),
    });
  }

  /** True if the folder may be in the middle of being deleted, so no file should be added to it. */
  get mayBeDeleted(): boolean {
    return this.#replacer.state === "waiting" || this.#isActiveGone;
  }

  get #isActiveGone(): boolean {
    return this.#node.disk.check(this.#activeName) === "gone";
  }

  /** Watches the folder while the replica is asleep, so that a change wakes the replica. */
  afterTurn(): void {
    const { disk, replica } = this.#node;
    if (replica.isAsleep === (this.#stopWatching !== null)) return;
    this.#stopWatching?.();
    this.#stopWatching = replica.isAsleep ? watchFolder(disk.folder, this.#wake) : null;
    // The watcher does not report what has happened since the last check.
    if (replica.isAsleep) this.#checkOtherFiles();
  }

  /** Gives the node time to replace lost files before a graceful stop. Rejects if `failed` does. */
  async prepareStop(failed: Promise<never>): Promise<void> {
    const deadline = systemClock.now() + lossTiming.stopMsMax;
    while (this.#files.findLosses()?.[0] !== undefined && systemClock.now() < deadline) {
      this.#wake();
      await Promise.race([sleep(lossTiming.pollMs), failed]);
    }
  }

  /**
   * Call this after the replica's last turn, with its error if it has failed. If the store has had to
   * be rescued, this method throws the error that says so.
   */
  async finish(failure: unknown): Promise<void> {
    this.#stopWatching?.();
    this.#replacer.cancelTimer();
    if (this.#rescueError !== null) throw this.#rescueError;
    const isFileError =
      failure instanceof OperatorError && fileErrorCodes.includes(failure.details.code);
    if (failure !== null && !isFileError) return;
    const lost = await this.#awaitSettledLoss();
    if (lost !== null) throw this.#rescue(lost);
  }

  /** Waits until files stop disappearing. Returns null if none are lost, or if all of them are. */
  async #awaitSettledLoss(): Promise<LostFile | null> {
    let fewestFiles = Number.POSITIVE_INFINITY;
    for (let settledAt = 0; ; await sleep(lossTiming.pollMs)) {
      const lost: LostFile | undefined = this.#isActiveGone
        ? { name: this.#activeName, cause: "deleted" }
        : this.#files.findLosses()?.[0];
      const files = this.#countOwnFiles();
      if (lost === undefined || files === 0) return null;
      if (files < fewestFiles) {
        fewestFiles = files;
        settledAt = systemClock.now() + lossTiming.settleMs;
      } else if (systemClock.now() >= settledAt) return lost;
    }
  }

  /** Returns 0 if the folder is gone or replaced. Hidden files do not count, as `rm *` skips them. */
  #countOwnFiles(): number {
    const { disk, journal } = this.#node;
    try {
      if (disk.identity(".").inode !== this.#folderInode) return 0;
      return disk.list().filter((name) => name.startsWith(`node${journal.identity.node}.`)).length;
    } catch (error) {
      if (error instanceof DiskError) return 0;
      throw error;
    }
  }

  #checkOtherFiles(): void {
    const losses = this.#files.findLosses();
    const truncated = losses?.find(
      ({ kind, cause }) => kind === "segment" && cause === "truncated",
    );
    if (truncated !== undefined) throw this.#rescue(truncated);
    this.#replacer.update(losses);
  }

  #rescue(lost: LostFile): OperatorError {
    this.#rescueError = rescueStore(this.#node, lost);
    return this.#rescueError;
  }
}
