/**
 * Locks the journal of an embedded node (see platform/locks/journal-lock.ts).
 *
 * Earlier releases do not know about this lock, so the lock cannot keep those releases out of the
 * folder. To be safe, the node only opens a journal that earlier releases would refuse to open.
 * Earlier releases refuse a journal that has either a raised feature level or a special marker
 * called the seal file. The node adds a seal file to every new journal.
 */

import { dataFlag } from "../base/data-flag.ts";
import { exitCodes, OperatorError } from "../base/error.ts";
import type { NodeId } from "../base/ids.ts";
import { FolderClaim, readFolder } from "../node/data-folder.ts";
import {
  cannotLockError,
  databasePath,
  isSealed,
  nodeLockedError,
  seal,
  socketLockName,
} from "../platform/locks/journal-lock.ts";
import {
  acquireSocketLock,
  type FileLock,
  isOnSharedFileSystem,
  type LockOptions,
} from "../platform/locks/socket-lock.ts";
import { detectFormat, filesOf, hasRaisedLevel, nodesInFolder } from "../upgrade/detect-format.ts";
import { findServingProcess, isThisProcess, type Place } from "./sharing/greeting.ts";

/** Thrown when a running process on this machine holds the data folder's lock. */
export class FolderHeldError extends OperatorError {}

/**
 * Locks a data folder for an embedded node. `onConnection` receives the connections from other
 * clients of the shared node. Throws an OperatorError on failure.
 */
export function claimEmbeddedFolder(
  { folder, node }: Place,
  purpose: "serve" | "accept-copy",
  onConnection?: LockOptions["onConnection"],
): Promise<FolderClaim> {
  const journal = (): Promise<FileLock> => lockEmbeddedJournal(folder, node, onConnection);
  return FolderClaim.take(folder, { purpose, nodes: [node], locks: { journal } });
}

/**
 * Locks a node's journal and makes sure that earlier releases cannot open it. Throws an
 * OperatorError on failure.
 */
export async function lockEmbeddedJournal(
  folder: string,
  node: NodeId,
  onConnection?: LockOptions["onConnection"],
): Promise<FileLock> {
  const name = socketLockName(node);
  let lock: FileLock | null = null;
  try {
    const isShared = isOnSharedFileSystem(folder);
    const result = await acquireSocketLock(folder, name, { isShared, onConnection });
    if (result.kind === "running")
      throw new FolderHeldError(nodeLockedError(folder, node, result).details);
    if (result.kind !== "acquired") throw nodeLockedError(folder, node, result);
    lock = result;
    sealOrRefuse(folder, node);
    return lock;
  } catch (error) {
    lock?.release();
    throw error instanceof OperatorError ? error : cannotLockError(`${folder}/${name}`, error);
  }
}

/**
 * How long to wait for the process that holds the folder to identify itself. If it does not, the
 * error message describes only the lock.
 */
const helloMs = 2000;

/**
 * Builds the "folder is locked" error for a caller that did not pass `shared`. The message names
 * the process that holds the folder, but never suggests using another folder. If the user followed
 * such advice, the application's data would be split between two folders.
 */
export async function explainHeld(error: FolderHeldError, place: Place): Promise<OperatorError> {
  const signal = AbortSignal.timeout(helloMs);
  const serving = await findServingProcess(place, signal);
  if (serving.kind === "unshared") return error;
  const share = "pass `shared: true` to `open`, so that all callers share the folder's node";
  if (serving.kind !== "serving")
    return new OperatorError({ ...error.details, suggestions: [share] });
  serving.frames.close();
  const reason = isThisProcess(serving)
    ? "this process has already opened it, which happens when a module is reloaded or is included in two bundles"
    : `another process (${serving.hello.pid}) has it open`;
  const end = isThisProcess(serving)
    ? "dispose of the first client before opening it again"
    : "stop that process";
  return new OperatorError({ ...error.details, reason, suggestions: [share, end] });
}

function sealOrRefuse(folder: string, node: NodeId): void {
  const wasSealed = isSealed(folder, node);
  const hasJournal = readFolder(folder, (disk) => {
    const files = filesOf(disk);
    if (!nodesInFolder(files.names).includes(node)) return false;
    const isUsable = wasSealed ? detectFormat(files, node) !== 1 : hasRaisedLevel(files, node);
    if (!isUsable) throw levelTooLowError(folder, node);
    return true;
  });
  if (wasSealed || seal(folder, node, { replaces: hasJournal })) return;
  throw new OperatorError({
    code: "folder-locked",
    message: `an earlier release may be starting node ${node} on ${folder}`,
    reason: "the folder contains the executable's lock file, but no journal yet",
    suggestions: [`if no node is running there, remove the file: rm ${databasePath(folder, node)}`],
    exitCode: exitCodes.environment,
  });
}

const levelTooLowError = (folder: string, node: NodeId): OperatorError =>
  new OperatorError({
    code: "level-too-low",
    message: `an embedded node cannot open the files of node ${node} in ${folder}`,
    reason: "they are below feature level 2, so an earlier release may be using them",
    suggestions: [
      `if the folder was created by \`cluster up\`, run \`rusty-boat cluster up ${dataFlag(folder)}\` once with this release to raise the level`,
      "otherwise start `rusty-boat node` from this release with the node's previous flags, run `rusty-boat cluster upgrade --nodes HOST:PORT --secret-file FILE`, and stop the node",
    ],
    exitCode: exitCodes.environment,
  });
