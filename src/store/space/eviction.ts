/**
 * Evicts cache entries (feature level 9) and the limiters' window counters (feature level 10). The
 * quotas judge a write as if the store had neither (quota.ts), so they cannot cause a refusal. After
 * each command, `trimCaches` brings the store back within its quotas and shares.
 *
 * eviction-order.ts decides which part of the store gives way for a quota. Within a part, the keys
 * that were written longest ago go first, and only as many as necessary.
 */
import { nextRevision, type Revision } from "../../base/ids.ts";
import { quotaBytesOf } from "../../machine/quota.ts";
import { noLease } from "../../operations/command.ts";
import { reserveBytesOf } from "../../operations/limits.ts";
import { entryBytesBy } from "../../operations/sizes/size-rules.ts";
import { reservedWindowBytes, windowShareBytesOf } from "../../operations/sizes/window-share.ts";
import type { CacheIndex } from "../caches/cache-index.ts";
import { type DeletionBudget, deleteKey, type Keyspace } from "../keys/keyspace.ts";
import { dropData } from "./drop-data.ts";
import { evictionOrder } from "./eviction-order.ts";
import { chooseUntil, JobChoice, type Steps } from "./make-space.ts";
import { evictedBytesForDeletion } from "./tombstones.ts";
import {
  bytesOfKey,
  cacheBytes,
  cacheBytesOfKey,
  cacheShareBytesOf,
  type KeyQuota,
  usedBytes,
  windowCounterBytes,
} from "./usage.ts";

/** The keys of one index that a command has chosen so far, and the space that they free. */
class KeyChoice {
  readonly #chosen = new Set<string>();
  /** What the chosen keys count toward the store's quota and toward their share. */
  bytes = 0;
  /** The size of their keys and values alone. */
  itemBytes = 0;
  readonly #store: Keyspace;
  readonly #index: CacheIndex;
  readonly #isSpared: (key: string) => boolean;

  /** The keys for which `isSpared` returns true are never chosen. */
  constructor(store: Keyspace, index: CacheIndex, isSpared: (key: string) => boolean) {
    this.#store = store;
    this.#index = index;
    this.#isSpared = isSpared;
  }

