/**
 * Counts the keys in a range. The sorted key index provides the current count without a scan. For
 * an earlier revision, that count is adjusted by the keys created or deleted since then. If there
 * are too many such changes, the keys are scanned page by page instead.
 */

import type { CountOperation, KeyRange } from "../../operations/command.ts";
import { isInRange } from "../../operations/command.ts";
import type { ReplyOf } from "../../operations/results.ts";
import { intersect, rangeInterval } from "../../operations/rights.ts";
import type { KeyTable } from "./key-table.ts";
import { firstKey, type KeyView } from "./keyspace.ts";
import { cacheIntervals } from "./range-sizes.ts";

/**
 * The relative cost of a key lookup. One lookup takes about as long as scanning this many changes
 * in the history, if those changes only overwrite existing keys.
 */
const changesPerKey = 32;

/** Returns the current number of keys in a range, without a scan. */
export const countInRange = (table: KeyTable, range: KeyRange): number =>
  table.countBetween(firstKey(range), endOfRange(range));

function endOfRange({ prefix, to }: KeyRange): string {
  // Keys are binary strings, so U+0100 sorts after every byte that a key can contain.
  const last = `${prefix}\u0100`;
  return to !== "" && to < last ? to : last;
}

export function countKeys(
  table: KeyTable,
  view: KeyView,
  operation: CountOperation,
): ReplyOf<"counted"> {
  const { prefix, from, to, after } = operation;
  const range = { prefix, from: after !== "" && after >= from ? `${after}\0` : from, to };
  const current = countInRange(table, range);
  // A scan also passes the deleted keys, and a busy queue has many. Replicas may estimate their
  // number differently, but then the scan fits into one page, and both methods give the same reply.
  const scanned = current + table.countDeletedBetween(firstKey(range), endOfRange(range));
  const added = addedSince(table, view, range, Math.min(scanned, table.limits.countKeysMax));
  if (added === null) return countPage(view, range);
  return { kind: "counted", revision: view.revision, keys: current - added, continueAfter: null };
}

/**
 * Returns the net number of keys added to the range since the view's revision. Returns null if
 * computing it would cost more than `lookupsMax` key lookups. A cache entry that has changed since
 * then reads as absent at that revision, so it counts as added if it exists now.
 */
function addedSince(
  table: KeyTable,
  { revision }: KeyView,
  range: KeyRange,
  lookupsMax: number,
): number | null {
  const first = table.findChange(revision);
  const end = table.changesEnd;
  let lookups = (end - first) / changesPerKey;
  let added = 0;
  const hasEntries =
    table.sizeRules.hasCaches && intersect([rangeInterval(range)], cacheIntervals).length > 0;
  for (let at = first; at < end && lookups <= lookupsMax; at++) {
    const isEntry = hasEntries && table.isCacheKeyAt(at);
    if (isEntry) lookups += 1;
    const growth = isEntry
      ? Number(!table.isDeletionAt(at) && !table.isStubAt(at))
      : table.growthAt(at);
    if (growth === 0) continue;
    lookups += 1;
    if (isInRange(range, table.keyAt(at))) added += growth;
  }
  return lookups <= lookupsMax ? added : null;
}

function countPage(view: KeyView, range: KeyRange): ReplyOf<"counted"> {
  const { revision } = view;
  let keys = 0;
  let passed = 0;
  for (const key of view.keysFrom(firstKey(range))) {
    if (!isInRange(range, key)) break;
    if (view.peek(key) !== undefined) keys += 1;
    passed += 1;
    if (passed === view.limits.countKeysMax)
      return { kind: "counted", revision, keys, continueAfter: key };
  }
  return { kind: "counted", revision, keys, continueAfter: null };
}
