/**
 * A lock without native code, which the kernel releases when its holder ends: a listening Unix socket in a folder. A
 * connection to it succeeds while the holder lives, also from another container, and is refused after a crash or a reboot.
 *
 *   .node1.lock/4711-9f3a61c2-5be07d14a3c9   the holder's socket: its pid, the boot id of its kernel, and a random number
 *
 * A process listens in a private folder, and renames that folder to the name of the lock. This succeeds only while the lock's
 * folder is empty or missing, so one of several processes wins. Any process may remove a socket that refuses connections: its name
 * is never used again, so it cannot be that of a later holder. The pid is only for error messages.
 *
 * `fs.cp` and the like fail on a socket, and scripts copy the folders of the executable. So a holder that the SQLite lock protects as well
 * has a plain file instead, which identifies its process (process-identity.ts). Among such holders, that lock decides.
 *
 * macOS also refuses a connection if the queue of a suspended holder is full. So a holder there has the folder of the lock open with
 * `O_EXLOCK` as well, which the kernel releases in the same way.
 *
 * On Windows the lock is a named pipe, whose name only one process can have.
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
import { deferred } from "../deferred.ts";
import { inheritOwner } from "../file-owner.ts";
import { isUnixSocketBound } from "../libc.ts";
import { ownIdentity, stateOfProcess } from "../process-identity.ts";

export type FileLock = { readonly release: () => void };

export type LockHolder =
  | { readonly kind: "running"; readonly pid: number | null }
  /** The holder is on another machine, or an executable in another container. Nothing here tells whether it still runs. */
  | { readonly kind: "elsewhere" }
  /** This user may not connect to the socket. */
  | { readonly kind: "other-user" };

export type LockResult = ({ readonly kind: "acquired" } & FileLock) | LockHolder;

export type LockOptions = {
  /** Whether a process on another machine may hold the lock. */
  readonly isShared: boolean;
  /** This process holds the SQLite lock of the journal (file-lock.ts). */
  readonly hasDatabase?: boolean;
  /** Gets the connections to the socket. Default: they are closed. */
  readonly onConnection?: ((socket: Socket) => void) | undefined;
};

const holderName = /^(\d+)-(\w+)-\w+$/;

/** Throws system errors, for example if the file system has no sockets. */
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

/** Returns null if the lock is free. Removes the sockets of holders that have ended. */
export async function findHolder(
  folder: string,
  name: string,
  { isShared, hasDatabase = false }: LockOptions,
): Promise<LockHolder | null> {
  try {
    for (const socket of readdirSync(join(folder, name))) {
      const [, pid, boot] = holderName.exec(socket) ?? [];
      // Any other file was left by a program such as a file manager.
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
 * Connects to the holder of a lock. "no-socket": it has a plain file. "busy": it has not accepted earlier connections, or none before
 * `signal`. Only `acquireSocketLock` decides who holds the lock. Throws system errors, for example for another user.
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
    // A pipe has four waiting instances. If all are in use, libuv waits 30 s for one, and other runtimes fail at once.
    if (["EAGAIN", "EBUSY", "ETIMEDOUT"].includes(code)) return "busy";
    if (["ENOENT", "ECONNREFUSED", "ECONNRESET", "EPIPE"].includes(code)) return "free";
    throw error;
  }
}

/** Returns false if `to` is a folder that is not empty. */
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
    // The next holder has the folder already, or will remove the socket.
  }
  closeServer(server);
}

/** O_SHLOCK and O_EXLOCK of macOS, with O_NONBLOCK: `open` also takes the lock of `flock`. */
const lockingFlags = { shared: 0x10 | 0x4, exclusive: 0x20 | 0x4 } as const;

const heldFolders = new Map<Server, number>();

/** Until `closeServer`. */
function holdFolder(path: string, server: Server): void {
  try {
    if (process.platform === "darwin")
      heldFolders.set(server, openSync(path, lockingFlags.exclusive));
  } catch {
    // The file system has no such locks.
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

/** Keeps the servers reachable: garbage collection could close them. */
const servers = new Set<Server>();

function listen(path: string, { onConnection }: LockOptions): Promise<Server> {
  return new Promise((onListening, onFailed) => {
    const server = createServer(onConnection ?? ((connection) => connection.destroy()));
    // Later errors, such as too many open files, do not end the lock.
    server.on("error", onFailed);
    server.on("close", () => servers.delete(server));
    // Without `exclusive`, the socket of a worker of `node:cluster` would belong to the primary.
    server.listen({ path, exclusive: true }, () => {
      servers.add(server.unref());
      onListening(server);
    });
  });
}

function connectTo(path: string, signal?: AbortSignal): Promise<Socket> {
  const { promise, resolve: onConnected, reject: onFailed } = deferred<Socket>();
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
    // The queue of a suspended holder fills up. Bun reports that as a refusal.
    if (code === "EAGAIN" || code === "ECONNRESET") return true;
    if (code === "ECONNREFUSED") return isUnixSocketBound(path) ?? false;
    if (code === "ENOENT" || code === "ENOTSOCK") return false;
    throw error;
  }
}

/** The address of a socket has room for 103 bytes on macOS and 107 on Linux. Node.js silently cuts a longer one. */
const pathBytesMax = 103;

/** Calls `use` with a path for `name` in `folder` that fits into the address of a socket. */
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

/** The same in all containers of a machine, until it restarts. */
function bootId(): string {
  try {
    return readFileSync("/proc/sys/kernel/random/boot_id", "latin1").slice(0, 8);
  } catch {
    return "0";
  }
}

/** The numbers by which Linux names file systems that several machines can mount. */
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
  // Wine lets several processes listen on one pipe.
  const signal = AbortSignal.timeout(pipeProbeMs);
  const holder = await connectTo(pipeName(folder, name), signal).catch(() => null);
  holder?.destroy();
  if (holder !== null) return { kind: "running", pid: null };
  try {
    const server = await listen(pipeName(folder, name), options);
    return { kind: "acquired", release: () => void server.close() };
  } catch (error) {
    if (errorCode(error) === "EADDRINUSE") return { kind: "running", pid: null };
    throw error;
  }
}
