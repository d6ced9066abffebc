/**
 * `status`: shows the leader and the state of each node. It queries every node directly, so it
 * works without a leader.
 */

import { formatAddress } from "../../../base/address.ts";
import { exitCodes, OperatorError } from "../../../base/error.ts";
import { formatClusterId, type NodeId } from "../../../base/ids.ts";
import { errorTable } from "../../../client/failure.ts";
import { otherSecretText } from "../../../client/request.ts";
import { explainRestore, parseRestoreMark, restoreMarkOf } from "../../../client/restore-mark.ts";
import {
  type ClusterLevel,
  clusterLevel,
  formatLevelNote,
  heldBackBy,
} from "../../../client/status/cluster-level.ts";
import {
  type ClusterSpace,
  clusterSpace,
  formatLargest,
  formatUsage,
} from "../../../client/status/cluster-space.ts";
import type { ClusterStatus, NodeStatusReport } from "../../../client/status/cluster-status.ts";
import { mostUpToDate, unreachedLeader } from "../../../client/status/cluster-status.ts";
import { formatSpaceAdvice } from "../../../client/status/diagnosis.ts";
import { formatRemovedNode } from "../../../client/status/health-checks.ts";
import {
  type ClusterLimit,
  clusterLimits,
  formatClusterLimit,
  nearLimits,
} from "../../../client/status/limit-warnings.ts";
import type { ReportedMembers } from "../../../client/status/node-status.ts";
import {
  findQuorumProblems,
  formatQuorumProblem,
  type QuorumProblem,
} from "../../../client/status/quorum-problems.ts";
import {
  adviseOnConflict,
  conflictJson,
  explainConflict,
  formatConflict,
  storeIdJson,
} from "../../../client/stores/store-conflict.ts";
import { findSplit, type StoreFacts } from "../../../client/stores/store-facts.ts";
import { isDisputed } from "../../../client/stores/store-verdict.ts";
import { hasDenied, queryCluster } from "../../../connection/node-client.ts";
import { isNearLimit, limitKind, remedyOf } from "../../../machine/shared-limits.ts";
import {
  combineLostCommits,
  explainLostCommits,
  formatLostCommitsAdvice,
  type LostCommits,
} from "../../../protocol/lost-commits.ts";
import { duration, option } from "../../args/flag-values.ts";
import {
  embeddedAdvice,
  resolveTarget,
  type Target,
  type TargetFlags,
  targetArgs,
} from "../../args/target.ts";
import { command } from "../../command.ts";
import { formatAdviceFor, withClusterFlags } from "../../output/format-error.ts";
import { escapeControl, shellQuote } from "../../output/format-values.ts";
import { columnsOf, formatColumns, unlimited, wrapLine } from "../../output/layout.ts";
import type { Colors, CommandResult } from "../../output/output.ts";
import { clientOf } from "../client/context.ts";

export const timeoutArg = option("Maximum time to wait for each reply from a node", duration, {
  default: "500ms",
});

/** The command behind both `cluster status` and `client status`. */
export const statusCommand = command({
  description:
    "Show the leader and the state of each node. Exit 4 if there is no quorum, 3 if no node responds.",
  args: { ...targetArgs, timeout: timeoutArg },
  examples: {
    "rusty-boat cluster status": "a table",
    "rusty-boat cluster status --json | jq .leader": "for scripts",
    "rusty-boat cluster status --nodes 10.0.0.1:7101": "one node is enough to find the others",
  },
  async run(call) {
    const { output } = call.context;
    const target = await resolveTarget(call.args);
    const { members, queryStatus } = clientOf(call);
    // For a local cluster, the node list from cluster.json is preferred over the discovered
    // members, because only that file has the process IDs.
    const learned = target.isLocalCluster ? undefined : members?.();
    const nodes = learned?.map(({ id, address }) => ({ id, address, pid: null })) ?? target.nodes;
    const status = await queryCluster({ ...target, nodes }, call.args.timeout, queryStatus);
    const { clusterId } = target;
    const columns = columnsOf(call.context, output);
    const { colors } = output;
    await output.print(statusResult({ status, clusterId, colors, columns, flags: call.args }));
    throwWithoutQuorum(status, target);
  },
});

