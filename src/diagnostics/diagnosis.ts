/**
 * Summarizes the state of a cluster in one sentence: which node is the leader, why there is no
 * leader, or which node needs attention. Shown by `cluster doctor` and the web UI.
 */

import { formatAddress } from "../base/address.ts";
import { noStore } from "../base/ids.ts";
import { explainRestore } from "../client/restore-mark.ts";
import { formatNodes } from "../client/status/format-nodes.ts";
import type { NodeStatus } from "../client/status/node-status.ts";
import { formatConflict } from "../client/stores/store-conflict.ts";
import { findSplit, findStores } from "../client/stores/store-facts.ts";
import { hasDisplacedMember, judgeStores, type Verdict } from "../client/stores/store-verdict.ts";
import { formatSlowdown } from "../machine/slowdown.ts";
import type { LinkReport } from "../protocol/activity.ts";
import { combineLostCommits, explainLostCommits } from "../protocol/lost-commits.ts";
import { findDueUpgrade } from "./cluster-level.ts";
import { failedChecks, formatFailedCheck, formatRemovedNode } from "./health-checks.ts";
import { clusterLimits, formatClusterLimit, nearLimits } from "./limit-warnings.ts";
import { findQuorumProblems, formatQuorumProblem } from "./quorum-problems.ts";
import { type FeedMessage, statusOf } from "./reports/cluster-activity.ts";
import { explainSkews } from "./reports/cluster-clocks.ts";
import { type ClusterSpace, clusterSpace, formatUsage } from "./reports/cluster-space.ts";
import {
  combineStatuses,
  type NodeStatusReport,
  unreachedLeader,
} from "./reports/cluster-status.ts";
import { findSlowLeader, formatSlowLeader, meanMs } from "./slow-leader.ts";

export type Diagnosis = {
  /**
   * The cluster's overall health. "degraded" means that it accepts writes, but a node or a link
   * needs attention.
   */
  readonly state: "well" | "degraded" | "broken";
  readonly text: string;
};

export const diagnosisLimits = {
  /**
   * A link counts as cut after this long without any message. Members probe each other every
   * second.
   */
  silentMsMax: 2500,
  lagEntriesMax: 1000,
  /**
   * The highest acceptable fraction of lost probes. Only checked once there are at least
   * `probesMin` probes.
   */
  lossMax: 0.1,
  probesMin: 10,
  /**
   * A disk counts as slow if its mean sync time is at least this long and at least `slownessMin`
   * times the fastest node's.
   */
  syncMsMin: 20,
  slownessMin: 5,
} as const;

type ObservedNode = {
  readonly id: number;
  readonly message: FeedMessage;
  /** The node's status, or null if it is not responding. */
  readonly status: NodeStatus | null;
};

/**
 * Diagnoses the cluster from `messages`, the latest message from each node. `earlier` optionally
 * holds the messages from a poll a few seconds before. With `earlier`, the check for slow disks
 * only considers the syncs between the two polls. A caller that has also asked the nodes of other
 * clusters passes its own `verdict`.
 */
export function diagnoseCluster(
  messages: readonly FeedMessage[],
  earlier: readonly FeedMessage[] = [],
  verdict?: Verdict,
): Diagnosis {
  const nodes = messages.map(observe);
  const statuses = nodes.flatMap(({ status }) => status ?? []);
  if (statuses.length === 0) return broken(`No node responds: ${formatErrors(nodes)}.`);
  const stores = verdict ?? judgeStores(statuses.map((status) => ({ status })));
  if (stores.kind !== "single" && findSplit(statuses).length > 0)
    return broken(formatConflict(stores));
  const { leader: leaderId, quorum } = combineStatuses(statuses);
  const leader = nodes.find(({ id }) => id === leaderId);
  const [lost] = combineLostCommits(statuses);
  if (lost !== undefined) {
    const text = `${quorum === "yes" ? `Node ${leaderId} is the leader, but` : "No leader, and"} ${explainLostCommits(lost)}.`;
    return { state: quorum === "yes" ? "degraded" : "broken", text };
  }
  if (leader?.status == null || quorum !== "yes") {
    const text = quorum === "unknown" ? explainUnreachedLeader(nodes, earlier) : null;
    return text === null ? broken(explainNoLeader(nodes)) : { state: "degraded", text };
  }
  const { voters, learners } = leader.status.members;
  const members = nodes.filter(({ id }) => voters.includes(id) || learners.includes(id));
  const problem = findProblem(leader.status, members, earlier) ?? findRemovedNode(statuses);
  const leads = `Node ${leader.id} is the leader`;
  // Probes rely on the state, so a displaced member changes only the text.
  if (stores.kind !== "single" && hasDisplacedMember(stores, leader.status))
    return {
      state: problem === null ? "well" : "degraded",
      text: `${leads}, but another store runs in the place of a member. ${formatConflict(stores)}`,
    };
  if (problem !== null) return { state: "degraded", text: `${leads}, but ${problem}.` };
  const followers = members.filter(({ id }) => id !== leader.id).map(({ id }) => id);
  const others =
    followers.length === 0
      ? ""
      : `, and ${formatNodes(followers)} ${verb(followers, "follows", "follow")}`;
  return { state: "well", text: `${leads}${others}.` };
}

