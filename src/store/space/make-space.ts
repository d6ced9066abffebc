/**
 * Makes space for a write by dropping the data of completed jobs (feature level 6) and the details
 * of errors (feature level 10). The oldest go first, and only as many as the write needs.
 * droppable-parts.ts defines what a job loses. The space is freed in the revision of the write, and
 * nothing is freed for a write that is refused anyway.
 *
 * `planDrops` decides before the write whether a quota refuses it, as if the store had no evictable
 * keys. Those give way after the write (eviction.ts).
 */
import type { Revision } from "../../base/ids.ts";
import { reserveBytesOf } from "../../operations/limits.ts";
import { droppableBytesOf } from "../../operations/queues/droppable-parts.ts";
import { queueRulesAt } from "../../operations/queues/queue-rules.ts";
import { covers, keyInterval } from "../../operations/rights.ts";
import { droppableCharge } from "../../operations/sizes/index-charges.ts";
import type { Keyspace } from "../keys/keyspace.ts";
import { dropData } from "./drop-data.ts";
import type { Overrun, Shortage, StoreFull } from "./quota.ts";
import { extraBytes, type KeyQuota } from "./usage.ts";

/**
 * Dropping a job's data rewrites its whole record, and the old record stays in memory until the
 * next command compacts the history. A record can be far larger than its data. One write may
 * therefore rewrite only one page of records, plus this multiple of its own growth.
 */
const rewrittenBytesPerGrowthByte = 4;

/** The keys of the jobs whose droppable parts must be dropped for a write. */
export type Drops = { readonly kind: "drops"; readonly keys: readonly string[] };

const noDrops: Drops = { kind: "drops", keys: [] };

/** Chooses one more key to give way at each step, and ends when no key is left. */
export type Steps = Iterator<void>;

export function chooseUntil(steps: Steps, isEnough: () => boolean): void {
  while (!isEnough()) if (steps.next().done) return;
}

/** The jobs that one command has chosen so far, and the space that dropping their data frees. */
export class JobChoice {
  readonly jobs = new Set<string>();
  /** The size of the dropped parts, which is the freed space as a named key's quota counts it. */
  dataBytes = 0;
  #indexBytes = 0;
  #rewritableBytes: number;
  readonly #store: Keyspace;
  readonly #isSpared: (key: string) => boolean;

  /** The keys for which `isSpared` returns true are never chosen. */
  constructor(store: Keyspace, growthBytes: number, isSpared: (key: string) => boolean) {
    this.#store = store;
    this.#isSpared = isSpared;
    this.#rewritableBytes =
      store.keys.limits.listBytesMax + rewrittenBytesPerGrowthByte * growthBytes;
  }

  /** The freed space as the store's quota counts it. */
  get storeBytes(): number {
    const store = this.#store;
    const indexBytes =
      this.#indexBytes === 0 ? 0 : extraBytes(store) - extraBytes(store, -this.#indexBytes);
    return this.dataBytes + indexBytes;
  }

  /** Whether the limit on rewritten records has been reached. */
  get isAtLimit(): boolean {
    return this.#rewritableBytes <= 0;
  }

  /**
   * Chooses one more job at each step, the oldest first, until the limit on rewritten records is
   * reached. With `owner`, only the jobs of that named key are chosen.
   */
  *steps(owner: KeyQuota | null): Steps {
    const { keys, queues } = this.#store;
    for (const key of queues.droppable.byAge.oldest(owner?.intervals)) {
      if (this.isAtLimit) return;
      if (this.#isSpared(key) || this.jobs.has(key)) continue;
      const value = keys.valueViewOf(key)!;
      const bytes = droppableBytesOf(key, value, queues.dropRules);
      this.jobs.add(key);
      this.dataBytes += bytes;
      this.#indexBytes += droppableCharge(key.length);
      this.#rewritableBytes -= key.length + value.length;
      yield;
    }
  }
}

/**
 * Chooses the jobs whose data must be dropped to end a shortage, and changes nothing. Returns a
 * "store-full" reply if dropping data cannot end it. The keys that the write itself changes are
 * never chosen.
 *
 * If the limit on rewritten records is reached first, the write is accepted, and the next writes
 * drop the rest. A quota is exceeded in this way by at most the size of its reserve.
 */
export function planDrops(store: Keyspace, shortage: Shortage | null): Drops | StoreFull {
  if (shortage === null) return noDrops;
  const { ofKey, ofStore, growthBytes, writtenKeys } = shortage;
  const { keys, keyQuota, quota } = store;
  const { droppable } = store.queues;
  if (queueRulesAt(store.level).dropsData !== "on-demand" || droppable.bytes === 0)
    return (ofKey ?? ofStore)!.reply;

  const ownIntervals = keyQuota?.intervals ?? [];
  let keyAvailable = keys.sizes.droppableBytesIn(ownIntervals);
  let storeAvailable = droppable.bytes;
  for (const key of writtenKeys) {
    const value = keys.valueViewOf(key);
    const bytes = value === undefined ? 0 : droppableBytesOf(key, value, store.queues.dropRules);
    storeAvailable -= bytes;
    if (bytes > 0 && covers(ownIntervals, keyInterval(key))) keyAvailable -= bytes;
  }
  if (ofKey !== null && ofKey.bytes > keyAvailable) return ofKey.reply;
  if (ofStore !== null && ofStore.bytes > storeAvailable) return ofStore.reply;

  const written = new Set(writtenKeys);
  const choice = new JobChoice(store, growthBytes, (key) => written.has(key));
  /** Chooses jobs until an overrun is made up for. Returns false if too much is still missing. */
  const choose = (owner: KeyQuota | null, overrun: Overrun, quotaBytes: number): boolean => {
    const freedBytes = (): number => (owner === null ? choice.storeBytes : choice.dataBytes);
    chooseUntil(choice.steps(owner), () => freedBytes() >= overrun.bytes);
    // A quota that was lowered can be exceeded by any amount. The write then only has to make up
    // for its own growth.
    return freedBytes() >= Math.min(growthBytes, overrun.bytes - reserveBytesOf(quotaBytes));
  };
  if (ofKey !== null && !choose(keyQuota, ofKey, keyQuota!.bytes)) return ofKey.reply;
  if (ofStore !== null && !choose(null, ofStore, quota!.memoryBytes)) return ofStore.reply;
  return { kind: "drops", keys: [...choice.jobs] };
}

/**
 * Ends a shortage by dropping data, or returns a "store-full" reply. Unless the write is refused by
 * this function, it must be applied, at `revision`.
 */
export function makeSpace(
  store: Keyspace,
  shortage: Shortage | null,
  revision: Revision,
): StoreFull | null {
  if (shortage === null) return null;
  const plan = planDrops(store, shortage);
  if (plan.kind === "store-full") return plan;
  dropData(store, plan.keys, revision);
  return null;
}
