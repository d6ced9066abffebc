/**
 * Keeps files open so that they stay readable after a running node or backup has deleted them. Only
 * files that never change can be pinned: closed segments, snapshots and backup files.
 */
import { type OpenFile, openFile } from "../../../platform/disk.ts";
import { DiskError } from "../../../storage/disk.ts";
import type { ByteSource } from "../../../storage/record-reader.ts";

/**
 * A log can have more segments than a process may keep open. At most `pinnedMax` files are pinned,
 * and fewer if that would leave the process without `spareCount` descriptors for other purposes.
 */
const limits = { pinnedMax: 4096, spareCount: 64 } as const;

export class PinnedFiles {
  readonly #files = new Map<string, OpenFile>();

  /**
   * Pins the files in order, up to the first one that cannot be opened. Returns false if that file
   * does not exist. Any other error is reported when the file is read.
   */
  pin(paths: readonly string[]): boolean {
    const added = paths.slice(0, limits.pinnedMax).filter((path) => !this.#files.has(path));
    const spares: OpenFile[] = [];
    try {
      for (const path of added) {
        while (spares.length < limits.spareCount) spares.push(openFile(path));
        this.#files.set(path, openFile(path));
      }
      return true;
    } catch (error) {
      if (!(error instanceof DiskError)) throw error;
      return error.code !== "missing";
    } finally {
      for (const spare of spares) spare.close();
    }
  }

  has(path: string): boolean {
    return this.#files.has(path);
  }

  get paths(): readonly string[] {
    return [...this.#files.keys()];
  }

  /** Returns a file's contents. A file that is not pinned is reopened for every read. */
  source(path: string): ByteSource {
    return (
      this.#files.get(path)?.source() ?? {
        size: withOpenFile(path, ({ size }) => size),
        read: (offset, length) => withOpenFile(path, ({ read }) => read(offset, length)),
      }
    );
  }

  /** Closes all files, which frees the space of those that were deleted. */
  close(): void {
    for (const file of this.#files.values()) file.close();
    this.#files.clear();
  }

  [Symbol.dispose](): void {
    this.close();
  }
}

export function withOpenFile<T>(path: string, use: (source: ByteSource) => T): T {
  const file = openFile(path);
  try {
    return use(file.source());
  } finally {
    file.close();
  }
}
