/** The reads of one run of a transaction: the conditions that validate them, and the key that caused a conflict. */
import { firstLevelLimits, storeLimits } from "../../store/operations/command.ts";
import type { CallOptions } from "../calls.ts";
import type { Entry, Listed } from "../entry.ts";
import { markAbsolute } from "../namespace.ts";
import type { Range } from "../range.ts";
import type { TxnCondition } from "../transaction.ts";
import type { Host } from "./host.ts";

type ReadRange = {
  readonly range: Range;
  readonly revision: number;
  readonly entries: readonly Entry[];
};

/** @internal The number of conditions that every feature level accepts. The "and" around them counts as one more. */
export const conditionsMax = firstLevelLimits.compareNodesMax - 1;

/** The search for a changed key sends this many reads at a time. */
const parallelReadsMax = 100;

/** @internal Whether the key may have had bytes that are not UTF-8. */
export const isInexact = ({ key }: Entry): boolean => key.includes("\ufffd");

/** @internal Unlike `get`, `list` tells the revision of the store. The key is the first of this range, if it exists. */
export const rangeOfKey = (key: string): Range =>
  key.length < 250 ? { from: key, to: `${key}\0` } : { prefix: key };

/** @internal */
export class ReadSet {
  /** The revisions of keys of the namespace; 0: absent. */
  readonly keys = new Map<string, number>();
  /** The same for keys of the whole store, which the recipes read. */
  readonly absoluteKeys = new Map<string, number>();
  readonly ranges = new Map<string, ReadRange>();

  get size(): number {
    return this.keys.size + this.absoluteKeys.size + this.ranges.size;
  }

  get isEmpty(): boolean {
    return this.size === 0;
  }

  /** Whether one transaction can compare all of it, beside a few other conditions. */
  get fitsTransaction(): boolean {
    const { compareNodesMax, txnRangeKeysMax } = storeLimits;
    const nodes = this.keys.size + this.absoluteKeys.size + 2 * this.ranges.size;
    return nodes + conditionsMax <= compareNodesMax && 2 * this.#listed().length <= txnRangeKeysMax;
  }

  /** What lies behind the last key of a limited list was not read. */
  addRange({ prefix = "", from = "", to }: Range, stored: Listed): void {
    const entries = [...stored];
    const last = stored.hasMore ? entries.pop() : undefined;
    if (last !== undefined) this.keys.set(last.key, last.revision);
    const end = last?.key ?? to;
    const range = { prefix, from, ...(end === undefined ? {} : { to: end }) };
    this.ranges.set(JSON.stringify(range), { range, revision: stored.revision, entries });
  }

  /**
   * A range is unchanged if no key in it is newer than the read, and no key is missing. Only the second needs feature level 2, and
   * only if there are too many keys to name each.
   */
  conditions(): TxnCondition[] {
    const conditions: TxnCondition[] = [
      ...Array.from(this.keys, ([key, revision]) => ({ key, revision })),
      ...Array.from(this.absoluteKeys, ([key, revision]) => markAbsolute({ key, revision })),
    ];
    const listed = this.#listed();
    const namesEach =
      conditions.length + this.ranges.size + listed.length <= conditionsMax &&
      !listed.some(isInexact);
    for (const { range, revision, entries } of this.ranges.values()) {
      conditions.push({ ...range, maxRevision: revision });
      if (namesEach) conditions.push(...entries.map(({ key }) => ({ key, exists: true })));
      else conditions.push({ ...range, count: entries.length });
    }
    return conditions;
  }

  /** Repeats all reads until a key differs. Returns that key with the prefix of the namespace; null if no key differs. */
  async findChange(
    { boat, root, prefix }: Host,
    options: () => CallOptions,
  ): Promise<string | null> {
    const inKey = (calls: Host["boat"], start: string, [key, revision]: [string, number]) => {
      return async (): Promise<string | null> => {
        const [now] = await calls.list(rangeOfKey(key), { ...options(), keysOnly: true, limit: 1 });
        return (now?.key === key ? now.revision : 0) === revision ? null : start + key;
      };
    };
    const inRange = ({ range, revision, entries }: ReadRange) => {
      return async (): Promise<string | null> => {
        const limit = entries.length + 1;
        const now = await boat.list(range, { ...options(), keysOnly: true, limit });
        const changed =
          now.find((entry) => entry.revision > revision) ??
          entries.find(({ key }, at) => key !== now[at]?.key);
        return changed === undefined ? null : prefix + changed.key;
      };
    };
    const searches = [
      ...Array.from(this.keys, (read) => inKey(boat, prefix, read)),
      ...Array.from(this.absoluteKeys, (read) => inKey(root, "", read)),
      ...Array.from(this.ranges.values(), inRange),
    ];
    while (searches.length > 0) {
      const found = await Promise.all(searches.splice(0, parallelReadsMax).map((one) => one()));
      const changed = found.find((key) => key !== null);
      if (changed !== undefined) return changed;
    }
    return null;
  }

  #listed(): Entry[] {
    return [...this.ranges.values()].flatMap(({ entries }) => entries);
  }
}
