/**
 * The checks of `/livez` and `/readyz`, in the form that Kubernetes and etcd use. A node that is not alive should be restarted; one
 * that is not ready should get no requests. A missing leader is no reason for a restart, so `/livez` does not depend on it.
 */
import { type FeedMessage, statusOf } from "../client/cluster-activity.ts";
import type { NodeStatus } from "../client/cluster-status.ts";

type Check = {
  readonly name: string;
  /** null: passed. */
  readonly findProblem: (status: NodeStatus | null, message: FeedMessage) => string | null;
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
      return (status?.rejectedBy.length ?? 0) > 0
        ? "other nodes know another data folder of this node"
        : null;
    },
  },
  {
    name: "leader",
    findProblem: (status) =>
      status === null || status.leader === null ? "no leader is known" : null,
  },
  {
    name: "applied",
    findProblem: (status) => {
      const missing = status === null ? 0 : status.commit - status.applied;
      return missing > unappliedEntriesMax ? `${missing} committed entries are not applied` : null;
    },
  },
];

/** Returns 200 if all checks of all nodes pass, otherwise 503 with the list. */
export function healthResponse(
  path: "/livez" | "/readyz",
  messages: readonly FeedMessage[],
  isVerbose: boolean,
): Response {
  const checks = path === "/livez" ? isAlive : isReady;
  const results = messages.flatMap((message) => {
    const status = statusOf(message);
    const prefix = messages.length === 1 ? "" : `node${message.node ?? ` at ${message.address}`}/`;
    // If the node does not respond, nothing is known about the other checks.
    return (status === null ? checks.slice(0, 1) : checks).map(({ name, findProblem }) => ({
      name: `${prefix}${name}`,
      problem: findProblem(status, message),
    }));
  });
  const isPassed = results.every(({ problem }) => problem === null);
  if (isPassed && !isVerbose) return new Response("ok\n");
  const lines = results.map(({ name, problem }) =>
    problem === null ? `[+]${name} ok` : `[-]${name} failed: ${problem}`,
  );
  const summary = `${path.slice(1)} check ${isPassed ? "passed" : "failed"}`;
  return new Response(`${[...lines, summary].join("\n")}\n`, { status: isPassed ? 200 : 503 });
}
