/**
 * The commands for membership changes and leadership transfer: `add`, `replace`, `remove`,
 * `promote` and `transfer`. These commands send their requests directly to the nodes. If the
 * cluster has a supervisor, the supervisor starts the processes of new nodes and stops the
 * processes of removed nodes.
 */
import { resolve } from "node:path";
import { must } from "../../../base/assert.ts";
import { joinOptions } from "../../../base/command-line.ts";
import { exitCodes, OperatorError } from "../../../base/error.ts";
import type { NodeId } from "../../../base/ids.ts";
import type { ReportedMembers } from "../../../client/status/node-status.ts";
import {
  type AdminAction,
  hasResponse,
  isQuorumKnown,
  queryCluster,
  queryPatiently,
  runAdminRequest,
} from "../../../connection/node-client.ts";
import { readClusterFile } from "../../../devcluster/cluster-file.ts";
import {
  type ClusterState,
  type ControlRequest,
  callControl,
} from "../../../devcluster/control.ts";
import type { ClusterStatus } from "../../../diagnostics/reports/cluster-status.ts";
import { refusalMessages } from "../../../node/join.ts";
import type { AdminPendingReason } from "../../../protocol/admin-messages.ts";
import { majority } from "../../../raft/quorum.ts";
import { duration, flag, option } from "../../args/flag-values.ts";
import { resolveTarget, type TargetFlags, targetArgs } from "../../args/target.ts";
import { type CommandContext, command } from "../../command.ts";
import { pluralize } from "../../output/format-values.ts";
import { type CommandChanges, withChanges } from "../client/command-changes.ts";
import { type CommandTimeout, startTimeout } from "./command-timeout.ts";
import { nodeArg, requestControl } from "./control-commands.ts";
import { throwIfDenied, throwWithoutQuorum } from "./status-errors.ts";

const pollTiming = { firstAttemptMs: 300, intervalMs: 100 } as const;

/**
 * How long the voters may take to respond before the command reports them. The leader contacts them
 * before every change, so a short wait is normal.
 */
const voterResponseMs = 1000;

const timeoutArg = option("Maximum time to wait for the change", duration, { default: "60s" });

/**
 * The flags for commands that start a node. There is no `--nodes`, because the supervisor can only
 * start nodes in its own cluster.
 */
const startArgs = { timeout: timeoutArg } as const;
export const memberArgs = { ...targetArgs, ...startArgs } as const;
type MemberFlags = TargetFlags & { readonly timeout: number };
type MemberInput = { readonly args: MemberFlags; readonly context: CommandContext };
type MemberCall = MemberInput & CommandTimeout & { readonly changes: CommandChanges };

/**
 * Runs a command's steps, with the command's timeout and changes attached to the input. Each step
 * that succeeds restarts the timeout. Otherwise, waiting for a leader or for the status of a dead
 * node could use it up before the change is even sent.
 */
export const runChange = <Input extends MemberInput>(
  input: Input,
  work: (call: Input & MemberCall) => Promise<void>,
): Promise<void> =>
  withChanges((changes) =>
    work({ ...input, ...startTimeout(input, pollTiming.firstAttemptMs), changes }),
  );

export const addCommand = command({
  description:
    "Start a new node and add it to the cluster. It becomes a voter once it has caught up.",
  args: {
    learner: flag("Keep the node as a learner until `cluster promote`"),
    ...startArgs,
  },
  refusedVariables: ["learner"],
  examples: {
    "rusty-boat cluster add": "add a voter",
    "rusty-boat cluster add --learner": "add a non-voting replica",
  },
  run: (input) =>
    runChange(input, async (call) => {
      checkHasSupervisor(call.args.data, null);
      const as = call.args.learner === true ? "learner" : "voter";
      const node = await startNode(call, { as, replaces: null });
      const status = await waitForMember(call, node, (members) =>
        (as === "voter" ? members.voters : [...members.voters, ...members.learners]).includes(node),
      );
      return printOutcome(call, { action: "add", node, status });
    }),
});