const broken = (text: string): Diagnosis => ({ state: "broken", text });

function observe(message: FeedMessage): ObservedNode {
  const status = statusOf(message);
  return { id: status?.id ?? message.node ?? 0, message, status };
}

// Diagnosing a cluster without a leader.

/**
 * Errors that indicate that a node's process is stopped or paused. Any other error could just mean
 * that the observer cannot reach the node.
 */
const stoppedNodeErrors = ["stopped", "paused", "connection refused"];

const mayBeRunning = ({ message: { error } }: ObservedNode): boolean =>
  error !== null && !stoppedNodeErrors.includes(error);

/**
 * Describes a leader that the other nodes follow but the observer cannot reach. Returns null if
 * there is no such leader, or if the leader appears to have stopped.
 */
function explainUnreachedLeader(
  nodes: readonly ObservedNode[],
  earlier: readonly FeedMessage[],
): string | null {
  const unreached = unreachedLeader(nodes.flatMap(({ status }) => status ?? []));
  const leader = nodes.find(({ id }) => id === unreached?.id);
  if (unreached === null || leader === undefined) return null;
  const { id, followers } = unreached;
  // "Connection refused" does not prove that the leader is down, because a firewall can cause it
  // too.
  const why = mayBeRunning(leader) ? formatErrors([leader]) : "connection refused";
  if (!mayBeRunning(leader) && !hasSentSinceFailure(id, nodes, earlier)) return null;
  const follow = `${formatNodes(followers)} ${verb(followers, "follows", "follow")} it`;
  return `Node ${id} does not respond (${why}), but ${follow}: perhaps only this machine cannot reach the leader.`;
}

/**
 * Returns true if node `id` did not respond to the `earlier` poll but has sent a message to a peer
 * since then. Such a node is still running, and only the polling process is unable to reach it.
 */
function hasSentSinceFailure(
  id: number,
  nodes: readonly ObservedNode[],
  earlier: readonly FeedMessage[],
): boolean {
  const activityOf = (wanted: number) => earlier.find(({ node }) => node === wanted)?.activity;
  if (activityOf(id) !== null) return false;
  return nodes.some(({ id: other, message: { activity } }) => {
    const before = activityOf(other);
    const silentMs = activity?.links.find(({ from }) => from === id)?.silentMs ?? null;
    if (before == null || activity === null || silentMs === null) return false;
    return activity.now - silentMs > before.now;
  });
}

