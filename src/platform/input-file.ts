/**
 * Reads files named by flags and options, such as secrets and certificates.
 *
 * These files are read several times: for validation, to pick up changes, and by child processes
 * and threads. But a pipe can be read only once, and a path such as /dev/stdin or /dev/fd/63 refers
 * to something different in each process. This module therefore keeps the contents of such inputs
 * in memory and passes them on to children.
 */
import { closeSync, openSync, readFileSync, readSync, statSync } from "node:fs";
import { resolve } from "node:path";
import { errorCode } from "../base/error.ts";

type KeptInput = {
  /**
   * The pipe's inode, which identifies it even if its descriptor number is reused. Null if the
   * input was received from the parent.
   */
  readonly inode: number | null;
  readonly bytes: Uint8Array;
  /**
   * True if the input's contents cannot change. False if, on Linux, the path is a descriptor (such
   * as /dev/fd/9) that refers to a regular file. In that case, the file is reread on every use, and
   * `bytes` is kept only to be passed to child processes.
   */
  readonly isFinal: boolean;
};

/** The in-memory inputs in a JSON-serializable form, for passing to a child process or thread. */
export type KeptInputs = readonly {
  readonly path: string;
  readonly base64: string;
  readonly isFinal: boolean;
}[];

const pipeBytesMax = 16 << 20;
const emptyPipePauseMs = 5;

/**
 * Each bundle of the CommonJS package contains its own copy of this module. The map of kept inputs
 * is stored in a global so that all copies share the same map.
 */
const shared = globalThis as Record<symbol, Map<string, KeptInput> | undefined>;
const keptKey = Symbol.for("rusty-boat.kept-inputs");
shared[keptKey] ??= new Map();
const kept = shared[keptKey];

function descriptorOf(path: string): number | null {
  if (path === "/dev/stdin") return 0;
  const number = /^\/(?:dev|proc\/self)\/fd\/(\d+)$/.exec(path)?.[1];
  return number === undefined ? null : Number(number);
}

const exportedPrefix = "pipe:";

/**
 * Returns a name for the input file that can be stored or sent to other processes. An ordinary path
 * is returned unchanged. A descriptor path such as /dev/fd/9 gets the prefix `pipe:`, and only this
 * process and its children can resolve the resulting name.
 */
export function exportedName(path: string): string {
  if (descriptorOf(path) === null) return path;
  readInputFile(path);
  return exportedPrefix + path;
}

export const isExportedPipe = (name: string): boolean => name.startsWith(`${exportedPrefix}/`);

const pathOf = (name: string): string =>
  isExportedPipe(name) ? name.slice(exportedPrefix.length) : resolve(name);

/**
 * Returns true if `name` refers to a pipe of an unrelated process, which this process cannot read.
 * Such names come from `exportedName`.
 */
export const isForeignPipe = (name: string): boolean =>
  isExportedPipe(name) && !kept.has(pathOf(name));

/** Returns true if the input has been read and its contents can no longer change. */
export const isFinalInput = (name: string): boolean => finalBytesOf(pathOf(name)) !== null;

/**
 * Returns true if the input comes from a pipe or a descriptor. Such an input cannot be updated by
 * replacing a file.
 */
export const isPipedInput = (name: string): boolean =>
  isFinalInput(name) || descriptorOf(pathOf(name)) !== null;

function finalBytesOf(path: string): Uint8Array | null {
  const input = kept.get(path);
  if (input?.isFinal !== true) return null;
  // Treat the cached contents as valid even if the path no longer exists. Named pipes are often
  // deleted after use.
  const inode = input.inode === null ? null : statSync(path, { throwIfNoEntry: false })?.ino;
  return (inode ?? input.inode) === input.inode ? input.bytes : null;
}

/**
 * Returns the size and mode of an input file, or null if the file's permissions do not need to be
 * checked. No check is needed for an input that is already in memory or has no name in the file
 * system.
 */
export function statInputFile(
  name: string,
): { readonly size: number; readonly mode: number } | null {
  const path = pathOf(name);
  if (finalBytesOf(path) !== null) return null;
  const stats = statSync(path);
  return descriptorOf(path) === null || (stats.isFile() && stats.nlink > 0) ? stats : null;
}

export function readInputFile(name: string): Uint8Array {
  const path = pathOf(name);
  const final = finalBytesOf(path);
  if (final !== null) return final;
  const stats = statSync(path);
  const descriptor = descriptorOf(path);
  if (stats.isFile() && descriptor === null) {
    kept.delete(path);
    return readFileSync(path);
  }
  const bytes = stats.isFile() ? readFileSync(path) : readPipe(descriptor ?? path);
  // On Linux, opening a path such as /dev/fd/9 reopens the underlying file. On other systems, the
  // new descriptor shares its read position with the original descriptor, so the file can be read
  // only once.
  const isFinal = !stats.isFile() || process.platform !== "linux";
  kept.set(path, { inode: stats.ino, bytes, isFinal });
  return bytes;
}

/**
 * Reads a pipe to the end, given the pipe's descriptor or path.
 *
 * A descriptor is read directly, because reopening it through a path such as /dev/fd/9 can fail.
 * For example, reopening fails for the sockets that Node.js passes to child processes. Reopening
 * also fails for another user's pipe, as in a container.
 */
export function readPipe(source: number | string): Uint8Array {
  const descriptor = typeof source === "number" ? source : openSync(source, "r");
  try {
    const chunks: Uint8Array[] = [];
    for (let size = 0; size <= pipeBytesMax;) {
      const chunk = readChunk(descriptor);
      if (chunk.length === 0) return Buffer.concat(chunks);
      chunks.push(chunk);
      size += chunk.length;
    }
    throw new Error(`it is larger than ${pipeBytesMax >> 20} MiB`);
  } finally {
    if (descriptor !== source) closeSync(descriptor);
  }
}

function readChunk(descriptor: number): Uint8Array {
  const buffer = new Uint8Array(16 << 10);
  for (;;) {
    try {
      return buffer.slice(0, readSync(descriptor, buffer));
    } catch (error) {
      // An inherited descriptor may be non-blocking, so wait and retry on EAGAIN.
      if (errorCode(error) !== "EAGAIN") throw error;
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, emptyPipePauseMs);
    }
  }
}

/**
 * Streams a large input that only needs to be read once. If `path` refers to a pipe's file
 * descriptor, the descriptor is read directly. `readPipe` explains why.
 */
export function streamInputFile(path: string): AsyncIterable<Uint8Array> {
  const descriptor = descriptorOf(resolve(path));
  const isPipe =
    descriptor !== null && statSync(path, { throwIfNoEntry: false })?.isFile() === false;
  return (isPipe ? Bun.file(descriptor) : Bun.file(path)).stream();
}

/**
 * Returns the in-memory input files so that they can be passed to a child process or thread. A
 * child process always uses these copies and never rereads an input. A thread shares our file
 * descriptors, so it can still reread an input whose descriptor refers to a regular file.
 */
export const exportKeptInputs = (receiver: "process" | "thread"): KeptInputs =>
  Array.from(kept, ([path, { bytes, isFinal }]) => ({
    path,
    base64: bytes.toBase64(),
    isFinal: isFinal || receiver === "process",
  }));

export function importKeptInputs(inputs: KeptInputs): void {
  for (const { path, base64, isFinal } of inputs)
    kept.set(path, { inode: null, bytes: Uint8Array.fromBase64(base64), isFinal });
}
