/**
 * The locks that the executable takes to ensure one process per journal and one supervisor per data
 * folder.
 *
 * A journal is protected by a socket lock, which embedded nodes also use (journal-lock.ts). Earlier
 * releases ignore the socket lock and instead lock a journal with an exclusive SQLite transaction
 * on `node1.lock.sqlite`. The executable therefore takes both locks. The kernel releases both locks
 * when the process exits, even after a crash, so a stale lock cannot block a node.
 *
 * The hidden file `.node1.pid` contains the lock holder's PID for error messages. Earlier releases
 * write the PID to `node1.lock`. If `node1.lock` exists, we use it instead of the hidden file.
 *
 * Lock files are never removed. If they were, two processes could end up locking different files
 * with the same name.
 */
import { Database, SQLiteError } from "bun:sqlite";
import {
  closeSync,
  existsSync,
  fstatSync,
  openSync,
  readFileSync,
  statSync,
  writeFileSync,
} from "node:fs";
import { basename, join } from "node:path";
import { errorCode, exitCodes, OperatorError } from "../../base/error.ts";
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
  type RemovableLock,
  type SupervisorLock,
} from "./socket-lock.ts";

/**
 * Locks a node's journal. If it is already locked, throws an OperatorError that names the holder.
 */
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

/**
 * Takes the journal's SQLite lock, which keeps earlier releases from opening the journal. Returns
 * null if an embedded node has sealed the journal (see journal-lock.ts). Earlier releases cannot
 * open a sealed journal, so no SQLite lock is needed.
 */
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

/**
 * Takes the journal's socket lock.
 *
 * `hasDatabase` is true if we already hold the journal's SQLite lock, which proves that no node on
 * another machine is using the journal. A standalone node would be holding the SQLite lock itself.
 * An embedded node would have sealed the journal, which prevents anyone from taking that lock.
 */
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
    // The socket lock could not be created because the file system is full. An embedded node would
    // be unable to create it too, so it is safe to continue without the lock, unless another
    // process already holds it.
    return (await findHolder(folder, name, options)) ?? { kind: "acquired", release: () => {} };
  }
}

/**
 * Takes the supervisor lock for a data folder. Without it, two supervisors would each start some of
 * the nodes.
 */
export function lockSupervisor(folder: string): SupervisorLock {
  const lock = acquireLock(folder, "cluster", (holder) => clusterLockedError(folder, holder));
  // Closing any descriptor of this file would release the lock, so it stays open until `release`.
  let descriptor: number | null = openSync(join(folder, "cluster.lock.sqlite"), "r");
  return {
    isInPlace: lock.isInPlace,
    isMoved: () => descriptor !== null && !existsSync(folder) && fstatSync(descriptor).nlink > 0,
    release() {
      lock.release();
      if (descriptor !== null) closeSync(descriptor);
      descriptor = null;
    },
  };
}

const exclusiveWithoutWaiting = 2 | 4;

/**
 * Locks the given nodes' journals so that the earliest version of rusty-boat cannot open them. That
 * version checks for an `flock` on the node's lock file, such as `node1.lock`. This function never
 * creates a file.
 *
 * If the C library is unavailable, this function does nothing. Without the C library, the earliest
 * version uses the SQLite lock instead, and we always take that lock.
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

/**
 * Keeps locked databases reachable, because garbage collection would close them and release their
 * locks.
 */
const heldDatabases = new Set<Database>();

function acquireLock(
  folder: string,
  name: string,
  createError: (holder: number | null) => OperatorError,
): RemovableLock {
  const released = join(folder, `${name}.lock`);
  const database = lockDatabase(`${released}.sqlite`);
  const path = existsSync(released) ? released : join(folder, `.${name}.pid`);
  if (database === null) throw createError(readHolder(path));
  heldDatabases.add(database);
  writeHolder(path, `${process.pid}\n`);
  const isInPlace = trackFile(`${released}.sqlite`);
  return {
    isInPlace,
    release() {
      // If the folder has been replaced, the PID file belongs to another process.
      if (isInPlace()) writeHolder(path, "");
      heldDatabases.delete(database);
      database.close();
    },
  };
}

/**
 * Returns a function that checks whether `path` still names the same file. The file must stay open,
 * so that its inode cannot be reused.
 */
function trackFile(path: string): () => boolean {
  const original = statSync(path, { bigint: true, throwIfNoEntry: false });
  return () => {
    try {
      const { dev, ino } = statSync(path, { bigint: true });
      return dev === original?.dev && ino === original.ino;
    } catch (error) {
      // Other errors do not prove that the file is gone.
      return !["ENOENT", "ENOTDIR"].includes(errorCode(error) ?? "");
    }
  };
}

/**
 * Opens the database and starts an exclusive transaction. Returns null if another process holds the
 * lock.
 */
function lockDatabase(path: string): Database | null {
  let database: Database | undefined;
  try {
    database = new Database(path, { create: true });
    inheritOwner(path);
    // The transaction never writes, so it does not need a rollback journal on disk.
    database.run("PRAGMA journal_mode = MEMORY");
    database.run("BEGIN EXCLUSIVE");
    return database;
  } catch (error) {
    database?.close();
    if (error instanceof SQLiteError && error.code === "SQLITE_BUSY") return null;
    throw cannotLockError(path, error);
  }
}

/**
 * Records the lock holder's PID. Failures, such as a full disk, are ignored because the lock works
 * without the PID.
 */
function writeHolder(path: string, holder: string): void {
  try {
    writeFileSync(path, holder, { mode: 0o600 });
    inheritOwner(path);
  } catch {
    // Ignore the failure, because the PID is only used in error messages.
  }
}

/** Returns the lock holder's PID, or null if the holder has not written it yet. */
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
