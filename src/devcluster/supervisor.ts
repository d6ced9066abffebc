/**
 * Manages the processes of a local cluster: starts, stops, pauses and kills nodes, simulates
 * network partitions, and reports events. A node that exits unexpectedly is reported but not
 * restarted, so that the failure stays visible.
 */
import { must } from "../base/assert.ts";
import { exitCodes, OperatorError } from "../base/error.ts";
import type { NodeId } from "../base/ids.ts";
import { type Faults, linkName, type Partition } from "../gateway/control-action.ts";
import { type BlockedLinks, noBlockedLinks } from "../node/link-filter.ts";
import type { ProcessExit } from "../platform/child-process.ts";
import type { NodeProcess } from "./node-process.ts";

type ProcessState = "running" | "paused" | "stopped" | "killed" | "failed" | "not-started";

export type SupervisedNode = {
  readonly id: NodeId;
  readonly state: ProcessState;
  readonly pid: number | null;
  /** How the node's most recent process exited, or null if none has exited yet. */
  readonly exit: ProcessExit | null;
};

export type SupervisorEvent =
  | { readonly kind: "started"; readonly node: NodeId; readonly pid: number }
  | {
      readonly kind: "ended";
      readonly node: NodeId;
      readonly state: "stopped" | "killed" | "failed";
      readonly exit: ProcessExit;
      /** The last lines of the node's log if it failed, and empty otherwise. */
      readonly lines: readonly string[];
    }
  | { readonly kind: "paused" | "resumed"; readonly node: NodeId }
  | { readonly kind: "removed"; readonly node: NodeId }
  | { readonly kind: "partitioned"; readonly partition: string }
  | { readonly kind: "healed" };

type SupervisorOptions = {
  readonly nodes: readonly NodeId[];
  readonly launch: (node: NodeId) => NodeProcess;
  readonly lastLogLines: (node: NodeId) => readonly string[];
  readonly wait: (ms: number) => Promise<void>;
  readonly onEvent: (event: SupervisorEvent) => void;
};

const supervisorTiming = { stopMs: 5000 } as const;

type ManagedNode = {
  state: ProcessState;
  process: NodeProcess | null;
  exit: ProcessExit | null;
  /**
   * The state to enter when the process exits. It is "failed" unless a command stops or kills the
   * process.
   */
  stateAfterExit: "stopped" | "killed" | "failed";
  /** Resolves once the process has exited and `state` has been updated. */
  exited: Promise<void>;
  /** Promise chain that makes the actions on this node run one at a time. */
  queue: Promise<unknown>;
};

export class Supervisor {
  readonly #options: SupervisorOptions;
  readonly #nodesById = new Map<NodeId, ManagedNode>();
  #gatewayProblems: readonly string[] = [];
  #partition: Partition | null = null;
  #actionCount = 0;

  constructor(options: SupervisorOptions) {
    this.#options = options;
    for (const id of options.nodes) this.add(id);
  }

