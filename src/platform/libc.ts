/**
 * Bindings to C library functions for things that Bun does not offer: sizing a socket's receive
 * buffer, `flock`, `execv`, reading a folder in pages, and getting the exact error from `connect`.
 * If the library cannot be loaded, as on Node.js, callers use a fallback.
 */
import { type Ffi, loadFfi } from "./bun-modules.ts";

const i32 = "i32";
const ptr = "ptr";
const u32 = "u32";

const signatures = {
  flock: { args: [i32, i32], returns: i32 },
  setsockopt: { args: [i32, i32, i32, ptr, u32], returns: i32 },
  getsockopt: { args: [i32, i32, i32, ptr, ptr], returns: i32 },
} as const;

type Signatures = Parameters<Ffi["dlopen"]>[1];
type Libc = NonNullable<ReturnType<typeof load<typeof signatures>>>;

const candidates: Readonly<Partial<Record<NodeJS.Platform, readonly string[]>>> = {
  linux: [
    "libc.so.6",
    process.arch === "arm64" ? "libc.musl-aarch64.so.1" : "libc.musl-x86_64.so.1",
  ],
  darwin: ["libSystem.B.dylib"],
};

let loaded: Libc | null | undefined;

/** Returns the library, or null if it cannot be loaded. */
export function libc(): Libc | null {
  loaded ??= load(signatures);
  return loaded;
}

/** On Windows, a socket is a 64-bit handle instead of an `int`. */
const winsockSignatures = {
  setsockopt: { args: ["i64", i32, i32, ptr, u32], returns: i32 },
  getsockopt: { args: ["i64", i32, i32, ptr, ptr], returns: i32 },
} as const;

let loadedWinsock: ReturnType<typeof load<typeof winsockSignatures>> | undefined;

/** Returns the Winsock functions, or null if they cannot be loaded. */
export function winsock() {
  loadedWinsock ??= load(winsockSignatures, ["ws2_32.dll"]);
  return loadedWinsock;
}

function load<Wanted extends Signatures>(wanted: Wanted, names = candidates[process.platform]) {
  for (const name of names ?? []) {
    try {
      return loadFfi()?.dlopen(name, wanted).symbols ?? null;
    } catch {
      // This system does not have a library with that name, so try the next one.
    }
  }
  return null;
}

const execSignatures = {
  fcntl: { args: [i32, i32, i32], returns: i32 },
  getauxval: { args: ["u64"], returns: "cstring" },
  setenv: { args: [ptr, ptr, i32], returns: i32 },
  execv: { args: [ptr, ptr], returns: i32 },
} as const;

/**
 * Returns the functions needed to re-execute this program, or null on systems other than Linux.
 * These signatures would not work on macOS, which passes the variadic argument of `fcntl`
 * differently.
 */
export const linuxExec = (): ReturnType<typeof load<typeof execSignatures>> =>
  process.platform === "linux" ? load(execSignatures) : null;

const folderSignatures = { getdents64: { args: [i32, ptr, "u64"], returns: i32 } } as const;

let loadedFolders: ReturnType<typeof load<typeof folderSignatures>> | undefined;

/** Returns the function that reads a folder's entries, or null unless this is Bun on Linux. */
export function linuxFolders(): ReturnType<typeof load<typeof folderSignatures>> {
  if (loadedFolders === undefined)
    loadedFolders = process.platform === "linux" ? load(folderSignatures) : null;
  return loadedFolders;
}

const linuxSocketSignatures = {
  socket: { args: [i32, i32, i32], returns: i32 },
  connect: { args: [i32, ptr, u32], returns: i32 },
  close: { args: [i32], returns: i32 },
  __errno_location: { args: [], returns: ptr },
} as const;

/**
 * Linux constants, in order: AF_UNIX, `SOCK_DGRAM | SOCK_CLOEXEC`, and the errors ENOENT and
 * ECONNREFUSED.
 */
const linux = { unixFamily: 1, datagramType: 2 | 0x80000, unboundErrors: [2, 111] };

/**
 * Returns true if a process has bound the Unix stream socket at `path`, even if the socket's accept
 * queue is full. The check tries to connect a datagram socket to `path`. A "wrong socket type"
 * error then proves that a stream socket is bound to that path. The function works only with Bun on
 * Linux and returns null elsewhere.
 */
export function isUnixSocketBound(path: string): boolean | null {
  const ffi = process.platform === "linux" ? loadFfi() : null;
  const library = ffi === null ? null : load(linuxSocketSignatures);
  if (ffi === null || library === null) return null;
  const family = new Uint8Array(Uint16Array.of(linux.unixFamily).buffer);
  const address = Buffer.concat([family, Buffer.from(`${path}\0`)]);
  const errnoAddress = library.__errno_location()!;
  const descriptor = library.socket(linux.unixFamily, linux.datagramType, 0);
  if (descriptor < 0) return true;
  const status = library.connect(descriptor, address, address.length);
  const errno = ffi.read.i32(errnoAddress);
  library.close(descriptor);
  return status === 0 || !linux.unboundErrors.includes(errno);
}
