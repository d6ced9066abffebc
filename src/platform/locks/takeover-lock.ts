/**
 * When several processes share a data folder, the takeover lock selects the process that starts the
 * next node. The other processes then do not waste time loading a node that they could not run. The
 * takeover lock is only an optimization, since the journal lock alone guarantees that a single
 * process runs the node.
 */
import type { NodeId } from "../../base/ids.ts";
import {
  acquireSocketLock,
  type FileLock,
  findHolder,
  findPipeHolder,
  type LockHolder,
} from "./socket-lock.ts";

const nameOf = (node: NodeId): string => `.node${node}.next`;
const options = { isShared: false } as const;
const noLock: FileLock = { release: () => {} };

/**
 * Takes the takeover lock. Returns null if another process holds it. If locking fails for any other
 * reason, returns a no-op lock so that the caller can proceed.
 */
export async function lockTakeover(folder: string, node: NodeId): Promise<FileLock | null> {
  const result = await acquireSocketLock(folder, nameOf(node), options).catch(() => null);
  if (result?.kind === "running") return null;
  return result?.kind === "acquired" ? result : noLock;
}

/**
 * Returns the process that holds the takeover lock and is about to start the node, or null if there
 * is none.
 */
export async function findTakeover(folder: string, node: NodeId): Promise<LockHolder | null> {
  if (process.platform === "win32") return await findPipeHolder(folder, nameOf(node));
  const holder = await findHolder(folder, nameOf(node), options).catch(() => null);
  return holder?.kind === "running" ? holder : null;
}
