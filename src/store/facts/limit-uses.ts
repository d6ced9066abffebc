/**
 * Measures the store's usage against its shared limits (machine/shared-limits.ts). None of this
 * state is replicated.
 */

import { decodeUtf8, fromBinaryString } from "../../base/bytes.ts";
import { distantPast, type Millis } from "../../base/ids.ts";
import { formatJson, toSafeMessage } from "../../base/safe-message.ts";
import { formatSexp, stringOrBytes } from "../../base/sexpr.ts";
import { type Capacity, quotaBytesOf, scarceResource } from "../../machine/quota.ts";
import {
  findTopUser,
  type MeasuredUse,
  nameOfKey,
  type TopUser,
} from "../../machine/shared-limits.ts";
import { rateLimitPrefix, rateLimitShares } from "../../operations/limits.ts";
import { parseGroup, queuesPrefix } from "../../operations/queues/names-in-keys.ts";
import { queueKeysOf } from "../../operations/queues/queue-keys.ts";
import { decodeLimits } from "../../operations/queues/queue-limits.ts";
import { totalBytes } from "../../operations/queues/queue-operations.ts";
import { explainUsage } from "../../operations/queues/queue-usage.ts";
import { covers, type Intervals, prefixInterval } from "../../operations/rights.ts";
import { sizeRulesAt } from "../../operations/sizes/size-rules.ts";
import { groupOf, LargestPrefixes } from "../../operations/sizes/sizes-read.ts";
import { measurePrefixes } from "../keys/prefix-sizes.ts";
import type { Lease } from "../leases/leases.ts";
import { largestQueues, measureGroups } from "../queues/queries.ts";
import { reportedKeyBytes, reportedStoreBytes } from "../space/reported-usage.ts";
import { rateLimitBytes } from "../space/usage.ts";
import type { Store } from "../store.ts";

/**
 * Only sessions used within this period count toward the reported usage. Older sessions have
 * usually been left behind by clients that exited, so evicting them is harmless.
 */
const recentSessionMs = 60 * 60 * 1000;

const shownPrefixBytesMax = 100;

const nameOfPrefix = (prefix: string): string =>
  prefix === ""
    ? 'the group of keys without "/"'
    : `prefix ${formatSexp(stringOrBytes(fromBinaryString(prefix.slice(0, shownPrefixBytesMax))))}`;

/**
 * When a named key's quota is full, a queue is reported as the cause only if it accounts for at
 * least this fraction of the used bytes.
 */
const fillingShareMin = 0.1;

/**
 * `reportedBytes` is the reported usage of the quota that covers `within`. That number leaves out
 * job data that can be dropped, so the queue's size is capped to agree with it.
 */
function describeLargestQueue(
  store: Store,
  within: Intervals,
  reportedBytes: number,
): TopUser | null {
  const [usage] = largestQueues(store, (prefix) => covers(within, prefixInterval(prefix)), 1);
  if (usage === undefined) return null;
  const textOf = (name: string): string => decodeUtf8(fromBinaryString(name)) ?? name;
  const query = { topic: "largest-groups", group: "", limit: 1 } as const;
  const [group] = measureGroups(store, usage.queue, query, 0).items;
  const largest = group && { ...group, group: textOf(parseGroup(group.group)) };
  const limits = decodeLimits(store.keys.peek(queueKeysOf(usage.queue).limits)?.value);
  const queue = textOf(usage.queue);
  const { content, remedy } = explainUsage({ ...usage, queue, limits, largest });
  const name = toSafeMessage(`queue ${formatJson(queue)} [${content}]`);
  return { name, used: Math.min(totalBytes(usage), reportedBytes), remedy };
}

/**
 * Finds the sub-prefix that uses the most space under a given prefix. Each call to `advance` scans
 * one page of keys.
 */
class PrefixSearch {
  readonly #prefix: string;
  #sizes: LargestPrefixes;
  #after = "";

  constructor(prefix: string) {
    this.#prefix = prefix;
    this.#sizes = new LargestPrefixes(prefix, 1);
  }

