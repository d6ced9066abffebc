/** Presents the status of a cluster as a headline with a table of its nodes, or as JSON. */

import { formatAddress } from "../../base/address.ts";
import { formatBytes } from "../../base/byte-size.ts";
import { formatClusterId, type NodeId } from "../../base/ids.ts";
import { restoreMarkOf } from "../../client/restore-mark.ts";
import type { ReportedMembers } from "../../client/status/node-status.ts";
import { conflictJson, formatConflict, storeIdJson } from "../../client/stores/store-conflict.ts";
import { findSplit, type StoreFacts } from "../../client/stores/store-facts.ts";
import { hasDisplacedMember } from "../../client/stores/store-verdict.ts";
import { type ClusterLevel, clusterLevel } from "../../diagnostics/cluster-level.ts";
import { formatRemovedNode } from "../../diagnostics/health-checks.ts";
import { type ClusterLimit, clusterLimits } from "../../diagnostics/limit-warnings.ts";
import {
  findQuorumProblems,
  formatQuorumProblem,
  type QuorumProblem,
} from "../../diagnostics/quorum-problems.ts";
import {
  type ClusterSpace,
  clusterSpace,
  formatTotal,
} from "../../diagnostics/reports/cluster-space.ts";
import type { ClusterStatus, NodeStatusReport } from "../../diagnostics/reports/cluster-status.ts";
import { unreachedLeader } from "../../diagnostics/reports/cluster-status.ts";
import { listParts } from "../../diagnostics/reports/store-parts.ts";
import { combineLostCommits, type LostCommits } from "../../protocol/lost-commits.ts";
import type { TargetFlags } from "../args/target.ts";
import { withClusterFlags } from "./format-error.ts";
import { escapeControl } from "./format-values.ts";
import { formatColumns, unlimited, wrapLine } from "./layout.ts";
import type { Colors, CommandResult } from "./output.ts";
import {
  levelJson,
  levelLines,
  limitLines,
  limitsJson,
  lostCommitLines,
  remedyLines,
  restoreJson,
  restoreLines,
  spaceLines,
} from "./status-warnings.ts";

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
      const { members, revision } = store.newest;
      return { store: storeIdJson(store), leader: store.leader, voters: members.voters, revision };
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

export const splitOf = ({ nodes }: ClusterStatus): readonly StoreFacts[] =>
  findSplit(nodes.flatMap(({ status }) => status ?? []));

const markOf = ({ nodes }: ClusterStatus): string | null =>
  restoreMarkOf(nodes.flatMap(({ status }) => status ?? []));

const lostCommitsOf = ({ nodes }: ClusterStatus): readonly LostCommits[] =>
  combineLostCommits(nodes.flatMap(({ status }) => status ?? []));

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
    ...sizeLines(spaceOf(status)).map(fit),
    ...warnings.map((line) => colors.yellow(fit(line))),
    ...remedyLines(limitsOf(status), flags).map((line) => colors.yellow(wrapLine(line, columns))),
    ...levelLines(levelOf(status)).map(fit),
  ].join("\n");
}

/** Lists the parts of the store's size, if any of them is evictable. */
function sizeLines(space: ClusterSpace | null): readonly string[] {
  const parts = space === null ? [] : listParts(space);
  if (space === null || !parts.some(({ isEvictable }) => isEvictable)) return [];
  return [
    `The store holds ${formatTotal(space)}:`,
    ...parts.map(
      ({ label, bytes, isEvictable, details }) =>
        `  ${label}${isEvictable ? " (evictable)" : ""}: ${formatBytes(bytes)}${details === null ? "" : ` in ${details}`}`,
    ),
  ];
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
  return conflict !== undefined && status != null && hasDisplacedMember(conflict, status);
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

export const unreachedLeaderOf = ({ nodes }: ClusterStatus): number | null =>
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
