/**
 * Allows one process per journal, and one supervisor per data folder. The lock is an exclusive SQLite transaction on
 * `node1.lock.sqlite`, because Bun offers SQLite on all platforms. The kernel releases it when the process ends, even
 * after a crash, so a stale lock cannot block a node. `node1.lock` contains the pid of the holder for error messages.
 *
 * The files are never removed: otherwise two processes could lock two different files with the same name.
 */
import { Database, SQLiteError } from "bun:sqlite";
import { closeSync, existsSync, openSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { errorMessage, exitCodes, OperatorError } from "../base/error.ts";
import type { NodeId } from "../base/ids.ts";
import { DiskError } from "../storage/disk.ts";
import { FileDisk, folderError } from "./disk.ts";
import { libc } from "./libc.ts";

export type FileLock = { readonly release: () => void };

/** Locks the journal of this node. Throws an OperatorError that names the current holder. */
export const lockJournal = (folder: string, node: NodeId): FileLock =>
  acquireLock(join(folder, `node${node}.lock`), (holder) => nodeLockedError(folder, node, holder));

/** Locks these journals while `use` runs, so that no node can use them. Throws an OperatorError. */
export function withLockedJournals<T>(
  folder: string,
  nodes: readonly NodeId[],
  use: (disk: FileDisk) => T,
): T {
  const locks: FileLock[] = [];
  let disk: FileDisk | null = null;
  try {
    disk = new FileDisk(folder, () => {});
    for (const node of nodes) locks.push(lockJournal(folder, node));
    return use(disk);
  } catch (error) {
    throw error instanceof DiskError ? folderError(error.file || folder, error) : error;
  } finally {
    disk?.close();
    for (const lock of locks) lock.release();
  }
}

/** Two supervisors of one data folder would each start some of the nodes. */
export const lockSupervisor = (folder: string): FileLock =>
  acquireLock(join(folder, "cluster.lock"), (holder) => clusterLockedError(folder, holder));

const exclusiveWithoutWaiting = 2 | 4;

/**
 * The first release locks `node1.lock` itself, with `flock`, and does not see the other locks.
 * Locks the journals of these nodes in its way. Creates no file. Without the C library, that release uses SQLite too.
 */
export function flockJournals(folder: string, nodes: readonly NodeId[]): FileLock {
  const descriptors: number[] = [];
  const release = (): void => {
    for (const descriptor of descriptors.splice(0)) closeSync(descriptor);
  };
  try {
    for (const node of nodes) {
      const path = join(folder, `node${node}.lock`);
      if (!existsSync(path)) continue;
      const descriptor = openSync(path, "r");
      descriptors.push(descriptor);
      if ((libc()?.flock(descriptor, exclusiveWithoutWaiting) ?? 0) !== 0)
        throw nodeLockedError(folder, node, readHolder(path));
    }
    return { release };
  } catch (error) {
    release();
    throw error instanceof OperatorError ? error : folderError(folder, error);
  }
}

/** Keeps locked databases reachable: garbage collection would close them and release the lock. */
const heldDatabases = new Set<Database>();

function acquireLock(
  path: string,
  createError: (holder: number | null) => OperatorError,
): FileLock {
  const database = lockDatabase(`${path}.sqlite`);
  if (database === null) throw createError(readHolder(path));
  heldDatabases.add(database);
  writeHolder(path, `${process.pid}\n`);
  return {
    release() {
      writeHolder(path, "");
      heldDatabases.delete(database);
      database.close();
    },
  };
}

/** null: another process holds the lock. */
function lockDatabase(path: string): Database | null {
  let database: Database | undefined;
  try {
    database = new Database(path, { create: true });
    database.run("BEGIN EXCLUSIVE");
    return database;
  } catch (error) {
    database?.close();
    if (error instanceof SQLiteError && error.code === "SQLITE_BUSY") return null;
    throw new OperatorError({
      code: "permission",
      message: `cannot lock the file ${path}`,
      reason: errorMessage(error),
      suggestions: [
        "give this user write permission for the data folder",
        "use another folder: --data FOLDER",
      ],
      exitCode: exitCodes.environment,
      effect: "nothing was changed",
    });
  }
}

/** The lock also works if the pid cannot be written, for example because the disk is full. */
function writeHolder(path: string, holder: string): void {
  try {
    writeFileSync(path, holder, { mode: 0o600 });
  } catch {
    // Only error messages need the pid.
  }
}

/** null: the holder has not written its pid yet. */
function readHolder(path: string): number | null {
  try {
    return Number(/^(\d+)\n/.exec(readFileSync(path, "utf8"))?.[1] ?? 0) || null;
  } catch {
    return null;
  }
}

const clusterLockedError = (folder: string, holder: number | null): OperatorError =>
  new OperatorError({
    code: "cluster-running",
    message: `a cluster is already running on ${folder}`,
    reason: `${holder === null ? "another process" : `process ${holder}`} supervises it`,
    suggestions: [
      { command: "cluster status" },
      { purpose: "stop it first", command: "cluster down" },
    ],
    exitCode: exitCodes.environment,
    effect: "nothing was changed",
  });

const nodeLockedError = (folder: string, node: NodeId, holder: number | null): OperatorError =>
  new OperatorError({
    code: "folder-locked",
    message: `node ${node} is already running on ${folder}`,
    reason: `${holder === null ? "another process" : `process ${holder}`} holds ${join(folder, `node${node}.lock`)}`,
    suggestions: [
      holder === null ? "stop the other process" : `stop it: kill ${holder}`,
      "run this node on its own folder: --data FOLDER",
    ],
    exitCode: exitCodes.environment,
    effect: "nothing was changed",
  });
