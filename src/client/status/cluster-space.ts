/** How much of its quota the store uses, and which nodes set the quota. `status`, `doctor`, the page and etcd's alarms show it. */
import { formatBytes } from "../../base/byte-size.ts";
import {
  quotaBytesOf,
  quotaWarningShare,
  type Resource,
  scarceResource,
} from "../../machine/quota.ts";
import type { TopUser } from "../../machine/shared-limits.ts";
import { mostUpToDate } from "./cluster-status.ts";
import type { NodeStatus } from "./node-status.ts";

export type ClusterSpace = {
  readonly usedBytes: number;
  readonly quotaBytes: number;
  readonly resource: Resource;
  /** The members with the least room. Empty if they do not respond. */
  readonly limitedBy: readonly number[];
  /** False at feature level 1: `quotaBytes` is then only what the members have room for. */
  readonly isEnforced: boolean;
  readonly isNearlyFull: boolean;
  /** The prefix that takes most. Only while the store is nearly full, and for a caller that may read all keys. */
  readonly top?: TopUser;
};

/** A disk within this factor of the quota counts as limiting, because the quota lags behind the disk. */
const diskSpread = 1.1;

/** `statuses` are from the responding nodes. Returns null if no node reports its space. */
export function clusterSpace(statuses: readonly NodeStatus[]): ClusterSpace | null {
  const reporting = statuses.filter(({ space }) => space !== null);
  const newest = mostUpToDate(reporting);
  if (newest?.space == null) return null;
  const { voters, outgoing, learners } = newest.members;
  const members = reporting.flatMap(({ id, space }) =>
    space !== null && [...voters, ...outgoing, ...learners].includes(id)
      ? [{ id, ...space.capacity }]
      : [],
  );
  const [smallest] = members.toSorted((a, b) => quotaBytesOf(a) - quotaBytesOf(b));
  const quota = newest.space.quota ?? smallest ?? newest.space.capacity;
  const quotaBytes = quotaBytesOf(quota);
  const resource = scarceResource(quota);
  const limiting = members.filter(({ memoryBytes, diskBytes }) =>
    resource === "memory" ? memoryBytes <= quotaBytes : diskBytes <= diskSpread * quotaBytes,
  );
  const { usedBytes } = newest.space;
  const top = newest.limits.find(({ limit }) => limit === "bytes")?.top;
  return {
    ...(top && { top }),
    usedBytes,
    quotaBytes,
    resource,
    limitedBy: limiting.map(({ id }) => id),
    isEnforced: newest.space.quota !== null,
    isNearlyFull: usedBytes >= quotaWarningShare * quotaBytes,
  };
}

/** A sentence and a space, or nothing. */
export const formatLargest = ({ top }: ClusterSpace): string =>
  top === undefined ? "" : `The largest is ${top.name}, with ${formatBytes(top.used)}. `;

/** `12 MiB of its quota of 40 MiB (30 %)` */
export function formatUsage({ usedBytes, quotaBytes, isEnforced }: ClusterSpace): string {
  const share = quotaBytes === 0 ? "" : ` (${Math.floor((100 * usedBytes) / quotaBytes)} %)`;
  const limit = isEnforced ? "its quota of" : "at most";
  return `${formatBytes(usedBytes)} of ${limit} ${formatBytes(quotaBytes)}${share}`;
}
