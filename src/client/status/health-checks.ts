/**
 * What `/livez` and `/readyz` check, and `cluster doctor` too. A node that is not alive should be restarted; one that is not
 * ready should get no requests. A missing leader is no reason for a restart, so `/livez` does not depend on it.
 */
import { type FeedMessage, statusOf } from "./cluster-activity.ts";
import type { NodeStatus } from "./node-status.ts";

const removedProblem = "it was removed from the cluster";

type Check = {
  readonly name: string;
  /** null: passed. */
  readonly findProblem: (
    status: NodeStatus | null,
    message: Pick<FeedMessage, "error">,
  ) => string | null;
};

/** A busy follower applies committed entries a little later. */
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

/** `problem` is null if the check has passed. */
export type CheckResult = { readonly name: string; readonly problem: string | null };

export function checkNode(message: FeedMessage, goal: "alive" | "ready"): readonly CheckResult[] {
  const status = statusOf(message);
  const checks = goal === "alive" ? isAlive : isReady;
  // If the node does not respond, nothing is known about the other checks.
  return (status === null ? checks.slice(0, 1) : checks).map(({ name, findProblem }) => ({
    name,
    problem: findProblem(status, message),
  }));
}

/** Checks the nodes, and lists the results in the form that Kubernetes and etcd use. */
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
  const isOk = results.every(({ problem }) => problem === null);
  const lines = results.map(({ name, problem }) =>
    problem === null ? `[+]${name} ok` : `[-]${name} failed: ${problem}`,
  );
  const summary = `${goal === "alive" ? "livez" : "readyz"} check ${isOk ? "passed" : "failed"}`;
  return { isOk, text: `${[...lines, summary].join("\n")}\n` };
}

/** The first problem that these checks of `/readyz` find; null if they pass. */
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

/** The checks of `/readyz` that fail on the nodes that respond. */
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
