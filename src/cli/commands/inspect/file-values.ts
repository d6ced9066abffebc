/**
 * `inspect` replays log entries into a store. This module keeps that store's values on disk, so
 * that memory use depends only on the keys.
 *
 * Before applying a chunk of data to the store, the caller reports the chunk's file position with
 * `setOrigin`. For a value within the chunk, the store then keeps only a file position. The value
 * is read back from the file when needed.
 */
import type { ByteRange } from "../../../base/bytes.ts";
import type { ByteSource } from "../../../storage/record-reader.ts";
import type { ExternalValues } from "../../../store/keys/version-layout.ts";

/**
 * A chunk of bytes read from a file. `handle` is the offset of the chunk's first byte, counted as
 * if all registered files were concatenated.
 */
type Origin = { readonly bytes: Uint8Array; readonly handle: number };

/**
 * A registered byte source, such as a file. A handle is a byte offset into all registered sources,
 * as if they were concatenated. `begin` is the handle of this source's first byte.
 */
type PlacedSource = { readonly source: ByteSource; readonly begin: number };

export class FileValues implements ExternalValues {
  readonly bytesMin = 64;
  /**
   * The total size of the values that were not found in a file and had to be copied into memory.
   * Used by tests.
   */
  copiedBytes = 0;
  readonly #sources: PlacedSource[] = [];
  #applied: Origin | null = null;
  /**
   * The most recently read value and its file position. If an update reads a value and writes the
   * same bytes back, `add` reuses this position instead of copying the value into memory.
   */
  #lastRead: Origin | null = null;

  /**
   * Records that the chunk `bytes` is located at `offset` in `source`. If a value within this chunk
   * is later passed to `add`, `add` stores the value's file position instead of a copy.
   */
  setOrigin(source: ByteSource, offset: number, bytes: Uint8Array): void {
    this.#applied = { bytes, handle: this.#place(source) + offset };
  }

  add({ bytes, from, to }: ByteRange): number {
    const value = bytes.subarray(from, to);
    const handle = findIn(this.#applied, value) ?? findIn(this.#lastRead, value);
    if (handle !== null) return handle;
    const copy = value.slice();
    this.copiedBytes += copy.length;
    return this.#place({ size: copy.length, read: () => copy.slice() });
  }

  read(handle: number, length: number): Uint8Array {
    const { source, begin } = this.#sources.findLast((placed) => placed.begin <= handle)!;
    this.#lastRead = { bytes: source.read(handle - begin, length), handle };
    return this.#lastRead.bytes;
  }

  /**
   * Registers a source and returns the handle of the source's first byte. If consecutive calls pass
   * the same source, only the first call registers it.
   */
  #place(source: ByteSource): number {
    const last = this.#sources.at(-1);
    if (last?.source === source) return last.begin;
    const begin = last === undefined ? 0 : last.begin + last.source.size;
    this.#sources.push({ source, begin });
    return begin;
  }
}

function findIn(origin: Origin | null, value: Uint8Array): number | null {
  if (origin === null) return null;
  const { buffer, byteOffset, length } = origin.bytes;
  const viewAt = value.byteOffset - byteOffset;
  const isView = value.buffer === buffer && viewAt >= 0 && viewAt + value.length <= length;
  const at = isView ? viewAt : Buffer.from(buffer, byteOffset, length).indexOf(value);
  return at < 0 ? null : origin.handle + at;
}