function explainNoLeader(nodes: readonly ObservedNode[]): string {
  const statuses = nodes.flatMap(({ status }) => status ?? []);
  // Check for replaying nodes first, because they do not know the membership yet.
  const replaying = statuses.filter(({ role }) => role === "replaying").map(({ id }) => id);
  if (replaying.length > 0)
    return `No leader yet: ${formatNodes(replaying)} ${verb(replaying, "is replaying its log", "are replaying their logs")}.`;
  const newest = statuses.reduce((best, next) => (next.commit > best.commit ? next : best));
  const { voters } = newest.members;
  const needed = Math.floor(voters.length / 2) + 1;
  const responding = statuses.filter(({ id }) => voters.includes(id));
  const silent = voters.filter((id) => !responding.some((status) => status.id === id));
  if (voters.length === 0) return "No leader: the nodes are waiting to be added to a cluster.";
  if (responding.length < needed) {
    const missing = nodes.filter(({ id }) => silent.includes(id));
    const errors = formatErrors(missing);
    return `No leader${missing.some(mayBeRunning) ? " found" : ""}: ${silentText(silent)}${errors === "" ? "" : ` (${errors})`}, and a majority is ${needed} of ${voters.length} voters.`;
  }
  const repairing = responding.filter(({ role }) => role === "repairing").map(({ id }) => id);
  if (responding.length - repairing.length < needed)
    return `No leader: ${formatNodes(repairing)} ${verb(repairing, "is repairing its journal", "are repairing their journals")}.`;
  const unable = responding.filter(({ role, isDiskFull }) => isDiskFull || role === "repairing");
  if (responding.length - unable.length < needed) return `No leader: ${findFullDisks(responding)}.`;
  const rejected = findRejectedNode(responding);
  if (rejected !== null) return `No leader: ${rejected}.`;
  const waiting = responding.find(({ unconfirmedBy }) => unconfirmedBy.length > 0);
  if (waiting !== undefined)
    return `No leader yet: all nodes must be running the first time a cluster starts, and node ${waiting.id} is waiting for ${formatNodes(waiting.unconfirmedBy)}.`;
  const cut = cutLinks(nodes);
  const reachedBy = (id: number) =>
    responding.filter((other) => !isCut(cut, id, other.id) && !isCut(cut, other.id, id));
  const canReachMajority = responding.some(({ id }) => reachedBy(id).length >= needed);
  if (!canReachMajority) return `No leader: no node can reach a majority; ${formatCuts(cut)}.`;
  const who = silent.length === 0 ? "the nodes" : `${silentText(silent)}, and the others`;
  const timeoutMs = Math.max(...responding.map(({ electionTimer }) => electionTimer?.maxMs ?? 0));
  const takes =
    timeoutMs > 2000
      ? `can take ${Math.round(timeoutMs / 1000)} s`
      : "usually takes a second or two";
  return `No leader at the moment: ${who} are electing one, which ${takes}.`;
}

/**
 * Describes a node that has lost its data folder, or returns null if there is no such node. The
 * other members ignore such a node. Without this check, the problem would look like a network
 * failure.
 */
function findRejectedNode(statuses: readonly NodeStatus[]): string | null {
  const rejected = statuses.find(({ rejectedBy }) => rejectedBy.length > 0);
  if (rejected === undefined) return null;
  const { id, rejectedBy } = rejected;
  return `node ${id} cannot vote, because ${formatNodes(rejectedBy)} ${verb(rejectedBy, "knows", "know")} it by a different data folder`;
}

/**
 * Describes a member that the leader ignores because it runs on the folder of another store, such as
 * its disk from before a reinstallation. A member that has only missed a restore also has another
 * store ID, but the leader does not drop its messages.
 */
function findForeignFolder(
  leader: NodeStatus,
  members: readonly ObservedNode[],
  cut: readonly CutLink[],
): string | null {
  const foreign = members.find(({ id, status }) => {
    const store = status?.identity?.id ?? noStore;
    return store !== noStore && store !== leader.identity?.id && isCut(cut, id, leader.id);
  });
  if (foreign === undefined) return null;
  const hasDropped = ({ id, status }: ObservedNode): boolean =>
    id === leader.id &&
    status?.counters.some(
      ({ name, count }) => name === "dropped-wrong-incarnation" && count > 0,
    ) === true;
  return members.some(hasDropped)
    ? `node ${foreign.id} is ignored, because its data folder holds another store: start it on the folder that it last had in this cluster, or replace the node`
    : null;
}

function findFullDisks(statuses: readonly NodeStatus[]): string | null {
  const ids = statuses.filter(({ isDiskFull }) => isDiskFull).map(({ id }) => id);
  if (ids.length === 0) return null;
  const until = verb(ids, "it will catch up once it has", "they will catch up once they have");
  return `${verb(ids, "the disk", "the disks")} of ${formatNodes(ids)} ${verb(ids, "is", "are")} full; ${until} free space`;
}

// Diagnosing a cluster that has a leader.

