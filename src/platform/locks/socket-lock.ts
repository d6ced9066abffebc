/**
 * A lock that needs no native code. The kernel releases the lock when its holder exits. The lock is
 * a folder that contains a listening Unix socket. Connecting to the socket succeeds while the
 * holder is alive, even from another container. After a crash or reboot, the connection is refused.
 *
 *   .node1.lock/4711-9f3a61c2-5be07d14a3c9   the holder's socket: PID, boot ID, random number
 *
 * To acquire the lock, a process listens on a socket in a private folder, then renames that folder
 * to the lock's name. The rename succeeds only if the lock folder is empty or missing, so only one
 * contender wins. Any process may remove a socket that refuses connections. Socket names are never
 * reused, so the removal cannot hit the socket of a later holder. The PID in a socket's name is
 * used only for error messages.
 *
 * Users copy the executable's data folders with scripts, and tools such as `fs.cp` fail on sockets.
 * A holder that also has the SQLite lock therefore creates a regular file instead of a socket. The
 * file identifies the holder's process (process-identity.ts). The SQLite lock ensures that there is
 * only one such holder at a time.
 *
 * On macOS, a refused connection does not prove that the holder has exited, because a suspended
 * holder with a full accept queue also refuses connections. A holder on macOS therefore also locks
 * the folder by opening it with `O_EXLOCK`. The kernel releases this second lock, too, when the
 * holder exits.
 *
 * On Windows the lock is a named pipe, because only one process can own a given pipe name.
 */

import { createHash, randomBytes } from "node:crypto";
import {
  closeSync,
  existsSync,
  lstatSync,
  mkdirSync,
  openSync,
  readdirSync,
  readFileSync,
  realpathSync,
  renameSync,
  rmdirSync,
  rmSync,
  statfsSync,
  symlinkSync,
  unlinkSync,
  writeFileSync,
} from "node:fs";
import { connect, createServer, type Server, type Socket } from "node:net";
import { join, resolve } from "node:path";
import { errorCode } from "../../base/error.ts";
import { inheritOwner } from "../file-owner.ts";
import { isUnixSocketBound } from "../libc.ts";
import { ownIdentity, stateOfProcess } from "../process-identity.ts";

export type FileLock = { readonly release: () => void };

/** A lock that can tell whether its file has been deleted, moved or replaced. */
export type RemovableLock = FileLock & { readonly isInPlace: () => boolean };

/** A supervisor's lock. `isMoved` is true if its folder exists elsewhere, and the old path is free. */
export type SupervisorLock = RemovableLock & { readonly isMoved: () => boolean };

export type LockHolder =
  | { readonly kind: "running"; readonly pid: number | null }
  /**
   * We cannot tell whether the lock holder is still running. Either it is on another machine, or it
   * is a `rusty-boat` executable in another container.
   */
  | { readonly kind: "elsewhere" }
  /** The current user does not have permission to connect to the lock's socket. */
  | { readonly kind: "other-user" };

export type LockResult = ({ readonly kind: "acquired" } & FileLock) | LockHolder;

export type LockOptions = {
  /** Whether a process on another machine may hold the lock. */
  readonly isShared: boolean;
  /** True if this process holds the journal's SQLite lock (see file-lock.ts). */
  readonly hasDatabase?: boolean;
  /** Handles connections to the lock's socket. By default they are closed immediately. */
  readonly onConnection?: ((socket: Socket) => void) | undefined;
};

const holderName = /^(\d+)-(\w+)-\w+$/;

/**
 * Tries to acquire the lock `name` in `folder`. If the lock is already taken, returns its current
 * holder. Throws system errors, for example if the file system does not support sockets.
 */
export async function acquireSocketLock(
  folder: string,
  name: string,
  options: LockOptions,
): Promise<LockResult> {
  if (process.platform === "win32") return acquirePipe(folder, name, options);
  const socket = `${process.pid}-${bootId()}-${randomBytes(6).toString("hex")}`;
  const own = `${name}.${socket.slice(-12)}`;
  let server: Server | null = null;
  mkdirSync(join(folder, own), { mode: 0o700 });
  try {
    inheritOwner(join(folder, own));
    if (options.hasDatabase === true) writeFileSync(join(folder, own, socket), ownIdentity());
    else {
      server = await withShortPath(folder, join(own, socket), (path) => listen(path, options));
      holdFolder(join(folder, own), server);
    }
    inheritOwner(join(folder, own, socket));
    while (!tryRename(join(folder, own), join(folder, name))) {
      const holder = await findHolder(folder, name, options);
      if (holder !== null) return holder;
    }
    const held = server;
    server = null;
    return { kind: "acquired", release: () => release(held, join(folder, name), socket) };
  } finally {
    closeServer(server);
    rmSync(join(folder, own), { recursive: true, force: true });
  }
}

/**
 * Returns the lock's current holder, or null if the lock is free. Removes any sockets left behind
 * by holders that have exited.
 */
