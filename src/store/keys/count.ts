/**
 * Counts the keys of a range. The sorted keys tell how many exist now without passing them. For an earlier revision, the keys that
 * were created or deleted since then correct that number. If those changes are too many, the keys are passed in pages.
 */
import type { CountOperation, KeyRange, Reply } from "../operations/command.ts";
import { isInRange } from "../operations/command.ts";
import type { KeyTable } from "./key-table.ts";
import { firstKey, type KeyView } from "./keyspace.ts";

/** In the time for looking up one key, about this many changes that replace a value can be skipped. */
const changesPerKey = 32;

export function countKeys(table: KeyTable, view: KeyView, operation: CountOperation): Reply {
  const { prefix, from, to, after } = operation;
  const range = { prefix, from: after !== "" && after >= from ? `${after}\0` : from, to };
  // No byte of a key is as great as U+0100.
  const last = `${prefix}\u0100`;
  const current = table.countBetween(firstKey(range), to !== "" && to < last ? to : last);
  const added = addedSince(table, view, range, Math.min(current, table.limits.countKeysMax));
  if (added === null) return countPage(view, range);
  return { kind: "counted", revision: view.revision, keys: current - added, continueAfter: null };
}

/** By how many keys the range has grown. Returns null if that takes longer than looking up `lookupsMax` keys. */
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
  for (let at = first; at < end && lookups <= lookupsMax; at++) {
    const growth = table.growthAt(at);
    if (growth === 0) continue;
    lookups += 1;
    if (isInRange(range, table.keyAt(at))) added += growth;
  }
  return lookups <= lookupsMax ? added : null;
}

function countPage(view: KeyView, range: KeyRange): Reply {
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
