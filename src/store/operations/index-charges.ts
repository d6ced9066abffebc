/**
 * The memory that the queues' metadata (queues/queue-table.ts) takes, as the store's quota counts
 * it at feature level 6 and above. The charges are calculated from the keys alone, so all replicas
 * reject the same writes, and a restore can check beforehand that its keys fit. Once a level has
 * been released, its charges must never change.
 *
 * A waiting job is charged as if it were delayed or had failed, and a group as if it had started a
 * job. Working through a backlog therefore does not raise the charges, even if every job fails.
 */
import { quotaBytesOf, type StateCapacity } from "../../machine/quota.ts";
import { type IndexedKey, noGroup, parseIndexedKey, type QueuedKey } from "./indexed-keys.ts";
import { queueKindOf, queuePrefixOf } from "./queue-keys.ts";
import { digits } from "./timed-command.ts";

/** Each function takes the length of the name or key that the structure holds. */
export const indexCharges = {
  queue: (nameLength: number): number => 256 + nameLength,
  /** A queue's `JobIndex`. */
  index: 352,
  /** The part of a `JobIndex` that only a queue with groups has. */
  groups: 448,
  /** A group, including its place in the round robin. */
  group: (nameLength: number): number => 304 + nameLength,
  /** The jobs with the same group and rank, including their timer. */
  lane: (groupLength: number): number => 144 + 4 * groupLength,
  /** A waiting or delayed job that has a rank, or a failed job that has a group. */
  job: (groupLength: number, idLength = 0): number => 72 + groupLength + idLength,
  /** The table of a queue's groups that have completed jobs, and one group in that table. */
  completedGroups: 192,
  completedGroup: (nameLength: number): number => 160 + nameLength,
  /** A completed job whose data can be dropped. */
  droppable: (keyLength: number): number => 32 + keyLength + (keyLength >> 2),
} as const;

/** The most that one key with names of valid length can add to the charges. */
export const indexChargeMax = (keyLength: number): number => 3072 + 8 * keyLength;

/**
 * The first part of the charges is free, so that a small store holds as many groups and queues as
 * it does at lower feature levels. A node sets this memory aside along with its runtime.
 */
export const freeIndexBytes = 1 << 20;

/** Returns the part of an index of `indexBytes` that counts toward the store's quota. */
export function chargedIndexBytes(indexBytes: number, quota: StateCapacity | null): number {
  // The index needs no disk space. If the disk sets the quota, the index first uses the memory that
  // the keys cannot use.
  const spareBytes = quota === null ? 0 : quota.memoryBytes - quotaBytesOf(quota);
  return Math.max(0, indexBytes - freeIndexBytes - spareBytes);
}

/** Returns the charge for a key itself, without the lane and the group that it may create. */
export function chargeOfKey(indexed: IndexedKey): number {
  if (indexed.kind === "paused") return 0;
  const idLength = indexed.kind === "failed" ? indexed.failure.length - digits - 1 : 0;
  return indexCharges.job(indexed.group.length, idLength);
}

/** The structures that a queue already has. */
type ExistingQueue = {
  readonly completedGroups: ReadonlyMap<string, unknown> | null;
  readonly index: {
    readonly hasNamedGroups: boolean;
    hasLane(job: QueuedKey): boolean;
    group(name: string): object | undefined;
  } | null;
};

/** A key that does not exist yet, in the queue `name`. */
type NewKey = { readonly name: string; readonly key: string; readonly value: Uint8Array };

/** Calculates the charges for a series of new keys, without building their index. */
export class IndexGrowth {
  readonly #created = new Set<string>();

  /** Returns the charges that a key adds. `queue` is undefined if the queue does not exist yet. */
  add({ name, key, value }: NewKey, queue: ExistingQueue | undefined): number {
    const prefix = queuePrefixOf(name);
    let bytes = queue === undefined ? this.#once(prefix, indexCharges.queue(name.length)) : 0;
    const indexed = parseIndexedKey(name, queueKindOf(key, prefix.length), key, value);
    if (indexed === null) return bytes;
    const { group } = indexed;
    if (indexed.kind === "completed") {
      if (indexed.droppableBytes > 0) bytes += indexCharges.droppable(key.length);
      if (group === noGroup || queue?.completedGroups?.has(group)) return bytes;
      if (!queue?.completedGroups)
        bytes += this.#once(`${prefix}completed`, indexCharges.completedGroups);
      const groupBytes = indexCharges.completedGroup(group.length);
      return bytes + this.#once(`${prefix}completed/${group}`, groupBytes);
    }
    const index = queue?.index;
    bytes += chargeOfKey(indexed);
    if (!index) bytes += this.#once(`${prefix}index`, indexCharges.index);
    if (indexed.kind === "queued" && !index?.hasLane(indexed))
      bytes += this.#once(`${prefix}lane/${indexed.rank}${group}`, indexCharges.lane(group.length));
    if (group === noGroup || index?.group(group) !== undefined) return bytes;
    if (!index?.hasNamedGroups) bytes += this.#once(`${prefix}groups`, indexCharges.groups);
    return bytes + this.#once(`${prefix}group/${group}`, indexCharges.group(group.length));
  }

  /** Charges for a structure once, however many of the keys need it. */
  #once(structure: string, bytes: number): number {
    if (this.#created.has(structure)) return 0;
    this.#created.add(structure);
    return bytes;
  }
}
