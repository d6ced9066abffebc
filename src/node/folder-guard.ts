/**
 * Notices that the files of a running node are deleted, moved or replaced. The system still accepts writes to an open file then, but
 * no start would find them. It has no timer: the driver asks before each turn, and the system reports changes while the node sleeps.
 */
import { existsSync, watch } from "node:fs";
import { basename, dirname, join, resolve } from "node:path";
import { distantPast, type Millis, type NodeId } from "../base/ids.ts";
import type { FileDisk } from "../platform/disk.ts";
import type { ReplicaInput } from "../replica/replica.ts";
import { activeSegmentName } from "../storage/file-names.ts";
import { folderLostError } from "./folder-lost.ts";

/** Time between two checks, each of which is a system call. */
const checkMs = {
  /** For a turn that completes no disk operation. */
  idle: 1000,
  /**
   * For the other turns of a node that has copies elsewhere. To the cluster, this is as if the
   * files were lost that much later. The only voter checks every such turn.
   */
  replicated: 20,
} as const;

/** Returns the check for the turns of a node whose journal is open. That throws an OperatorError. */
export function guardFolder(
  disk: Pick<FileDisk, "folder" | "isInPlace">,
  node: NodeId,
  isReplicated: () => boolean,
): (now: Millis, inputs: readonly Pick<ReplicaInput, "kind">[]) => void {
  const journal = activeSegmentName(node);
  let checkedAt = distantPast;
  disk.isInPlace(journal);
  return (now, inputs) => {
    if (now - checkedAt < checkMs.replicated && isReplicated()) return;
    // Only a completed sync lets the node acknowledge a write.
    if (now - checkedAt < checkMs.idle && inputs.every(({ kind }) => kind === "datagram")) return;
    checkedAt = now;
    if (!disk.isInPlace(journal)) throw folderLostError(disk.folder);
  };
}

/** Calls `onChange` when the folder or its files change. Returns a stop function. If watching fails, the next turn notices. */
export function watchFolder(folder: string, onChange: () => void): () => void {
  try {
    const watcher = watch(folder, { persistent: false }, onChange).on("error", onChange);
    return () => watcher.close();
  } catch {
    return () => {};
  }
}

/** Folders that build tools and package managers empty. */
const toolFolders = [".next", ".nuxt", ".output", ".svelte-kit", ".vercel", "node_modules"];
/** These names also have other uses, so they count only beside a package.json. */
const outputFolders = ["dist", "build", "out"];

/** Returns the folder of a build or an installation that contains `folder`, or null. */
export function findBuildOutput(folder: string): string | null {
  for (let path = resolve(folder); path !== dirname(path); path = dirname(path)) {
    const name = basename(path);
    if (toolFolders.includes(name)) return path;
    if (outputFolders.includes(name) && existsSync(join(dirname(path), "package.json")))
      return path;
  }
  return null;
}