/**
 * Throws a permission error if no node returned a status and at least one node rejected the
 * client's key. Reporting the nodes as unreachable would wrongly suggest that a retry could help.
 */
export function throwIfDenied({ nodes }: ClusterStatus): void {
  const denied = nodes.find(hasDenied);
  if (denied === undefined || nodes.some(({ status }) => status !== null)) return;
  throw new OperatorError({
    code: "not-permitted",
    message: "the nodes rejected the key",
    reason: `${denied.error}`,
    suggestions: ["pass another key: --secret-file FILE"],
    exitCode: exitCodes.negative,
  });
}

export function throwWithoutQuorum(
  status: ClusterStatus,
  target: Pick<Target, "source" | "isLocalCluster" | "isDefaultAddress" | "embeddedLog">,
): void {
  if (status.quorum === "yes") return;
  throwIfDenied(status);
  const { conflict } = status;
  if (conflict !== undefined && splitOf(status).length > 0)
    throw new OperatorError({
      code: errorTable.split.commandLine,
      message: "the nodes have more than one leader",
      reason: explainConflict(conflict),
      suggestions: [adviseOnConflict(conflict)],
      exitCode: errorTable.split.exitCode,
    });
  const unreachable = status.nodes.filter((node) => node.status === null);
  const isAnyReachable = unreachable.length < status.nodes.length;
  const answered = `${status.nodes.length - unreachable.length} of ${status.nodes.length} nodes responded`;
  const errors = unreachable.map(({ id, address, error }) => {
    const name = id === null ? formatAddress(address) : `node${id}`;
    return `${name}: ${error}`;
  });
  const stopped = unreachable.find(({ id, pid }) => id !== null && pid === null);
  const restart = target.isLocalCluster && stopped !== undefined ? stopped.id : null;
  const suggestions = restart === null ? [] : [{ command: `cluster restart ${restart}` }];
  if (!isAnyReachable) {
    const needsSecret = unreachable.some(({ error }) => error?.includes(otherSecretText));
    const startAdvice =
      target.isLocalCluster || target.isDefaultAddress ? [{ command: "cluster up" }] : [];
    throw new OperatorError({
      code: "no-cluster",
      message: "no node responds",
      reason: `tried the nodes from ${target.source}; ${errors.join(", ") || "the list is empty"}`,
      suggestions: (needsSecret ? null : embeddedAdvice(target)) ?? [
        ...(needsSecret ? ["pass the cluster secret: --secret-file FILE"] : startAdvice),
        "pass the nodes' addresses: --nodes HOST:PORT,…",
      ],
      exitCode: exitCodes.unreachable,
    });
  }
  const leader = unreachable.find(({ id }) => id !== null && id === unreachedLeaderOf(status));
  const why =
    leader === undefined
      ? "no leader responded"
      : `this client cannot reach the leader, node${leader.id} at ${formatAddress(leader.address)}`;
  throw new OperatorError({
    code: "no-quorum",
    message:
      status.quorum === "no"
        ? "the cluster has no leader and cannot accept writes"
        : `cannot tell whether the cluster accepts writes: ${why}`,
    reason: [answered, ...errors].join("; "),
    suggestions: [
      ...suggestions,
      formatWaitAdvice(status),
      ...(leader === undefined
        ? []
        : [
            `if the other nodes are still following node${leader.id} by then, check the network between this machine and that node`,
          ]),
    ],
    exitCode: exitCodes.notApplied,
  });
}

/**
 * Returns advice for a cluster without a leader. A brand-new cluster holds no election until all
 * members have responded, so in that case the advice names the missing members.
 */
