/**
 * Determines a cluster's feature level, and what prevents it from being raised. Shown by `status`,
 * `doctor`, `upgrade` and the web UI.
 */

import { type FeatureLevel, featureLevel } from "../base/ids.ts";
import { formatNodes } from "../client/status/format-nodes.ts";
import type { NodeStatus } from "../client/status/node-status.ts";
import { mostUpToDate } from "../client/status/node-status.ts";
import { cacheLevel, latestLevel } from "../machine/feature-level.ts";
import { cachesPrefix } from "../operations/cache-keys.ts";
import { channelsPrefix } from "../operations/channel-keys.ts";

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
  /** True if all members support caches, but the store has keys under the caches' prefix. */
  readonly hasReservedKeys: boolean;
};

export const reservedKeysReason = `the store has keys under "${cachesPrefix}" or "${channelsPrefix}", which level ${cacheLevel} reserves and could delete`;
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
  const hasReservedKeys =
    newest?.reservedKeys !== undefined && level < cacheLevel && supportedByAll >= cacheLevel;
  const possible = hasReservedKeys ? featureLevel(cacheLevel - 1) : supportedByAll;
  const older = members.filter(({ supportedLevel }) => supportedLevel < latest);
  return { level, latest, possible, older, silent, hasReservedKeys };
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
  if (possible > level)
    return `The feature level is ${level}. All members support level ${possible}; run \`cluster upgrade\` to raise it.`;
  if (level === latest) return null;
  if (status.hasReservedKeys)
    return `The feature level is ${level}. Level ${latest} is held back: ${reservedKeysReason}. To raise it, ${reservedKeysRemedy}.`;
  return `The feature level is ${level}. Level ${latest} is held back: ${formatHeldBack(status)}.`;
}

/**
 * Describes an upgrade that is unfinished although every member runs the newest release. Returns
 * null otherwise, so that a cluster counts as healthy in the middle of a rolling upgrade.
 */
export function findDueUpgrade(statuses: readonly NodeStatus[]): string | null {
  const status = clusterLevel(statuses);
  if (status === null || status.level === status.latest || heldBackBy(status).length > 0)
    return null;
  return `the cluster is still at feature level ${status.level} of ${status.latest}`;
}