/** Returns a clause that describes the most serious problem, or null if there is none. */
function findProblem(
  leader: NodeStatus,
  members: readonly ObservedNode[],
  earlier: readonly FeedMessage[],
): string | null {
  const mark = leader.identity?.restoreMark ?? null;
  if (mark !== null) return explainRestore(mark);
  const silent = members.filter(({ status }) => status === null);
  if (silent.length > 0) {
    const ids = silent.map(({ id }) => id);
    return `${silentText(ids)} (${formatErrors(silent)})`;
  }
  const repairing = members.find(({ status }) => status?.role === "repairing");
  if (repairing !== undefined) return `node ${repairing.id} is repairing its journal`;
  const replaying = members.find(({ status }) => status?.role === "replaying");
  if (replaying !== undefined) return `node ${replaying.id} is replaying its log`;
  const statuses = members.flatMap(({ status }) => status ?? []);
  const fullDisks = findFullDisks(statuses);
  if (fullDisks !== null) return fullDisks;
  const rejected = findRejectedNode(statuses);
  if (rejected !== null) return rejected;
  const cut = cutLinks(members);
  const foreign = findForeignFolder(leader, members, cut);
  if (foreign !== null) return foreign;
  const isolated = findIsolatedNode(cut, members);
  if (isolated !== null) return `node ${isolated} cannot reach any other node`;
  const cutOff = members
    .map(({ id }) => id)
    .filter((id) => isCut(cut, id, leader.id) && isCut(cut, leader.id, id));
  if (cutOff.length > 1) return `${formatNodes(cutOff)} cannot reach it`;
  if (cut.length > 0) return formatCuts(cut);
  const separated = members.find(
    ({ status }) => status !== null && status.id !== leader.id && status.leader !== leader.id,
  );
  if (separated !== undefined) return `node ${separated.id} is not following it`;
  if (leader.slowdown !== null) return formatSlowdown(leader.slowdown);
  const [failed] = failedChecks(members.map(({ message }) => message));
  if (failed !== undefined) return formatFailedCheck(failed);
  const [uncounted] = findQuorumProblems(statuses, leader);
  if (uncounted !== undefined) return formatQuorumProblem(uncounted);
  const space = clusterSpace(statuses);
  if (space?.isNearlyFull === true) return `the store uses ${formatUsage(space)}`;
  const [near] = nearLimits(clusterLimits(statuses));
  if (near !== undefined) return formatClusterLimit(near);
  return (
    explainSkews(leader.clocks) ??
    findLag(leader, members, earlier) ??
    findSlowDisk(members, earlier) ??
    findLoss(members) ??
    findDueUpgrade(statuses)
  );
}

/** Describes a removed member that is still running, or returns null if there is none. */
function findRemovedNode(statuses: readonly NodeStatus[]): string | null {
  const removed = statuses.find(({ role }) => role === "removed");
  return removed === undefined ? null : formatRemovedNode(removed.id);
}

/**
 * Returns a note if a node that has always been alone is the only one to respond at several
 * addresses. It may have started with an empty folder while the other members were down.
 */
export function loneNodeLines(nodes: readonly NodeStatusReport[]): readonly string[] {
  const [status, ...others] = nodes.flatMap((node) => node.status ?? []);
  const silent = nodes.filter((node) => node.status === null && node.id !== status?.id);
  if (status === undefined || others.length > 0 || silent.length === 0) return [];
  if (status.members.voters.length !== 1 || status.hasGrown === true) return [];
  // A node that an operator has recovered or restored replaces the other members.
  const [store] = findStores([{ status }]);
  if (store?.isByOperator === true) return [];
  const exception =
    store?.origin === "founded"
      ? ""
      : " If you have restored or recovered it on purpose, keep the old members stopped instead.";
  const addresses = silent.map(({ address }) => formatAddress(address)).join(", ");
  return [
    `Node ${status.id} has never had another member, and no member responds at ${addresses}. If it should have members there, it has started with an empty folder: stop it, and start them.${exception}`,
  ];
}

/**
 * Explains what happens when the store reaches its quota, and what the operator can do about it.
 */
export function formatSpaceAdvice({ resource, limitedBy, isEnforced }: ClusterSpace): string {
  const nodes = limitedBy.length === 0 ? "a node that does not respond" : formatNodes(limitedBy);
  const remedy = resource === "memory" ? "raise --memory-max on" : "free disk space on";
  const effect = isEnforced
    ? "Once the quota is reached, writes that grow the store are rejected"
    : "No writes are rejected until you run `cluster upgrade`";
  const option = resource === "memory" ? " (`memoryBytes` if embedded)" : "";
  return `${effect}: delete keys, or ${remedy} ${nodes}${option}.`;
}

function findLag(
  leader: NodeStatus,
  members: readonly ObservedNode[],
  earlier: readonly FeedMessage[],
): string | null {
  for (const { id, status } of members) {
    const lag = leader.commit - (status?.applied ?? leader.commit);
    if (lag <= diagnosisLimits.lagEntriesMax) continue;
    const slow = findSlowLeader(
      members.map(({ message }) => message),
      earlier,
    );
    if (slow !== null && slow.fasterNode !== null) return formatSlowLeader(slow);
    return `node ${id} is ${lag} log entries behind`;
  }
  return null;
}

/**
 * Compares the members' mean disk sync times and describes the slowest disk. Returns null if that
 * disk is not slow enough to report (see `diagnosisLimits`).
 */
