/**
 * Membership changes and leadership transfer: `add`, `replace`, `remove`, `promote`, `transfer`. The
 * requests go to the nodes. The supervisor, if there is one, starts the processes of new nodes and stops
 * those of removed nodes.
 */
import { resolve } from "node:path";
import { must } from "../../../base/assert.ts";
import { exitCodes, OperatorError } from "../../../base/error.ts";
import type { NodeId } from "../../../base/ids.ts";
import type { ClusterStatus } from "../../../client/status/cluster-status.ts";
import type { ReportedMembers } from "../../../client/status/node-status.ts";
import {
  type AdminAction,
  queryCluster,
  runAdminRequest,
} from "../../../connection/node-client.ts";
import { readClusterFile } from "../../../devcluster/cluster-file.ts";
import { callControl } from "../../../devcluster/control.ts";
import { refusalMessages } from "../../../node/join.ts";
import type { AdminPendingReason } from "../../../protocol/admin-messages.ts";
import { majority } from "../../../raft/quorum.ts";
import { duration, flag, option } from "../../args/flag-values.ts";
import { resolveTarget, type TargetFlags, targetArgs } from "../../args/target.ts";
import { type CommandContext, command } from "../../command.ts";
import { pluralize } from "../../output/format-values.ts";
import { controlTimeoutMs, nodeArg, requestControl } from "./control-commands.ts";
import { throwIfDenied, throwWithoutQuorum } from "./status.ts";

/** `unreachableMs` is enough for nodes that have just been started. */
const pollTiming = { responseMs: 300, intervalMs: 100, unreachableMs: 5000 } as const;

const timeoutArg = option("Maximum time to wait for the change", duration, { default: "60s" });

/** For commands that start a node. They have no `--nodes`, because the supervisor starts only nodes of its own cluster. */
const startArgs = { timeout: timeoutArg } as const;
export const memberArgs = { ...targetArgs, ...startArgs } as const;
type MemberFlags = TargetFlags & { readonly timeout: number };
type MemberCall = { readonly args: MemberFlags; readonly context: CommandContext };

export const addCommand = command({
  description:
    "Start a new node and add it to the cluster. It becomes a voter once it has caught up.",
  args: {
    learner: flag("Keep the node a learner until `cluster promote`"),
    ...startArgs,
  },
  examples: {
    "rusty-boat cluster add": "add a voter",
    "rusty-boat cluster add --learner": "add a replica without a vote",
  },
  async run(call) {
    const as = call.args.learner === true ? "learner" : "voter";
    const node = await startNode(call, { as, replaces: null });
    const status = await waitForMember(call, node, (members) =>
      (as === "voter" ? members.voters : [...members.voters, ...members.learners]).includes(node),
    );
    return printOutcome(call, { action: "add", node, status });
  },
});

export const replaceCommand = command({
  description: "Start a new node that replaces a lost one, once it has caught up.",
  args: { node: nodeArg, ...startArgs },
  examples: {
    "rusty-boat cluster replace 3": "start a new node and remove node3",
  },
  async run(call) {
    const { args } = call;
    const { node: old } = args;
    await checkIsMember(args, old);
    const node = await startNode(call, { as: "voter", replaces: old });
    const status = await waitForMember(
      call,
      node,
      ({ voters, learners }) => voters.includes(node) && ![...voters, ...learners].includes(old),
    );
    await removeFromSupervisor(args, old);
    return printOutcome(call, { action: "replace", node, status });
  },
});

export const removeCommand = command({
  description: "Remove a node from the cluster. Its data is kept, and its id is not reused.",
  args: { node: nodeArg, ...memberArgs },
  examples: {
    "rusty-boat cluster remove 4": "remove node4",
  },
  async run(call) {
    const { args } = call;
    const { node } = args;
    // After an interrupted `remove` or `replace`, the supervisor still runs a node that is not a member.
    const { isLocalCluster, nodes } = await resolveTarget(args);
    if (!isLocalCluster || !nodes.some(({ id }) => id === node)) await checkIsMember(args, node);
    await requestChange(call, { kind: "change", changes: [{ kind: "remove", id: node }] });
    await removeFromSupervisor(args, node);
    const status = await waitForStableMembership(args);
    return printOutcome(call, { action: "remove", node, status });
  },
});

export const promoteCommand = command({
  description: "Make a learner a voter.",
  args: { node: nodeArg, ...memberArgs },
  examples: {
    "rusty-boat cluster promote 4": "after cluster add --learner",
  },
  async run(call) {
    const { node } = call.args;
    await requestChange(call, { kind: "change", changes: [{ kind: "promote", id: node }] });
    const status = await waitForStableMembership(call.args);
    return printOutcome(call, { action: "promote", node, status });
  },
});

