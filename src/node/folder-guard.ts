/**
 * Detects when a running node's files are deleted, moved or replaced, or its journal is truncated.
 * The operating system still accepts writes to the open files, but the node could not read them
 * after a restart.
 *
 * The guard needs no timer. It runs before each iteration of the replica's event loop, and a file
 * system watcher reports changes while the node is asleep.
 */
import { existsSync, watch } from "node:fs";
import { basename, dirname, join, resolve } from "node:path";
import { distantPast, type Millis, type NodeId } from "../base/ids.ts";
import type { FileDisk } from "../platform/disk.ts";
import type { ReplicaInput } from "../replica/replica.ts";
import { activeSegmentName } from "../storage/file-names.ts";
import { folderLostError } from "./folder-lost.ts";

/**
 * Minimum time between checks that the journal file is still in place. Each check costs a system
 * call.
 */
const checkMs = {
  /**
   * The interval to use while the replica is only processing datagrams and has not completed any
   * disk operation.
   */
  idle: 1000,
  /**
   * The minimum interval between checks if other voters also store the data. The longer `idle`
   * interval takes precedence when it applies. Noticing lost files late is harmless here, because
   * to the cluster it just looks as if they were lost slightly later. For a sole voter, only the
   * `idle` interval applies.
   */
  replicated: 20,
} as const;

type GuardedNode = {
  readonly isReplicated: () => boolean;
  /** Checks the files other than the active segment. Called about once a second, and on a tick. */
  readonly checkOtherFiles?: () => void;
  readonly rescue: (truncatedFile: string) => Error;
};

/**
 * Returns a function that throws an `OperatorError` if the journal file is no longer intact. Call
 * the returned function before each iteration of the replica's event loop. The journal must already
 * be open. If the file was truncated, the function calls `rescue` and throws the result.
 */
export function guardFolder(
  disk: Pick<FileDisk, "folder" | "check">,
  node: NodeId,
  { isReplicated, checkOtherFiles, rescue }: GuardedNode,
): (now: Millis, inputs: readonly Pick<ReplicaInput, "kind">[]) => void {
  const journal = activeSegmentName(node);
  let checkedAt = distantPast;
  let othersCheckedAt = distantPast;
  disk.check(journal);
  return (now, inputs) => {
    // A tick asks for a check, for example from `watchFolder`. There may not be another turn soon.
    const isRequested = inputs.some(({ kind }) => kind === "tick");
    if (now - checkedAt < checkMs.replicated && !isRequested && isReplicated()) return;
    // Check less often while the only inputs are datagrams. The node cannot acknowledge a write
    // until a sync completes. A completed sync is not a datagram, so this shortcut never skips the
    // check before an acknowledgment.
    if (now - checkedAt < checkMs.idle && inputs.every(({ kind }) => kind === "datagram")) return;
    checkedAt = now;
    const state = disk.check(journal);
    if (state === "gone") throw folderLostError(disk.folder);
    if (state === "truncated") throw rescue(journal);
    if (now - othersCheckedAt < checkMs.idle && !isRequested) return;
    othersCheckedAt = now;
    checkOtherFiles?.();
  };
}

/**
 * Calls `onChange` when the folder or its files change. Returns a function that stops watching. If
 * the folder cannot be watched, the error is ignored. The node also checks the folder before the
 * replica processes its inputs, so it still detects the change.
 */
export function watchFolder(folder: string, onChange: () => void): () => void {
  try {
    const watcher = watch(folder, { persistent: false }, onChange).on("error", onChange);
    return () => watcher.close();
  } catch {
    return () => {};
  }
}

/** Folders that build tools and package managers routinely wipe. */
const toolFolders = [".next", ".nuxt", ".output", ".svelte-kit", ".vercel", "node_modules"];
/**
 * Common names for build output folders. These names have other uses too, so a folder is treated as
 * build output only if it is next to a package.json.
 */
const outputFolders = ["dist", "build", "out"];

/**
 * If `folder` is inside a folder that holds build output or installed packages, returns that
 * enclosing folder. Otherwise returns null.
 */
export function findBuildOutput(folder: string): string | null {
  for (let path = resolve(folder); path !== dirname(path); path = dirname(path)) {
    const name = basename(path);
    if (toolFolders.includes(name)) return path;
    if (outputFolders.includes(name) && existsSync(join(dirname(path), "package.json")))
      return path;
  }
  return null;
}
