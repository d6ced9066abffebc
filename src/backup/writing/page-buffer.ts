/**
 * Holds pages of changes from the time they are fetched until they are merged into a large file.
 * Most of them wait in temporary files, so a slow or unreachable target costs little memory.
 */
import { emptyBytes, freeBytes } from "../../base/bytes.ts";
import { freeTemporaryBytes, Spool, TemporaryFileError, TruncatedFileError } from "../spool.ts";

export const pageBufferLimits = {
  /** Pages stay in memory up to this total size, so a backup with few changes needs no file. */
  memoryBytes: 512 << 10,
  /** A temporary file is closed once all its pages are released, so it must not grow forever. */
  fileBytes: 8 << 20,
  /** The share of the temporary folder's available space that the files may take. */
  folderShare: 3 / 4,
} as const;

export type HeldPage = {
  readonly length: number;
  /** Returns the page's bytes, which are valid only until the next call on any page. */
  read(): Uint8Array;
  /** Frees the page. Call this method once, and do not read the page afterwards. */
  release(): void;
};

type FilePlace = { readonly file: Spool; readonly offset: number };

type Page = { readonly length: number; place: Uint8Array | FilePlace };

export class PageBuffer implements Disposable {
  /** While this is false, new pages stay in memory. */
  mayUseFiles = true;
  #memoryBytes = 0;
  /** The temporary files, each with its pages that have not been released. */
  readonly #files = new Map<Spool, Set<Page>>();
  /** The file to which new pages are appended. */
  #current: Spool | null = null;
  #scratch = emptyBytes;

  /** The size of the pages that are in memory. The caller must limit it. */
  get memoryBytes(): number {
    return this.#memoryBytes;
  }

  /** Takes ownership of `bytes`. If no temporary file can be written, they stay in memory. */
  hold(bytes: Uint8Array): HeldPage {
    const { length } = bytes;
    const page: Page = { length, place: bytes };
    this.#memoryBytes += length;
    if (this.#memoryBytes > pageBufferLimits.memoryBytes && this.#hasFileSpace(length))
      this.#tryMoveToFile(page);
    return { length, read: () => this.#read(page), release: () => this.#release(page) };
  }

  /** Moves all pages into memory, which closes the temporary files. */
  moveToMemory(): void {
    for (const pages of this.#files.values()) {
      for (const page of pages) {
        const bytes = this.#read(page).slice();
        this.#release(page);
        page.place = bytes;
        this.#memoryBytes += page.length;
      }
    }
  }

  #hasFileSpace(length: number): boolean {
    if (!this.mayUseFiles) return false;
    const used = [...this.#files.keys()].reduce((sum, { bytes }) => sum + bytes, 0);
    return used + length <= pageBufferLimits.folderShare * (used + freeTemporaryBytes());
  }

  #tryMoveToFile(page: Page): void {
    const file = this.#current ?? new Spool(0);
    const offset = file.bytes;
    this.#current = null;
    this.#files.set(file, (this.#files.get(file) ?? new Set<Page>()).add(page));
    try {
      file.append(this.#read(page));
    } catch (error) {
      if (!(error instanceof TemporaryFileError)) throw error;
      return this.#removeFrom(file, page);
    }
    if (file.bytes < pageBufferLimits.fileBytes) this.#current = file;
    this.#release(page);
    page.place = { file, offset };
  }

  #read({ length, place }: Page): Uint8Array {
    if (!("file" in place)) return place;
    if (this.#scratch.length < length) {
      freeBytes(this.#scratch);
      this.#scratch = new Uint8Array(length);
    }
    const bytes = this.#scratch.subarray(0, length);
    const count = place.file.readFromFile(bytes, place.offset);
    // Otherwise, the remains of another page would enter the backup with a valid checksum.
    if (count !== length) throw new TruncatedFileError({ count, length });
    return bytes;
  }

  /** Frees the page's current place. */
  #release(page: Page): void {
    const { length, place } = page;
    if ("file" in place) return this.#removeFrom(place.file, page);
    this.#memoryBytes -= length;
    freeBytes(place);
  }

  #removeFrom(file: Spool, page: Page): void {
    const pages = this.#files.get(file);
    pages?.delete(page);
    if (pages?.size !== 0) return;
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
