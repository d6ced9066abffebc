/**
 * The memory that the queues' metadata (queues/queue-table.ts) takes, as the store's quota counts
 * it at feature level 6 and above. The charges are calculated from the keys alone, so all replicas
 * reject the same writes, and a restore can check beforehand that its keys fit. Once a level has
 * been released, its charges must never change.
 *
 * A waiting job is charged as if it were delayed or had failed, and a group as if it had started a
 * job. Working through a backlog therefore does not raise the charges, even if every job fails.
 */
import { unreachable } from "../../base/assert.ts";
import { rangeOf } from "../../base/bytes.ts";
import { quotaBytesOf, type StateCapacity } from "../../machine/quota.ts";
import { type DropRules, droppableIn } from "../queues/droppable-parts.ts";
import {
  type IndexedKey,
  noGroup,
  parseIndexedKey,
  type QueuedKey,
} from "../queues/indexed-keys.ts";
import { queuePrefixOf } from "../queues/names-in-keys.ts";
import { queueKindOf } from "../queues/queue-keys.ts";
import { digits } from "../queues/timed-steps.ts";

/**
 * The structures that have a charge:
 *
 * - "queue": a queue, with its name.
 * - "index": a queue's `JobIndex`.
 * - "groups": the part of a `JobIndex` that only a queue with groups has.
 * - "group": a group, including its place in the round robin.
 * - "lane": the jobs with the same group and rank, including their timer.
 * - "job": a waiting or delayed job that has a rank, or a running or failed job that has a group.
 * - "failure": the ID of a failed job that has a group.
 * - "completedGroups": the table of a queue's groups that have completed jobs.
 * - "completedGroup": one group in that table.
 */
type Structure =
  | ("queue" | "index" | "groups" | "group" | "lane" | "job" | "failure")
  | ("completedGroups" | "completedGroup");

/** Returns the charge for a structure, given the length of its queue name, group name or ID. */
export type IndexCharges = (structure: Structure, length: number) => number;

export const sixthLevelCharges: IndexCharges = (structure, length) => {
  switch (structure) {
    case "queue":
      return 256 + length;
    case "index":
      return 352;
    case "groups":
      return 448;
    case "group":
      return 304 + length;
    case "lane":
      return 144 + 4 * length;
    case "job":
      return 72 + length;
    case "failure":
      return length;
    case "completedGroups":
      return 192;
    case "completedGroup":
      return 160 + length;
    default:
      return unreachable(structure);
  }
};

/** The charges for packed groups (queues/group-table.ts). None is higher than at level 6. */
export const seventhLevelCharges: IndexCharges = (structure, length) => {
  switch (structure) {
    case "groups":
      return 48;
    case "group":
      return 112 + length;
    case "lane":
      return 88 + 3 * length;
    case "job":
      return 48;
    default:
      return sixthLevelCharges(structure, length);
  }
};

/** Returns the charge for a job that has a part that can be dropped. It is the same at all levels. */
export const droppableCharge = (keyLength: number): number => 32 + keyLength + (keyLength >> 2);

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
function chargeOfKey(charges: IndexCharges, indexed: IndexedKey): number {
  if (indexed.kind === "paused") return 0;
  const jobBytes = charges("job", indexed.group.length);
  if (indexed.kind !== "failed") return jobBytes;
  return jobBytes + charges("failure", indexed.failure.length - digits - 1);
}

/**
 * Adds up the charges for an index by the rules of every level. A leader can therefore tell what
 * the store would count at a higher level, and raising the level needs no recount.
 */
export class IndexLedger {
  #sixthLevelBytes = 0;
  #seventhLevelBytes = 0;

  bytesBy(charges: IndexCharges): number {
    return charges === sixthLevelCharges ? this.#sixthLevelBytes : this.#seventhLevelBytes;
  }

  /** Accounts for a structure that is created (`by` is 1) or removed (`by` is -1). */
  count(structure: Structure, length: number, by: 1 | -1): void {
    this.#sixthLevelBytes += by * sixthLevelCharges(structure, length);
    this.#seventhLevelBytes += by * seventhLevelCharges(structure, length);
  }

  countKey(indexed: IndexedKey, by: 1 | -1): void {
    this.#sixthLevelBytes += by * chargeOfKey(sixthLevelCharges, indexed);
    this.#seventhLevelBytes += by * chargeOfKey(seventhLevelCharges, indexed);
  }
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
  readonly #charges: IndexCharges;
  readonly #rules: DropRules;
  readonly #created = new Set<string>();

  constructor(charges: IndexCharges, rules: DropRules) {
    this.#rules = rules;
    this.#charges = charges;
  }

  /** Returns the charges that a key adds. `queue` is undefined if the queue does not exist yet. */
  add({ name, key, value }: NewKey, queue: ExistingQueue | undefined): number {
    const prefix = queuePrefixOf(name);
    let bytes = queue === undefined ? this.#once("queue", prefix, name.length) : 0;
    const kind = queueKindOf(key, prefix.length);
    const range = rangeOf(value);
    if (droppableIn(kind, key.length, range, this.#rules) !== null)
      bytes += droppableCharge(key.length);
    const indexed = parseIndexedKey(name, kind, key, range);
    if (indexed === null) return bytes;
    const { group } = indexed;
    if (indexed.kind === "completed") {
      if (group === noGroup || queue?.completedGroups?.has(group)) return bytes;
      if (!queue?.completedGroups) bytes += this.#once("completedGroups", prefix, 0);
      return bytes + this.#once("completedGroup", prefix + group, group.length);
    }
    const index = queue?.index;
    bytes += chargeOfKey(this.#charges, indexed);
    if (!index) bytes += this.#once("index", prefix, 0);
    if (indexed.kind === "queued" && !index?.hasLane(indexed))
      bytes += this.#once("lane", prefix + indexed.rank + group, group.length);
    if (group === noGroup || index?.group(group) !== undefined) return bytes;
    if (!index?.hasNamedGroups) bytes += this.#once("groups", prefix, 0);
    return bytes + this.#once("group", prefix + group, group.length);
  }

  /** Charges for the structure `name` once, however many of the keys need it. */
  #once(structure: Structure, name: string, length: number): number {
    const id = `${structure} ${name}`;
    if (this.#created.has(id)) return 0;
    this.#created.add(id);
    return this.#charges(structure, length);
  }
}
