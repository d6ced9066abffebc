/**
 * Determines a cluster's feature level, and what prevents it from being raised. Shown by `status`,
 * `doctor`, `upgrade` and the web UI.
 */

import { type FeatureLevel, featureLevel } from "../base/ids.ts";
import type { ClusterSpace } from "../client/status/cluster-space.ts";
import { mostUpToDate } from "../client/status/cluster-status.ts";
import { formatNodes } from "../client/status/format-nodes.ts";
import type { NodeStatus } from "../client/status/node-status.ts";
import { cacheLevel, latestLevel } from "../machine/feature-level.ts";
import { cachesPrefix } from "../operations/cache-keys.ts";
import { queueRulesAt } from "../operations/queues/queue-rules.ts";

export type ClusterLevel = {
  readonly level: FeatureLevel;
  /** The highest level supported by any member or by this program. */
  readonly latest: FeatureLevel;
  /** The level that the cluster could be raised to now. Equal to `level` if it cannot be raised. */
  readonly possible: FeatureLevel;
  /** Members whose release does not support `latest`. */
  readonly older: readonly Pick<NodeStatus, "id" | "release" | "supportedLevel">[];
  /** The members that did not respond. Empty if the cluster is already at `latest`. */
  readonly silent: readonly number[];
  /** True if all members support a higher level, but it would nearly fill the store. */
  readonly lacksSpace: boolean;
  /** True if all members support caches, but the store has keys under the caches' prefix. */
  readonly hasReservedKeys: boolean;
};

export const noSpaceReason =
  "the new level also counts queues and job groups toward the quota, so the store would be nearly full";
export const noSpaceRemedy =
  "delete keys or jobs, or raise --memory-max (`memoryBytes` if embedded) on every node";
export const reservedKeysReason = `the store has keys under "${cachesPrefix}", which level ${cacheLevel} reserves for caches and would evict`;
export const reservedKeysRemedy = "move these keys to another prefix, or delete them";

/**
 * Computes the cluster's feature level from the statuses of the nodes that responded. Returns null
 * if no member responded.
 */
export function clusterLevel(statuses: readonly NodeStatus[]): ClusterLevel | null {
  const { voters = [], outgoing = [], learners = [] } = mostUpToDate(statuses)?.members ?? {};
  const ids = [...new Set([...voters, ...outgoing, ...learners])];
  const members = statuses.filter(({ id }) => ids.includes(id));
  if (members.length === 0) return null;
  const supported = members.map(({ supportedLevel }) => supportedLevel);
  const level = featureLevel(Math.max(...members.map((member) => member.level)));
  const latest = featureLevel(Math.max(latestLevel, ...supported));
  const silent = ids.filter((id) => level < latest && members.every((member) => member.id !== id));
  const supportedByAll =
    silent.length > 0 ? level : featureLevel(Math.max(level, Math.min(...supported)));
  const newest = mostUpToDate(members);
  const lacksSpace = newest?.space?.fillsUpAt === supportedByAll;
  const hasReservedKeys =
    newest?.reservedKeys !== undefined && level < cacheLevel && supportedByAll >= cacheLevel;
  const safe = hasReservedKeys ? featureLevel(cacheLevel - 1) : supportedByAll;
  const possible = lacksSpace ? level : safe;
  const older = members.filter(({ supportedLevel }) => supportedLevel < latest);
  return { level, latest, possible, older, silent, lacksSpace, hasReservedKeys };
}

/** Returns the IDs of the members that prevent the cluster from being raised to `latest`. */
export const heldBackBy = ({ older, silent }: ClusterLevel): readonly number[] =>
  [...older.map(({ id }) => id), ...silent].toSorted((a, b) => a - b);

/**
 * Describes the members that hold back the feature level, for example `nodes 1 and 3 run release
 * 0.1.0; node 2 does not respond`.
 */
export function formatHeldBack({ older, silent }: Pick<ClusterLevel, "older" | "silent">): string {
  const releases = [...new Set(older.map(({ release }) => release))].map((release) => {
    const ids = older.filter((member) => member.release === release).map(({ id }) => id);
    const name = release === null ? "an older release" : `release ${release}`;
    return `${formatNodes(ids)} ${ids.length === 1 ? "runs" : "run"} ${name}`;
  });
  const unknown = `${formatNodes(silent)} ${silent.length === 1 ? "does" : "do"} not respond`;
  return [...releases, ...(silent.length === 0 ? [] : [unknown])].join("; ");
}

/**
 * Returns a short note about the feature level, or null if the cluster and all of its members are
 * at the latest level.
 */
export function formatLevelNote(status: ClusterLevel): string | null {
  const { level, latest, possible } = status;
  const tooOld = status.older.filter(({ supportedLevel }) => supportedLevel < level);
  if (tooOld.length > 0)
    return `The feature level is ${level}, but ${formatHeldBack({ older: tooOld, silent: [] })}, which does not support it.`;
  if (status.lacksSpace)
    return `The feature level is ${level}. Level ${latest} is held back: ${noSpaceReason}. To make space, ${noSpaceRemedy}.`;
  if (possible > level)
    return `The feature level is ${level}. All members support level ${possible}; run \`cluster upgrade\` to raise it.`;
  if (level === latest) return null;
  if (status.hasReservedKeys)
    return `The feature level is ${level}. Level ${latest} is held back: ${reservedKeysReason}. To raise it, ${reservedKeysRemedy}.`;
  return `The feature level is ${level}. Level ${latest} is held back: ${formatHeldBack(status)}.`;
}

/**
 * Returns a note for a nearly full store with queues if its level can leave jobs running without a
 * handler. Otherwise returns no lines.
 */
export function stuckJobLines(
  status: ClusterLevel | null,
  space: ClusterSpace | null,
): readonly string[] {
  if (status === null || queueRulesAt(status.level).alwaysMovesJobs) return [];
  if (space?.isNearlyFull !== true || !space.breakdown?.indexBytes) return [];
  const first = queueRulesAt(status.possible).alwaysMovesJobs ? "" : "upgrade all nodes and ";
  return [
    `At feature level ${status.level}, a full store can refuse to requeue or fail jobs. They then stay running, and may be counted as crashes. To prevent this, free space, or ${first}run \`cluster upgrade\`.`,
  ];
}
