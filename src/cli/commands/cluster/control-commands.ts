/**
 * The commands that are carried out by a running supervisor (the `cluster up` process): `kill`,
 * `stop`, `restart`, `pause`, `resume`, `partition`, `heal` and `down`. Each command sends a single
 * request over the supervisor's control channel.
 */
import { resolve } from "node:path";
import { must } from "../../../base/assert.ts";
import { exitCodes, OperatorError } from "../../../base/error.ts";
import type { NodeId } from "../../../base/ids.ts";
import { queryCluster } from "../../../connection/node-client.ts";
import { readClusterFile } from "../../../devcluster/cluster-file.ts";
import {
  type ClusterState,
  type ControlRequest,
  callControl,
} from "../../../devcluster/control.ts";
import type { NodeAction } from "../../../gateway/control-action.ts";
import { rescueNotices } from "../../../node/rescue-advice.ts";
import { isProcessRunning } from "../../../platform/process-identity.ts";
import {
  argument,
  flag,
  nodeList,
  nodeName,
  nodeOrLeader,
  parseValue,
} from "../../args/flag-values.ts";
import { resolveTarget, type TargetFlags } from "../../args/target.ts";
import { invalidValue } from "../../args/usage-errors.ts";
import { type Command, command } from "../../command.ts";
import type { CommandResult } from "../../output/output.ts";
import { throwWithoutQuorum } from "./status-errors.ts";

/**
 * The timeout for a request to the supervisor. The supervisor may itself be waiting for a node to
 * stop or for a restarted node to respond, so this timeout must be longer than those waits.
 */
const controlTimeoutMs = 75_000;
const downTimeoutMs = 60_000;
const statusTimeoutMs = 500;

export const nodeArg = argument("Node id: 3 or node3", nodeName);

const actionResult = (text: string, action: string, node: NodeId | null): CommandResult => ({
  text: () => text,
  json: () => ({ ok: true, action, ...(node === null ? {} : { node }) }),
});

const nodeActionCommand = (action: NodeAction, description: string, pastTense: string): Command =>
  command({
    description,
    args: {
      node: argument("Node id (3 or node3), or the word leader", nodeOrLeader),
    },
    examples: {
      [`rusty-boat cluster ${action} 3`]: `${action} node3`,
    },
    async run({ args, context }) {
      const node = args.node === "leader" ? await findLeader(args) : args.node;
      await requestControl(args.data, { kind: action, node });
      return context.output.print(actionResult(`${pastTense} node${node}`, action, node));
    },
  });

async function findLeader(flags: TargetFlags): Promise<NodeId> {
  const target = await resolveTarget(flags);
  const status = await queryCluster(target, statusTimeoutMs);
  throwWithoutQuorum(status, target);
  return must(status.leader, "a cluster with a quorum has a leader");
}

export const nodeActionCommands: Readonly<Record<NodeAction, Command>> = {
  kill: nodeActionCommand(
    "kill",
    "Kill a node without a graceful shutdown, to simulate a crash (SIGKILL).",
    "killed",
  ),
  stop: nodeActionCommand("stop", "Shut down a node gracefully (SIGTERM).", "stopped"),
  restart: nodeActionCommand(
    "restart",
    "Restart a node, or start it if it is not running.",
    "restarted",
  ),
  pause: nodeActionCommand(
    "pause",
    "Suspend a node, to simulate an overloaded machine (SIGSTOP).",
    "paused",
  ),
  resume: nodeActionCommand("resume", "Resume a paused node (SIGCONT).", "resumed"),
};

export const partitionCommand = command({
  description:
    "Simulate a network partition between groups of nodes. Replaces any previous partition.",
  args: {
    groups: argument(
      "Groups separated by /, as in 1,2/3,4,5. A single group is cut off from all other nodes",
    ),
    "one-way": flag("Drop only messages from the first group to the second"),
  },
  examples: {
    "rusty-boat cluster partition 1,2/3,4,5": "two groups",
    "rusty-boat cluster partition 3": "cut node3 off from all other nodes",
    "rusty-boat cluster partition 1/2,3 --one-way": "node1 can receive, but its messages are lost",
    "rusty-boat cluster partition 1,2/4,5": "node3 can reach both groups",
  },
  async run({ args, context }) {
    const groups = parseGroups(args.groups);
    const { partition } = await requestControl(args.data, {
      kind: "partition",
      partition: { groups, isOneWay: args["one-way"] === true },
    });
    return context.output.print(actionResult(`network partition: ${partition}`, "partition", null));
  },
});

