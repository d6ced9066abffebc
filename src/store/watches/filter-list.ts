/**
 * Decodes the `watch-filters` message (`watchFiltersSchema`) without allocating objects for each
 * filter. The generic decoder keeps four objects per filter, so a client that sends 100,000 filters
 * would cost the node tens of MiB at once.
 */
import { toBinaryString } from "../../base/bytes.ts";
import { storeLimits } from "../../operations/command.ts";
import type { KeyFilter } from "../../operations/key-filter.ts";
import { type WatchRequest, watchRequestSchema } from "../../operations/watch-messages.ts";
import { unpacker } from "../../protocol/messagepack.ts";

/** One watcher's filters, stored compactly in a few typed arrays. */
export class FilterList {
  /** The keys and prefixes of all filters, concatenated. */
  readonly keys: Uint8Array;
  /** The start offset of each key in `keys`, followed by the end offset of the last key. */
  readonly offsets: Uint32Array;
  readonly isExact: Uint8Array;

  constructor({ length, bytes }: { readonly length: number; readonly bytes: number }) {
    this.keys = new Uint8Array(bytes);
    this.offsets = new Uint32Array(length + 1);
    this.isExact = new Uint8Array(length);
  }

  get length(): number {
    return this.isExact.length;
  }

  get bytes(): number {
    return this.keys.length;
  }

  *[Symbol.iterator](): Iterator<KeyFilter> {
    for (let at = 0; at < this.length; at++) {
      const prefix = toBinaryString(this.keys, this.offsets[at], this.offsets[at + 1]);
      yield { prefix, isExact: this.isExact[at] === 1 };
    }
  }
}

/**
 * Decodes a `watch-filters` message, or returns null if it is malformed. The result does not share
 * memory with `body`.
 */
export function decodeWatchFilters(
  body: Uint8Array,
): { readonly request: WatchRequest; readonly filters: FilterList } | null {
  if (unpacker.begin(body) !== 2) return null;
  const request = watchRequestSchema.fromField(unpacker.value());
  const length = unpacker.arrayLength();
  if (request === undefined || length === null) return null;
  const first = unpacker.offset();
  let bytes = 0;
  const isValid = readFilters(length, (_, from, to) => {
    bytes += to - from;
  });
  if (!isValid || !unpacker.isAtEnd()) return null;

  const filters = new FilterList({ length, bytes });
  const source = unpacker.bytes();
  let end = 0;
  unpacker.seek(first);
  readFilters(length, (at, from, to, isExact) => {
    for (let byte = from; byte < to; byte++) filters.keys[end++] = source[byte]!;
    filters.offsets[at + 1] = end;
    filters.isExact[at] = Number(isExact);
  });
  return { request, filters };
}

/**
 * Calls `onFilter` with the byte range of each filter's key in the message. Returns false if a
 * filter is malformed.
 */
function readFilters(
  length: number,
  onFilter: (at: number, from: number, to: number, isExact: boolean) => void,
): boolean {
  for (let at = 0; at < length; at++) {
    const from = unpacker.arrayLength() === 2 ? unpacker.skipBinary() : null;
    const to = unpacker.offset();
    const isExact = unpacker.boolean();
    if (from === null || to - from > storeLimits.keyBytesMax || isExact === null) return false;
    onFilter(at, from, to, isExact);
  }
  return true;
}
