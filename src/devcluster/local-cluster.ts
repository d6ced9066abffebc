/**
 * The local cluster that `cluster up` runs. It ties together the child processes, `cluster.json`,
 * the control channel, and a monitor that polls the nodes to find the leader.
 */

import { randomBytes } from "node:crypto";
import { join } from "node:path";
import { type Address, formatAddress } from "../base/address.ts";
import { must, unreachable } from "../base/assert.ts";
import { exitCodes, OperatorError } from "../base/error.ts";
import { type NodeId, nodeId } from "../base/ids.ts";
import { mostUpToDate } from "../client/status/node-status.ts";
import { wallClock } from "../connection/cluster-observer.ts";
import { queryCluster, runAdminRequest } from "../connection/node-client.ts";
import { clusterLevel } from "../diagnostics/cluster-level.ts";
import { type ClusterStatus, clusterStatus } from "../diagnostics/reports/cluster-status.ts";
import {
  type Faults,
  findChange,
  type Partition,
  type Premise,
} from "../gateway/control-action.ts";
import { GatewayProcess } from "../gateway/gateway-process.ts";
import { formatFlags, type GatewayConfig, type JoinOptions } from "../node/config.ts";
import type { FolderClaim } from "../node/data-folder.ts";
import { describeExit } from "../platform/child-process.ts";
import type { RoleKeys } from "../protocol/encryption.ts";
import {
  type ClusterNode,
  nodesWithJournal,
  readClusterFile,
  writeClusterFile,
} from "./cluster-file.ts";
import { addressAt, assertPortFree, type ClusterPlan, initialAddresses } from "./cluster-plan.ts";
import {
  type ClusterReady,
  type ClusterState,
  type ControlRequest,
  type ControlServer,
  type FailedNode,
  serveControl,
} from "./control.ts";
import {
  failureExitCode,
  lastErrorText,
  lastLogLines,
  nodeLogPath,
  rotateLog,
  spawnNode,
} from "./node-process.ts";
import {
  formatPartition,
  type SupervisedNode,
  Supervisor,
  type SupervisorEvent,
} from "./supervisor.ts";

export type ClusterEvent =
  | SupervisorEvent
  | ({ readonly kind: "ready" } & ClusterReady)
  | { readonly kind: "leader"; readonly node: NodeId; readonly term: number }
  | { readonly kind: "leader-lost"; readonly term: number }
  /**
   * The HTTP server has started. This event is emitted only if the server starts after the "ready"
   * event.
   */
  | { readonly kind: "page"; readonly page: string }
  /** The cluster stays at `level`, because the latest level would nearly fill the store. */
  | { readonly kind: "level-held-back"; readonly level: number }
  /** The etcd gateway has started. */
  | { readonly kind: "etcd"; readonly address: string };

type LocalClusterOptions = {
  readonly plan: ClusterPlan;
  /**
   * The exclusive claim on the data folder. The claim's purpose is "delete" if the cluster is
   * started with `--fresh`, and "supervise" otherwise.
   */
  readonly claim: FolderClaim;
  /** Returns the command-line arguments that start a node: the `node` command and its flags. */
  readonly argumentsFor: (node: NodeStartOptions) => readonly string[];
  readonly keys: RoleKeys;
  /** Address of the HTTP server, or null to run without one. */
  readonly http: Address | null;
  /** Configuration of the etcd gateway, or null to run without one. */
  readonly etcd: GatewayConfig | null;
  readonly onEvent: (event: ClusterEvent) => void;
};

export type NodeStartOptions = {
  readonly id: NodeId;
  readonly address: Address;
  readonly join: JoinOptions | null;
  /** Whether the node may create the cluster if it has no journal. */
  readonly bootstrap: boolean;
};

/**
 * A node of the local cluster. `replaces` is the ID of the old node that it replaces, if any. This
 * field is not saved in `cluster.json`, so it is lost if the supervisor restarts before the new
 * node has joined. The new node then joins without replacing the old one.
 */
type ClusterMember = ClusterNode & { readonly replaces: NodeId | null };