export function parseGroups(text: string): readonly (readonly NodeId[])[] {
  const groups = text.split("/");
  if (groups.some((group) => group.trim() === "")) {
    throw invalidValue({
      source: "GROUPS",
      value: text,
      expected: "groups separated by /, each a list of node ids separated by commas",
      example: "1,2/3,4,5",
    });
  }
  return groups.map((group) => parseValue(nodeList, { source: "GROUPS", value: group }));
}

export const healCommand = command({
  description: "Heal the simulated network partition.",
  args: {},
  examples: {
    "rusty-boat cluster heal": "all nodes can reach each other again",
  },
  async run({ args, context }) {
    await requestControl(args.data, { kind: "heal" });
    return context.output.print(actionResult("network partition ended", "heal", null));
  },
});

export const downCommand = command({
  description: "Stop all nodes and their supervisor. The data is kept.",
  args: {},
  examples: {
    "rusty-boat cluster down": "stop a cluster that was started with --detach",
  },
  async run({ args, context }) {
    const file = readClusterFile(resolve(args.data));
    const supervisor = file?.supervisor ?? null;
    const state = await callControl(supervisor, { kind: "down" }, controlTimeoutMs);
    if (supervisor === null || state === "not-running") {
      await context.messages.printLine(`no cluster is running in ${args.data}`);
      return context.output.print(actionResult("", "down", null));
    }
    await waitForExit(supervisor.pid);
    const notices = rescueNotices(args.data);
    for (const notice of notices) await context.messages.printLine(`warning: ${notice}`);
    const hasRescued = notices.length > 0;
    return context.output.print(
      actionResult(`stopped the cluster${hasRescued ? "" : "; its data is kept"}`, "down", null),
    );
  },
});

async function waitForExit(pid: number): Promise<void> {
  const deadline = performance.now() + downTimeoutMs;
  while (isProcessRunning(pid)) {
    if (performance.now() > deadline) throw stillRunningError(pid);
    await Bun.sleep(20);
  }
}

function stillRunningError(pid: number): OperatorError {
  return new OperatorError({
    code: "still-running",
    message: "the cluster is still running",
    reason: `its supervisor (process ${pid}) did not stop within ${downTimeoutMs / 1000} s`,
    suggestions: [`kill the supervisor and all nodes: kill ${pid}`],
    exitCode: exitCodes.environment,
    applied: "unknown",
  });
}

/**
 * Sends a request to the supervisor of the data folder `data`, and returns the cluster's state.
 * Throws if the supervisor is not running or does not reply.
 */
export async function requestControl(
  data: string,
  request: ControlRequest,
  timeoutMs = controlTimeoutMs,
): Promise<ClusterState> {
  const dataFolder = resolve(data);
  const supervisor = readClusterFile(dataFolder)?.supervisor ?? null;
  const state = await callControl(supervisor, request, timeoutMs);
  if (state === "not-running") {
    throw new OperatorError({
      code: "no-supervisor",
      message: `no cluster is running in ${dataFolder}`,
      reason: "there is no supervisor",
      suggestions: [{ command: "cluster up" }, "select another data folder: --data FOLDER"],
      exitCode: exitCodes.unreachable,
    });
  }
  if (state === "no-reply") {
    throw new OperatorError({
      code: "outcome-unknown",
      message: "the command may or may not have been executed",
      reason: `the supervisor (process ${supervisor?.pid}) received it, but did not respond`,
      suggestions: [{ command: "cluster status" }],
      exitCode: exitCodes.outcomeUnknown,
      effect: "check the state of the nodes before running it again",
    });
  }
  return state;
}
