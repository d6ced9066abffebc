/**
 * Reads the files that flags and options name, such as secrets and certificates. They are read
 * several times: to validate them, to follow their changes, and by child processes and threads.
 * A pipe can be read only once, and a path such as /dev/stdin or /dev/fd/63 means something else in
 * each process. So this module keeps the contents of these inputs in memory, and hands them on.
 */
import { closeSync, openSync, readFileSync, readSync, statSync } from "node:fs";
import { resolve } from "node:path";
import { errorCode } from "../base/error.ts";

type KeptInput = {
  /** Identifies the pipe, because descriptor numbers are reused. null: read by the parent process. */
  readonly inode: number | null;
  readonly bytes: Uint8Array;
  /** False for a regular file behind a descriptor, which is kept only for child processes. */
  readonly isFinal: boolean;
};

/** What a child process or a thread gets. It can be sent as JSON. */
export type KeptInputs = readonly {
  readonly path: string;
  readonly base64: string;
  readonly isFinal: boolean;
}[];

const pipeBytesMax = 16 << 20;
const emptyPipePauseMs = 5;

/** The bundles of the CommonJS package each have a copy of this module, and must share the map. */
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
 * The name under which an input may be stored or sent to other processes. If the path refers to a
 * descriptor, the name works only in this process and its children, and not as a path.
 */
export function exportedName(path: string): string {
  if (descriptorOf(path) === null) return path;
  readInputFile(path);
  return exportedPrefix + path;
}

export const isExportedPipe = (name: string): boolean => name.startsWith(`${exportedPrefix}/`);

const pathOf = (name: string): string =>
  isExportedPipe(name) ? name.slice(exportedPrefix.length) : resolve(name);

/** Whether the name is from `exportedName` in an unrelated process. */
export const isForeignPipe = (name: string): boolean =>
  isExportedPipe(name) && !kept.has(pathOf(name));

/** Whether the input has been read, and cannot change any more. */
export const isFinalInput = (name: string): boolean => finalBytesOf(pathOf(name)) !== null;

/** Whether the input has been read from a pipe or a descriptor, so no file can replace it. */
export const isPipedInput = (name: string): boolean =>
  isFinalInput(name) || descriptorOf(pathOf(name)) !== null;

function finalBytesOf(path: string): Uint8Array | null {
  const input = kept.get(path);
  if (input?.isFinal !== true) return null;
  // A named pipe is often deleted after its use.
  const inode = input.inode === null ? null : statSync(path, { throwIfNoEntry: false })?.ino;
  return (inode ?? input.inode) === input.inode ? input.bytes : null;
}

/** null if the permissions do not matter, because the input has been read or has no name. */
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
  // Only Linux opens the file behind a descriptor anew. Other systems share its position.
  const isFinal = !stats.isFile() || process.platform !== "linux";
  kept.set(path, { inode: stats.ino, bytes, isFinal });
  return bytes;
}

/**
 * A descriptor is read directly. Its path cannot be opened if it is a socket, as Node.js passes to
 * child processes, or a pipe of another user, as in a container.
 */
export function readPipe(source: number | string): Uint8Array {
  const descriptor = typeof source === "number" ? source : openSync(source, "r");
  try {
    const chunks: Uint8Array[] = [];
    for (let size = 0; size <= pipeBytesMax; ) {
      const chunk = readChunk(descriptor);
      if (chunk.length === 0) return Buffer.concat(chunks);
      chunks.push(chunk);
      size += chunk.length;
    }
    throw new Error(`it has more than ${pipeBytesMax >> 20} MiB`);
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
      // An inherited descriptor can be non-blocking.
      if (errorCode(error) !== "EAGAIN") throw error;
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, emptyPipePauseMs);
    }
  }
}

/** For large inputs that are read once. See `readPipe` for why a descriptor is not opened again. */
export function streamInputFile(path: string): AsyncIterable<Uint8Array> {
  const descriptor = descriptorOf(resolve(path));
  const isPipe =
    descriptor !== null && statSync(path, { throwIfNoEntry: false })?.isFile() === false;
  return (isPipe ? Bun.file(descriptor) : Bun.file(path)).stream();
}

/** A thread shares the descriptors of its process, so it can follow a regular file behind one. */
export const exportKeptInputs = (receiver: "process" | "thread"): KeptInputs =>
  Array.from(kept, ([path, { bytes, isFinal }]) => ({
    path,
    base64: Buffer.from(bytes).toString("base64"),
    isFinal: isFinal || receiver === "process",
  }));

export function importKeptInputs(inputs: KeptInputs): void {
  for (const { path, base64, isFinal } of inputs)
    kept.set(path, { inode: null, bytes: Buffer.from(base64, "base64"), isFinal });
}