export const replaceCommand = command({
  description: "Start a new node that replaces a lost node once it has caught up.",
  args: { node: nodeArg, ...startArgs },
  examples: {
    "rusty-boat cluster replace 3": "start a new node and remove node3",
  },
  run: (input) =>
    runChange(input, async (call) => {
      const { node: old } = call.args;
      checkHasSupervisor(call.args.data, old);
      await checkIsMember(call, old);
      const node = await startNode(call, { as: "voter", replaces: old });
      const status = await waitForMember(
        call,
        node,
        ({ voters, learners }) => voters.includes(node) && ![...voters, ...learners].includes(old),
      );
      call.changes.recordStep(
        `node${node} has replaced node${old}, whose process may still be running`,
      );
      await removeFromSupervisor(call, old);
      return printOutcome(call, { action: "replace", node, status });
    }),
});

export const removeCommand = command({
  description: "Remove a node from the cluster. Its data is kept, and its id is not reused.",
  args: { node: nodeArg, ...memberArgs },
  examples: {
    "rusty-boat cluster remove 4": "remove node4",
  },
  run: (input) =>
    runChange(input, async (call) => {
      const { args } = call;
      const { node } = args;
      // An interrupted `remove` or `replace` can leave a node's process running after the node has
      // left the cluster. This command must still be able to stop that process. We therefore skip the
      // membership check if the supervisor manages the node.
      const { isLocalCluster, nodes } = await resolveTarget(args);
      if (!isLocalCluster || !nodes.some(({ id }) => id === node)) await checkIsMember(call, node);
      await requestChange(call, { kind: "change", changes: [{ kind: "remove", id: node }] });
      call.changes.recordStep(`node${node} was removed, but its process may still be running`);
      await removeFromSupervisor(call, node);
      const status = await waitForStableMembership(call);
      return printOutcome(call, { action: "remove", node, status });
    }),
});

export const promoteCommand = command({
  description: "Promote a learner to a voter.",
  args: { node: nodeArg, ...memberArgs },
  examples: {
    "rusty-boat cluster promote 4": "after cluster add --learner",
  },
  run: (input) =>
    runChange(input, async (call) => {
      const { node } = call.args;
      await requestChange(call, { kind: "change", changes: [{ kind: "promote", id: node }] });
      call.changes.recordStep(`node${node} was promoted`);
      const status = await waitForStableMembership(call);
      return printOutcome(call, { action: "promote", node, status });
    }),
});

