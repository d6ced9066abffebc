/**
 * The TTLs of keys, from feature level 3 on. To clients, a TTL is a lease with an id, which keys can share. Here it is one row for
 * each of its keys, in sorted blocks of numbers, so it takes about 32 bytes and gives the garbage collector no work.
 *
 * ROW: id of the lease, `KeyTable.bucketHash` of the key, deadline in real time (time/clock.ts), `packLength`. The rows are sorted by the first two.
 * The hashes and the bounds of the blocks differ between servers; no result depends on them.
 */
import { assert, must } from "../../base/assert.ts";
import { idLimits } from "../../base/ids.ts";
import { addToHash, hashTtl, removeFromHash } from "../keys/content-hash.ts";
import type { LeaseId } from "../operations/command.ts";
import { realTimeMin } from "../operations/time.ts";

/** A renewal makes it expire after `ttlMs` again. */
export type Ttl = {
  readonly deadline: number;
  readonly ttlMs: number;
  /** From feature level 4 on: the deadline stands for a time of day, until a renewal moves it. */
  readonly isMoment?: true;
};
export type IdentifiedTtl = Ttl & { readonly lease: LeaseId };

/** What the table needs of the keys. */
export type HashedKeys = {
  hashOf(key: string): number;
  keysWith(hash: number, lease: LeaseId): readonly string[];
};

/** Above every `ttlMs`. */
const momentFlag = 2 ** 47;

/** `ttlMs` and `isMoment` in 48 bits, for a row and for a snapshot. */
export const packLength = ({ ttlMs, isMoment }: Ttl): number =>
  isMoment === true ? ttlMs + momentFlag : ttlMs;

export const unpackTtl = (deadline: number, length: number): Ttl =>
  length < momentFlag
    ? { deadline, ttlMs: length }
    : { deadline, ttlMs: length - momentFlag, isMoment: true };

const atLease = 0;
const atHash = 1;
const atDeadline = 2;
const atTtl = 3;
const columns = 4;
/** Lower than every hash. It marks the row that holds a TTL until its key is written. */
const noKey = -(2 ** 32);
const blockRowsMax = 256;
/** A block has room for at most this many times its rows. */
const slackMax = 1.25;

type Block = {
  rows: Float64Array;
  count: number;
  /** Of its rows; NaN if it must be searched again. */
  firstDeadline: number;
  /** A snapshot reads `rows`, so they are copied before a change. */
  isShared: boolean;
};

export class TtlTable {
  /** The number of keys with a TTL. */
  size = 0;
  /** The sum of `hashTtl` for these keys. */
  hash = 0;
  readonly #keys: HashedKeys;
  /** No block is empty. */
  readonly #blocks: Block[] = [];
  #heldRows = 0;
  #firstDeadline = Number.POSITIVE_INFINITY;
  /** The result of `#seek`: the position of a block, and the position of a row in that block. */
  #blockAt = 0;
  #rowAt = 0;

  constructor(keys: HashedKeys) {
    this.#keys = keys;
  }

  get isEmpty(): boolean {
    return this.#blocks.length === 0;
  }

  /** Whether a TTL still waits for its key (`hold`). */
  get isHolding(): boolean {
    return this.#heldRows > 0;
  }

