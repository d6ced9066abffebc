/**
 * Lets a store leave its values in the files that `inspect` reads, so that memory use depends only on the keys. The reader
 * says where in a file the bytes are that it applies next; a value that is found in them is read again when it is needed.
 */
import type { ByteRange } from "../../../base/bytes.ts";
import type { ByteSource } from "../../../storage/record-reader.ts";
import type { ExternalValues } from "../../../store/keys/version-layout.ts";

/** Bytes, and the handle of the first one. */
type Origin = { readonly bytes: Uint8Array; readonly handle: number };

/** A handle is a position in the concatenation of all sources. */
type PlacedSource = { readonly source: ByteSource; readonly begin: number };

export class FileValues implements ExternalValues {
  readonly bytesMin = 64;
  /** For tests: the size of the values that were not found in a file. */
  copiedBytes = 0;
  readonly #sources: PlacedSource[] = [];
  #applied: Origin | null = null;
  /** An update can keep the value that it has read. */
  #lastRead: Origin | null = null;

  /** The next values are probably parts of `bytes`, which the source contains at this offset. */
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

  /** Returns the handle of the first byte of the source. */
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