export const transferCommand = command({
  description: "Transfer leadership to a node. Writes pause briefly.",
  args: { node: nodeArg, ...memberArgs },
  examples: {
    "rusty-boat cluster transfer 2": "make node2 the leader",
  },
  run: (input) =>
    runChange(input, async (call) => {
      const { node } = call.args;
      await requestChange(call, { kind: "transfer", target: node });
      call.changes.recordStep(`the leadership was transferred to node${node}`);
      const status = await pollStatusUntil(call, ({ leader }) => leader === node);
      return printOutcome(call, { action: "transfer", node, status });
    }),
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
 * Describes the progress of a joining node. Returns null if the membership is unknown.
 *
 * Pass true for `isDone` once the node has reached the requested state, even if that change is not
 * committed yet. The function then returns null (unless the voters are still changing) and leaves
 * it to `printOutcome` to report the final state.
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

/** Describes the cluster's fault tolerance, for example `5 voters, 2 may fail`. */
const formatVoters = (voters: readonly number[]): string =>
  `${pluralize(voters.length, "voter")}, ${voters.length - majority(voters.length)} may fail`;

/**
 * Throws if the data folder has no supervisor. `add` and `replace` need to start a process, which
 * only the `cluster up` supervisor can do.
 */
function checkHasSupervisor(data: string, replaces: NodeId | null): void {
  const dataFolder = resolve(data);
  if ((readClusterFile(dataFolder)?.supervisor ?? null) !== null) return;
  throw new OperatorError({
    // `add` and `replace` report this problem with different error codes, and existing scripts
    // depend on those codes.
    code: replaces === null ? "no-supervisor" : "no-cluster",
    message: `\`cluster ${replaces === null ? "add" : "replace"}\` needs a cluster that is managed by \`cluster up\``,
    reason: `no \`cluster up\` is running in ${dataFolder}, and --nodes cannot select another cluster for this command`,
    suggestions: [
      { purpose: "start the new node yourself", command: "node", options: joinOptions(replaces) },
      "if the cluster was created by `cluster up`, start it again, or select its folder: --data FOLDER",
    ],
    exitCode: exitCodes.unreachable,
    effect: "nothing was done",
  });
}

/** Asks the supervisor to start a new node. The node then sends the join request itself. */
async function startNode(
  call: MemberCall,
  options: { readonly as: "voter" | "learner"; readonly replaces: NodeId | null },
): Promise<NodeId> {
  const { added } = await askSupervisor(call, { kind: "add", ...options });
  call.patience.restart();
  const node = must(added, "the reply to `add` contains the id of the new node");
  call.changes.recordStep(`node${node} was started, and may have become a member`);
  await call.context.messages.printLine(`started node${node}, which now joins the cluster`);
  return node;
}

/**
 * Prints a new node's progress until `isDone` returns true and the membership change is committed.
 */
async function waitForMember(
  call: MemberCall,
  node: NodeId,
  isDone: (members: ReportedMembers) => boolean,
): Promise<ClusterStatus> {
  let reported = "";
  const hasJoined = async (status: ClusterStatus): Promise<boolean> => {
    const { members } = status;
    await checkIsRunning(call, node);
    if (members === null || (isDone(members) && !isAdmitted(status, node))) return false;
    const line = formatJoinProgress(status, node, isDone(members));
    if (line === null) return !members.isChanging;
    if (line !== reported) await call.context.messages.printLine(line);
    reported = line;
    return false;
  };
  const advice = `wait: node${node} is still joining, and running the command again would start another node`;
  return pollStatusUntil(call, hasJoined, advice);
}

/**
 * Returns whether the newly started node reports itself as a member. Finding the node's ID in the
 * leader's member list would not be enough. The ID could belong to an existing member, in which
 * case the cluster rejects the new node.
 */
const isAdmitted = ({ nodes }: ClusterStatus, node: NodeId): boolean =>
  nodes.some(({ id, pid, status }) => {
    if (id !== node || pid === null || status === null) return false;
    const { voters, learners } = status.members;
    return [...voters, ...learners].includes(node);
  });

async function checkIsRunning(call: MemberCall, node: NodeId): Promise<void> {
  const { states } = await askSupervisor(call, { kind: "state" });
  if (states[`${node}`] !== "failed") return;
  throw new OperatorError({
    code: "join-failed",
    message: `node${node} did not join the cluster`,
    reason: "its process has exited",
    suggestions: [{ command: `cluster logs ${node}` }],
    exitCode: exitCodes.negative,
  });
}

/**
 * The minimum time to wait for the supervisor's reply, even after the command's deadline has
 * passed. Without the reply, the command cannot tell whether a node was started.
 */
const controlMsMin = 2000;

const controlMsOf = ({ patience }: MemberCall): number =>
  Math.ceil(Math.max(patience.remainingMs, controlMsMin));

const askSupervisor = (call: MemberCall, request: ControlRequest): Promise<ClusterState> =>
  requestControl(call.args.data, request, controlMsOf(call));

async function pollStatusUntil(
  { args, patience }: MemberCall,
  isDone: (status: ClusterStatus) => boolean | Promise<boolean>,
  advice = retryAdvice,
): Promise<ClusterStatus> {
  for (;;) {
    const status = await queryPatiently(await resolveTarget(args), patience, isQuorumKnown);
    if (await isDone(status)) {
      patience.restart();
      return status;
    }
    if (patience.isOver) throw timeoutError(args.timeout, null, advice);
    await Bun.sleep(pollTiming.intervalMs);
  }
}

const waitForStableMembership = (call: MemberCall): Promise<ClusterStatus> =>
  pollStatusUntil(call, ({ members }) => members !== null && !members.isChanging);

/**
 * Waits until the cluster has a leader. Call this function before sending a change. If no leader is
 * found, the command can then report that the change was definitely not applied, rather than that
 * its outcome is unknown.
 */
async function waitForLeader({ args, patience, silenceMs }: MemberCall): Promise<ClusterStatus> {
  let step = patience.limitedTo(silenceMs);
  let lastReached: ClusterStatus | null = null;
  for (;;) {
    const target = await resolveTarget(args);
    const status = await queryPatiently(target, step, isQuorumKnown);
    if (status.leader !== null) {
      patience.restart();
      return status;
    }
    throwIfDenied(status);
    if (hasResponse(status)) {
      lastReached = status;
      step = patience;
    }
    if (step.isOver) throwWithoutQuorum(lastReached ?? status, target);
    await Bun.sleep(pollTiming.intervalMs);
  }
}

/**
 * Sends an admin request to the cluster and waits for it to complete, printing the reason for any
 * delay.
 */
export async function requestChange(call: MemberCall, action: AdminAction): Promise<void> {
  const { args, context, patience } = call;
  const target = await resolveTarget(args);
  const { clusterId, keys } = target;
  // The user may have specified only the node that is about to be removed. We therefore send the
  // request to all discovered nodes, not just to the specified nodes.
  const { nodes, leader } = await waitForLeader(call);
  const leaderFirst = nodes.toSorted((a, b) => Number(b.id === leader) - Number(a.id === leader));
  let reported: AdminPendingReason | null = null;
  const quietUntil = performance.now() + voterResponseMs;
  const outcome = await runAdminRequest({
    action,
    clusterId,
    keys,
    machine: target.machine,
    timeoutMs: patience.remainingMs,
    firstAttemptMs: patience.attemptMs,
    nodes: () => leaderFirst.map(({ address }) => address),
    onWaiting: (reason) => {
      if (reason === "would-lose-quorum" && performance.now() < quietUntil) return;
      if (reason !== reported) void context.messages.printLine(pendingReasons[reason]);
      reported = reason;
    },
  });
  if (outcome.kind === "done") return patience.restart();
  if (outcome.kind === "timed-out") throw timeoutError(args.timeout, outcome.reason, retryAdvice);
  const isHeldBack = action.kind === "upgrade" && outcome.reason === "release-too-old";
  throw new OperatorError({
    code: outcome.reason,
    message: "the cluster rejected the change",
    reason: isHeldBack ? heldBackReason : refusalMessages[outcome.reason],
    suggestions: [{ command: "cluster status" }],
    exitCode: exitCodes.negative,
  });
}

/** The leader refuses a raise in the same way for each of these causes (replica/level-keeper.ts). */
const heldBackReason =
  "a key was just written under a reserved prefix, a node has started an older release, or a leader of an older release finds the store too full";

export const pendingReasons: Readonly<Record<AdminPendingReason, string>> = {
  started: "the change has started",
  "transferring-leadership": "the leader is transferring its leadership",
  "change-in-progress": "waiting for another membership change",
  "no-commit-in-term": "waiting for the new leader to commit its first entry",
  "not-caught-up": "waiting for the node to catch up",
  "would-lose-quorum":
    "too few of the future voters are responding; start or remove the failed nodes first",
  "address-not-confirmed": "the node is not responding at its new address yet",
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
    message: `the change was not completed within ${timeoutMs / 1000} s`,
    reason: reason === null ? "no leader has confirmed it" : pendingReasons[reason],
    suggestions: [{ command: "cluster status" }, advice],
    exitCode: exitCodes.outcomeUnknown,
    effect: "the cluster may still complete the change",
  });
}

/**
 * Throws if the node is not a member of the cluster. The cluster reports success when asked to
 * remove a non-member. Without this check, a mistyped node ID would therefore go unnoticed.
 */
async function checkIsMember(call: MemberCall, node: NodeId): Promise<void> {
  await waitForLeader(call);
  const { members } = await waitForStableMembership(call);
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

/**
 * Asks the local supervisor, if one is running, to stop the removed node's process. Does nothing if
 * `--nodes` selected a cluster that the supervisor does not manage, since a local node with the
 * same ID is then unrelated.
 */
async function removeFromSupervisor(call: MemberCall, node: NodeId): Promise<void> {
  const { args, patience } = call;
  const file = readClusterFile(resolve(args.data));
  if (file === null || !file.nodes.some(({ id }) => id === node)) return;
  const state = await callControl(file.supervisor, { kind: "state" }, controlMsOf(call));
  if (state === "not-running") return;
  const target = await resolveTarget(args);
  if (!target.isLocalCluster) {
    const supervised = { ...target, clusterId: file.clusterId };
    if (!hasResponse(await queryCluster(supervised, patience.attemptMs))) return;
  }
  await askSupervisor(call, { kind: "remove", node });
}