const timing = {
  pollUntilReadyMs: 25,
  pollMs: 400,
  responseMs: 300,
  restartMs: 60_000,
  upgradeMs: 2000,
} as const;
const failedNodeLogLines = 5;
const faultRecordsMax = 200;

export class LocalCluster {
  readonly #options: LocalClusterOptions;
  /** Whether the last status said that the store has no space for the latest feature level. */
  #isLevelHeldBack = false;
  readonly #supervisor: Supervisor;
  readonly #token = randomBytes(24).toString("base64url");
  readonly #startedAt = performance.now();
  readonly #stopRequested = Promise.withResolvers<"down" | OperatorError>();
  readonly #nodes: Map<NodeId, ClusterMember>;
  #highestNodeId: number;
  #control: ControlServer | null = null;
  readonly #gateways: GatewayProcess[] = [];
  #page: string | null = null;
  /** Kept for the web UI, because a node cannot record that it is paused or stopped. */
  #faults: readonly Faults[] = [];
  #status: ClusterStatus = clusterStatus([]);
  #readyInfo: ClusterReady | null = null;
  #leader: NodeId | null = null;
  #phase: "starting" | "running" | "stopping" = "starting";
  #monitor: Promise<void> = Promise.resolve();

  constructor(options: LocalClusterOptions) {
    const { nodes, highestNodeId } = options.plan.file;
    this.#options = options;
    this.#nodes = new Map(nodes.map((node) => [node.id, { ...node, replaces: null }]));
    this.#highestNodeId = highestNodeId;
    this.#supervisor = new Supervisor({
      nodes: nodes.map(({ id }) => id),
      launch: (node) =>
        spawnNode(options.argumentsFor(this.#startOptions(node)), this.#logPath(node)),
      lastLogLines: (node) => lastLogLines(this.#logPath(node), failedNodeLogLines),
      wait: (ms) => Bun.sleep(ms),
      onEvent: (event) => this.#onSupervisorEvent(event),
    });
  }

  /**
   * Resolves with "down" when the user runs `cluster down`. Resolves with an error if so many nodes
   * fail during startup that no leader can be elected, or if the data folder is lost.
   */
  get stopRequested(): Promise<"down" | OperatorError> {
    return this.#stopRequested.promise;
  }

  /**
   * True if the data folder has been deleted or replaced. Commands no longer find this supervisor
   * there, and the path may already belong to another cluster. The supervisor survives the loss of
   * the lock file alone, which a program that cleans up old files can cause. It also survives a
   * move, because commands can find it in the new place, and the folder may be moved back.
   */
  get isFolderLost(): boolean {
    const { claim, plan } = this.#options;
    if (claim.hasSupervisorLock || claim.isMoved) return false;
    try {
      return readClusterFile(plan.dataFolder)?.supervisor?.token !== this.#token;
    } catch (error) {
      if (error instanceof OperatorError) return true;
      throw error;
    }
  }

  get nodes(): readonly SupervisedNode[] {
    return this.#supervisor.nodes;
  }

  get status(): ClusterStatus {
    return this.#status;
  }

  get partition(): Partition | null {
    return this.#supervisor.partition;
  }

  async start(onDeleted?: () => void): Promise<void> {
    const { plan, claim } = this.#options;
    for (const { id, address } of plan.file.nodes) await assertPortFree(plan, id, address);
    if (plan.isFresh) {
      claim.removeDataFiles();
      onDeleted?.();
    }
    claim.beginSupervising();
    this.#control = serveControl(this.#token, (request) => this.execute(request));
    this.#phase = "running";
    this.#writeFile();
    this.#startGateways();
    for (const node of this.#nodes.keys()) await this.#supervisor.start(node);
    this.#monitor = this.#monitorCluster();
  }

  #startGateways(): void {
    const { http, etcd, plan, onEvent } = this.#options;
    const { dataFolder: data } = plan;
    const logPath = join(data, "gateway.txt");
    if (etcd !== null) {
      const flags = formatFlags({ ...etcd.flags, data });
      const onListening = () => onEvent({ kind: "etcd", address: formatAddress(etcd.listen) });
      this.#gateways.push(new GatewayProcess({ command: "etcd", flags, logPath, onListening }));
    }
    if (http !== null) {
      const flags = formatFlags({ http: formatAddress(http), data });
      const onListening = () => this.#announcePage(http);
      this.#gateways.push(new GatewayProcess({ command: "gateway", flags, logPath, onListening }));
    }
  }

  #announcePage(http: Address): void {
    if (this.#page !== null) return;
    // The access key goes in the URL fragment, because browsers do not send fragments to servers.
    // The web UI removes the key from the address bar.
    this.#page = `http://${formatAddress(http)}/#key=${this.#token}`;
    if (this.#readyInfo === null) return;
    this.#readyInfo = { ...this.#readyInfo, page: this.#page };
    this.#options.onEvent({ kind: "page", page: this.#page });
  }

  /** Stops the gateways, and then the nodes one at a time, with the leader last. */
  async shutDown(): Promise<void> {
    this.#phase = "stopping";
    await Promise.all(this.#gateways.map((gateway) => gateway.stop()));
    await this.#supervisor.shutDown(this.#leader);
    await this.#monitor;
    this.#writeFile();
    await this.#control?.close();
  }

  killAll(): void {
    this.#phase = "stopping";
    for (const gateway of this.#gateways) gateway.kill();
    this.#supervisor.killAll();
  }

  /**
   * Executes a command from the dashboard or from another terminal. Rejects with an `OperatorError`
   * if the command cannot be carried out.
   */
  async execute(request: ControlRequest): Promise<ClusterState> {
    const added = request.kind === "add" ? await this.#add(request) : null;
    if (request.kind !== "add") await this.#executeAction(request);
    const { partition } = this;
    return {
      added,
      ready: this.#readyInfo,
      page: this.#page,
      states: Object.fromEntries(this.nodes.map(({ id, state }) => [id, state])),
      partition: partition === null ? null : formatPartition(partition),
      faults: this.#faults,
    };
  }

  async #executeAction(request: Exclude<ControlRequest, { kind: "add" }>): Promise<void> {
    // Nothing is awaited between the check and the start of the action.
    if ("premise" in request && request.premise !== undefined)
      this.#checkPremise(request.premise, await this.#queryNodes());
    switch (request.kind) {
      case "state":
        return;
      case "kill":
      case "stop":
      case "pause":
      case "resume":
        return this.#supervisor[request.kind](request.node);
      case "restart":
        await this.#supervisor.restart(request.node);
        return this.#waitUntilResponding(request.node);
      case "remove":
        await this.#supervisor.remove(request.node);
        this.#nodes.delete(request.node);
        return this.#writeFile();
      case "partition":
        return this.#supervisor.partitionNodes(request.partition);
      case "heal":
        return this.#supervisor.heal();
      case "down":
        return this.#stopRequested.resolve("down");
      default:
        return unreachable(request);
    }
  }

  #checkPremise(premise: Premise, { leader, nodes }: ClusterStatus): void {
    const { halted, cutLinks } = this.#supervisor.faults;
    const voters = mostUpToDate(nodes.flatMap(({ status }) => status ?? []))?.members.voters ?? [];
    const present = { leader, voters, halted: halted.map(({ node }) => node), cutLinks };
    const reason = this.#supervisor.isActing
      ? "another command is stopping or starting a node"
      : findChange(premise, present);
    if (reason === null) return;
    throw new OperatorError({
      code: "conflict",
      message: "nothing was done, because the cluster has changed since the question",
      reason,
      suggestions: [{ command: "cluster status" }],
      exitCode: exitCodes.negative,
    });
  }

  /**
   * Starts a new node and returns its ID. IDs are never reused, because the data folder may still
   * contain a removed node's files.
   */
  async #add(request: Extract<ControlRequest, { kind: "add" }>): Promise<NodeId> {
    const { plan } = this.#options;
    const id = nodeId(this.#highestNodeId + 1);
    const address = addressAt(plan.file.basePort, id);
    await assertPortFree(plan, id, address);
    // A concurrent request may have taken this ID while we were checking the port.
    if (id <= this.#highestNodeId) return this.#add(request);
    this.#highestNodeId = id;
    const { as: joinedAs, replaces } = request;
    this.#nodes.set(id, { id, address, pid: null, joinedAs, replaces });
    this.#supervisor.add(id);
    await this.#supervisor.start(id);
    return id;
  }

  #startOptions(id: NodeId): NodeStartOptions {
    const node = must(this.#nodes.get(id), "only known nodes are started");
    const { address, joinedAs, replaces } = node;
    const others = [...this.#nodes.values()].filter((other) => other !== node);
    // `--join` needs at least one address, even if all other nodes have been removed.
    const addresses =
      others.length > 0
        ? others.map((other) => other.address)
        : [...initialAddresses(this.#options.plan.file).values()];
    const join = joinedAs === null ? null : { addresses, as: joinedAs, replaces };
    return { id, address, join, bootstrap: join !== null || this.#mayBootstrap() };
  }

  /** A first node that started alone must not create the cluster again while a member has data. */
  #mayBootstrap(): boolean {
    const { dataFolder, file } = this.#options.plan;
    if (file.initialNodeCount > 1) return true;
    return !nodesWithJournal(dataFolder).some((id) => this.#nodes.has(id));
  }

  #onSupervisorEvent(event: SupervisorEvent): void {
    const faults = { at: wallClock(), ...this.#supervisor.faults };
    this.#faults = [...this.#faults, faults].slice(-faultRecordsMax);
    const hasPidChanged = event.kind === "started" || event.kind === "ended";
    if (hasPidChanged && this.#phase === "running") this.#tryWriteFile();
    this.#options.onEvent(event);
    if (event.kind === "ended") this.#failIfNoQuorumPossible();
  }

  /** Requests a shutdown if too few nodes are left to elect the first leader. */
  #failIfNoQuorumPossible(): void {
    if (this.#readyInfo !== null) return;
    const failed = this.#failedNodes();
    const { size } = this.#nodes;
    const [first] = failed;
    if (first === undefined || size - failed.length > size / 2) return;
    this.#stopRequested.resolve(
      new OperatorError({
        code: "nodes-failed",
        message: `the cluster cannot elect a leader: ${failed.length} of ${size} nodes failed`,
        reason: `node${first.node} ${first.reason}`,
        suggestions: [
          { command: `cluster logs ${first.node}` },
          `read ${this.#logPath(first.node)}`,
        ],
        exitCode: first.exitCode,
      }),
    );
  }

  #failedNodes(): readonly FailedNode[] {
    const failed = this.nodes.filter(({ state }) => state === "failed");
    return failed.map(({ id, exit: lastExit }) => {
      const exit = must(lastExit, "a failed node has an exit status");
      const error = lastErrorText(this.#logPath(id));
      const reason = `failed with ${describeExit(exit)}: ${error}`;
      return { node: id, exitCode: failureExitCode(exit.code), reason };
    });
  }

  async #monitorCluster(): Promise<void> {
    while (this.#phase === "running") {
      if (this.isFolderLost)
        return this.#stopRequested.resolve(clusterFolderLostError(this.#options.plan));
      this.#rotateLogs();
      const started = this.#gateways.filter(({ isStarting }) => !isStarting);
      this.#supervisor.setGatewayProblems(started.flatMap(({ problem }) => problem ?? []));
      this.#status = await this.#queryNodes();
      if (this.#phase === "running") await this.#raiseLevel();
      if (this.#phase === "running") this.#updateLeader();
      await Bun.sleep(this.#readyInfo === null ? timing.pollUntilReadyMs : timing.pollMs);
    }
  }

  #rotateLogs(): void {
    for (const node of this.#nodes.keys()) rotateLog(this.#logPath(node));
    for (const name of ["gateway.txt", "cluster.txt"])
      rotateLog(join(this.#options.plan.dataFolder, name));
  }

  /**
   * Raises the cluster's feature level as soon as all members respond. There is no reason to wait,
   * because every node runs this same executable.
   */
  async #raiseLevel(): Promise<void> {
    const { nodes, quorum } = this.#status;
    const status = clusterLevel(nodes.flatMap((node) => node.status ?? []));
    if (quorum !== "yes" || status === null) return;
    const { level } = status;
    const isHeldBack = status.hasReservedKeys && status.possible === level;
    if (isHeldBack && !this.#isLevelHeldBack)
      this.#options.onEvent({ kind: "level-held-back", level });
    this.#isLevelHeldBack = isHeldBack;
    if (status.possible === level) return;
    const { plan, keys } = this.#options;
    // If this fails, the next poll tries again.
    await runAdminRequest({
      action: { kind: "upgrade", level: status.possible },
      nodes: () => nodes.map(({ address }) => address),
      clusterId: plan.file.clusterId,
      keys,
      timeoutMs: timing.upgradeMs,
    });
  }

  #queryNodes(): Promise<ClusterStatus> {
    const { plan, keys } = this.#options;
    const { clusterId } = plan.file;
    return queryCluster({ nodes: this.#currentNodes(), clusterId, keys }, timing.responseMs);
  }

  #updateLeader(): void {
    const { leader, term, quorum } = this.#status;
    if (leader === null && this.#leader !== null) {
      this.#leader = null;
      this.#options.onEvent({ kind: "leader-lost", term });
    }
    if (leader === null || quorum !== "yes" || leader === this.#leader) return;
    this.#leader = leader;
    if (this.#readyInfo !== null)
      return this.#options.onEvent({ kind: "leader", node: leader, term });
    const ms = Math.round(performance.now() - this.#startedAt);
    const { size: nodes } = this.#nodes;
    const ready = { nodes, leader, term, ms, failed: this.#failedNodes(), page: this.#page };
    this.#readyInfo = ready;
    this.#options.onEvent({ kind: "ready", ...ready });
  }

  /**
   * Waits until a restarted node answers status requests. The first answer can come long after the
   * process has started, because reading a large journal is slow on a busy machine.
   */
  async #waitUntilResponding(node: NodeId): Promise<void> {
    const deadline = performance.now() + timing.restartMs;
    while (
      performance.now() < deadline &&
      this.#currentNodes().some(({ id, pid }) => id === node && pid !== null)
    ) {
      const { nodes } = await this.#queryNodes();
      if (nodes.some(({ id, status }) => id === node && status !== null)) return;
      await Bun.sleep(timing.pollUntilReadyMs);
    }
    throw new OperatorError({
      code: "node-not-responding",
      message: `node${node} was started, but is not responding`,
      reason: lastErrorText(this.#logPath(node)),
      suggestions: [{ command: `cluster logs ${node}` }],
      exitCode: exitCodes.environment,
      applied: "yes",
    });
  }

  #logPath(node: NodeId): string {
    return nodeLogPath(this.#options.plan.dataFolder, node);
  }

  #currentNodes(): readonly ClusterNode[] {
    const pids = new Map(this.nodes.map(({ id, pid }) => [id, pid]));
    return [...this.#nodes.values()].map(({ replaces: _, ...node }) => ({
      ...node,
      pid: pids.get(node.id) ?? null,
    }));
  }

  /**
   * Updates `cluster.json` and ignores write errors. The nodes can keep running, because a failed
   * update only leaves stale process IDs in the file.
   */
  #tryWriteFile(): void {
    try {
      this.#writeFile();
    } catch (error) {
      if (!(error instanceof OperatorError)) throw error;
    }
  }

  #writeFile(): void {
    const { plan, claim } = this.#options;
    if (claim.isMoved) return;
    if (this.isFolderLost) throw clusterFolderLostError(plan);
    const control = this.#phase === "running" ? this.#control : null;
    writeClusterFile(claim.folder, {
      ...plan.file,
      nodes: this.#currentNodes(),
      highestNodeId: this.#highestNodeId,
      supervisor: control && { pid: process.pid, control: control.url, token: this.#token },
    });
  }
}

const clusterFolderLostError = ({ dataFolder }: ClusterPlan): OperatorError =>
  new OperatorError({
    code: "folder-lost",
    message: `the cluster's files have disappeared from ${dataFolder}`,
    reason: "they were deleted, moved or replaced while the cluster was running",
    suggestions: [
      { purpose: "start a new cluster", command: "cluster up" },
      "if the files were moved, start the cluster there: --data FOLDER",
    ],
    exitCode: exitCodes.environment,
    effect: "all nodes were stopped",
  });
