/**
 * The locks of the executable: one process per journal, and one supervisor per data folder. A journal has the socket lock, which
 * embedded nodes take too (journal-lock.ts). Earlier releases see only an exclusive SQLite transaction on `node1.lock.sqlite`, so
 * the executable holds that as well. The kernel releases both when the process ends, even after a crash, so a stale lock cannot
 * block a node. The hidden file `.node1.pid` names the holder for error messages. Earlier releases
 * use `node1.lock` for that, so this one does too if that file exists.
 *
 * Lock files are never removed: otherwise two processes could lock two different files with the same name.
 */
import { Database, SQLiteError } from "bun:sqlite";
import { closeSync, existsSync, openSync, readFileSync, writeFileSync } from "node:fs";
import { basename, join } from "node:path";
import { exitCodes, OperatorError } from "../../base/error.ts";
import type { NodeId } from "../../base/ids.ts";
import { folderError } from "../disk.ts";
import { inheritOwner } from "../file-owner.ts";
import { libc } from "../libc.ts";
import {
  applicationLockedError,
  cannotLockError,
  databasePath,
  isSealed,
  nodeLockedError,
  socketLockName,
} from "./journal-lock.ts";
import {
  acquireSocketLock,
  type FileLock,
  findHolder,
  isOnSharedFileSystem,
  type LockResult,
} from "./socket-lock.ts";

/** Locks the journal of this node. Throws an OperatorError that names the current holder. */
export async function lockJournal(folder: string, node: NodeId): Promise<FileLock> {
  const database = lockUnlessSealed(folder, node);
  try {
    const socket = await lockSocket(folder, node, { hasDatabase: database !== null });
    const lockedError = database === null ? applicationLockedError : nodeLockedError;
    if (socket.kind !== "acquired") throw lockedError(folder, node, socket);
    return {
      release() {
        socket.release();
        database?.release();
      },
    };
  } catch (error) {
    database?.release();
    throw error instanceof OperatorError
      ? error
      : cannotLockError(join(folder, socketLockName(node)), error);
  }
}

/** null: the journal is sealed, so no earlier release can use it. */
function lockUnlessSealed(folder: string, node: NodeId): FileLock | null {
  try {
    return acquireLock(folder, `node${node}`, (pid) =>
      nodeLockedError(folder, node, { kind: "running", pid }, `node${node}.lock.sqlite`),
    );
  } catch (error) {
    if (existsSync(databasePath(folder, node)) && isSealed(folder, node)) return null;
    throw error;
  }
}

/** An embedded node seals a journal before it uses it. So with the database, no node runs on another machine either. */
async function lockSocket(
  folder: string,
  node: NodeId,
  { hasDatabase }: { readonly hasDatabase: boolean },
): Promise<LockResult> {
  const name = socketLockName(node);
  const options = { isShared: !hasDatabase && isOnSharedFileSystem(folder), hasDatabase };
  try {
    return await acquireSocketLock(folder, name, options);
  } catch (error) {
    if (!hasDatabase) throw error;
    // The file system is full. An embedded node cannot get its lock there.
    return (await findHolder(folder, name, options)) ?? { kind: "acquired", release: () => {} };
  }
}

/** Two supervisors of one data folder would each start some of the nodes. */
export const lockSupervisor = (folder: string): FileLock =>
  acquireLock(folder, "cluster", (holder) => clusterLockedError(folder, holder));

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
        throw nodeLockedError(
          folder,
          node,
          { kind: "running", pid: readHolder(path) },
          basename(path),
        );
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
  folder: string,
  name: string,
  createError: (holder: number | null) => OperatorError,
): FileLock {
  const released = join(folder, `${name}.lock`);
  const database = lockDatabase(`${released}.sqlite`);
  const path = existsSync(released) ? released : join(folder, `.${name}.pid`);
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
    inheritOwner(path);
    // The transaction writes nothing, so it needs no second file.
    database.run("PRAGMA journal_mode = MEMORY");
    database.run("BEGIN EXCLUSIVE");
    return database;
  } catch (error) {
    database?.close();
    if (error instanceof SQLiteError && error.code === "SQLITE_BUSY") return null;
    throw cannotLockError(path, error);
  }
}

/** The lock also works if the pid cannot be written, for example because the disk is full. */
function writeHolder(path: string, holder: string): void {
  try {
    writeFileSync(path, holder, { mode: 0o600 });
    inheritOwner(path);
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
