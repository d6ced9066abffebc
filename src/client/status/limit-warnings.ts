/** The shared limits of a cluster, from the statuses of its nodes. `status`, `doctor` and the page warn when a limit is near. */
import {
  formatLimitUse,
  isNearLimit,
  type LimitUse,
  limitKind,
} from "../../machine/shared-limits.ts";
import { mostUpToDate } from "./cluster-status.ts";
import type { NodeStatus } from "./node-status.ts";

/** `node`: the node that has reported this use. */
export type ClusterLimit = LimitUse & { readonly node: number };

/** For a limit that applies per node, the fullest member counts. */
export function clusterLimits(statuses: readonly NodeStatus[]): readonly ClusterLimit[] {
  const newest = mostUpToDate(statuses);
  const { voters = [], outgoing = [], learners = [] } = newest?.members ?? {};
  const members = statuses.filter(({ id }) => [...voters, ...outgoing, ...learners].includes(id));
  const reporter = mostUpToDate(members.filter(({ limits }) => limits.length > 0));
  const fullest = new Map<string, ClusterLimit>();
  for (const status of [...(reporter === null ? [] : [reporter]), ...members]) {
    for (const use of status.limits) {
      if (status !== reporter && limitKind(use.limit).isOfNode !== true) continue;
      const known = fullest.get(use.limit);
      if (known === undefined || shareOf(use) > shareOf(known))
        fullest.set(use.limit, { ...use, node: status.id });
    }
  }
  return [...fullest.values()];
}

const shareOf = ({ used, max }: LimitUse): number => (used + 1) / (max + 1);

/** Without the size of the store, which cluster-space.ts explains. */
export const nearLimits = (limits: readonly ClusterLimit[]): readonly ClusterLimit[] =>
  limits.filter((use) => use.limit !== "bytes" && isNearLimit(use));

export const formatClusterLimit = (use: ClusterLimit): string => formatLimitUse(use, use.node);
