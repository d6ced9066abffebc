/**
 * Sorts the results of a Range request. Results that do not fit into memory are sorted in runs,
 * which are then merged.
 */
import { setImmediate as nextTurn } from "node:timers/promises";
import { must } from "../../../base/assert.ts";
import { emptyBytes } from "../../../base/bytes.ts";
import { type KeyVersion, storeLimits } from "../../../operations/command.ts";
import { keyVersion } from "../../../operations/encoding.ts";
import { array } from "../../../protocol/schema.ts";
import type { RangeRequest } from "../messages.ts";
import { type Piece, RangeBuffer, type RangeResources } from "./range-buffers.ts";

type Order = (a: KeyVersion, b: KeyVersion) => number;
export type Pages = AsyncIterable<readonly KeyVersion[]>;

const orders: Readonly<Record<Exclude<RangeRequest["sortTarget"], null>, Order>> = {
  KEY: (a, b) => (a.key < b.key ? -1 : 1),
  VERSION: (a, b) => a.version - b.version,
  CREATE: (a, b) => a.created - b.created,
  MOD: (a, b) => a.revision - b.revision,
  VALUE: (a, b) => Buffer.compare(a.value ?? emptyBytes, b.value ?? emptyBytes),
};

/** Returns the comparator for the requested sort order, or null for ascending key order. */
export function orderOf({ sortTarget, sortOrder }: RangeRequest): Order | null {
  if (sortTarget === null || (sortTarget === "KEY" && sortOrder !== "DESCEND")) return null;
  const order = orders[sortTarget];
  return sortOrder === "DESCEND" ? (a, b) => order(b, a) : order;
}

const versions = array(keyVersion, Number.POSITIVE_INFINITY);
/**
 * Size of the pieces that a sorted run is stored in. A merge holds one piece of each run in memory.
 */
const pieceBytes = 64 << 10;
const sizeOf = ({ key, value }: KeyVersion): number => 150 + key.length + (value?.length ?? 0);

/** Sorts the items and yields at least the first `limit` of them. The sort is stable. */
export async function* sortPages(
  pages: Pages,
  { order, limit, shared }: { order: Order; limit: number; shared: RangeResources },
): Pages {
  using buffer = new RangeBuffer(shared);
  const runs: Iterator<KeyVersion, undefined>[] = [];
  let items: KeyVersion[] = [];
  let bytes = 0;
  for await (const page of pages) {
    items.push(...page);
    for (const item of page) bytes += sizeOf(item);
    if (items.length < 2 * limit && bytes <= shared.limits.sortBytesMax) continue;
    items = items.sort(order).slice(0, limit);
    bytes = items.reduce((sum, item) => sum + sizeOf(item), 0);
    if (2 * bytes <= shared.limits.sortBytesMax) continue;
    runs.push(
      readRun(Array.from(toPages(items, pieceBytes), (part) => buffer.add(versions.encode(part)))),
    );
    items = [];
    bytes = 0;
  }
  let isFirst = true;
  for (const page of toPages(
    merge([...runs, items.sort(order).values()], order),
    storeLimits.listBytesMax,
  )) {
    if (!isFirst) await nextTurn();
    isFirst = false;
    yield page;
  }
}

function* readRun(pieces: readonly Piece[]): Generator<KeyVersion, undefined> {
  for (const piece of pieces) yield* must(versions.decode(piece()), "a run is as it was written");
}

function* merge(
  runs: readonly Iterator<KeyVersion, undefined>[],
  order: Order,
): Generator<KeyVersion> {
  const heads = runs.map((run) => run.next().value);
  for (;;) {
    let first = -1;
    for (let at = 0; at < heads.length; at++) {
      const head = heads[at];
      if (head !== undefined && (first < 0 || order(head, heads[first]!) < 0)) first = at;
    }
    if (first < 0) return;
    yield heads[first]!;
    heads[first] = runs[first]!.next().value;
  }
}

function* toPages(items: Iterable<KeyVersion>, bytesMin: number): Generator<readonly KeyVersion[]> {
  let page: KeyVersion[] = [];
  let bytes = 0;
  for (const item of items) {
    page.push(item);
    bytes += sizeOf(item);
    if (bytes < bytesMin) continue;
    yield page;
    page = [];
    bytes = 0;
  }
  if (page.length > 0) yield page;
}