export const transferCommand = command({
  description: "Transfer the leadership to a node. Writes pause for a moment.",
  args: { node: nodeArg, ...memberArgs },
  examples: {
    "rusty-boat cluster transfer 2": "make node2 the leader",
  },
  async run(call) {
    const { node } = call.args;
    await requestChange(call, { kind: "transfer", target: node });
    const status = await pollStatusUntil(call.args, ({ leader }) => leader === node);
    return printOutcome(call, { action: "transfer", node, status });
  },
});

type MembershipOutcome = {
  readonly action: keyof typeof outcomeTexts;
  readonly node: NodeId;
  readonly status: ClusterStatus;
};

async function printOutcome(
  { context }: MemberCall,
  { action, node, status }: MembershipOutcome,
): Promise<void> {
  const voters = status.members?.voters ?? [];
  const learners = status.members?.learners ?? [];
  const { leader, term } = status;
  const quorum = majority(voters.length);
  const outcome = learners.includes(node) ? "is a learner" : outcomeTexts[action];
  await context.output.print({
    text: () =>
      `node${node} ${outcome}${action === "transfer" ? ` in term ${term}` : `; ${formatVoters(voters)}`}`,
    json: () => ({ ok: true, action, node, leader, term, voters, learners, quorum }),
  });
}

const outcomeTexts = {
  add: "is a voter",
  promote: "is a voter",
  replace: "is a voter and has replaced the old node",
  remove: "was removed",
  transfer: "is the leader",
} as const;

/**
 * Progress of a new node. null: the requested state is reached, though it may not be committed yet.
 * `printOutcome` reports it.
 */
export function formatJoinProgress(
  { leader, members, nodes }: ClusterStatus,
  node: NodeId,
  isDone: boolean,
): string | null {
  if (members === null) return null;
  const { voters, outgoing, learners } = members;
  if (outgoing.length > 0) {
    return `changing the voters from ${outgoing.join(" ")} to ${voters.join(" ")}`;
  }
  if (isDone) return null;
  if (learners.includes(node)) {
    const leaderStatus = nodes.find(({ id }) => id === leader)?.status;
    const matchIndex = leaderStatus?.matches.get(node) ?? 0;
    return `node${node} is a learner and has ${matchIndex} of ${leaderStatus?.last ?? 0} log entries`;
  }
  return voters.includes(node)
    ? `node${node} is a voter; ${formatVoters(voters)}`
    : `node${node} has not joined yet`;
}

/** `5 voters, 2 may fail` */
const formatVoters = (voters: readonly number[]): string =>
  `${pluralize(voters.length, "voter")}, ${voters.length - majority(voters.length)} may fail`;

/** Asks the supervisor to start a new node. The node then sends the join request itself. */
async function startNode(
  { args, context }: MemberCall,
  options: { readonly as: "voter" | "learner"; readonly replaces: NodeId | null },
): Promise<NodeId> {
  const { added } = await requestControl(args.data, { kind: "add", ...options });
  const node = must(added, "the reply to `add` contains the id of the new node");
  await context.messages.printLine(`started node${node}, which now joins the cluster`);
  return node;
}

/** Prints the progress of the new node until it is done and the membership change is committed. */
async function waitForMember(
  { args, context }: MemberCall,
  node: NodeId,
  isDone: (members: ReportedMembers) => boolean,
): Promise<ClusterStatus> {
  let reported = "";
  const hasJoined = async (status: ClusterStatus): Promise<boolean> => {
    const { members } = status;
    await checkIsRunning(args, node);
    if (members === null || (isDone(members) && !isAdmitted(status, node))) return false;
    const line = formatJoinProgress(status, node, isDone(members));
    if (line === null) return !members.isChanging;
    if (line !== reported) await context.messages.printLine(line);
    reported = line;
    return false;
  };
  const advice = `wait: node${node} continues to join, and the same command would start another node`;
  return pollStatusUntil(args, hasJoined, advice);
}

/**
 * Whether the node that was started on this machine is the member: the cluster can have another server with this id,
 * and then it refuses the new one.
 */
const isAdmitted = ({ nodes }: ClusterStatus, node: NodeId): boolean =>
  nodes.some(({ id, pid, status }) => {
    if (id !== node || pid === null || status === null) return false;
    const { voters, learners } = status.members;
    return [...voters, ...learners].includes(node);
  });

async function checkIsRunning({ data }: MemberFlags, node: NodeId): Promise<void> {
  const { states } = await requestControl(data, { kind: "state" });
  if (states[`${node}`] !== "failed") return;
  throw new OperatorError({
    code: "join-failed",
    message: `node${node} did not join the cluster`,
    reason: "its process has ended",
    suggestions: [{ command: `cluster logs ${node}` }],
    exitCode: exitCodes.negative,
  });
}

async function pollStatusUntil(
  args: MemberFlags,
  isDone: (status: ClusterStatus) => boolean | Promise<boolean>,
  advice = retryAdvice,
): Promise<ClusterStatus> {
  const { timeout: timeoutMs } = args;
  const deadline = performance.now() + timeoutMs;
  for (;;) {
    const status = await queryCluster(await resolveTarget(args), pollTiming.responseMs);
    if (await isDone(status)) return status;
    if (performance.now() > deadline) throw timeoutError(timeoutMs, null, advice);
    await Bun.sleep(pollTiming.intervalMs);
  }
}

