/**
 * The guest of a shared folder that has this lock starts the next node, so the others need not
 * load one. It protects no file: only the lock of the journal decides who runs the node.
 */
import type { NodeId } from "../../base/ids.ts";
import { acquireSocketLock, type FileLock, findHolder, type LockHolder } from "./socket-lock.ts";

const nameOf = (node: NodeId): string => `.node${node}.next`;
const options = { isShared: false } as const;
const noLock: FileLock = { release: () => {} };

/** Returns null if another guest has the lock. If the lock does not work, each guest gets it. */
export async function lockTakeOver(folder: string, node: NodeId): Promise<FileLock | null> {
  const result = await acquireSocketLock(folder, nameOf(node), options).catch(() => null);
  if (result?.kind === "running") return null;
  return result?.kind === "acquired" ? result : noLock;
}

/** The guest that is about to start the node, or null. */
export async function findTakeOver(folder: string, node: NodeId): Promise<LockHolder | null> {
  const holder = await findHolder(folder, nameOf(node), options).catch(() => null);
  return holder?.kind === "running" ? holder : null;
}