  /** Infinity if the table is empty. */
  get firstDeadline(): number {
    if (!Number.isNaN(this.#firstDeadline)) return this.#firstDeadline;
    let first = Number.POSITIVE_INFINITY;
    for (const block of this.#blocks) first = Math.min(first, firstDeadlineOf(block));
    this.#firstDeadline = first;
    return first;
  }

  /** For tests and measurements. */
  get allocatedBytes(): number {
    return this.#blocks.reduce((sum, { rows }) => sum + rows.byteLength, 0);
  }

  has(lease: LeaseId): boolean {
    return this.#seek(lease, noKey) && this.#cell(atLease) === lease;
  }

  get(lease: LeaseId): Ttl | undefined {
    if (!this.has(lease)) return undefined;
    return unpackTtl(this.#cell(atDeadline), this.#cell(atTtl));
  }

  /** Creates the TTL, or keeps it from ending with its last key, until the next `attach`. */
  hold(lease: LeaseId, ttl: Ttl): void {
    if (this.has(lease) && this.#cell(atHash) === noKey) return;
    this.#insert(lease, noKey, ttl);
    this.#heldRows += 1;
  }

  /** Gives the key a row of a TTL that exists. A key that has one already gets a second one. */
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
    this.hash = addToHash(this.hash, hashTtl(lease, ttl));
  }

  /** Removes a row of the key. If it was the last one of the TTL, returns that TTL, which has ended. */
  detach(lease: LeaseId, key: string): Ttl | null {
    const hash = this.#keys.hashOf(key);
    const isFound = this.#seek(lease, hash) && this.#cell(atLease) === lease;
    assert(isFound && this.#cell(atHash) === hash, "the lease of a key exists");
    const ttl = unpackTtl(this.#cell(atDeadline), this.#cell(atTtl));
    this.#removeRow();
    this.size -= 1;
    this.hash = removeFromHash(this.hash, hashTtl(lease, ttl));
    return this.has(lease) ? null : ttl;
  }

  /** While a snapshot is loaded: like `detach`, but a later version of another key can still have the TTL. */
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

  /** Moves the deadlines that are moments. It passes all rows, but clocks are rarely set back. */
  shiftMoments(shiftMs: number): void {
    assert(!this.isHolding, "no TTL waits for its key between two commands");
    for (const block of this.#blocks) {
      for (let row = 0; row < block.count; row++) {
        if (block.rows[row * columns + atTtl]! < momentFlag) continue;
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

  /** In no particular order. The table must not change before the last one is read. */
  *keysOf(lease: LeaseId): Generator<string, undefined> {
    for (let hash = noKey; this.#seek(lease, hash + 1) && this.#cell(atLease) === lease; ) {
      hash = this.#cell(atHash);
      yield* this.#keys.keysWith(hash, lease);
    }
  }

  /** The number of keys of a TTL. It takes one step for each block. */
  countOf(lease: LeaseId): number {
    this.#seek(lease, noKey + 1);
    const firstBlock = this.#blockAt;
    const firstRow = this.#rowAt;
    this.#seek(lease + 1, noKey);
    let count = this.#rowAt - firstRow;
    for (let at = firstBlock; at < this.#blockAt; at++) count += this.#blocks[at]!.count;
    return count;
  }

  /** The lowest id above `lease`. */
  after(lease: LeaseId): LeaseId | null {
    return this.#seek(lease + 1, noKey) ? this.#cell(atLease) : null;
  }

  /** The ids of the TTLs that have passed at this real time, ascending. The table must not change before the last one is read. */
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

  /** All TTLs as they are now, by ascending id. The table may change meanwhile. */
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
    return this.#block.rows[this.#rowAt * columns + column]!;
  }

  /** Finds the first row that is not less than this one. If there is none, returns false, and is after the last row. */
  #seek(lease: LeaseId, hash: number): boolean {
    const blocks = this.#blocks;
    const last = blocks.at(-1);
    this.#blockAt = Math.max(0, blocks.length - 1);
    this.#rowAt = last?.count ?? 0;
    // Ids mostly ascend, so the place of a new id is found at once.
    if (last === undefined || isLess(last.rows, last.count - 1, lease, hash)) return false;
    let low = 0;
    for (let high = blocks.length - 1, middle = high - 1; low < high; middle = (low + high) >>> 1) {
      const { rows, count } = blocks[middle]!;
      if (isLess(rows, count - 1, lease, hash)) low = middle + 1;
      else high = middle;
    }
    this.#blockAt = low;
    const { rows, count } = blocks[low]!;
    low = 0;
    for (let high = count - 1; low < high; ) {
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

  /** Whether the next row has another id. */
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
    // Only one block is the last, so it can have any slack.
    if (end === block.rows.length)
      resize(block, isLast ? 4 * block.count + 4 : roomFor(block.count));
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
      resize(block, roomFor(block.count));
  }

  /** Joins a block with the next one if both are small, so that blocks have more than 64 rows on average. */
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

/** Half of the slack, so that adding and removing a row does not resize each time. */
const roomFor = (count: number): number => Math.floor((count * (1 + slackMax)) / 2) + 1;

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

/** Takes the blocks from the end, so that each is released when it has been read. */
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
