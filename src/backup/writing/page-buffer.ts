/**
 * Holds pages of changes from the time they are fetched until they are merged into a large file.
 * Most of them wait in temporary files, so a slow or unreachable target costs no memory.
 */
import { emptyBytes, freeBytes } from "../../base/bytes.ts";
import { Spool, TemporaryFileError } from "../spool.ts";

export const pageBufferLimits = {
  /** Pages stay in memory up to this total size, so a backup with few changes needs no file. */
  memoryBytes: 512 << 10,
  /** A temporary file is closed once all its pages are released, so it must not grow forever. */
  fileBytes: 8 << 20,
} as const;

export type HeldPage = {
  readonly length: number;
  /** Returns the page's bytes, which are valid only until the next call on any page. */
  read(): Uint8Array;
  /** Frees the page. Call this method once, and do not read the page afterwards. */
  release(): void;
};

export class PageBuffer implements Disposable {
  #memoryBytes = 0;
  /** The temporary files, each with the number of its pages that have not been released. */
  readonly #files = new Map<Spool, number>();
  /** The file to which new pages are appended. */
  #current: Spool | null = null;
  #scratch = emptyBytes;

  /** Takes ownership of `bytes`. If no temporary file can be written, they stay in memory. */
  hold(bytes: Uint8Array): HeldPage {
    if (this.#memoryBytes + bytes.length <= pageBufferLimits.memoryBytes)
      return this.#holdInMemory(bytes);
    try {
      return this.#holdInFile(bytes);
    } catch (error) {
      if (!(error instanceof TemporaryFileError)) throw error;
      return this.#holdInMemory(bytes);
    }
  }

  #holdInMemory(bytes: Uint8Array): HeldPage {
    const { length } = bytes;
    this.#memoryBytes += length;
    const release = (): void => {
      this.#memoryBytes -= length;
      freeBytes(bytes);
    };
    return { length, read: () => bytes, release };
  }

  #holdInFile(bytes: Uint8Array): HeldPage {
    const file = this.#current ?? new Spool(0);
    const { length } = bytes;
    const offset = file.bytes;
    this.#current = null;
    this.#files.set(file, (this.#files.get(file) ?? 0) + 1);
    try {
      file.append(bytes);
    } catch (error) {
      this.#releaseFrom(file);
      throw error;
    }
    if (file.bytes < pageBufferLimits.fileBytes) this.#current = file;
    freeBytes(bytes);
    return this.#pageIn(file, offset, length);
  }

  #pageIn(file: Spool, offset: number, length: number): HeldPage {
    const read = (): Uint8Array => {
      if (this.#scratch.length < length) {
        freeBytes(this.#scratch);
        this.#scratch = new Uint8Array(length);
      }
      const bytes = this.#scratch.subarray(0, length);
      file.readFromFile(bytes, offset);
      return bytes;
    };
    return { length, read, release: () => this.#releaseFrom(file) };
  }

  #releaseFrom(file: Spool): void {
    const pages = (this.#files.get(file) ?? 0) - 1;
    if (pages > 0) return void this.#files.set(file, pages);
    this.#files.delete(file);
    if (this.#current === file) this.#current = null;
    file[Symbol.dispose]();
  }

  /** Closes the temporary files. */
  [Symbol.dispose](): void {
    for (const file of this.#files.keys()) file[Symbol.dispose]();
    this.#files.clear();
    this.#current = null;
  }
}
