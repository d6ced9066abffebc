/**
 * Implements the journal lock, which both embedded nodes and the standalone executable use (see
 * socket-lock.ts). Also implements the seal that keeps earlier releases from opening a journal.
 *
 * Earlier releases use SQLite to lock the database `node1.lock.sqlite`, and they are unaware of any
 * other lock. The executable takes the SQLite lock too (file-lock.ts), but an embedded node cannot.
 * Instead, an embedded node "seals" the journal by replacing the database with a text file, which
 * SQLite refuses to open.
 *
 * Sealing is safe only if no node of release 0.1.0 is using the journal. An embedded node therefore
 * seals only journals that it created itself, and journals at feature level 2 or higher.
 */
import { linkSync, renameSync, rmSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { errorCode, errorMessage, exitCodes, OperatorError } from "../../base/error.ts";
import type { NodeId } from "../../base/ids.ts";
import { inheritOwner } from "../file-owner.ts";
import type { LockHolder } from "./socket-lock.ts";

/**
 * Returns the name of a journal's socket lock. It starts with a dot so that `cp node*` does not try
 * to copy a socket.
 */
export const socketLockName = (node: NodeId): string => `.node${node}.lock`;

export const databasePath = (folder: string, node: NodeId): string =>
  join(folder, `node${node}.lock.sqlite`);

const sealText =
  "An embedded node has used this journal. This file keeps out releases that do not see its lock.\n";

/**
 * Returns true if the journal is sealed, meaning that its SQLite lock database has been replaced
 * with a text file. A real lock database is always empty, so checking the file's size is enough. We
 * must not open the file, because closing a file releases all of this process's locks on that file.
 */
export const isSealed = (folder: string, node: NodeId): boolean =>
  statSync(databasePath(folder, node), { throwIfNoEntry: false })?.size === sealText.length;

/**
 * Seals the journal by putting a text file in place of its SQLite lock database. The caller must
 * hold the socket lock.
 *
 * An existing database may be locked by a process from an earlier release, so it is overwritten
 * only if `replaces` is true. Returns false if the database exists and `replaces` is false. Throws
 * system errors.
 */
export function seal(
  folder: string,
  node: NodeId,
  { replaces }: { readonly replaces: boolean },
): boolean {
  const path = databasePath(folder, node);
  const temporary = `${path}.new`;
  try {
    rmSync(temporary, { force: true });
    // Write the seal text to a temporary file first. If we wrote it in place, the file would
    // briefly be empty, and SQLite accepts an empty file as a valid database.
    writeFileSync(temporary, sealText, { mode: 0o600, flush: true });
    inheritOwner(temporary);
    if (replaces) {
      // A killed process may have left a SQLite rollback journal behind. If that journal stayed,
      // SQLite would apply it and truncate our text file to zero bytes.
      rmSync(`${path}-journal`, { force: true });
      renameSync(temporary, path);
    } else linkSync(temporary, path);
    return true;
  } catch (error) {
    if (errorCode(error) === "EEXIST") return false;
    throw error;
  } finally {
    rmSync(temporary, { force: true });
  }
}

export function nodeLockedError(
  folder: string,
  node: NodeId,
  holder: LockHolder,
  name = socketLockName(node),
): OperatorError {
  const lock = join(folder, name);
  const details = {
    code: "folder-locked",
    exitCode: exitCodes.environment,
    effect: "nothing was changed",
  } as const;
  if (holder.kind === "running") {
    const { pid } = holder;
    return new OperatorError({
      ...details,
      message: `node ${node} is already running on ${folder}`,
      reason: `${pid === null ? "another process" : `process ${pid}`} holds ${lock}`,
      suggestions: [
        pid === null ? "stop the other process" : `stop it: kill ${pid}`,
        "run this node on its own folder: --data FOLDER",
      ].slice(pid === process.pid ? 1 : 0),
    });
  }
  return new OperatorError({
    ...details,
    message: `node ${node} may be running on ${folder}`,
    reason:
      holder.kind === "other-user"
        ? `${lock} belongs to another user`
        : `${lock} was created by the executable in another container or, on a network file system, on another machine or before a reboot`,
    suggestions: [`if the node is not running anywhere, remove its lock: rm -r ${lock}`],
  });
}

export const useOtherFolder = "use another folder: --data FOLDER";

/**
 * Returns the error for a journal that is locked by an application's embedded node. Such a node can
 * be recognized because it seals the journal (see `isSealed`). The error does not suggest killing
 * the lock holder, because another of the application's processes would then take over the lock.
 */
export function applicationLockedError(
  folder: string,
  node: NodeId,
  holder: LockHolder,
): OperatorError {
  const error = nodeLockedError(folder, node, holder);
  if (holder.kind !== "running") return error;
  return new OperatorError({
    ...error.details,
    reason: `the folder belongs to an application, and ${error.details.reason}`,
    suggestions: [useOtherFolder, "stop all processes of the application first"],
  });
}

export const cannotLockError = (path: string, error: unknown): OperatorError =>
  new OperatorError({
    code: errorCode(error) === "ENOSPC" ? "disk-full" : "permission",
    message: `cannot lock the file ${path}`,
    reason: errorMessage(error),
    suggestions: [
      "give this user write permission for the data folder",
      "use another folder, on a local disk with free space: --data FOLDER",
    ],
    exitCode: exitCodes.environment,
    effect: "nothing was changed",
  });
