/**
 * Compact storage for old log entries, which are applied and rarely read.
 *
 * A log keeps some hundred thousand entries for followers that lag behind. As objects they need three
 * times the memory, and the garbage collector scans them again and again. Here, a block of entries stores all bodies
 * in one byte array, and terms, times and end offsets in three number arrays. Reading an entry creates a new object
 * that is equal to the original.
 */
import { assert, must } from "../base/assert.ts";
import { type LogIndex, logIndex, millis, type Term, term } from "../base/ids.ts";
import type { Entry } from "./types.ts";

/** Longer bodies are not copied into the byte array. */
const packableBodyBytesMax = 4096;
/** Sizes of byte arrays are multiples of this, so that dropped ones can be reused more often. */
const bodyBufferAlignment = 4096;

type Block = {
  readonly terms: Float64Array;
  readonly times: Float64Array;
  /** End offset of each body in `bodies`. */
  readonly ends: Uint32Array;
  bodies: Uint8Array;
  /** Entries that cannot be packed (large commands, no-ops, configurations), by their position in the block. */
  readonly unpacked: Map<number, Entry>;
};

export class PackedEntries {
  readonly entriesPerBlock: number;
  readonly #blocks: Block[] = [];
  /** The blocks that were dropped last. They are reused, because new ones would cause full garbage collections. */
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
    return term(must(this.#blockOf(at).terms[at % this.entriesPerBlock], "a block is full"));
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
    const { terms, times, ends, bodies, unpacked } = this.#blockOf(at);
    const entry = unpacked.get(position);
    if (entry !== undefined) return entry;
    const body = bodies.slice(position === 0 ? 0 : ends[position - 1], ends[position]);
    const time = millis(times[position]!);
    return { index: logIndex(index), term: term(terms[position]!), time, kind: "command", body };
  }

  addBlock(entries: readonly Entry[]): void {
    assert(entries.length === this.entriesPerBlock, "a block is full");
    const block = this.#emptyBlock();
    const { terms, times, ends, unpacked } = block;
    let bytes = 0;
    for (let position = 0; position < entries.length; position++) {
      const entry = entries[position]!;
      terms[position] = entry.term;
      times[position] = entry.time;
      if (isPackable(entry)) bytes += entry.body.length;
      else unpacked.set(position, entry);
      ends[position] = bytes;
    }
    const allocatedBytes = Math.ceil(bytes / bodyBufferAlignment) * bodyBufferAlignment;
    if (block.bodies.length < bytes || block.bodies.length > 2 * allocatedBytes)
      block.bodies = new Uint8Array(allocatedBytes);
    const { bodies } = block;
    for (let position = 0; position < entries.length; position++) {
      const entry = entries[position]!;
      if (isPackable(entry)) bodies.set(entry.body, ends[position]! - entry.body.length);
    }
    this.#blocks.push(block);
  }

  /** Drops the `count` oldest entries, or all if there are fewer. */
  dropOldest(count: number): void {
    const dropped = this.#droppedCount + Math.min(count, this.count);
    const droppedBlocks = Math.floor(dropped / this.entriesPerBlock);
    this.#spareBlocks = this.#blocks.splice(0, droppedBlocks);
    for (const { unpacked } of this.#spareBlocks) unpacked.clear();
    this.#droppedCount = dropped % this.entriesPerBlock;
  }

  #emptyBlock(): Block {
    const { entriesPerBlock: length } = this;
    return (
      this.#spareBlocks.pop() ?? {
        terms: new Float64Array(length),
        times: new Float64Array(length),
        ends: new Uint32Array(length),
        bodies: new Uint8Array(0),
        unpacked: new Map(),
      }
    );
  }

  /** `at` also counts the dropped entries of the first block. */
  #blockOf(at: number): Block {
    return must(
      this.#blocks[Math.floor(at / this.entriesPerBlock)],
      "the requested entry is packed",
    );
  }
}

const isPackable = (entry: Entry): entry is Extract<Entry, { readonly kind: "command" }> =>
  entry.kind === "command" && entry.body.length <= packableBodyBytesMax;
