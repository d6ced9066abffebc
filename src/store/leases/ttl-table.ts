/**
 * Stores key TTLs, at feature level 3 and above. To clients, a TTL looks like a lease with an ID,
 * and several keys can share one TTL. Internally, the table has one row per key and keeps the rows
 * in sorted blocks of numbers. A row takes about 32 bytes and adds no work for the garbage
 * collector.
 *
 * A ROW has four columns: the lease ID, the key's `KeyTable.bucketHash`, the deadline on the
 * store's "real" clock (time/clock.ts), and the TTL's duration as encoded by `packLength`. Rows are
 * sorted by the first two columns. The hashes and the block boundaries differ between nodes, but
 * neither affects any result.
 */

import { assert, must } from "../../base/assert.ts";
import { idLimits } from "../../base/ids.ts";
import { isCacheKey } from "../../operations/cache-keys.ts";
import { realTimeMin } from "../../operations/clock-operations.ts";
import type { LeaseId } from "../../operations/command.ts";
import { isWindowKey } from "../../operations/counter-keys.ts";
import { addToHash, hashTtl, removeFromHash } from "../keys/content-hash.ts";

/**
 * A key's TTL. `deadline` is the expiry time on the real-time scale (time/clock.ts). A renewal
 * moves the deadline to `ttlMs` after the time of the renewal.
 */
export type Ttl = {
  readonly deadline: number;
  readonly ttlMs: number;
  /**
   * Set if the TTL was given as a fixed wall-clock time instead of a duration. The flag is cleared
   * when a renewal moves the deadline. Used at feature level 4 and above.
   */
  readonly isMoment?: true;
};
export type IdentifiedTtl = Ttl & { readonly lease: LeaseId };

/** The part of the key table that `TtlTable` depends on. */
export type HashedKeys = {
  hashOf(key: string): number;
  keysWith(hash: number, lease: LeaseId): readonly string[];
};

/** The bit that `packLength` uses for `isMoment`. It is larger than any `ttlMs`. */
const timestampFlag = 2 ** 47;

/** Packs `ttlMs` and `isMoment` into 48 bits, for table rows and snapshots. */
export const packLength = ({ ttlMs, isMoment }: Ttl): number =>
  isMoment === true ? ttlMs + timestampFlag : ttlMs;

export const unpackTtl = (deadline: number, length: number): Ttl =>
  length < timestampFlag
    ? { deadline, ttlMs: length }
    : { deadline, ttlMs: length - timestampFlag, isMoment: true };

const atLease = 0;
const atHash = 1;
const atDeadline = 2;
const atTtl = 3;
const columns = 4;
/**
 * Hash value of a placeholder row, which holds a TTL until its key is written. It sorts before
 * every real hash.
 */
const noKey = -(2 ** 32);
const blockRowsMax = 256;
/** Maximum ratio of a block's capacity to its number of rows. */
const slackMax = 1.25;

type Block = {
  rows: Float64Array;
  count: number;
  /** Cached earliest deadline among the block's rows, or NaN if it must be recomputed. */
  firstDeadline: number;
  /**
   * True if a snapshot is reading `rows`, in which case the array must be copied before it is
   * modified.
   */
  isShared: boolean;
};

export class TtlTable {
  /** The number of keys with a TTL. */
  size = 0;
  /** How many of these keys are under the caches' prefix. */
  cacheKeys = 0;
  /** How many of these keys have the mark of a limiter's window. */
  windowKeys = 0;
  /** The sum of `hashTtl` over all keys with a TTL. */
  hash = 0;
  readonly #keys: HashedKeys;
  /** The blocks in row order. No block is empty. */
  readonly #blocks: Block[] = [];
  #heldRows = 0;
  #firstDeadline = Number.POSITIVE_INFINITY;
  /**
   * The cursor, which is set by `#seek`. `#blockAt` is the index of a block, and `#rowAt` is the
   * index of a row within that block.
   */
  #blockAt = 0;
  #rowAt = 0;

  constructor(keys: HashedKeys) {
    this.#keys = keys;
  }

  get isEmpty(): boolean {
    return this.#blocks.length === 0;
  }

  /** Whether any TTL is still waiting for its key to be attached (see `hold`). */
  get isHolding(): boolean {
    return this.#heldRows > 0;
  }