  /** Chooses one more key at each step, the oldest first. With `owner`, only that named key's. */
  *steps(owner: KeyQuota | null): Steps {
    const { keys } = this.#store;
    for (const key of this.#index.byAge.oldest(owner?.intervals)) {
      if (this.#isSpared(key) || this.#chosen.has(key)) continue;
      const { from, to } = keys.valueRangeOf(key)!;
      const hasTtl = keys.leaseOf(key) !== noLease;
      const entry = { keyLength: key.length, valueLength: to - from, hasTtl };
      this.#chosen.add(key);
      this.itemBytes += keys.itemBytes(key.length, entry.valueLength);
      this.bytes += entryBytesBy(keys.sizeRules, entry);
      yield;
    }
  }

  evict(revision: Revision): void {
    if (this.#chosen.size === 0) return;
    const store = this.#store;
    const chosen = [...this.#chosen];
    store.keys.advanceTo(revision);
    this.#index.evictions += chosen.length;
    store.slices.add(chosen.length, (at) =>
      store.keys.withoutAuthor(() => deleteKey(store, chosen[at]!, revision)),
    );
  }
}

/** What counts toward one quota, which is the store's or a named key's. */
type QuotaUsage = {
  readonly quotaBytes: number;
  readonly entryBytes: number;
  readonly windowBytes: number;
  /** The part of `windowBytes` that is in the reserve. It does not give way to other data. */
  readonly reservedBytes: number;
  /** The size of all keys, without `reservedBytes`. */
  readonly totalBytes: number;
};

function quotaUsageOf(
  sizes: Readonly<
    Record<"quotaBytes" | "reserveBytes" | "otherBytes" | "entryBytes" | "windowBytes", number>
  >,
): QuotaUsage {
  const { quotaBytes, otherBytes, entryBytes, windowBytes } = sizes;
  const reservedBytes = reservedWindowBytes(sizes);
  const totalBytes = otherBytes + entryBytes + windowBytes - reservedBytes;
  return { quotaBytes, entryBytes, windowBytes, reservedBytes, totalBytes };
}

/** Measures the usage of the store's quota. Returns null if the store has nothing to evict. */
export function usageOf(store: Keyspace): QuotaUsage | null {
  const { keys, quota } = store;
  if (keys.caches.entries === 0 && keys.windowCounters.entries === 0) return null;
  return quotaUsageOf({
    quotaBytes: quota === null ? Number.POSITIVE_INFINITY : quotaBytesOf(quota),
    reserveBytes: quota === null ? 0 : reserveBytesOf(quota.memoryBytes),
    otherBytes: usedBytes(store),
    entryBytes: cacheBytes(store),
    windowBytes: windowCounterBytes(store),
  });
}

const usageOfKey = (store: Keyspace, quota: KeyQuota): QuotaUsage =>
  quotaUsageOf({
    quotaBytes: quota.bytes,
    reserveBytes: reserveBytesOf(quota.bytes),
    otherBytes: bytesOfKey(store, quota),
    entryBytes: cacheBytesOfKey(store, quota),
    windowBytes: windowCounterBytes(store, quota.intervals),
  });

const excessOfWindows = ({ windowBytes, quotaBytes }: QuotaUsage): number =>
  windowBytes - windowShareBytesOf(quotaBytes);

const excessOfCaches = ({ quota }: Keyspace, { entryBytes }: QuotaUsage): number =>
  quota === null ? 0 : entryBytes - cacheShareBytesOf(quota);

/** Returns true if the quota or the window counters' share is exceeded, and eviction would help. */
function isExceeded(usage: QuotaUsage): boolean {
  const canGiveWay = usage.entryBytes > 0 || usage.windowBytes > usage.reservedBytes;
  return excessOfWindows(usage) > 0 || (canGiveWay && usage.totalBytes > usage.quotaBytes);
}

const isStoreExceeded = (store: Keyspace, usage: QuotaUsage): boolean =>
  isExceeded(usage) || excessOfCaches(store, usage) > 0;

/** Returns true if the leader must propose a command so that `trimCaches` runs again. */
export function mustTrimCaches(store: Keyspace): boolean {
  const usage = usageOf(store);
  return usage !== null && isStoreExceeded(store, usage);
}

/**
 * Evicts keys once the current command has been applied, until the store is within its limits.
 * `before` is the usage before the command, and `revision` the one that the command could write.
 *
 * A quota that was lowered can be exceeded by any amount. Each command then makes up for its own
 * growth, however large, and for one more page. The leader's timer does the rest.
 */
export function trimCaches(store: Keyspace, before: QuotaUsage | null, revision: Revision): void {
  if (store.slices.hasWork) store.slices.add(1, () => trimNow(store, before, revision));
  else trimNow(store, before, revision);
}

function trimNow(store: Keyspace, before: QuotaUsage | null, commandRevision: Revision): void {
  const usage = usageOf(store);
  if (usage === null) return;
  const { keys, keyQuota } = store;
  const keyUsage = keyQuota && usageOfKey(store, keyQuota);
  const isKeyExceeded = keyUsage !== null && isExceeded(keyUsage);
  if (!isKeyExceeded && !isStoreExceeded(store, usage)) return;
  // A jump can compact the revision that it creates.
  const isOpen = keys.revision === commandRevision && keys.compactRevision < commandRevision;
  const revision = isOpen ? commandRevision : nextRevision(keys.revision);
  const growthBytes =
    before === null
      ? usage.entryBytes + usage.windowBytes
      : Math.max(
          0,
          usage.entryBytes - before.entryBytes,
          usage.windowBytes - before.windowBytes,
          usage.totalBytes - before.totalBytes,
        );
  const trim = new Trim(store, revision, growthBytes);
  if (isKeyExceeded) trim.fitQuota(keyQuota, keyUsage);
  // Only entries make up for an excess over their share, or they would displace all job data.
  trim.fitCacheShare(excessOfCaches(store, usage));
  trim.fitQuota(null, usage);
  trim.apply();
}

/** Chooses what gives way after one command. A named key's quota must be fitted first. */
class Trim {
  readonly #store: Keyspace;
  readonly #revision: Revision;
  readonly #growthBytes: number;
  readonly #bytesMax: number;
  readonly #entries: KeyChoice;
  readonly #windows: KeyChoice;
  readonly #jobs: JobChoice;

  constructor(store: Keyspace, revision: Revision, growthBytes: number) {
    const { keys } = store;
    // A key changes at most once in a revision.
    const isSpared = (key: string): boolean => keys.revisionOf(key) === revision;
    this.#store = store;
    this.#revision = revision;
    this.#growthBytes = growthBytes;
    this.#bytesMax = growthBytes + keys.limits.listBytesMax;
    this.#entries = new KeyChoice(store, keys.caches, isSpared);
    this.#windows = new KeyChoice(store, keys.windowCounters, isSpared);
    this.#jobs = new JobChoice(store, growthBytes, isSpared);
  }

  fitCacheShare(excessBytes: number): void {
    chooseUntil(
      this.#entries.steps(null),
      () => this.#entries.bytes >= Math.min(excessBytes, this.#bytesMax),
    );
  }

  /** Fits the keys into a named key's quota, or into the store's if `owner` is null. */
  fitQuota(owner: KeyQuota | null, usage: QuotaUsage): void {
    const entries = this.#entries;
    const windows = this.#windows;
    const jobs = this.#jobs;
    const windowExcessBytes = Math.min(excessOfWindows(usage), this.#bytesMax);
    chooseUntil(windows.steps(owner), () => windows.bytes >= windowExcessBytes);

    const excessBytes = usage.totalBytes - usage.quotaBytes;
    const wantedBytes = Math.min(excessBytes, this.#bytesMax);
    if (wantedBytes <= 0) return;
    // As in `planDrops`, postponed drops may let a quota be exceeded by at most its reserve.
    const urgentBytes = Math.min(this.#growthBytes, excessBytes - reserveBytesOf(usage.quotaBytes));
    const { keys, queues } = this.#store;
    const yieldingBytes = usage.windowBytes - usage.reservedBytes;
    const droppableBytes =
      owner === null ? queues.droppable.bytes : keys.sizes.droppableBytesIn(owner.intervals);
    const steps = {
      entries: entries.steps(owner),
      windows: windows.steps(owner),
      jobs: jobs.steps(owner),
    };
    for (;;) {
      const entryBytes = owner === null ? entries.bytes : entries.itemBytes;
      const windowBytes = Math.min(windows.bytes, yieldingBytes);
      const jobBytes = owner === null ? jobs.storeBytes : jobs.dataBytes;
      const freedBytes = entryBytes + windowBytes + jobBytes;
      if (freedBytes >= wantedBytes) return;
      const left = {
        entries: usage.entryBytes - entryBytes,
        windows: yieldingBytes - windowBytes,
        jobs: droppableBytes - jobs.dataBytes,
      };
      const canPostponeJobs = jobs.isAtLimit && freedBytes >= this.#growthBytes;
      // The keys that this command has written count too, because the next command can choose them.
      const withEntriesBytes = freedBytes + left.entries;
      const canSpareWindows =
        withEntriesBytes + left.jobs >= wantedBytes &&
        (!jobs.isAtLimit || withEntriesBytes >= urgentBytes);
      // Skipping an empty part also saves a search through the keys of all other applications.
      const hasChosen = evictionOrder(keys.sizeRules, left, {
        canPostponeJobs,
        canSpareWindows,
      }).some((part) => left[part] > 0 && !steps[part].next().done);
      if (!hasChosen) return;
    }
  }

  apply(): void {
    dropData(this.#store, [...this.#jobs.jobs], this.#revision);
    this.#entries.evict(this.#revision);
    this.#windows.evict(this.#revision);
  }
}

/**
 * Evicts the keys whose memory an unbounded request needs for its tombstones. `budget` is what the
 * request has left, and `isSpared` selects the keys that it changes itself.
 */
export function evictForDeletion(
  store: Keyspace,
  budget: DeletionBudget,
  { revision, isSpared }: { readonly revision: Revision; isSpared(key: string): boolean },
): void {
  const wantedBytes = evictedBytesForDeletion(store, budget.bytes);
  if (wantedBytes <= 0) return;
  const entries = new KeyChoice(store, store.keys.caches, isSpared);
  const windows = new KeyChoice(store, store.keys.windowCounters, isSpared);
  const isEnough = (): boolean => entries.bytes + windows.bytes >= wantedBytes;
  chooseUntil(entries.steps(null), isEnough);
  chooseUntil(windows.steps(null), isEnough);
  entries.evict(revision);
  windows.evict(revision);
}
