/**
 * An append-only byte buffer that keeps a few MiB in memory and spills to a temporary file beyond
 * that.
 */
import { randomUUID } from "node:crypto";
import { closeSync, existsSync, openSync, unlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { emptyBytes, freeBytes } from "../base/bytes.ts";
import { errorMessage, exitCodes, OperatorError } from "../base/error.ts";
import { readFully } from "../platform/file-io.ts";
import { measureFreeBytes } from "../platform/resources.ts";

/** Size of the in-memory buffer. A spool that stays within this size never creates a file. */
export const spoolBufferBytes = 4 << 20;
/** Once a spool has a file, its buffer only collects small appends, and shrinks to this size. */
const writeBufferBytes = 256 << 10;
const chunkBytes = 1 << 20;

export class Spool implements Disposable {
  #buffer: Uint8Array;
  #buffered = 0;
  #descriptor: number | null = null;
  #fileBytes = 0;

  constructor(bufferBytes = spoolBufferBytes) {
    this.#buffer = new Uint8Array(bufferBytes);
  }

  get bytes(): number {
    return this.#fileBytes + this.#buffered;
  }

  /**
   * Appends bytes. After a `TemporaryFileError`, the existing bytes can still be read, but nothing
   * more may be appended.
   */
  append(bytes: Uint8Array): void {
    if (this.#buffered + bytes.length > this.#buffer.length) {
      this.#write(this.#buffer.subarray(0, this.#buffered));
      this.#buffered = 0;
      if (this.#buffer.length > writeBufferBytes) {
        freeBytes(this.#buffer);
        this.#buffer = new Uint8Array(writeBufferBytes);
      }
    }
    if (bytes.length > this.#buffer.length) return this.#write(bytes);
    this.#buffer.set(bytes, this.#buffered);
    this.#buffered += bytes.length;
  }

  /** Yields the entire contents in order, as chunks that the caller may keep. */
  *chunks(): Generator<Uint8Array> {
    const read = this.reader(chunkBytes);
    for (let offset = 0; offset < this.#fileBytes; offset += chunkBytes)
      yield read(offset, Math.min(chunkBytes, this.#fileBytes - offset)).slice();
    yield this.#buffer.slice(0, this.#buffered);
  }

  /**
   * Returns a function that reads a byte range, fetching at least `aheadBytes` from the file at a
   * time. All bytes in the range must have been added by the same `append` call. The returned bytes
   * are valid only until the next read.
   */
  reader(aheadBytes: number): (offset: number, length: number) => Uint8Array {
    let memory = emptyBytes;
    let loaded = { from: 0, to: 0 };
    return (offset, length) => {
      const inBuffer = offset - this.#fileBytes;
      if (inBuffer >= 0) return this.#buffer.subarray(inBuffer, inBuffer + length);
      if (offset < loaded.from || offset + length > loaded.to) {
        const wanted = Math.max(length, aheadBytes);
        if (memory.length < wanted) memory = new Uint8Array(wanted);
        const count = this.readFromFile(memory.subarray(0, wanted), offset);
        if (count < length) throw new TruncatedFileError({ count, length });
        loaded = { from: offset, to: offset + count };
      }
      return memory.subarray(offset - loaded.from, offset - loaded.from + length);
    };
  }

  /**
   * Fills `target` with the bytes at `offset`, and returns their count. It does not read bytes that
   * are still in the buffer.
   */
  readFromFile(target: Uint8Array, offset: number): number {
    return withFileErrors(() => readFully(this.#descriptor!, target, offset));
  }

  [Symbol.dispose](): void {
    if (this.#descriptor !== null) closeSync(this.#descriptor);
    this.#descriptor = null;
  }

  #write(bytes: Uint8Array): void {
    withFileErrors(() => {
      this.#descriptor ??= openUnnamedFile();
      writeFileSync(this.#descriptor, bytes);
    });
    this.#fileBytes += bytes.length;
  }
}

/**
 * Returns the folder for temporary files. `/var/tmp` is preferred because `/tmp` is often backed by
 * memory.
 */
const temporaryFolder = (): string =>
  process.env["TMPDIR"] || (existsSync("/var/tmp") ? "/var/tmp" : tmpdir());

/** Returns the free space in the folder for temporary files, or Infinity if it is unknown. */
export const freeTemporaryBytes = (): number => measureFreeBytes(temporaryFolder());

/**
 * Creates a temporary file and unlinks it immediately, so that it disappears even if the process is
 * killed.
 */
function openUnnamedFile(): number {
  const path = join(temporaryFolder(), `rusty-boat-${randomUUID()}`);
  const descriptor = openSync(path, "wx+", 0o600);
  unlinkSync(path);
  return descriptor;
}

export class TemporaryFileError extends OperatorError {}

/** Thrown if a temporary file has lost bytes. Reading it again will not help. */
export class TruncatedFileError extends OperatorError {
  constructor({ count, length }: Record<"count" | "length", number>) {
    super({
      code: "temporary-file-failed",
      message: `a temporary file in ${temporaryFolder()} has lost data`,
      reason: `only ${count} of ${length} bytes could be read back`,
      suggestions: ["check that folder's file system, or set TMPDIR to another folder"],
      exitCode: exitCodes.environment,
    });
  }
}

function withFileErrors<T>(work: () => T): T {
  try {
    return work();
  } catch (error) {
    throw new TemporaryFileError({
      code: "temporary-file-failed",
      message: `cannot use a temporary file in ${temporaryFolder()}`,
      reason: errorMessage(error),
      suggestions: ["set TMPDIR to a folder with enough space for all keys and values"],
      exitCode: exitCodes.environment,
    });
  }
}
