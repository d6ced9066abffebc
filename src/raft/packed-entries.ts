/**
 * Compact storage for old log entries, which are applied and rarely read.
 *
 * A log keeps some hundred thousand entries for followers that lag behind. As objects they need three
 * times the memory, and the garbage collector scans them again and again. Here, a block of entries stores all bodies
 * in one byte array, and two 32-bit numbers for each entry. Reading an entry creates a new object that is equal to the
 * original.
 */
import { assert, must } from "../base/assert.ts";
import { addMs, type LogIndex, type Millis, type Term } from "../base/ids.ts";
import type { Entry } from "./types.ts";

/** Longer bodies are not copied into the byte array. */
const packableBodyBytesMax = 4096;
/** Sizes of byte arrays are multiples of this, so that dropped ones can be reused more often. */
const bodyBufferAlignment = 1024;

type Block = {
  /** Term and time of the first entry. */
  readonly term: Term;
  readonly time: Millis;
  /** Milliseconds from `time` to the time of each entry. */
  readonly delays: Uint32Array;
  /** End offset of each body in `bodies`. */
  readonly ends: Uint32Array;
  readonly bodies: Uint8Array;
  /** Entries that cannot be packed (see `isPackable`), by their position in the block. */
  readonly unpacked: Map<number, Entry>;
};

export class PackedEntries {
  readonly entriesPerBlock: number;
  readonly #blocks: Block[] = [];
  /** The blocks that were dropped last. Their arrays are reused, because new ones would cause full garbage collections. */
  #spareBlocks: Block[] = [];
  /** Number of dropped entries in the first block. */
  #droppedCount = 0;

  constructor(entriesPerBlock: number) {
    this.entriesPerBlock = entriesPerBlock;
  }

  get count(): number {
    return this.#blocks.length * this.entriesPerBlock - this.#droppedCount;
  }

  /** `offset` 0 is the oldest entry that was not dropped, here and below. */
  termAt(offset: number): Term {
    const at = offset + this.#droppedCount;
    const block = this.#blockOf(at);
    return (block.unpacked.get(at % this.entriesPerBlock) ?? block).term;
  }

  /**
   * If `offset` is the last entry of a block from which nothing was dropped, returns the length of the block's packed bodies, and
   * its other entries.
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

  /** `index` is the log index of the entry, which is not stored here. */
  entryAt(offset: number, index: LogIndex): Entry {
    const at = offset + this.#droppedCount;
    const position = at % this.entriesPerBlock;
    const { term, time, delays, ends, bodies, unpacked } = this.#blockOf(at);
    const entry = unpacked.get(position);
    if (entry !== undefined) return entry;
    const body = bodies.slice(position === 0 ? 0 : ends[position - 1], ends[position]);
    return { index, term, time: addMs(time, delays[position]!), kind: "command", body };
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

  /** Drops the `count` oldest entries, or all if there are fewer. */
  dropOldest(count: number): void {
    const dropped = this.#droppedCount + Math.min(count, this.count);
    const droppedBlocks = Math.floor(dropped / this.entriesPerBlock);
    this.#spareBlocks = this.#blocks.splice(0, droppedBlocks);
    for (const { unpacked } of this.#spareBlocks) unpacked.clear();
    this.#droppedCount = dropped % this.entriesPerBlock;
  }

  /** `at` also counts the dropped entries of the first block. */
  #blockOf(at: number): Block {
    return must(
      this.#blocks[Math.floor(at / this.entriesPerBlock)],
      "the requested entry is packed",
    );
  }
}

/** Whether the entry is a small command with the term of the first entry of its block, and at most 49 days newer. */
function isPackable(
  entry: Entry,
  first: Entry,
): entry is Extract<Entry, { readonly kind: "command" }> {
  if (entry.kind !== "command" || entry.body.length > packableBodyBytesMax) return false;
  const delayMs = entry.time - first.time;
  return entry.term === first.term && delayMs >>> 0 === delayMs;
}

/** Returns an array of at least `bytes` bytes: `spare`, unless it is too small or far too large. */
function reuseOrAllocate(spare: Uint8Array | undefined, bytes: number): Uint8Array {
  const length = Math.ceil(bytes / bodyBufferAlignment) * bodyBufferAlignment;
  const fits = spare !== undefined && spare.length >= bytes && spare.length <= 2 * length;
  return fits ? spare : new Uint8Array(length);
}
