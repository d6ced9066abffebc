/**
 * Compact storage for old log entries, which have been applied and are rarely read.
 *
 * The log retains hundreds of thousands of entries for lagging followers. If these entries were
 * kept as objects, they would use three times as much memory, and the garbage collector would scan
 * them over and over. Instead, each block stores the bodies of all its entries in one byte array,
 * plus two 32-bit numbers per entry. Reading an entry creates a new object that is equal to the
 * original.
 */
import { assert, must } from "../base/assert.ts";
import { addMs, type LogIndex, type Millis, type Term } from "../base/ids.ts";
import type { Entry } from "./types.ts";

/**
 * An entry's body is copied into a block's byte array only if it is at most this many bytes. Larger
 * entries stay unpacked.
 */
const packableBodyBytesMax = 4096;
/**
 * The size of a block's body array is rounded up to a multiple of this value, so that the array is
 * more likely to be reusable after the block is dropped.
 */
const bodyBufferAlignment = 1024;

type Block = {
  /** Term and cluster time of the block's first entry. */
  readonly term: Term;
  readonly time: Millis;
  /** Each entry's timestamp, as an offset in milliseconds from `time`. */
  readonly delays: Uint32Array;
  /** End offset of each body in `bodies`. */
  readonly ends: Uint32Array;
  readonly bodies: Uint8Array;
  /** Entries that cannot be packed (see `isPackable`), keyed by their position in the block. */
  readonly unpacked: Map<number, Entry>;
};

export class PackedEntries {
  readonly entriesPerBlock: number;
  readonly #blocks: Block[] = [];
  /**
   * The most recently dropped blocks. New blocks reuse their arrays, because allocating fresh
   * arrays would trigger full garbage collections.
   */
  #spareBlocks: Block[] = [];
  /** Number of entries that have been dropped from the first block. */
  #droppedCount = 0;

  constructor(entriesPerBlock: number) {
    this.entriesPerBlock = entriesPerBlock;
  }

  get count(): number {
    return this.#blocks.length * this.entriesPerBlock - this.#droppedCount;
  }

  /**
   * Returns the term of the entry at `offset`. In all methods of this class, offset 0 is the oldest
   * entry that has not been dropped.
   */
  termAt(offset: number): Term {
    const at = offset + this.#droppedCount;
    const block = this.#blockOf(at);
    return (block.unpacked.get(at % this.entriesPerBlock) ?? block).term;
  }

  /**
   * Looks up the block that ends at `offset`. Returns the block's unpacked entries and the total
   * size of its packed bodies. Returns null if no block ends at `offset`, or if part of the block
   * has been dropped.
   */
  blockEndingAt(
    offset: number,
  ): { readonly bodyBytes: number; readonly unpacked: Iterable<Entry> } | null {
    const at = offset + this.#droppedCount;
    const last = this.entriesPerBlock - 1;
    if (offset < last || offset >= this.count || at % this.entriesPerBlock !== last) return null;
    const { ends, unpacked } = this.#blockOf(at);
    return { bodyBytes: ends[last]!, unpacked: unpacked.values() };
  }

  /**
   * Returns the entry at `offset`. The caller supplies its log `index`, because blocks do not store
   * indexes.
   */
  entryAt(offset: number, index: LogIndex): Entry {
    const at = offset + this.#droppedCount;
    const position = at % this.entriesPerBlock;
    const { term, time, delays, ends, bodies, unpacked } = this.#blockOf(at);
    const entry = unpacked.get(position);
    if (entry !== undefined) return entry;
    const body = bodies.slice(position === 0 ? 0 : ends[position - 1], ends[position]);
    return { index, term, time: addMs(time, delays[position]!), kind: "command", body };
  }

  /**
   * Returns the length of the body of the entry at `offset` without copying it, or null if the
   * entry is unpacked.
   */
  bodyBytesAt(offset: number): number | null {
    const at = offset + this.#droppedCount;
    const position = at % this.entriesPerBlock;
    const { ends, unpacked } = this.#blockOf(at);
    if (unpacked.has(position)) return null;
    return ends[position]! - (position === 0 ? 0 : ends[position - 1]!);
  }

  addBlock(entries: readonly Entry[]): void {
    assert(entries.length === this.entriesPerBlock, "a block is full");
    const first = entries[0]!;
    const spare = this.#spareBlocks.pop();
    const delays = spare?.delays ?? new Uint32Array(entries.length);
    const ends = spare?.ends ?? new Uint32Array(entries.length);
    const unpacked = spare?.unpacked ?? new Map<number, Entry>();
    let bytes = 0;
    for (let position = 0; position < entries.length; position++) {
      const entry = entries[position]!;
      delays[position] = entry.time - first.time;
      if (isPackable(entry, first)) bytes += entry.body.length;
      else unpacked.set(position, entry);
      ends[position] = bytes;
    }
    const bodies = reuseOrAllocate(spare?.bodies, bytes);
    for (let position = 0; position < entries.length; position++) {
      const entry = entries[position]!;
      if (isPackable(entry, first)) bodies.set(entry.body, ends[position]! - entry.body.length);
    }
    this.#blocks.push({ term: first.term, time: first.time, delays, ends, bodies, unpacked });
  }

  /** Returns the unpacked entries among the oldest `count`. */
  unpackedAmongOldest(count: number): Entry[] {
    const { entriesPerBlock } = this;
    const end = this.#droppedCount + Math.min(count, this.count);
    const entries: Entry[] = [];
    for (let first = 0; first < end; first += entriesPerBlock)
      for (const [position, entry] of this.#blockOf(first).unpacked)
        if (first + position >= this.#droppedCount && first + position < end) entries.push(entry);
    return entries;
  }

  /** Drops the oldest `count` entries, or all entries if there are fewer. */
  dropOldest(count: number): void {
    const dropped = this.#droppedCount + Math.min(count, this.count);
    const droppedBlocks = Math.floor(dropped / this.entriesPerBlock);
    this.#spareBlocks = this.#blocks.splice(0, droppedBlocks);
    for (const { unpacked } of this.#spareBlocks) unpacked.clear();
    this.#droppedCount = dropped % this.entriesPerBlock;
  }

  /**
   * Returns the block that contains position `at`. This position is counted from the start of the
   * first block, including any entries that have been dropped from that block.
   */
  #blockOf(at: number): Block {
    return must(
      this.#blocks[Math.floor(at / this.entriesPerBlock)],
      "the requested entry is packed",
    );
  }
}

/**
 * Returns whether an entry can be packed. The entry must be a small command from the same term as
 * the block's first entry. The timestamps of the two entries must also be less than 2^32 ms (about
 * 49 days) apart.
 */
function isPackable(
  entry: Entry,
  first: Entry,
): entry is Extract<Entry, { readonly kind: "command" }> {
  if (entry.kind !== "command" || entry.body.length > packableBodyBytesMax) return false;
  const delayMs = entry.time - first.time;
  return entry.term === first.term && delayMs >>> 0 === delayMs;
}

/**
 * Returns an array of at least `bytes` bytes, reusing `spare` unless it is too small or much too
 * large.
 */
function reuseOrAllocate(spare: Uint8Array | undefined, bytes: number): Uint8Array {
  const length = Math.ceil(bytes / bodyBufferAlignment) * bodyBufferAlignment;
  const fits = spare !== undefined && spare.length >= bytes && spare.length <= 2 * length;
  return fits ? spare : new Uint8Array(length);
}
