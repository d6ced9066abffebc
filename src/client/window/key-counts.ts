/** Counts the keys and prefixes that a set of calls touches, so that a conflicting call can be found. */
import type { Operation } from "../../store/operations/command.ts";
import { queuesPrefix } from "../../store/operations/queues/queue-keys.ts";
import { keysWrittenBy, noKeys } from "./footprint.ts";

export type KeysAndPrefixes = {
  readonly keys: readonly string[];
  readonly prefixes: readonly string[];
};

export const allKeys: KeysAndPrefixes = { keys: [], prefixes: [""] };

/** Like `keysWrittenBy`, but it can also say which ranges an operation deletes. */
export function changesOf(operation: Operation): KeysAndPrefixes {
  const keys = keysWrittenBy(operation);
  if (keys !== "unknown") return { keys, prefixes: noKeys };
  if (operation.kind === "delete-range") return { keys: [], prefixes: [operation.prefix] };
  // Like the release of a lock, a revocation does not wait for uploads.
  if (operation.kind === "lease-revoke") return { keys: [], prefixes: [] };
  if (operation.kind !== "txn") return allKeys;
  const steps = operation.success.concat(operation.failure).map(changesOf);
  return {
    keys: steps.flatMap((step) => step.keys),
    prefixes: steps.flatMap((step) => step.prefixes),
  };
}

export const overlapsPrefix = ({ keys, prefixes }: KeysAndPrefixes, prefix: string): boolean =>
  keys.some((key) => key.startsWith(prefix) || (key === queuesPrefix && prefix.startsWith(key))) ||
  prefixes.some((other) => other.startsWith(prefix) || prefix.startsWith(other));

export function addToCount(counts: Map<string, number>, key: string, by: 1 | -1): void {
  const count = (counts.get(key) ?? 0) + by;
  if (count === 0) counts.delete(key);
  else counts.set(key, count);
}

/** The counted jobs have a key of their own, so that other jobs can pass them. */
const countedJobsKey = `${queuesPrefix}counted`;

export class KeyCounts {
  readonly #keys = new Map<string, number>();
  readonly #prefixes = new Map<string, number>();

  get size(): number {
    return this.#keys.size + this.#prefixes.size;
  }

  count({ keys, prefixes }: KeysAndPrefixes, by: 1 | -1): void {
    for (const key of keys) addToCount(this.#keys, key === queuesPrefix ? countedJobsKey : key, by);
    for (const prefix of prefixes) addToCount(this.#prefixes, prefix, by);
  }

  /** This scans the counted prefixes, and also the keys if `other` has a prefix. */
  overlaps(other: KeysAndPrefixes): boolean {
    if (other.keys.some((key) => this.#keys.has(key))) return true;
    for (const prefix of this.#prefixes.keys()) if (overlapsPrefix(other, prefix)) return true;
    for (const prefix of other.prefixes)
      for (const key of this.#keys.keys()) if (key.startsWith(prefix)) return true;
    return false;
  }
}

/**
 * Returns the earlier writes that a write with these changes must follow to keep the order for each
 * key. That includes the writes that those must follow. Both lists start with the oldest write.
 */
export function findPredecessors<Write>(
  earlier: readonly [Write, KeysAndPrefixes][],
  changes: KeysAndPrefixes,
): [Write, KeysAndPrefixes][] {
  const touched = new KeyCounts();
  touched.count(changes, 1);
  const found: [Write, KeysAndPrefixes][] = [];
  for (const [write, itsChanges] of earlier.toReversed()) {
    if (!touched.overlaps(itsChanges)) continue;
    touched.count(itsChanges, 1);
    found.push([write, itsChanges]);
  }
  return found.reverse();
}