function findSlowDisk(
  members: readonly ObservedNode[],
  earlier: readonly FeedMessage[],
): string | null {
  const means = members.flatMap(({ id, message }) => {
    const before = earlier.find(({ node }) => node === id)?.activity ?? null;
    const mean = meanMs(message.activity?.durations.sync, before?.durations.sync);
    return mean === null ? [] : [{ id, mean }];
  });
  const [fastest] = means.toSorted((a, b) => a.mean - b.mean);
  const slowest = means.toSorted((a, b) => b.mean - a.mean)[0];
  if (fastest === undefined || slowest === undefined) return null;
  const { syncMsMin, slownessMin } = diagnosisLimits;
  if (slowest.mean < Math.max(syncMsMin, members.length === 1 ? 0 : slownessMin * fastest.mean))
    return null;
  return `the disk of node ${slowest.id} is slow: a sync takes ${Math.round(slowest.mean)} ms`;
}

function findLoss(members: readonly ObservedNode[]): string | null {
  const { lossMax, probesMin } = diagnosisLimits;
  const lossOf = ({ probes, lostProbes }: LinkReport): number =>
    probes < probesMin ? 0 : lostProbes / probes;
  const links = members.flatMap(({ id, message }) =>
    (message.activity?.links ?? []).map((link) => ({ ...link, to: id, loss: lossOf(link) })),
  );
  const [worst] = links.toSorted((a, b) => b.loss - a.loss);
  if (worst === undefined || worst.loss <= lossMax) return null;
  return `${Math.round(100 * worst.loss)} % of the recent messages from node ${worst.from} to node ${worst.to} were lost`;
}

// Finding cut links.

type CutLink = { readonly from: number; readonly to: number };

/** Returns the links between responding nodes on which no messages are arriving. */
function cutLinks(nodes: readonly ObservedNode[]): readonly CutLink[] {
  const { silentMsMax } = diagnosisLimits;
  // Ignore senders that have only just started, since they may not have sent anything yet.
  const senders = nodes.filter(({ message }) => uptimeMs(message) > silentMsMax);
  return nodes.flatMap(({ id: to, message }) =>
    (message.activity?.links ?? [])
      .filter(({ silentMs }) => (silentMs ?? uptimeMs(message)) > silentMsMax)
      .filter(({ from }) => senders.some(({ id }) => id === from))
      .map(({ from }) => ({ from, to })),
  );
}

/** Returns the node's uptime, or 0 if it is not responding. */
export const uptimeMs = ({ activity }: FeedMessage): number =>
  activity === null ? 0 : activity.now - activity.startedAt;

const isCut = (cuts: readonly CutLink[], from: number, to: number): boolean =>
  cuts.some((cut) => cut.from === from && cut.to === to);

/**
 * Returns a node that is cut off from all other responding nodes in both directions. Returns null
 * if there is no such node, or if fewer than three nodes are responding.
 */
function findIsolatedNode(cuts: readonly CutLink[], nodes: readonly ObservedNode[]): number | null {
  const ids = nodes.filter(({ status }) => status !== null).map(({ id }) => id);
  const isIsolated = (id: number): boolean =>
    ids.every((one) => one === id || (isCut(cuts, one, id) && isCut(cuts, id, one)));
  return ids.length > 2 ? (ids.find(isIsolated) ?? null) : null;
}

function formatCuts(cuts: readonly CutLink[]): string {
  const texts = cuts.flatMap(({ from, to }) => {
    if (!isCut(cuts, to, from)) return [`node ${to} receives nothing from node ${from}`];
    return from < to ? [`nodes ${from} and ${to} cannot reach each other`] : [];
  });
  return texts.slice(0, 2).join(", and ") + (texts.length > 2 ? ", and others" : "");
}

// Formatting helpers.

const verb = (ids: readonly number[], singular: string, plural: string): string =>
  ids.length === 1 ? singular : plural;

const silentText = (ids: readonly number[]): string =>
  `${formatNodes(ids)} ${verb(ids, "does", "do")} not respond`;

/** Joins the nodes' error messages, omitting duplicates. */
const formatErrors = (nodes: readonly ObservedNode[]): string =>
  [...new Set(nodes.flatMap(({ message }) => errorWithSubject(message) ?? []))].join("; ");

/** Adds the node as the subject of an error that starts with a verb (see `formatReachability`). */
function errorWithSubject({ error, node, address }: FeedMessage): string | null {
  if (error === null || !/^(is|has|belongs|leads|follows|knows)\b/.test(error)) return error;
  return `${node === null ? `the node at ${address}` : `node ${node}`} ${error}`;
}
