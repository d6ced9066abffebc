/**
 * Determines how much of its quota the store is using, and which nodes' capacity limits that quota.
 * Used by `status`, `doctor`, the web UI and the etcd gateway's alarms.
 */

import { formatBytes } from "../../base/byte-size.ts";
import type { NodeStatus } from "../../client/status/node-status.ts";
import { mostUpToDate } from "../../client/status/node-status.ts";
import {
  quotaBytesOf,
  quotaWarningShare,
  type Resource,
  type StateCapacity,
  scarceResource,
  smallItemsBytesOf,
} from "../../machine/quota.ts";
import type { TopUser } from "../../machine/shared-limits.ts";
import type { SpaceBreakdown } from "../../protocol/status.ts";
import { type StoreSize, storeSizeOf } from "./store-parts.ts";

export type ClusterSpace = StoreSize & {
  /** The size for warnings, in which evictable data counts only up to 75 % of the quota. */
  readonly usedBytes: number;
  readonly quotaBytes: number;
  /** The quota that the members would have below feature level 6. At most `quotaBytes`. */
  readonly earlierQuotaBytes: number;
  readonly resource: Resource;
  /**
   * The members whose memory or disk capacity determines the quota. Empty if those members did not
   * respond.
   */
  readonly limitedBy: readonly number[];
  /**
   * Whether the quota is enforced. Feature level 1 has no quota, so at that level `quotaBytes` only
   * shows how much the members can store.
   */
  readonly isEnforced: boolean;
  readonly isNearlyFull: boolean;
  /**
   * The prefix that uses the most space. Only reported while the store is nearly full, and only to
   * callers that may read all keys.
   */
  readonly top?: TopUser;
  /** The quota for each resource, which determines how much of the queues' index is charged. */
  readonly quota: StateCapacity;
  readonly breakdown?: SpaceBreakdown;
};

/**
 * The tolerance for deciding which members' disks limit the quota. A disk is reported as limiting
 * if its capacity is at most `diskSpread` times the quota. The quota lags behind changes in free
 * space, so an exact comparison would not work.
 */
const diskSpread = 1.1;

/**
 * Computes the cluster's space usage from the statuses of the nodes that responded. Returns null if
 * no status includes space information.
 */
export function clusterSpace(statuses: readonly NodeStatus[]): ClusterSpace | null {
  const reporting = statuses.filter(({ space }) => space !== null);
  const newest = mostUpToDate(reporting);
  if (newest?.space == null) return null;
  const { voters, outgoing, learners } = newest.members;
  const members = reporting.flatMap(({ id, space }) =>
    space !== null && [...voters, ...outgoing, ...learners].includes(id)
      ? [{ id, ...space.capacity, earlierBytes: space.earlierCapacityBytes ?? Infinity }]
      : [],
  );
  const [smallest] = members.toSorted((a, b) => quotaBytesOf(a) - quotaBytesOf(b));
  const quota = newest.space.quota ?? smallest ?? newest.space.capacity;
  const quotaBytes = quotaBytesOf(quota);
  const resource = scarceResource(quota);
  const limiting = members.filter((member) =>
    resource === "memory"
      ? member.memoryBytes <= quotaBytes || smallItemsBytesOf(member) <= smallItemsBytesOf(quota)
      : member.diskBytes <= diskSpread * quotaBytes,
  );
  const { usedBytes, breakdown } = newest.space;
  const top = newest.limits.find(({ limit }) => limit === "bytes")?.top;
  return {
    ...(top && { top }),
    ...(breakdown && { breakdown }),
    ...storeSizeOf(newest, newest.space),
    quota,
    usedBytes,
    quotaBytes,
    earlierQuotaBytes: Math.min(quotaBytes, ...members.map((member) => member.earlierBytes)),
    resource,
    limitedBy: limiting.map(({ id }) => id),
    isEnforced: newest.space.quota !== null,
    isNearlyFull: usedBytes >= quotaWarningShare * quotaBytes,
  };
}

/**
 * Returns a sentence that names the largest prefix, and any advice for it, with a trailing space.
 * Returns an empty string if the largest prefix is unknown.
 */
export function formatLargest({ top }: Pick<ClusterSpace, "top">): string {
  if (top === undefined) return "";
  const largest = `The largest is ${top.name}, with ${formatBytes(top.used)}. `;
  const adapter = adaptersByPrefix.get(top.name);
  return adapter === undefined
    ? largest
    : `${largest}If these are cached values, use \`${adapter}\`, which evicts them, and then delete the prefix. `;
}

/** The adapters' default prefixes, as a node's status names them, and how to use a cache instead. */
const adaptersByPrefix: ReadonlyMap<string, string> = new Map([
  ['prefix "keyv/"', 'new KeyvBoat(boat, { cache: "NAME" })'],
  ['prefix "unstorage/"', 'boatDriver({ cache: "NAME" })'],
]);

function formatShare(bytes: number, { quotaBytes, isEnforced }: ClusterSpace): string {
  const share = quotaBytes === 0 ? "" : ` (${Math.floor((100 * bytes) / quotaBytes)} %)`;
  const limit = isEnforced ? "its quota of" : "at most";
  return `${formatBytes(bytes)} of ${limit} ${formatBytes(quotaBytes)}${share}`;
}

/** Formats the store's whole size, for example `12 MiB of its quota of 40 MiB (30 %)`. */
export const formatTotal = (space: ClusterSpace): string => formatShare(space.totalBytes, space);

/** Like `formatTotal`, for the warning about a nearly full store, which leaves evictable data out. */
export const formatUsage = (space: ClusterSpace): string =>
  formatShare(space.usedBytes, space) +
  (space.totalBytes > space.usedBytes ? " for data that it cannot evict" : "");