function formatWaitAdvice({ nodes }: ClusterStatus): string {
  const statuses = nodes.flatMap(({ status }) => status ?? []);
  const absent = new Set(
    statuses
      .flatMap(({ unconfirmedBy }) => unconfirmedBy)
      .filter((id) => !statuses.some((status) => status.id === id)),
  );
  const voters = mostUpToDate(statuses)?.members.voters ?? [];
  const missing = voters.filter((id) => !statuses.some((status) => status.id === id));
  const isMajorityMissing = 2 * missing.length >= voters.length && missing.length > 0;
  if (absent.size === 0 && isMajorityMissing && statuses.every(({ leader }) => leader === null))
    return `start ${missing.map((id) => `node${id}`).join(" or ")}: a majority of the voters must be running and reach each other`;
  if (absent.size === 0) return "an election takes about a second: run the command again";
  const names = [...absent].map((id) => `node${id}`).join(", ");
  return `start ${names}: all members must be running the first time a cluster starts`;
}

type StatusView = {
  readonly status: ClusterStatus;
  /** The cluster ID, or 0 if it is unknown. */
  readonly clusterId: number;
  readonly colors: Colors;
  readonly columns?: number;
  /** The flags that select the cluster, which are added to any suggested commands. */
  readonly flags?: TargetFlags;
};

export function statusResult(given: StatusView): CommandResult {
  const view = { ...given, clusterId: given.clusterId || reportedClusterId(given.status) };
  return { text: () => statusText(view), json: () => statusJson(view) };
}

/** Returns the cluster ID that the responding nodes agree on, or 0 if there is none. */
function reportedClusterId({ nodes }: ClusterStatus): number {
  const [id = 0, ...others] = new Set(nodes.flatMap(({ cluster }) => cluster ?? []));
  return others.length === 0 ? id : 0;
}

/**
 * Returns the JSON form of the status. Scripts depend on it, so fields may be added but never
 * renamed.
 */
function statusJson({ status, clusterId }: StatusView): object {
  return {
    cluster: clusterId === 0 ? null : formatClusterId(clusterId),
    leader: status.leader,
    term: status.term,
    quorum:
      status.quorum === "unknown" && unreachedLeaderOf(status) !== null
        ? null
        : status.quorum === "yes",
    members: membersJson(status.members),
    ...levelJson(levelOf(status)),
    space: spaceOf(status),
    limits: limitsJson(limitsOf(status)),
    restore: restoreJson(markOf(status)),
    lostCommits: lostCommitsOf(status),
    quorumProblems: quorumProblemsOf(status),
    split: splitOf(status).map((store) => {
      const { leader, voters, revision } = store;
      return { store: storeIdJson(store), leader, voters, revision };
    }),
    otherStore: status.conflict === undefined ? null : conflictJson(status.conflict),
    nodes: status.nodes.map((node) => ({
      id: node.id,
      address: formatAddress(node.address),
      pid: node.pid,
      reachable: node.status !== null,
      role: node.status?.role ?? null,
      member: memberKind(status.members, node.id),
      term: node.status?.term ?? null,
      commit: node.status?.commit ?? null,
      applied: node.status?.applied ?? null,
      last: node.status?.last ?? null,
      revision: node.status?.revision ?? null,
      snapshot: node.status?.snapshot ?? null,
      secrets: node.status?.secrets ?? null,
      release: node.status?.release ?? null,
      level: node.status?.level ?? null,
      supportedLevel: node.status?.supportedLevel ?? null,
      error: node.error,
    })),
  };
}

export const levelOf = ({ nodes }: ClusterStatus): ClusterLevel | null =>
  clusterLevel(nodes.flatMap(({ status }) => status ?? []));

const spaceOf = ({ nodes }: ClusterStatus): ClusterSpace | null =>
  clusterSpace(nodes.flatMap(({ status }) => status ?? []));

const limitsOf = ({ nodes }: ClusterStatus): readonly ClusterLimit[] =>
  clusterLimits(nodes.flatMap(({ status }) => status ?? []));

