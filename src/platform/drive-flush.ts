/**
 * On macOS, fsync leaves the data in the cache of the drive. `fcntl(F_FULLFSYNC)` flushes it, which takes tens of
 * milliseconds. Bun has no such call for its thread pool, so a worker thread makes it.
 */
import { getSystemErrorName } from "node:util";
import { must } from "../base/assert.ts";
import { type Ffi, loadFfi } from "./bun-modules.ts";

export type DriveFlush = {
  /** Throws a system error. */
  now(descriptor: number): void;
  /** Calls `onDone` with a system error, or null. The descriptor must stay open until then. */
  start(descriptor: number, onDone: (error: unknown) => void): void;
};

/** The C library, its function that returns the address of `errno`, and the command of `fcntl`. */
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

/** A file system without the command, such as a network share, can do no more than fsync. */
const unsupportedCodes = ["ENOTSUP", "EINVAL", "ENOTTY"];

/**
 * Returns a function that makes the call and returns `errno`, or 0. The worker gets this function as text, so it must
 * not refer to anything outside.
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
  return Object.assign(new Error(`${code}: cannot flush the cache of the drive`), { code });
}

export class FcntlFlush implements DriveFlush {
  readonly #call: FlushCall;
  #flush: ((descriptor: number) => number) | null = null;
  #worker: Worker | null = null;
  /** In the order in which the worker answers. */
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

/** null: fsync flushes the drive itself. That of Node.js does so on macOS too. */
export const systemDriveFlush: DriveFlush | null =
  process.platform === "darwin" && loadFfi() !== null ? new FcntlFlush(darwinCall) : null;