  /** Adds a node without starting it. */
  add(node: NodeId): void {
    const idle = Promise.resolve();
    this.#nodesById.set(node, {
      state: "not-started",
      process: null,
      exit: null,
      stateAfterExit: "failed",
      exited: idle,
      queue: idle,
    });
  }

  /** Stops a node that was removed from the cluster, and forgets it. */
  async remove(node: NodeId): Promise<void> {
    await this.#enqueue(node, (managed) => this.#stop(managed));
    this.#nodesById.delete(node);
    this.#options.onEvent({ kind: "removed", node });
  }

  get #nodeIds(): readonly NodeId[] {
    return [...this.#nodesById.keys()];
  }

  get nodes(): readonly SupervisedNode[] {
    return [...this.#nodesById].map(([id, managed]) => ({
      id,
      state: managed.state,
      pid: managed.process?.pid ?? null,
      exit: managed.exit,
    }));
  }

  get partition(): Partition | null {
    return this.#partition;
  }

  get faults(): Omit<Faults, "at"> {
    const ids = this.#nodeIds;
    return {
      halted: this.nodes
        .filter(({ state }) => state !== "running" && state !== "not-started")
        .map(({ id, state }) => ({ node: id, state: state === "paused" ? state : "stopped" })),
      cutLinks: ids.flatMap((from) =>
        blockedLinksOf(from, ids, this.#partition).sendTo.map((to) => linkName(from, to)),
      ),
    };
  }

  /** True while an action on some node is queued or running, so that `faults` is about to change. */
  get isActing(): boolean {
    return this.#actionCount > 0;
  }

  start(node: NodeId): Promise<void> {
    return this.#enqueue(node, async (managed) => {
      if (managed.process === null) this.#launch(node, managed);
    });
  }

  /** Sends SIGKILL to simulate a crash. This also works on a paused node. */
  kill(node: NodeId): Promise<void> {
    return this.#enqueue(node, async (managed) => {
      const process = runningProcess(node, managed);
      managed.stateAfterExit = "killed";
      process.signal("SIGKILL");
      await managed.exited;
    });
  }

  /** Sends SIGTERM, and SIGKILL if the node has not stopped after `stopMs`. */
  stop(node: NodeId): Promise<void> {
    return this.#enqueue(node, async (managed) => {
      runningProcess(node, managed);
      await this.#stop(managed);
    });
  }

  restart(node: NodeId): Promise<void> {
    return this.#enqueue(node, async (managed) => {
      await this.#stop(managed);
      this.#launch(node, managed);
    });
  }

  pause(node: NodeId): Promise<void> {
    return this.#enqueue(node, async (managed) => {
      const process = runningProcess(node, managed);
      if (managed.state === "paused") throw wrongStateError(node, "is already paused", "resume");
      process.signal("SIGSTOP");
      managed.state = "paused";
      this.#options.onEvent({ kind: "paused", node });
    });
  }

  resume(node: NodeId): Promise<void> {
    return this.#enqueue(node, async (managed) => {
      const process = runningProcess(node, managed);
      if (managed.state !== "paused") throw wrongStateError(node, "is not paused", "pause");
      process.signal("SIGCONT");
      managed.state = "running";
      this.#options.onEvent({ kind: "resumed", node });
    });
  }

  /**
   * Partitions the network, replacing any previous partition. The partition also applies to nodes
   * that start later.
   */
  partitionNodes(partition: Partition): void {
    const reason = findPartitionProblem(this.#nodeIds, partition);
    if (reason !== null) {
      throw new OperatorError({
        code: "invalid-partition",
        message: `invalid partition: ${formatPartition(partition)}`,
        reason,
        suggestions: [{ command: "cluster partition 1,2/3,4,5" }],
        exitCode: exitCodes.usage,
      });
    }
    this.#partition = partition;
    this.#sendBlockedLinks();
    this.#options.onEvent({ kind: "partitioned", partition: formatPartition(partition) });
  }

  heal(): void {
    this.#partition = null;
    this.#sendBlockedLinks();
    this.#options.onEvent({ kind: "healed" });
  }

  /**
   * Stops all nodes one at a time. Pass the leader as `last`, so that leadership is not transferred
   * repeatedly during the shutdown.
   */
  async shutDown(last: NodeId | null): Promise<void> {
    const order = this.#nodeIds.filter((id) => id !== last);
    if (last !== null && this.#nodesById.has(last)) order.push(last);
    for (const id of order) await this.#enqueue(id, (managed) => this.#stop(managed));
  }

  /** Kills all nodes immediately, without waiting for queued actions. */
  killAll(): void {
    for (const managed of this.#nodesById.values()) {
      managed.stateAfterExit = "killed";
      managed.process?.signal("SIGKILL");
    }
  }

  #enqueue(node: NodeId, action: (managed: ManagedNode) => Promise<void>): Promise<void> {
    const managed = this.#nodesById.get(node);
    if (managed === undefined) return Promise.reject(unknownNodeError(node, this.#nodeIds));
    this.#actionCount += 1;
    const done = managed.queue
      .then(() => action(managed))
      .finally(() => {
        this.#actionCount -= 1;
      });
    managed.queue = done.catch(() => undefined);
    return done;
  }

  /**
   * Tells the nodes about any problems that currently keep clients from using the gateways. The
   * nodes include these problems in their status.
   */
  setGatewayProblems(problems: readonly string[]): void {
    if (Bun.deepEquals(problems, this.#gatewayProblems)) return;
    this.#gatewayProblems = problems;
    for (const { process } of this.#nodesById.values())
      process?.send({ kind: "gateways", problems });
  }

  #launch(node: NodeId, managed: ManagedNode): void {
    const process = this.#options.launch(node);
    managed.process = process;
    managed.state = "running";
    managed.stateAfterExit = "failed";
    managed.exited = process.exited.then((exit) => this.#onExit(node, exit));
    process.send(blockedLinksOf(node, this.#nodeIds, this.#partition));
    const problems = this.#gatewayProblems;
    if (problems.length > 0) process.send({ kind: "gateways", problems });
    this.#options.onEvent({ kind: "started", node, pid: process.pid });
  }

  #onExit(node: NodeId, exit: ProcessExit): void {
    const managed = must(
      this.#nodesById.get(node),
      "a node is removed only after its process ended",
    );
    const state = managed.stateAfterExit;
    managed.process = null;
    managed.state = state;
    managed.exit = exit;
    const lines = state === "failed" ? this.#options.lastLogLines(node) : [];
    this.#options.onEvent({ kind: "ended", node, state, exit, lines });
  }

  async #stop(managed: ManagedNode): Promise<void> {
    if (managed.process === null) return;
    managed.stateAfterExit = "stopped";
    managed.process.signal("SIGTERM");
    // A paused process does not handle SIGTERM until it is resumed.
    if (managed.state === "paused") managed.process.signal("SIGCONT");
    await Promise.race([managed.exited, this.#options.wait(supervisorTiming.stopMs)]);
    if (managed.process === null) return;
    managed.stateAfterExit = "killed";
    managed.process.signal("SIGKILL");
    await managed.exited;
  }

  #sendBlockedLinks(): void {
    for (const [id, managed] of this.#nodesById) {
      managed.process?.send(blockedLinksOf(id, this.#nodeIds, this.#partition));
    }
  }
}

function runningProcess(node: NodeId, managed: ManagedNode): NodeProcess {
  if (managed.process !== null) return managed.process;
  throw wrongStateError(node, "is not running", "restart");
}

function wrongStateError(node: NodeId, state: string, suggestedAction: string): OperatorError {
  return new OperatorError({
    code: "wrong-state",
    message: `node${node} ${state}`,
    reason: "the command has no effect in this state",
    suggestions: [{ command: `cluster ${suggestedAction} ${node}` }, { command: "cluster status" }],
    exitCode: exitCodes.negative,
  });
}

export function unknownNodeError(node: NodeId, nodes: readonly NodeId[]): OperatorError {
  return new OperatorError({
    code: "unknown-node",
    message: `node${node} does not exist`,
    reason: `this cluster has nodes ${nodes.join(", ")}`,
    suggestions: [{ command: "cluster status" }],
    exitCode: exitCodes.usage,
  });
}

/** Returns the reason why the partition is invalid, or null if it is valid. */
function findPartitionProblem(
  nodes: readonly NodeId[],
  { groups, isOneWay }: Partition,
): string | null {
  const ids = groups.flat();
  if (ids.some((id) => !nodes.includes(id))) return "the cluster does not have all of these nodes";
  if (new Set(ids).size !== ids.length) return "a node is in more than one group";
  const groupCount = withImplicitGroup(nodes, groups).length;
  return isOneWay && groupCount !== 2 ? "--one-way needs exactly two groups" : null;
}

/**
 * If the partition lists only one group of nodes, adds a second group that contains all the other
 * nodes.
 */
function withImplicitGroup(
  nodes: readonly NodeId[],
  groups: Partition["groups"],
): readonly (readonly NodeId[])[] {
  const [only] = groups;
  if (groups.length !== 1 || only === undefined) return groups;
  const others = nodes.filter((id) => !only.includes(id));
  return others.length === 0 ? groups : [only, others];
}

function blockedLinksOf(
  id: NodeId,
  nodes: readonly NodeId[],
  partition: Partition | null,
): BlockedLinks {
  if (partition === null) return noBlockedLinks;
  const groups = withImplicitGroup(nodes, partition.groups);
  const ownGroup = groups.findIndex((group) => group.includes(id));
  if (ownGroup < 0) return noBlockedLinks;
  const others = groups.filter((_, index) => index !== ownGroup).flat();
  if (!partition.isOneWay) return { kind: "block", receiveFrom: others, sendTo: others };
  return ownGroup === 0
    ? { kind: "block", receiveFrom: [], sendTo: others }
    : { kind: "block", receiveFrom: others, sendTo: [] };
}

/** Formats a partition like `1,2/3,4,5`. */
export const formatPartition = ({ groups, isOneWay }: Partition): string => {
  const text = groups.map((group) => group.join(",")).join("/");
  return isOneWay ? `${text} one-way` : text;
};