const waitForStableMembership = (args: MemberFlags): Promise<ClusterStatus> =>
  pollStatusUntil(args, ({ members }) => members !== null && !members.isChanging);

/** Call it before a change is sent: without a leader, the command then fails with a known outcome. */
async function waitForLeader(args: MemberFlags): Promise<ClusterStatus> {
  const startedAt = performance.now();
  for (;;) {
    const target = await resolveTarget(args);
    const status = await queryCluster(target, pollTiming.responseMs);
    if (status.leader !== null) return status;
    throwIfDenied(status);
    const isReachable = status.nodes.some((node) => node.status !== null);
    const waitMs = isReachable ? args.timeout : Math.min(args.timeout, pollTiming.unreachableMs);
    if (performance.now() - startedAt > waitMs) throwWithoutQuorum(status, target);
    await Bun.sleep(pollTiming.intervalMs);
  }
}

/** Sends the request and prints why it is delayed. */
export async function requestChange(
  { args, context }: MemberCall,
  action: AdminAction,
): Promise<void> {
  const { timeout: timeoutMs } = args;
  const target = await resolveTarget(args);
  const { clusterId, keys } = target;
  // The change may remove the only node that was given.
  const { nodes } = await waitForLeader(args);
  let reported: AdminPendingReason | null = null;
  const outcome = await runAdminRequest({
    action,
    clusterId,
    keys,
    machine: target.machine,
    timeoutMs,
    nodes: () => nodes.map(({ address }) => address),
    onWaiting: (reason) => {
      if (reason !== reported) void context.messages.printLine(pendingReasons[reason]);
      reported = reason;
    },
  });
  if (outcome.kind === "done") return;
  if (outcome.kind === "timed-out") throw timeoutError(timeoutMs, outcome.reason, retryAdvice);
  throw new OperatorError({
    code: outcome.reason,
    message: "the cluster refused the change",
    reason: refusalMessages[outcome.reason],
    suggestions: [{ command: "cluster status" }],
    exitCode: exitCodes.negative,
  });
}

const pendingReasons: Readonly<Record<AdminPendingReason, string>> = {
  started: "the change has started",
  "transferring-leadership": "the leader transfers its leadership",
  "change-in-progress": "waiting for another membership change",
  "no-commit-in-term": "waiting for the new leader to commit its first entry",
  "not-caught-up": "waiting for the node to catch up",
  "would-lose-quorum": "too few of the future voters respond",
  "address-not-confirmed": "the node does not respond at its new address yet",
  "level-not-confirmed": "waiting for all members to confirm that they support the level",
};

const retryAdvice = "run the command again: a completed change is not repeated";

function timeoutError(
  timeoutMs: number,
  reason: AdminPendingReason | null,
  advice: string,
): OperatorError {
  return new OperatorError({
    code: "change-timed-out",
    message: `the change was not completed within ${Math.round(timeoutMs / 1000)} s`,
    reason: reason === null ? "no leader has confirmed it" : pendingReasons[reason],
    suggestions: [{ command: "cluster status" }, advice],
    exitCode: exitCodes.outcomeUnknown,
    effect: "the cluster may still complete the change",
  });
}

/**
 * The nodes accept the removal of a non-member as already done. With a mistyped id, that would look like a
 * success.
 */
async function checkIsMember(args: MemberFlags, node: NodeId): Promise<void> {
  await waitForLeader(args);
  const { members } = await waitForStableMembership(args);
  const known = must(members, "`waitForStableMembership` waits for the members");
  if ([...known.voters, ...known.learners].includes(node)) return;
  throw new OperatorError({
    code: "unknown-member",
    message: `node${node} is not a member of this cluster`,
    reason: `the voters are ${known.voters.join(", ")}`,
    suggestions: [{ command: "cluster status" }],
    exitCode: exitCodes.negative,
  });
}

/** Lets the supervisor, if there is one, stop the removed node. With `--nodes`, the node can be of another cluster. */
async function removeFromSupervisor(args: MemberFlags, node: NodeId): Promise<void> {
  const file = readClusterFile(resolve(args.data));
  if (file === null || !file.nodes.some(({ id }) => id === node)) return;
  const state = await callControl(file.supervisor, { kind: "state" }, controlTimeoutMs);
  if (state === "not-running") return;
  const target = await resolveTarget(args);
  if (!target.isLocalCluster) {
    const supervised = { ...target, clusterId: file.clusterId };
    const { nodes } = await queryCluster(supervised, pollTiming.responseMs);
    if (nodes.every(({ status }) => status === null)) return;
  }
  await requestControl(args.data, { kind: "remove", node });
}
