/**
 * Flushes the drive's write cache on macOS, where fsync leaves data in that cache. The flush uses
 * `fcntl(F_FULLFSYNC)` and takes tens of milliseconds. Bun cannot make this call in its thread
 * pool, so asynchronous flushes run in a worker thread.
 */
import { getSystemErrorName } from "node:util";
import { must } from "../base/assert.ts";
import { type Ffi, loadFfi } from "./bun-modules.ts";

export type DriveFlush = {
  /** Flushes synchronously. Throws a system error on failure. */
  now(descriptor: number): void;
  /**
   * Flushes in the background, then calls `onDone` with a system error, or with null on success.
   * The descriptor must stay open until then.
   */
  start(descriptor: number, onDone: (error: unknown) => void): void;
};

/**
 * Describes the native flush call. It specifies the C library to load, the library function that
 * locates `errno`, and the `fcntl` command number.
 */
export type FlushCall = {
  readonly library: string;
  readonly errnoFunction: string;
  readonly command: number;
};

const darwinCall: FlushCall = {
  library: "libSystem.B.dylib",
  errnoFunction: "__error",
  command: 51,
};

/**
 * Error codes that mean the file system does not support flushing the drive's cache, as on a
 * network share. We ignore these errors, because fsync is the best that such a file system offers.
 */
const unsupportedCodes = ["ENOTSUP", "EINVAL", "ENOTTY"];

/**
 * Returns a function that flushes a descriptor. That function returns `errno` on failure and 0 on
 * success.
 *
 * `openCall` is sent to the worker thread as source text, so it must not refer to anything outside
 * its own body.
 */
function openCall(
  ffi: Ffi,
  { library, errnoFunction, command }: FlushCall,
): (descriptor: number) => number {
  const { fcntl } = ffi.dlopen(library, {
    fcntl: { args: ["i32", "i32"], returns: "i32" },
  }).symbols;
  const { symbols } = ffi.dlopen(library, { [errnoFunction]: { args: [], returns: "ptr" } });
  const errnoAddress = symbols[errnoFunction]!()!;
  const interrupted = 4;
  return (descriptor) => {
    for (;;) {
      if (fcntl(descriptor, command) !== -1) return 0;
      const errno = ffi.read.i32(errnoAddress);
      if (errno !== interrupted) return errno;
    }
  };
}

function toError(errno: number): Error | null {
  const code = errno === 0 ? null : getSystemErrorName(-errno);
  if (code === null || unsupportedCodes.includes(code)) return null;
  return Object.assign(new Error(`${code}: cannot flush the drive's cache`), { code });
}

export class FcntlFlush implements DriveFlush {
  readonly #call: FlushCall;
  #flush: ((descriptor: number) => number) | null = null;
  #worker: Worker | null = null;
  /** Callbacks of the pending flushes, in the order in which the worker will reply. */
  readonly #waiting: ((error: unknown) => void)[] = [];

  constructor(call: FlushCall) {
    this.#call = call;
  }

  now(descriptor: number): void {
    this.#flush ??= openCall(must(loadFfi(), "this is Bun"), this.#call);
    const error = toError(this.#flush(descriptor));
    if (error !== null) throw error;
  }

  start(descriptor: number, onDone: (error: unknown) => void): void {
    this.#worker ??= this.#startWorker();
    this.#waiting.push(onDone);
    this.#worker.ref();
    this.#worker.postMessage(descriptor);
  }

  #startWorker(): Worker {
    const source = `import * as ffi from "bun:ffi";
      const flush = (${openCall})(ffi, ${JSON.stringify(this.#call)});
      self.onmessage = ({ data }) => postMessage(flush(data));`;
    const worker = new Worker(URL.createObjectURL(new Blob([source])));
    worker.onmessage = ({ data }: MessageEvent<number>) => {
      const onDone = this.#waiting.shift();
      if (this.#waiting.length === 0) worker.unref();
      onDone?.(toError(data));
    };
    worker.onerror = ({ message }) => {
      this.#worker = null;
      const error = Object.assign(new Error(message), { code: "EIO" });
      for (const onDone of this.#waiting.splice(0)) onDone(error);
    };
    return worker;
  }
}

/**
 * This platform's way to flush the drive's write cache, or null if fsync already flushes it.
 * Node.js's fsync flushes the cache even on macOS.
 */
export const systemDriveFlush: DriveFlush | null =
  process.platform === "darwin" && loadFfi() !== null ? new FcntlFlush(darwinCall) : null;