function quorumProblemsOf({ nodes, leader }: ClusterStatus): readonly QuorumProblem[] {
  const statuses = nodes.flatMap(({ status }) => status ?? []);
  return findQuorumProblems(statuses, statuses.find(({ id }) => id === leader) ?? null);
}

const splitOf = ({ nodes }: ClusterStatus): readonly StoreFacts[] =>
  findSplit(nodes.flatMap(({ status }) => status ?? []));

const lostCommitsOf = ({ nodes }: ClusterStatus): readonly LostCommits[] =>
  combineLostCommits(nodes.flatMap(({ status }) => status ?? []));

/**
 * Returns a warning line and an advice line for each node that reports lost commits. A lost commit
 * is a committed entry that is missing from the leader's log.
 */
export const lostCommitLines = (reports: readonly LostCommits[]): readonly string[] =>
  reports.flatMap((lost) => [
    `A${explainLostCommits(lost).slice(1)}.`,
    formatLostCommitsAdvice(lost),
  ]);

const markOf = ({ nodes }: ClusterStatus): string | null =>
  restoreMarkOf(nodes.flatMap(({ status }) => status ?? []));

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

function membersJson(members: ReportedMembers | null): object | null {
  if (members === null) return null;
  const { isChanging, ...groups } = members;
  return { ...groups, changing: isChanging };
}

/**
 * Returns a node's membership status according to the leader, or null if there is no leader or the
 * node's ID is unknown.
 */
function memberKind(members: ReportedMembers | null, id: NodeId | null): string | null {
  if (members === null || id === null) return null;
  if (members.voters.includes(id)) return "voter";
  if (members.learners.includes(id)) return "learner";
  return members.outgoing.includes(id) ? "leaving" : "none";
}

const titles = "node address pid role term commit applied last revision release level".split(" ");

function statusText(view: StatusView): string {
  const { status, clusterId, colors, columns = unlimited, flags = { data: "data" } } = view;
  const fit = (line: string): string => wrapLine(withClusterFlags(line, flags), columns);
  const { rows, footer } = statusTable(status, columns);
  const [heading = "", ...lines] = formatColumns(rows, columns);
  const problems = quorumProblemsOf(status);
  const body = status.nodes.map((node, index) => {
    const line = lines[index] ?? "";
    if (problems.some((problem) => problem.node === node.id)) return colors.yellow(line);
    if (node.status !== null) return node.id === status.leader ? colors.green(line) : line;
    const error = escapeControl(node.error ?? "");
    const isShort = `${line}  ${error}`.length <= columns;
    return colors.yellow(isShort ? `${line}  ${error}` : `${line}\n${fit(`  ${error}`)}`);
  });
  const warnings = [
    ...conflictLines(status),
    ...lostCommitLines(lostCommitsOf(status)),
    ...problems.map((problem) => `N${formatQuorumProblem(problem).slice(1)}.`),
    ...removedLines(status),
    ...restoreLines(markOf(status)),
    ...spaceLines(spaceOf(status)),
    ...limitLines(limitsOf(status)),
  ];
  return [
    fit(formatHeadline(status, clusterId)),
    colors.dim(heading),
    ...body,
    ...footer.map(colors.dim),
    ...warnings.map((line) => colors.yellow(fit(line))),
    ...remedyLines(limitsOf(status), flags).map((line) => colors.yellow(wrapLine(line, columns))),
    ...levelLines(levelOf(status)).map(fit),
  ].join("\n");
}

/**
 * Builds the table of nodes. If the table is too wide and all nodes have the same release and
 * feature level, those two columns are moved to a footer.
 */