  /** The earliest deadline in the table, or Infinity if the table is empty. */
  get firstDeadline(): number {
    if (!Number.isNaN(this.#firstDeadline)) return this.#firstDeadline;
    let first = Number.POSITIVE_INFINITY;
    for (const block of this.#blocks) first = Math.min(first, firstDeadlineOf(block));
    this.#firstDeadline = first;
    return first;
  }

  /** Total size of all blocks in bytes. Used only by tests and benchmarks. */
  get allocatedBytes(): number {
    return this.#blocks.reduce((sum, { rows }) => sum + rows.byteLength, 0);
  }

  has(lease: LeaseId): boolean {
    return this.#seek(lease, noKey) && this.#cell(atLease) === lease;
  }

  get(lease: LeaseId): Ttl | undefined {
    if (!this.has(lease)) return undefined;
    const { rows } = this.#blocks[this.#blockAt]!;
    return unpackTtl(
      rows[this.#rowAt * columns + atDeadline]!,
      rows[this.#rowAt * columns + atTtl]!,
    );
  }

  /**
   * Adds a placeholder row for a TTL, creating the TTL if necessary. The placeholder lets the TTL
   * exist without any keys until the next `attach` call.
   */
  hold(lease: LeaseId, ttl: Ttl): void {
    if (this.has(lease) && this.#cell(atHash) === noKey) return;
    this.#insert(lease, noKey, ttl);
    this.#heldRows += 1;
  }

  /**
   * Adds a row that attaches the key to an existing TTL. If the key is already attached, it gets a
   * second row.
   */
  attach(lease: LeaseId, key: string): void {
    const ttl = must(this.get(lease), "the TTL of a written key exists");
    const hash = this.#keys.hashOf(key);
    const isHeld = this.#cell(atHash) === noKey;
    if (isHeld && this.#isOnlyRow()) ownRows(this.#block)[this.#rowAt * columns + atHash] = hash;
    else {
      if (isHeld) this.#removeRow();
      this.#insert(lease, hash, ttl);
    }
    if (isHeld) this.#heldRows -= 1;
    this.size += 1;
    if (isCacheKey(key)) this.cacheKeys += 1;
    if (isWindowKey(key)) this.windowKeys += 1;
    this.hash = addToHash(this.hash, hashTtl(lease, ttl));
  }

  /**
   * Detaches a key from a TTL by removing one of the key's rows. If the TTL has no rows left, this
   * method removes the TTL and returns it. Otherwise, the method returns null.
   */
  detach(lease: LeaseId, key: string): Ttl | null {
    const hash = this.#keys.hashOf(key);
    const isFound = this.#seek(lease, hash) && this.#cell(atLease) === lease;
    assert(isFound && this.#cell(atHash) === hash, "the lease of a key exists");
    const ttl = unpackTtl(this.#cell(atDeadline), this.#cell(atTtl));
    this.#removeRow();
    this.size -= 1;
    if (isCacheKey(key)) this.cacheKeys -= 1;
    if (isWindowKey(key)) this.windowKeys -= 1;
    this.hash = removeFromHash(this.hash, hashTtl(lease, ttl));
    return this.has(lease) ? null : ttl;
  }

  /**
   * Like `detach`, but keeps the TTL alive. Used while loading a snapshot, where a later version of
   * another key may still refer to the TTL.
   */
  detachAndKeep(lease: LeaseId, key: string): void {
    const ended = this.detach(lease, key);
    if (ended !== null) this.hold(lease, ended);
  }

  setDeadline(lease: LeaseId, deadline: number): void {
    const old = must(this.get(lease), "a renewed TTL exists");
    const change = hashTtl(lease, { ...old, deadline }) - hashTtl(lease, old);
    do {
      const rows = ownRows(this.#block);
      rows[this.#rowAt * columns + atDeadline] = deadline;
      rows[this.#rowAt * columns + atTtl] = old.ttlMs;
      this.#block.firstDeadline = Number.NaN;
      this.hash = addToHash(this.hash, change);
    } while (this.#advance() && this.#cell(atLease) === lease);
    this.#firstDeadline = Number.NaN;
  }

  /**
   * Shifts every deadline that is a fixed wall-clock time by `shiftMs`. The method scans all rows,
   * but it is needed only in the rare case that a clock is set back.
   */
  shiftFixedDeadlines(shiftMs: number): void {
    assert(!this.isHolding, "no TTL waits for its key between two commands");
    for (const block of this.#blocks) {
      for (let row = 0; row < block.count; row++) {
        if (block.rows[row * columns + atTtl]! < timestampFlag) continue;
        const old = readRow(block.rows, row);
        const deadline = Math.min(
          Math.max(old.deadline + shiftMs, realTimeMin),
          idLimits.uint48Max,
        );
        ownRows(block)[row * columns + atDeadline] = deadline;
        block.firstDeadline = Number.NaN;
        const change = hashTtl(old.lease, { deadline, ttlMs: old.ttlMs }) - hashTtl(old.lease, old);
        this.hash = addToHash(this.hash, change);
      }
    }
    this.#firstDeadline = Number.NaN;
  }

  /**
   * Iterates over a TTL's keys in no particular order. The table must not change during the
   * iteration.
   */
  *keysOf(lease: LeaseId): Generator<string, undefined> {
    for (let hash = noKey; this.#seek(lease, hash + 1) && this.#cell(atLease) === lease;) {
      hash = this.#cell(atHash);
      yield* this.#keys.keysWith(hash, lease);
    }
  }

  /**
   * Returns the number of keys attached to a TTL. The running time is proportional to the number of
   * blocks that contain the TTL's rows.
   */
  countOf(lease: LeaseId): number {
    this.#seek(lease, noKey + 1);
    const firstBlock = this.#blockAt;
    const firstRow = this.#rowAt;
    this.#seek(lease + 1, noKey);
    let count = this.#rowAt - firstRow;
    for (let at = firstBlock; at < this.#blockAt; at++) count += this.#blocks[at]!.count;
    return count;
  }

  /** Returns the lowest TTL ID greater than `lease`, or null if there is none. */
  after(lease: LeaseId): LeaseId | null {
    return this.#seek(lease + 1, noKey) ? this.#cell(atLease) : null;
  }

  /**
   * Iterates over the IDs of the expired TTLs in ascending order. `now` is on the same scale as the
   * deadlines. The table must not change during the iteration.
   */
  *due(now: number): Generator<LeaseId, undefined> {
    if (this.firstDeadline > now) return;
    let last = -1;
    for (const block of this.#blocks) {
      if (firstDeadlineOf(block) > now) continue;
      const { rows, count } = block;
      for (let at = 0; at < count * columns; at += columns) {
        if (rows[at + atDeadline]! > now || rows[at + atLease] === last) continue;
        last = rows[at + atLease]!;
        yield last;
      }
    }
  }

  /**
   * Returns a point-in-time view of all TTLs, ordered by ID. The table may be modified while the
   * view is being read.
   */
  freeze(): Iterable<IdentifiedTtl> {
    const frozen = this.#blocks.map((block) => {
      block.isShared = true;
      return { rows: block.rows, count: block.count };
    });
    return readDistinct(frozen.reverse());
  }

  get #block(): Block {
    return this.#blocks[this.#blockAt]!;
  }

  #cell(column: number): number {
    return this.#blocks[this.#blockAt]!.rows[this.#rowAt * columns + column]!;
  }

  /**
   * Moves the cursor to the first row that is >= `(lease, hash)`. If there is no such row, leaves
   * the cursor after the last row and returns false.
   */
  #seek(lease: LeaseId, hash: number): boolean {
    const blocks = this.#blocks;
    const last = blocks.at(-1);
    this.#blockAt = Math.max(0, blocks.length - 1);
    this.#rowAt = last?.count ?? 0;
    // A new lease ID is usually higher than all existing IDs, so checking the last row first often
    // avoids the binary search.
    if (last === undefined || isLess(last.rows, last.count - 1, lease, hash)) return false;
    // The newest TTL is looked up several times while its key is written.
    if (last.count > 1 && isLess(last.rows, last.count - 2, lease, hash)) {
      this.#rowAt = last.count - 1;
      return true;
    }
    let low = 0;
    for (let high = blocks.length - 1, middle = high - 1; low < high; middle = (low + high) >>> 1) {
      const { rows, count } = blocks[middle]!;
      if (isLess(rows, count - 1, lease, hash)) low = middle + 1;
      else high = middle;
    }
    this.#blockAt = low;
    const { rows, count } = blocks[low]!;
    low = 0;
    for (let high = count - 1; low < high;) {
      const middle = (low + high) >>> 1;
      if (isLess(rows, middle, lease, hash)) low = middle + 1;
      else high = middle;
    }
    this.#rowAt = low;
    return true;
  }

  #advance(): boolean {
    if (++this.#rowAt < this.#block.count) return true;
    this.#rowAt = 0;
    return ++this.#blockAt < this.#blocks.length;
  }

  /**
   * Returns true if the row after the cursor belongs to a different TTL, or if there is no such
   * row.
   */
  #isOnlyRow(): boolean {
    const { rows, count } = this.#block;
    const next =
      this.#rowAt + 1 < count
        ? rows[(this.#rowAt + 1) * columns + atLease]
        : this.#blocks[this.#blockAt + 1]?.rows[atLease];
    return next !== this.#cell(atLease);
  }

  #insert(lease: LeaseId, hash: number, ttl: Ttl): void {
    const { deadline } = ttl;
    const isLast = !this.#seek(lease, hash);
    if (this.isEmpty || (isLast && this.#block.count === blockRowsMax)) {
      this.#blockAt = this.#blocks.push(blockOf(new Float64Array(0))) - 1;
      this.#rowAt = 0;
    } else if (this.#block.count === blockRowsMax) {
      const { rows } = this.#block;
      const half = (blockRowsMax / 2) * columns;
      this.#blocks.splice(
        this.#blockAt,
        1,
        blockOf(rows.slice(0, half)),
        blockOf(rows.slice(half)),
      );
      this.#seek(lease, hash);
    }
    const block = this.#block;
    const at = this.#rowAt * columns;
    const end = block.count * columns;
    // The last block grows in large steps. There is only one last block, so the unused space is
    // negligible.
    if (end === block.rows.length)
      resize(block, isLast ? 4 * block.count + 4 : capacityFor(block.count));
    const rows = ownRows(block);
    rows.copyWithin(at + columns, at, end);
    rows[at + atLease] = lease;
    rows[at + atHash] = hash;
    rows[at + atDeadline] = deadline;
    rows[at + atTtl] = packLength(ttl);
    block.count += 1;
    block.firstDeadline = Math.min(block.firstDeadline, deadline);
    this.#firstDeadline = Math.min(this.#firstDeadline, deadline);
  }

  #removeRow(): void {
    const blocks = this.#blocks;
    const block = this.#block;
    const at = this.#rowAt * columns;
    const deadline = this.#cell(atDeadline);
    if (deadline === block.firstDeadline) block.firstDeadline = Number.NaN;
    if (deadline === this.#firstDeadline) this.#firstDeadline = Number.NaN;
    ownRows(block).copyWithin(at, at + columns, block.count * columns);
    block.count -= 1;
    if (block.count === 0) return void blocks.splice(this.#blockAt, 1);
    if (this.#merge(this.#blockAt) || this.#merge(this.#blockAt - 1)) return;
    const isLast = this.#blockAt === blocks.length - 1;
    if (!isLast && block.rows.length > (slackMax * block.count + 2) * columns)
      resize(block, capacityFor(block.count));
  }

  /**
   * Merges a block with the next one if both are small, so that blocks average more than 64 rows.
   */
  #merge(at: number): boolean {
    if (at < 0 || at + 1 >= this.#blocks.length) return false;
    const first = this.#blocks[at]!;
    const second = this.#blocks[at + 1]!;
    if (first.count + second.count > blockRowsMax / 2) return false;
    const rows = new Float64Array((first.count + second.count) * columns);
    rows.set(first.rows.subarray(0, first.count * columns));
    rows.set(second.rows.subarray(0, second.count * columns), first.count * columns);
    this.#blocks.splice(at, 2, blockOf(rows));
    return true;
  }
}

const blockOf = (rows: Float64Array): Block => ({
  rows,
  count: rows.length / columns,
  firstDeadline: Number.NaN,
  isShared: false,
});

/**
 * Returns the capacity to allocate for `count` rows. The capacity is halfway between `count` and
 * the maximum allowed by `slackMax`. With a margin in both directions, repeatedly adding and
 * removing a row does not resize the block.
 */
const capacityFor = (count: number): number => Math.floor((count * (1 + slackMax)) / 2) + 1;

function resize(block: Block, rowsMax: number): void {
  const rows = new Float64Array(Math.min(rowsMax, blockRowsMax) * columns);
  rows.set(block.rows.subarray(0, block.count * columns));
  block.rows = rows;
  block.isShared = false;
}

function ownRows(block: Block): Float64Array {
  if (block.isShared) resize(block, block.rows.length / columns);
  return block.rows;
}

function isLess(rows: Float64Array, row: number, lease: LeaseId, hash: number): boolean {
  const stored = rows[row * columns + atLease]!;
  return stored < lease || (stored === lease && rows[row * columns + atHash]! < hash);
}

function firstDeadlineOf(block: Block): number {
  if (!Number.isNaN(block.firstDeadline)) return block.firstDeadline;
  let first = Number.POSITIVE_INFINITY;
  for (let at = atDeadline; at < block.count * columns; at += columns)
    first = Math.min(first, block.rows[at]!);
  block.firstDeadline = first;
  return first;
}

const readRow = (rows: Float64Array, row: number): IdentifiedTtl => ({
  lease: rows[row * columns + atLease]!,
  ...unpackTtl(rows[row * columns + atDeadline]!, rows[row * columns + atTtl]!),
});

/**
 * Yields each TTL once. `blocks` is in reverse order and is consumed with `pop`, so that each block
 * can be freed as soon as it has been read.
 */
function* readDistinct(
  blocks: Pick<Block, "rows" | "count">[],
): Generator<IdentifiedTtl, undefined> {
  let last = -1;
  for (let block = blocks.pop(); block !== undefined; block = blocks.pop()) {
    for (let row = 0; row < block.count; row++) {
      if (block.rows[row * columns + atLease] === last) continue;
      const ttl = readRow(block.rows, row);
      last = ttl.lease;
      yield ttl;
    }
  }
}