  advance(store: Store): TopUser | null | "pending" {
    const { keys } = store;
    const prefix = this.#prefix;
    const page = measurePrefixes(
      store,
      { kind: "sizes", prefix, from: "", to: "", after: this.#after },
      // Evictable keys give way to other data, so they are never what fills the store.
      (key) => keys.isEntry(key) || keys.isWindowCounter(key, keys.leaseOf(key)),
    );
    for (const item of page.items) if (item.bytes > 0) this.#sizes.add(item);
    this.#after = page.continueAfter ?? "";
    if (page.continueAfter !== null) return "pending";
    const [top] = this.#sizes.largest();
    this.#sizes = new LargestPrefixes(prefix, 1);
    if (top === undefined) return null;
    const queue =
      top.prefix === queuesPrefix
        ? describeLargestQueue(store, [prefixInterval(queuesPrefix)], reportedStoreBytes(store))
        : null;
    return queue ?? { name: nameOfPrefix(top.prefix), used: top.bytes };
  }
}

export class StoreUses {
  readonly #allKeys = new PrefixSearch("");
  readonly #rateLimits = new PrefixSearch(rateLimitPrefix);
  /**
   * The latest store time that this node has seen, and the local time at which the node first saw
   * that value. The store's time advances only with commands, so the node extrapolates the current
   * store time from this pair.
   */
  #seen = { time: distantPast, at: distantPast };

  /** Returns the current usage of each shared limit. `capacity` is this node's own capacity. */
  measure(store: Store, capacity: Capacity | null, now: Millis): readonly MeasuredUse[] {
    const { leases } = store;
    const nameOfLease = ({ owner, keys }: Lease): string => {
      const [key] = keys;
      return owner === undefined && key !== undefined
        ? nameOfPrefix(groupOf("", key))
        : nameOfOwner(store, owner);
    };
    return [
      ...this.#sizes(store, capacity),
      ...fullestKeyQuota(store),
      {
        limit: "leases",
        used: leases.byId.size,
        max: leases.limits.leasesMax,
        findTop: () => findTopUser(leases.byId.values(), nameOfLease),
      },
      this.#sessions(store, now),
    ];
  }

  #sizes(store: Store, capacity: Capacity | null): readonly MeasuredUse[] {
    const { quota } = store;
    const room = quota ?? capacity;
    if (room === null) return [];
    const used = reportedStoreBytes(store);
    const max = quotaBytesOf(room);
    const uses: MeasuredUse[] = [
      { limit: "bytes", used, max, findTop: () => this.#allKeys.advance(store) },
    ];
    // Only a majority of the nodes need enough disk space for the quota, so this node's disk may be
    // smaller than the quota. In that case, report the disk as a separate limit.
    if (capacity !== null && scarceResource(capacity) === "disk" && capacity.diskBytes < 0.9 * max)
      uses.push({ limit: "disk", used, max: capacity.diskBytes, findTop: () => null });
    const limitBytes = rateLimitBytes(store);
    if (sizeRulesAt(store.level).hasReserve && limitBytes > 0)
      uses.push({
        limit: "rate-limits",
        used: limitBytes,
        max: Math.floor(rateLimitShares.newNames * max),
        findTop: () => this.#rateLimits.advance(store),
      });
    return uses;
  }

  #sessions(store: Store, now: Millis): MeasuredUse {
    const { byId, limits } = store.sessions;
    if (this.#seen.time !== store.time) this.#seen = { time: store.time, at: now };
    const since = store.time + (now - this.#seen.at) - recentSessionMs;
    const recent = [...byId.values()].filter(({ lastUsed }) => lastUsed > since);
    return {
      limit: "sessions",
      used: recent.length,
      max: limits.sessionsMax,
      findTop: () => findTopUser(recent, ({ owner }) => nameOfOwner(store, owner)),
    };
  }
}

/**
 * Returns a display name for an `Actor.owner` value. A child key is reported under its parent's
 * name.
 */
function nameOfOwner({ access }: Store, owner: string | undefined): string {
  if (owner === undefined) return "the group of clients without a named key";
  const principal = access.bySerial.get(Number.parseInt(owner, 10));
  return principal === undefined ? "a revoked key" : nameOfKey(principal.name);
}

function fullestKeyQuota(store: Store): readonly MeasuredUse[] {
  const { access } = store;
  let fullest: MeasuredUse | null = null;
  for (const { name, quota } of access.byName.values()) {
    if (quota === null) continue;
    const used = reportedKeyBytes(store, quota);
    const max = quota.bytes;
    const findTop = (): TopUser => {
      const queue = describeLargestQueue(store, quota.intervals, used);
      const isFilling = queue !== null && queue.used >= fillingShareMin * used;
      return { name: nameOfKey(name), used, ...(isFilling ? { queue } : {}) };
    };
    if (fullest === null || used / max > fullest.used / fullest.max)
      fullest = { limit: "named-key", used, max, findTop };
  }
  return fullest === null ? [] : [fullest];
}