function statusTable(
  { nodes, members }: ClusterStatus,
  columns: number,
): { readonly rows: readonly (readonly string[])[]; readonly footer: readonly string[] } {
  const cells = nodes.map((node) => cellsOf(node, members));
  const rows = [titles, ...cells];
  const at = titles.indexOf("release");
  const versions = new Set(
    cells.flatMap((row) => (at in row ? `release ${row[at]}, feature level ${row[at + 1]}` : [])),
  );
  if (formatColumns(rows)[0]!.length <= columns || versions.size > 1) return { rows, footer: [] };
  return { rows: rows.map((row) => row.slice(0, at)), footer: [...versions] };
}

/** Describes a second store, unless the command is going to fail with that description. */
const conflictLines = (status: ClusterStatus): readonly string[] =>
  status.conflict === undefined || splitOf(status).length > 0
    ? []
    : [escapeControl(formatConflict(status.conflict))];

function isLeaderDisputed({ conflict, nodes, leader }: ClusterStatus): boolean {
  const status = nodes.find((node) => node.id === leader && node.status?.role === "leader")?.status;
  return conflict !== undefined && status != null && isDisputed(conflict, status);
}

/** Returns a warning line for each removed node that is still running. */
const removedLines = ({ nodes }: ClusterStatus): readonly string[] =>
  nodes.flatMap(({ status }) =>
    status?.role === "removed" ? [`N${formatRemovedNode(status.id).slice(1)}.`] : [],
  );

function cellsOf(
  { id, address, pid, status }: NodeStatusReport,
  members: ReportedMembers | null,
): readonly string[] {
  const name = id === null ? "?" : `node${id}`;
  const cells = [
    name,
    address.port === 0 ? "no port" : formatAddress(address),
    pid === null ? "-" : `${pid}`,
  ];
  if (status === null) return cells;
  const { term, commit, applied, last, revision, release, level } = status;
  const role = memberLabels[memberKind(members, id) ?? ""] ?? escapeControl(status.role);
  const progress = [term, commit, applied, last, revision ?? "-"].map(String);
  return [...cells, role, ...progress, escapeControl(release ?? "-"), `${level}`];
}

const memberLabels: Readonly<Record<string, string>> = {
  learner: "learner",
  leaving: "leaving",
  none: "not a member",
};

/** Describes the membership change in progress, or returns an empty string if there is none. */
function formatMemberChange(members: ReportedMembers | null): string {
  if (members === null || !members.isChanging) return "";
  if (members.outgoing.length === 0) return ", changing members";
  return `, changing the voters from ${members.outgoing.join(" ")} to ${members.voters.join(" ")}`;
}

export const quorumLabels = { yes: "quorum", no: "no quorum", unknown: "quorum unknown" } as const;

const unreachedLeaderOf = ({ nodes }: ClusterStatus): number | null =>
  unreachedLeader(nodes.flatMap(({ status }) => status ?? []))?.id ?? null;

export function formatLeader(status: ClusterStatus): string {
  if (status.leader !== null) return `leader node${status.leader}`;
  if (status.quorum !== "unknown") return "no leader";
  const unreached = unreachedLeaderOf(status);
  return unreached === null ? "no leader found" : `leader node${unreached} does not respond`;
}

function formatHeadline(status: ClusterStatus, clusterId: number): string {
  const members = status.nodes.filter(
    (node) => node.status?.role !== "removed" && memberKind(status.members, node.id) !== "none",
  );
  const reachable = members.filter((node) => node.status !== null).length;
  const cluster = clusterId === 0 ? "cluster" : `cluster ${formatClusterId(clusterId)}`;
  const uncounted = quorumProblemsOf(status).length;
  const caveat = uncounted === 0 ? "" : `, ${uncounted} not counting toward the quorum`;
  const nodes = `${reachable} of ${members.length} nodes reachable${caveat}`;
  const stores = splitOf(status).length;
  if (stores > 0) return `${cluster}: split into ${stores} stores, ${nodes}`;
  const dispute = isLeaderDisputed(status) ? "in conflict with another store, " : "";
  return `${cluster}: ${dispute}${formatLeader(status)}, term ${status.term}, ${quorumLabels[status.quorum]}, ${nodes}${formatMemberChange(status.members)}`;
}
