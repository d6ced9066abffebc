/**
 * Collects the usage of a cluster's shared limits from the statuses of its nodes. `status`,
 * `doctor` and the web UI warn when a limit is almost reached.
 */

import type { NodeStatus } from "../client/status/node-status.ts";
import { mostUpToDate } from "../client/status/node-status.ts";
import { formatLimitUse, isNearLimit, type LimitUse, limitKind } from "../machine/shared-limits.ts";

/** The usage of one limit, along with the ID of the node that reported it. */
export type ClusterLimit = LimitUse & { readonly node: number };

/**
 * Returns the usage of each limit. For a per-node limit, the result is the usage of the member that
 * is closest to reaching the limit.
 */
export function clusterLimits(statuses: readonly NodeStatus[]): readonly ClusterLimit[] {
  const newest = mostUpToDate(statuses);
  const { voters = [], outgoing = [], learners = [] } = newest?.members ?? {};
  const members = statuses.filter(({ id }) => [...voters, ...outgoing, ...learners].includes(id));
  const reporter = mostUpToDate(members.filter(({ limits }) => limits.length > 0));
  const fullest = new Map<string, ClusterLimit>();
  for (const status of [...(reporter === null ? [] : [reporter]), ...members]) {
    for (const use of status.limits) {
      if (status !== reporter && limitKind(use.limit).isPerNode !== true) continue;
      const known = fullest.get(use.limit);
      if (known === undefined || shareOf(use) > shareOf(known))
        fullest.set(use.limit, { ...use, node: status.id });
    }
  }
  return [...fullest.values()];
}

const shareOf = ({ used, max }: LimitUse): number => (used + 1) / (max + 1);

/**
 * Returns the limits that are almost reached. The store's size limit is left out, because
 * cluster-space.ts reports it separately.
 */
export const nearLimits = (limits: readonly ClusterLimit[]): readonly ClusterLimit[] =>
  limits.filter((use) => use.limit !== "bytes" && isNearLimit(use));

export const formatClusterLimit = (use: ClusterLimit): string => formatLimitUse(use, use.node);
