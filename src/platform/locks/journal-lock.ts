/**
 * The lock of a journal that embedded nodes and the executable share (socket-lock.ts), and the seal that keeps earlier
 * releases out.
 *
 * Those releases lock `node1.lock.sqlite` with SQLite, and see no other lock. The executable takes that lock too
 * (file-lock.ts). An embedded node cannot, so it seals the journal: it puts a text in the place of that file, which SQLite refuses to open.
 */
import { linkSync, renameSync, rmSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { errorCode, errorMessage, exitCodes, OperatorError } from "../../base/error.ts";
import type { NodeId } from "../../base/ids.ts";
import { inheritOwner } from "../file-owner.ts";
import type { LockHolder } from "./socket-lock.ts";

/** Hidden, so that `cp node*` does not meet a socket. */
export const socketLockName = (node: NodeId): string => `.node${node}.lock`;

export const databasePath = (folder: string, node: NodeId): string =>
  join(folder, `node${node}.lock.sqlite`);

const sealText =
  "An embedded node has used this journal. This file keeps out releases that do not see its lock.\n";

/** The database of the lock is always empty. It is not read, because closing it would release the locks of this process. */
export const isSealed = (folder: string, node: NodeId): boolean =>
  statSync(databasePath(folder, node), { throwIfNoEntry: false })?.size === sealText.length;

/**
 * Call it with the socket lock. Without `replaces`, it returns false if the database exists, because an earlier release may
 * hold it. Throws system errors.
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
    // Complete before it has its name: SQLite accepts an empty file.
    writeFileSync(temporary, sealText, { mode: 0o600, flush: true });
    inheritOwner(temporary);
    if (replaces) {
      // With this file of a process that was killed, SQLite would empty the database.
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
  };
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
        : `${lock} is from the executable in another container, or the folder is on a network file system and it is from another machine, or from before a reboot`,
    suggestions: [`if the node runs nowhere, remove its lock: rm -r ${lock}`],
  });
}

export const useOtherFolder = "use another folder: --data FOLDER";

/** For a sealed journal. If its holder is killed, another process of the application takes over. */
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