export async function findHolder(
  folder: string,
  name: string,
  { isShared, hasDatabase = false }: LockOptions,
): Promise<LockHolder | null> {
  try {
    for (const socket of readdirSync(join(folder, name))) {
      const [, pid, boot] = holderName.exec(socket) ?? [];
      // If the name does not match `holderName`, the file was left by another program, such as a
      // file manager. Such files are removed below.
      const path = join(folder, name, socket);
      if (pid !== undefined && lstatSync(path, { throwIfNoEntry: false })?.isFile() === true) {
        const isOver = hasDatabase || boot !== bootId();
        const state = isOver ? "ended" : stateOfProcess(Number(pid), readFileSync(path, "latin1"));
        if (state === "running") return { kind: "running", pid: Number(pid) };
        if (state === "hidden") return { kind: "elsewhere" };
      } else if (
        pid !== undefined &&
        ((await withShortPath(folder, join(name, socket), isListening)) ||
          isFolderHeld(join(folder, name)))
      )
        return { kind: "running", pid: Number(pid) };
      if (pid !== undefined && isShared && boot !== bootId()) return { kind: "elsewhere" };
      rmSync(path, { recursive: true, force: true });
    }
  } catch (error) {
    if (errorCode(error) === "EACCES") return { kind: "other-user" };
    if (errorCode(error) !== "ENOENT") throw error;
  }
  return null;
}

/**
 * Connects to the holder of a lock and returns the socket. If no connection is made, the result is
 * one of:
 *
 * - "free" if nothing is listening. This result is only a hint, because only `acquireSocketLock`
 *   decides who holds the lock.
 * - "no-socket" if the holder uses a regular file instead of a socket.
 * - "busy" if the holder has not accepted earlier connections, or does not accept our connection
 *   before `signal` aborts.
 *
 * Throws system errors, for example if the lock belongs to another user.
 */
export async function connectToHolder(
  folder: string,
  name: string,
  signal: AbortSignal,
): Promise<Socket | "free" | "busy" | "no-socket"> {
  try {
    if (process.platform === "win32") return await connectTo(pipeName(folder, name), signal);
    const socket = readdirSync(join(folder, name)).find((file) => holderName.test(file));
    if (socket === undefined) return "free";
    if (lstatSync(join(folder, name, socket)).isFile()) return "no-socket";
    return await withShortPath(folder, join(name, socket), (path) => connectTo(path, signal));
  } catch (error) {
    const code = errorCode(error) ?? "";
    // On Windows, the holder's named pipe can have four connections pending. When that limit is
    // reached, libuv waits up to 30 s for the pipe to become available, and other runtimes fail
    // immediately.
    if (["EAGAIN", "EBUSY", "ETIMEDOUT"].includes(code)) return "busy";
    if (["ENOENT", "ECONNREFUSED", "ECONNRESET", "EPIPE"].includes(code)) return "free";
    throw error;
  }
}

/** Renames a folder. Returns false if `to` is a non-empty folder. */
function tryRename(from: string, to: string): boolean {
  try {
    renameSync(from, to);
    return true;
  } catch (error) {
    if (errorCode(error) === "ENOTEMPTY" || errorCode(error) === "EEXIST") return false;
    throw error;
  }
}

function release(server: Server | null, folder: string, socket: string): void {
  try {
    unlinkSync(join(folder, socket));
    rmdirSync(folder);
  } catch {
    // A failed cleanup is harmless. Either the next holder has already taken over the lock folder,
    // or that holder will remove our stale socket while acquiring the lock.
  }
  closeServer(server);
}

/**
 * The macOS flags O_SHLOCK and O_EXLOCK, each combined with O_NONBLOCK. They make `open` take an
 * `flock` lock on the file.
 */
const lockingFlags = { shared: 0x10 | 0x4, exclusive: 0x20 | 0x4 } as const;

const heldFolders = new Map<Server, number>();

/**
 * On macOS, takes an exclusive `flock` lock on the folder and holds it until `closeServer` is
 * called.
 */
function holdFolder(path: string, server: Server): void {
  try {
    if (process.platform === "darwin")
      heldFolders.set(server, openSync(path, lockingFlags.exclusive));
  } catch {
    // The file system does not support `flock`.
  }
}

function isFolderHeld(path: string): boolean {
  try {
    if (process.platform === "darwin") closeSync(openSync(path, lockingFlags.shared));
    return false;
  } catch (error) {
    return errorCode(error) === "EAGAIN";
  }
}

function closeServer(server: Server | null): void {
  if (server === null) return;
  server.close();
  const descriptor = heldFolders.get(server);
  if (descriptor !== undefined) closeSync(descriptor);
  heldFolders.delete(server);
}

/** Keeps the listening servers reachable, because garbage collection could otherwise close them. */
const servers = new Set<Server>();

