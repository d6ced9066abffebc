/**
 * The health checks behind `/livez`, `/readyz` and `cluster doctor`.
 *
 * A node that is not alive should be restarted, whereas a node that is not ready should receive no
 * requests. Restarting a node does not help a cluster without a leader, so `/livez` does not check
 * for a leader.
 */

import type { NodeStatus } from "../client/status/node-status.ts";
import { floorLevel } from "../machine/feature-level.ts";
import { type FeedMessage, statusOf } from "./reports/cluster-activity.ts";

const removedProblem = "it was removed from the cluster";

type Check = {
  readonly name: string;
  /** Returns a description of the problem, or null if the check passes. */
  readonly findProblem: (
    status: NodeStatus | null,
    message: Pick<FeedMessage, "error">,
  ) => string | null;
};

/**
 * Maximum number of committed but unapplied entries for a node to count as ready. Some lag is
 * normal on a busy follower.
 */
const unappliedEntriesMax = 1000;

const isAlive: readonly Check[] = [
  {
    name: "event-loop",
    findProblem: (status, { error }) =>
      status === null ? `the node does not respond: ${error ?? "no status"}` : null,
  },
  {
    name: "disk",
    findProblem: (status) =>
      status?.isDiskStalled === true ? "a write to the journal does not complete" : null,
  },
];

const isReady: readonly Check[] = [
  ...isAlive,
  {
    name: "journal",
    findProblem: (status) => {
      if (status?.role === "repairing") return "it is being repaired";
      if (status?.role === "replaying") return "it is replaying its log";
      if (status?.lostCommits.some(({ node }) => node === status.id) === true)
        return "it has committed entries that the leader lacks";
      return (status?.rejectedBy.length ?? 0) > 0
        ? "other nodes know another data folder of this node"
        : null;
    },
  },
  { name: "disk-space", findProblem: (status) => (status?.isDiskFull ? "its disk is full" : null) },
  {
    name: "leader",
    findProblem: (status) => {
      if (status?.role === "removed") return removedProblem;
      if (status?.role === "leader" && status.level < floorLevel)
        return `it has not raised the feature level to ${floorLevel} yet`;
      return status === null || status.leader === null ? "no leader is known" : null;
    },
  },
  {
    name: "applied",
    findProblem: (status) => {
      if (status?.isLoading === true) return "it is loading a snapshot";
      if (status?.isCatchingUp === true) return "it is catching up with the leader";
      const missing = status === null ? 0 : status.commit - status.applied;
      return missing > unappliedEntriesMax ? `${missing} committed entries are not applied` : null;
    },
  },
  { name: "gateways", findProblem: (status) => status?.gatewayProblems.join("; ") || null },
];

/** The result of one health check. `problem` is null if it passed. */
export type CheckResult = { readonly name: string; readonly problem: string | null };

export function checkNode(message: FeedMessage, goal: "alive" | "ready"): readonly CheckResult[] {
  const status = statusOf(message);
  const checks = goal === "alive" ? isAlive : isReady;
  // If the node is not responding, the remaining checks cannot be evaluated.
  return (status === null ? checks.slice(0, 1) : checks).map(({ name, findProblem }) => ({
    name,
    problem: findProblem(status, message),
  }));
}

/** Runs the health checks on the nodes, and formats the results the way Kubernetes and etcd do. */
export function reportHealth(
  messages: readonly FeedMessage[],
  goal: "alive" | "ready",
): { readonly isOk: boolean; readonly text: string } {
  const results = messages.flatMap((message) => {
    const prefix = messages.length === 1 ? "" : `node${message.node ?? ` at ${message.address}`}/`;
    return checkNode(message, goal).map(({ name, problem }) => ({
      name: `${prefix}${name}`,
      problem,
    }));
  });
  return reportChecks(results, goal);
}

export function reportChecks(
  results: readonly CheckResult[],
  goal: "alive" | "ready",
): { readonly isOk: boolean; readonly text: string } {
  const isOk = results.every(({ problem }) => problem === null);
  const lines = results.map(({ name, problem }) =>
    problem === null ? `[+]${name} ok` : `[-]${name} failed: ${problem}`,
  );
  const summary = `${goal === "alive" ? "livez" : "readyz"} check ${isOk ? "passed" : "failed"}`;
  return { isOk, text: `${[...lines, summary].join("\n")}\n` };
}

/**
 * Runs the named `/readyz` checks and returns the first problem found, or null if they all pass.
 */
export function readinessProblem(status: NodeStatus, names: readonly string[]): string | null {
  const problems = isReady
    .filter(({ name }) => names.includes(name))
    .map(({ findProblem }) => findProblem(status, { error: null }));
  return problems.find((problem) => problem !== null) ?? null;
}

export type FailedCheck = {
  readonly node: number;
  readonly check: string;
  readonly problem: string;
};

/** Returns the failing `/readyz` checks of all nodes that responded. */
export const failedChecks = (messages: readonly FeedMessage[]): readonly FailedCheck[] =>
  messages.flatMap((message) => {
    const node = statusOf(message)?.id;
    if (node === undefined) return [];
    return checkNode(message, "ready").flatMap(({ name: check, problem }) =>
      problem === null ? [] : [{ node, check, problem }],
    );
  });

export const formatFailedCheck = ({ node, check, problem }: FailedCheck): string =>
  problem === removedProblem
    ? formatRemovedNode(node)
    : `node ${node} is not ready (${check}: ${problem})`;

export const formatRemovedNode = (node: number): string =>
  `node ${node} was removed from the cluster and can be stopped`;
