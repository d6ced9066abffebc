/** The warnings and notes that both `status` and `doctor` print, as lines of text and as JSON. */

import { explainRestore, parseRestoreMark } from "../../client/restore-mark.ts";
import { type ClusterLevel, formatLevelNote, heldBackBy } from "../../diagnostics/cluster-level.ts";
import { formatSpaceAdvice } from "../../diagnostics/diagnosis.ts";
import {
  type ClusterLimit,
  formatClusterLimit,
  nearLimits,
} from "../../diagnostics/limit-warnings.ts";
import {
  type ClusterSpace,
  formatLargest,
  formatUsage,
} from "../../diagnostics/reports/cluster-space.ts";
import { isNearLimit, limitKind, remedyOf } from "../../machine/shared-limits.ts";
import {
  explainLostCommits,
  formatLostCommitsAdvice,
  type LostCommits,
} from "../../protocol/lost-commits.ts";
import type { TargetFlags } from "../args/target.ts";
import { formatAdviceFor } from "./format-error.ts";
import { escapeControl, shellQuote } from "./format-values.ts";

/**
 * Returns a warning line and an advice line for each node that reports lost commits. A lost commit
 * is a committed entry that is missing from the leader's log.
 */
export const lostCommitLines = (reports: readonly LostCommits[]): readonly string[] =>
  reports.flatMap((lost) => [
    `A${explainLostCommits(lost).slice(1)}.`,
    formatLostCommitsAdvice(lost),
  ]);

/** Returns the warning lines for an unfinished restore, if the store has one. */
export function restoreLines(mark: string | null): readonly string[] {
  if (mark === null) return [];
  const target = shellQuote(parseRestoreMark(mark)?.target ?? "TARGET");
  return [
    `The store is unavailable to clients and backups: ${explainRestore(mark)}.`,
    `If it has stopped, finish it: \`rusty-boat cluster restore ${target}\``,
  ].map((line) => escapeControl(line));
}

export function restoreJson(mark: string | null): object | null {
  if (mark === null) return null;
  const { target = null, revision = null } = parseRestoreMark(mark) ?? {};
  return { incomplete: true, target, revision };
}

/**
 * Returns the warning lines for a store that is nearly full, or no lines if it has enough space.
 */
export const spaceLines = (space: ClusterSpace | null): readonly string[] =>
  space?.isNearlyFull === true
    ? [
        `The store uses ${formatUsage(space)}.`,
        escapeControl(formatLargest(space) + limitKind("bytes").advice),
        formatSpaceAdvice(space),
      ]
    : [];

/**
 * Returns a warning line and an advice line for each limit that is nearly reached. The store's size
 * limit is not handled here; see `spaceLines`.
 */
export const limitLines = (limits: readonly ClusterLimit[]): readonly string[] =>
  nearLimits(limits).flatMap((use) => [
    escapeControl(`T${formatClusterLimit(use).slice(1)}.`),
    limitKind(use.limit).advice,
  ]);

/**
 * Returns the advice for the queues that fill a quota. These lines are finished: their commands
 * already have the flags for the cluster.
 */
export function remedyLines(
  limits: readonly ClusterLimit[],
  flags: TargetFlags,
): readonly string[] {
  const remedies = limits.map(({ top }) => remedyOf(top)).filter((remedy) => remedy !== null);
  return [...new Set(remedies.map((remedy) => formatAdviceFor(remedy, flags)))];
}

export const limitsJson = (limits: readonly ClusterLimit[]): readonly object[] =>
  limits.map((use) => ({ ...use, warning: isNearLimit(use) }));

export const levelJson = (status: ClusterLevel | null): object => ({
  level: status?.level ?? null,
  possibleLevel: status?.possible ?? null,
  heldBackBy: status === null ? [] : heldBackBy(status),
});

/** Returns a note about the cluster's feature level, or no lines if no action is needed. */
export function levelLines(status: ClusterLevel | null): readonly string[] {
  const note = status === null ? null : formatLevelNote(status);
  return note === null ? [] : [escapeControl(note)];
}