function listen(path: string, { onConnection }: LockOptions): Promise<Server> {
  return new Promise((onListening, onFailed) => {
    const server = createServer(onConnection ?? ((connection) => connection.destroy()));
    // Leave this handler attached after the server has started listening. It then swallows later
    // errors, such as "too many open files", so that they do not release the lock.
    server.on("error", onFailed);
    server.on("close", () => servers.delete(server));
    // Without `exclusive`, a socket opened by a `node:cluster` worker would belong to the primary
    // process.
    server.listen({ path, exclusive: true }, () => {
      servers.add(server.unref());
      onListening(server);
    });
  });
}

function connectTo(path: string, signal?: AbortSignal): Promise<Socket> {
  const { promise, resolve: onConnected, reject: onFailed } = Promise.withResolvers<Socket>();
  const connection = connect({ path }, () => onConnected(connection));
  connection.on("error", onFailed);
  const giveUp = (): void => {
    connection.destroy();
    onFailed(Object.assign(new Error("no connection was accepted"), { code: "ETIMEDOUT" }));
  };
  if (signal?.aborted === true) giveUp();
  signal?.addEventListener("abort", giveUp);
  return promise.finally(() => signal?.removeEventListener("abort", giveUp));
}

async function isListening(path: string): Promise<boolean> {
  try {
    (await connectTo(path)).destroy();
    return true;
  } catch (error) {
    const code = errorCode(error);
    // A suspended holder still has the lock, but its accept queue fills up. Bun reports
    // ECONNREFUSED both for a full queue and for a holder that has exited. To tell the two cases
    // apart, we check whether the socket is still bound.
    if (code === "EAGAIN" || code === "ECONNRESET") return true;
    if (code === "ECONNREFUSED") return isUnixSocketBound(path) ?? false;
    if (code === "ENOENT" || code === "ENOTSOCK") return false;
    throw error;
  }
}

/** Maximum length of a Unix socket path. The limit is 103 bytes on macOS and 107 on Linux. */
const pathBytesMax = 103;

/** Calls `use` with a path to `name` in `folder` that is short enough for a Unix socket address. */
async function withShortPath<T>(
  folder: string,
  name: string,
  use: (path: string) => Promise<T>,
): Promise<T> {
  const path = resolve(folder, name);
  if (Buffer.byteLength(path) <= pathBytesMax) return use(path);
  if (existsSync("/proc/self/fd")) {
    const descriptor = openSync(folder, "r");
    return use(`/proc/self/fd/${descriptor}/${name}`).finally(() => closeSync(descriptor));
  }
  const link = `/tmp/rusty-boat-${randomBytes(6).toString("hex")}`;
  symlinkSync(resolve(folder), link);
  return use(join(link, name)).finally(() => rmSync(link, { force: true }));
}

/**
 * Returns the first characters of the kernel's boot ID, or "0" if it is unavailable. The ID is the
 * same in all containers on a machine, and changes on reboot.
 */
function bootId(): string {
  try {
    return readFileSync("/proc/sys/kernel/random/boot_id", "latin1").slice(0, 8);
  } catch {
    return "0";
  }
}

/**
 * Linux `statfs` magic numbers of file systems that several machines can mount at the same time.
 */
const sharedFileSystems: Readonly<Record<string, number>> = {
  nfs: 0x6969,
  smb: 0x517b,
  smb2: 0xfe534d42,
  cifs: 0xff534d42,
  afs: 0x6b414653,
  ceph: 0x00c36400,
  lustre: 0x0bd00bd0,
  gpfs: 0x47504653,
  gfs2: 0x01161970,
  ocfs2: 0x7461636f,
  plan9: 0x01021997,
  fuse: 0x65735546,
};

export const isOnSharedFileSystem = (folder: string): boolean =>
  process.platform === "linux" &&
  Object.values(sharedFileSystems).includes(statfsSync(folder).type >>> 0);

function pipeName(folder: string, name: string): string {
  const path = join(realpathSync.native(folder), name).toLowerCase();
  return `\\\\.\\pipe\\rusty-boat-${createHash("sha256").update(path).digest("hex")}`;
}

const pipeProbeMs = 1000;

async function acquirePipe(
  folder: string,
  name: string,
  options: LockOptions,
): Promise<LockResult> {
  // Check for a holder first, because Wine lets several processes listen on the same pipe.
  const holder = await findPipeHolder(folder, name);
  if (holder !== null) return holder;
  try {
    const server = await listen(pipeName(folder, name), options);
    return { kind: "acquired", release: () => void server.close() };
  } catch (error) {
    if (errorCode(error) === "EADDRINUSE") return { kind: "running", pid: null };
    throw error;
  }
}

/** Finds the holder of a lock on Windows, where the lock is a named pipe and leaves no file. */
export async function findPipeHolder(folder: string, name: string): Promise<LockHolder | null> {
  const signal = AbortSignal.timeout(pipeProbeMs);
  const connection = await connectTo(pipeName(folder, name), signal).catch(() => null);
  connection?.destroy();
  return connection === null ? null : { kind: "running", pid: null };
}
