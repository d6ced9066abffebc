/**
 * Finds the cache entries that an operation names, whether or not they exist. A range is widened to
 * a prefix, and both branches of a transaction count, so the result can include too many entries.
 * A "tagged-put" does not name its tag keys, because it invalidates no tag.
 */
import { cachesPrefix, isCacheKey } from "./cache-keys.ts";
import type { KeyRange, Operation } from "./command.ts";
import { isReadOperation, keysComparedBy } from "./declarations.ts";
import { commonPrefixOf, type KeyFilter } from "./key-filter.ts";
import { endOf, prefixInterval, rangeInterval } from "./rights.ts";

type Visit = (entries: KeyFilter) => void;

const allEntries = prefixInterval(cachesPrefix);

/** Calls `visit` for the entries that the operation tries to change. */
export function visitWrittenEntries(operation: Operation, visit: Visit): void {
  if (operation.kind === "txn") {
    for (const step of operation.success) visitWrittenEntries(step, visit);
    for (const step of operation.failure) visitWrittenEntries(step, visit);
  } else if (!isReadOperation(operation)) visitOwnEntries(operation, visit);
}

/** Calls `visit` for the entries that the operation reads, compares or tries to change. */
export function visitNamedEntries(operation: Operation, visit: Visit): void {
  if (operation.kind !== "txn") return visitOwnEntries(operation, visit);
  for (const keys of keysComparedBy(operation.compare)) visitKeys(keys, visit);
  for (const step of operation.success) visitNamedEntries(step, visit);
  for (const step of operation.failure) visitNamedEntries(step, visit);
}

function visitOwnEntries(step: Operation, visit: Visit): void {
  if ("key" in step) visitKeys(step.key, visit);
  else if ("from" in step) visitKeys(step, visit);
}

function visitKeys(keys: string | KeyRange, visit: Visit): void {
  if (typeof keys === "string") {
    if (isCacheKey(keys)) visit({ prefix: keys, isExact: true });
    return;
  }
  const interval = rangeInterval(keys);
  const { from } = interval;
  const to = endOf(interval);
  if (from >= to || from >= allEntries.to || to <= allEntries.from) return;
  // The etcd API expresses a single key as a range.
  if (to === `${from}\0`) return visitKeys(from, visit);
  const common = commonPrefixOf([from, to].map((prefix) => ({ prefix, isExact: false })));
  const longest = common.length > keys.prefix.length ? common : keys.prefix;
  visit({ prefix: isCacheKey(longest) ? longest : cachesPrefix, isExact: false });
}
