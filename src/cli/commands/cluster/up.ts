/**
 * `cluster up`: starts the nodes and supervises them until it is stopped by a signal, the `q` key
 * or `cluster down`.
 */

import { readFileSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import packageJson from "../../../../package.json" with { type: "json" };
import { type Address, isLoopback, parseAddress } from "../../../base/address.ts";
import { exitCodes, OperatorError } from "../../../base/error.ts";
import { readClusterFile } from "../../../devcluster/cluster-file.ts";
import {
  assertTcpPortFree,
  type ClusterPlan,
  clusterDefaults,
  findFreeTcpAddress,
  initialAddresses,
  planCluster,
} from "../../../devcluster/cluster-plan.ts";
import { type ClusterReady, callControl, type FailedNode } from "../../../devcluster/control.ts";
import { LocalCluster, type NodeStartOptions } from "../../../devcluster/local-cluster.ts";
import { failureExitCode } from "../../../devcluster/node-process.ts";
import {
  checkNodeConfig,
  type NodeConfig,
  nodeArguments,
  nodeLimits,
} from "../../../node/config.ts";
import { convertClusterFiles } from "../../../node/convert-files.ts";
import { FolderClaim } from "../../../node/data-folder.ts";
import { executableLocks } from "../../../node/executable-claim.ts";
import { checkLogNotLost } from "../../../node/lost-log-guard.ts";
import { checkNewStoreFolder } from "../../../node/surroundings.ts";
import { spawnProgram } from "../../../platform/child-process.ts";
import { loopbackHost } from "../../../platform/local-hosts.ts";
import {
  ensureSecretFile,
  exportSecretFile,
  followSecretFile,
  readPeerSecrets,
  secretPath,
} from "../../../platform/secret-file.ts";
import {
  clusterId,
  countIn,
  flag,
  option,
  optionalArgument,
  type ValueType,
} from "../../args/flag-values.ts";
import { formatArgv } from "../../args/parse-args.ts";
import { clusterSecretArg } from "../../args/target.ts";
import {
  type CommandContext,
  type CommandExit,
  type CommandInput,
  command,
  flagNames,
} from "../../command.ts";
import { type SignalName, Signals, signalExitCode } from "../../signals.ts";
import { CommandChanges, withChanges } from "../client/command-changes.ts";
import { acceptCopiedFiles, acceptCopyFlag, parseTuning, tuningArgs } from "../node.ts";
import { Dashboard } from "./dashboard.ts";
import { createEventPrinter, type EventView, eventResult } from "./events.ts";
import {
  checkEtcdAccess,
  etcdArgs,
  etcdConfig,
  readEtcdCertificates,
  warnIfEtcdIsOpen,
} from "./tls.ts";

const httpAddress: ValueType<Address | "off"> = {
  valueHint: "host:port",
  parse: (value) => {
    const parsed = value === "off" ? value : parseAddress(value);
    return parsed === null || parsed === "off" || isLoopback(parsed.host) ? parsed : null;
  },
  expected: "an address on this machine, or `off`",
  example: "127.0.0.1:7100",
};

const upArgs = {
  n: optionalArgument(
    `Number of nodes (default: same as in the existing data, otherwise ${clusterDefaults.nodes})`,
    countIn({ min: 1, max: nodeLimits.nodesMax, example: 5 }),
  ),
  "base-port": option(
    `Port for node1; node i uses base port + i - 1 (default: same as in the existing data, otherwise ${clusterDefaults.basePort})`,
    countIn({ min: 1, max: 65_535, example: clusterDefaults.basePort }),
    { valueHint: "port" },
  ),
  fresh: flag("Delete the cluster's existing data first"),
  detach: flag(
    "Run in the background, and return once there is a leader. Stop it with `cluster down`",
  ),
  "cluster-id": option(
    "12 hex digits (default: same as in the existing data, otherwise random)",
    clusterId,
  ),
  "secret-file": clusterSecretArg,
  repair: flag("Let nodes with a damaged journal fetch the lost entries from the other nodes", {
    default: true,
    negativeDescription: "Do not start nodes with a damaged journal",
  }),
  http: option(
    "Local address for the web UI and metrics, or `off` to disable them. Default: base port - 1, or another port if that one is in use",
    httpAddress,
  ),
  ...etcdArgs,
  "accept-copied-data": acceptCopyFlag,
  ...tuningArgs,
} as const;

export const upCommand = command({
  description: "Start a cluster on this machine and supervise it. Existing data is kept.",
  args: upArgs,
  examples: {
    "rusty-boat cluster up 5": "run five nodes until Ctrl-C; press ? for a list of keys",
    "rusty-boat cluster up 5 --fresh": "delete the existing data first",
    "rusty-boat cluster up --detach": "run in the background",
    "rusty-boat cluster up 3 --data /tmp/b --base-port 7201": "run a second cluster",
  },
  variableFlags: ["base-port", "repair", "http", ...flagNames(etcdArgs), ...flagNames(tuningArgs)],
  onlyLists: true,
  async run({ args, context }) {
    checkEtcdAccess(args, { isProtected: true });
    const plan = await planUnlessInUse(args);
    if (plan.file.secretFile !== null) readPeerSecrets(plan.file.secretFile);
    checkConfigs(plan, args);
    if (args["accept-copied-data"] === true) {
      return acceptCopiedFiles(context, {
        dataFolder: plan.dataFolder,
        nodes: plan.file.nodes.map(({ id }) => id),
      });
    }
    const changes = new CommandChanges();
    if (!plan.isFresh) {
      const members = plan.file.nodes.map(({ id }) => id);
      // Each node checks this too, but its advice would be in its log, and only for itself.
      checkLogNotLost(plan.dataFolder, members);
      // Data in an old format is converted before the supervisor moves to the background. This way
      // the user sees the progress, and the conversion does not count against the startup timeout.
      const conversion = await convertClusterFiles(plan.dataFolder, {
        members,
        report: (text) => void context.messages.printLine(text),
      });
      if (conversion !== null) changes.recordStep("the journals were converted");
    }
    if (args.detach !== true)
      return withChanges(
        () => claimAndSupervise(context, { firstPlan: plan, changes }, args),
        changes,
      );
    const flags = new Map(context.line.flags);
    flags.delete("detach");
    const argv = ["cluster", "up", ...formatArgv(flags, context.line.positionals)];
    return withChanges(() => startDetached(context, plan, argv), changes);
  },
});

type UpFlags = CommandInput<typeof upArgs>["args"];

function parseUpFlags(args: UpFlags) {
  const secretFile = args["secret-file"];
  return {
    dataFolder: resolve(args.data),
    nodes: args.n ?? null,
    basePort: args["base-port"] ?? null,
    clusterId: args["cluster-id"] ?? null,
    secretFile: secretFile === undefined ? null : exportSecretFile(resolve(secretFile)),
    isFresh: args.fresh === true,
  };
}

function nodeConfig(
  plan: ClusterPlan,
  args: UpFlags,
  { id, address, join, bootstrap }: NodeStartOptions,
): NodeConfig {
  const addresses = plan.file.nodes.map((node) => node.address);
  return {
    id,
    listen: address,
    advertise: address,
    advertiseClient: null,
    peers: join === null ? initialAddresses(plan.file) : new Map([[id, address]]),
    join,
    bootstrap,
    dataFolder: plan.dataFolder,
    clusterId: plan.file.clusterId,
    secretFile: secretFileOf(plan),
    repair: args.repair,
    http: null,
    etcd: null, // All nodes share one HTTP server and one etcd server.
    ...parseTuning(args, addresses, { nodes: addresses.length, gateways: 2 }),
  };
}

const secretFileOf = ({ dataFolder, file }: ClusterPlan): string =>
  file.secretFile ?? secretPath(dataFolder);

/** Validates the configurations of all nodes before any node is started. */
function checkConfigs(plan: ClusterPlan, args: UpFlags): void {
  for (const { id, address, joinedAs } of plan.file.nodes) {
    const join = joinedAs === null ? null : { addresses: [address], as: joinedAs, replaces: null };
    checkNodeConfig(nodeConfig(plan, args, { id, address, join, bootstrap: true }));
  }
}

/**
 * Plans the cluster from the flags. Planning fails if the data folder's contents do not match the
 * flags. However, the advice in that error would be misleading if another process is using the
 * folder. In that case, this function throws a "folder in use" error instead.
 */
async function planUnlessInUse(args: UpFlags): Promise<ClusterPlan> {
  const options = parseUpFlags(args);
  checkNewStoreFolder(options.dataFolder);
  try {
    return planCluster(options);
  } catch (error) {
    const code = error instanceof OperatorError ? error.details.code : null;
    if (code === "no-cluster-file" || code === "node-count-mismatch")
      (await claimToDelete(options.dataFolder)).release();
    throw error;
  }
}

const claimToDelete = (folder: string): Promise<FolderClaim> =>
  FolderClaim.take(folder, { purpose: "delete", locks: executableLocks });

function claimFor({ dataFolder, isFresh, file }: ClusterPlan): Promise<FolderClaim> {
  if (isFresh) return claimToDelete(dataFolder);
  const nodes = file.nodes.map(({ id }) => id);
  return FolderClaim.take(dataFolder, { purpose: "supervise", nodes, locks: executableLocks });
}

/**
 * Locks the data folder and runs the supervisor. The cluster is planned again once the lock is
 * held, because another process may have changed the folder in the meantime.
 */
async function claimAndSupervise(
  context: CommandContext,
  { firstPlan, changes }: { readonly firstPlan: ClusterPlan; readonly changes: CommandChanges },
  args: UpFlags,
): Promise<CommandExit> {
  using claim = await claimFor(firstPlan);
  const plan = planCluster(parseUpFlags(args));
  if (plan.file.secretFile === null) ensureSecretFile(secretPath(claim.folder));
  return await supervise(context, { plan, claim, changes }, args);
}

async function supervise(
  context: CommandContext,
  {
    plan,
    claim,
    changes,
  }: { readonly plan: ClusterPlan; readonly claim: FolderClaim; readonly changes: CommandChanges },
  args: UpFlags,
): Promise<CommandExit> {
  const etcd = etcdConfig(args);
  readEtcdCertificates(args);
  await warnIfEtcdIsOpen(context, args);
  const secretFile = secretFileOf(plan);
  readPeerSecrets(secretFile);
  if (etcd !== null) assertTcpPortFree("--etcd", etcd.listen);
  const httpAddress = httpAddressFor(args.http, plan.file.basePort);
  const signals = new Signals();
  const stopWatching = watchStartScript(() => signals.raise("SIGTERM"));
  let view: EventView | null = null;
  const cluster = new LocalCluster({
    plan,
    claim,
    http: httpAddress,
    etcd,
    argumentsFor: (node) => nodeArguments(nodeConfig(plan, args, node)),
    keys: followSecretFile(secretFile),
    onEvent: (event) => view?.show(event),
  });
  const { output, isStdinTerminal } = context;
  const isInteractive = output.isTerminal && isStdinTerminal && output.format === "text";
  view = isInteractive
    ? new Dashboard({ output, cluster, signals, dataFolder: plan.dataFolder })
    : createEventPrinter(output);
  try {
    await cluster.start(() => changes.recordStep("the earlier data was deleted"));
    const reason = await Promise.race([signals.next(), cluster.stopRequested, view.closed]);
    // Without their folder, the nodes are killed. A graceful shutdown could write to the path.
    if (reason instanceof OperatorError && cluster.isFolderLost) throw reason;
    view.show({ kind: "stopping" });
    const killed = await stopCluster(cluster, signals);
    if (killed !== null) return signalExitCode(killed);
    view.show({ kind: "down" });
    if (reason instanceof OperatorError) throw reason;
    return exitCodes.ok;
  } catch (error) {
    cluster.killAll();
    throw error;
  } finally {
    stopWatching();
    signals.close();
    await view.close();
  }
}

const scriptVariable = "npm_lifecycle_script";
const parentCheckMs = 200;

/**
 * If `npm start` launched this process, watches the parent shell and calls `onEnded` when that
 * shell exits. Returns a function that stops watching.
 *
 * npm forwards SIGTERM only to the shell. If we did not watch the shell, this process would keep
 * running after the signal. The start script cannot use `exec` to replace the shell, because
 * Windows shells do not support `exec`.
 */
function watchStartScript(onEnded: () => void): () => void {
  if (process.env[scriptVariable] !== packageJson.scripts.start) return () => {};
  const shell = process.ppid;
  const timer = setInterval(() => {
    if (process.ppid === shell) return;
    clearInterval(timer);
    onEnded();
  }, parentCheckMs);
  return () => clearInterval(timer);
}

function httpAddressFor(http: Address | "off" | undefined, basePort: number): Address | null {
  if (http === "off") return null;
  if (http === undefined) return findFreeTcpAddress({ host: loopbackHost(), port: basePort - 1 });
  assertTcpPortFree("--http", http);
  return http;
}

/**
 * Shuts down all nodes gracefully. If a second signal arrives during the shutdown, this function
 * kills the nodes and returns that signal. Otherwise it returns null.
 */
async function stopCluster(cluster: LocalCluster, signals: Signals): Promise<SignalName | null> {
  const secondSignal = signals.next();
  const done = cluster.shutDown().then(() => null);
  const signal = await Promise.race([done, secondSignal]);
  if (signal !== null) {
    cluster.killAll();
    await done;
  }
  return signal;
}

const detachTiming = { readyMs: 30_000, pollMs: 25, responseMs: 1000 } as const;

/** Starts the supervisor as a background process and waits until the cluster has a leader. */
async function startDetached(
  context: CommandContext,
  plan: ClusterPlan,
  argv: readonly string[],
): Promise<CommandExit> {
  const { dataFolder } = plan;
  const logPath = await createSupervisorLog(plan);
  delete process.env[scriptVariable];
  const supervisor = spawnProgram(argv, logPath);
  const signals = new Signals();
  try {
    const outcome = await Promise.race([
      waitUntilReady(dataFolder, supervisor),
      supervisor.exited.then(() => "ended" as const),
      signals.next().then((name) => ({ name })),
    ]);
    if (outcome === "ended") {
      // The supervisor's log is printed unchanged, because the supervisor already wrote it in the
      // output format that the user requested.
      await context.messages.printLine(readFileSync(logPath, "utf8").trimEnd());
      return failureExitCode(supervisor.exitCode);
    }
    if ("isTimedOut" in outcome) throw noLeaderYetError(supervisor.pid, outcome.page);
    if ("name" in outcome) {
      supervisor.kill("SIGTERM");
      await supervisor.exited;
      return signalExitCode(outcome.name);
    }
    await context.output.print(eventResult({ kind: "ready", ...outcome }));
    const [first] = outcome.failed;
    if (first !== undefined) throw nodesFailedError(outcome, first);
    return exitCodes.ok;
  } finally {
    signals.close();
    supervisor.unref();
  }
}

/**
 * Creates an empty log file for the supervisor and returns the file's path. If another supervisor
 * were running, creating the file would truncate that supervisor's log. This function therefore
 * first locks the data folder, which throws if the folder is in use.
 */
async function createSupervisorLog(plan: ClusterPlan): Promise<string> {
  using claim = await claimFor(plan);
  const path = join(claim.folder, "cluster.txt");
  writeFileSync(path, "", { mode: 0o600 });
  return path;
}

async function waitUntilReady(
  dataFolder: string,
  child: Bun.Subprocess,
): Promise<ClusterReady | { readonly isTimedOut: true; readonly page: string | null } | "ended"> {
  let page: string | null = null;
  const deadline = performance.now() + detachTiming.readyMs;
  while (performance.now() < deadline) {
    if (child.exitCode !== null || child.signalCode !== null) return "ended";
    const supervisor = readClusterFile(dataFolder)?.supervisor ?? null;
    if (supervisor?.pid === child.pid) {
      const state = await callControl(supervisor, { kind: "state" }, detachTiming.responseMs);
      if (typeof state !== "string") {
        if (state.ready !== null) return state.ready;
        page = state.page;
      }
    }
    await Bun.sleep(detachTiming.pollMs);
  }
  return { isTimedOut: true, page };
}

/**
 * Creates the error for a cluster that elected a leader although some of its nodes failed to start.
 */
function nodesFailedError(
  { nodes, failed }: ClusterReady,
  { node, exitCode, reason }: FailedNode,
): OperatorError {
  const names = failed.map((other) => `node${other.node}`).join(", ");
  return new OperatorError({
    code: "node-failed",
    message: `${names} did not start`,
    reason: `node${node} ${reason}`,
    suggestions: [{ command: `cluster logs ${node}` }, { command: "cluster down" }],
    exitCode,
    applied: "yes",
    effect: `the cluster is running with ${nodes - failed.length} of ${nodes} nodes`,
  });
}

function noLeaderYetError(pid: number, page: string | null): OperatorError {
  return new OperatorError({
    code: "no-quorum",
    message: "the cluster was started, but has no leader yet",
    reason: `no leader was elected within ${detachTiming.readyMs / 1000} s; process ${pid} is still running the nodes`,
    suggestions: [{ command: "cluster status" }, { command: "cluster down" }],
    exitCode: exitCodes.notApplied,
    applied: "yes",
    effect: `the nodes are running${page === null ? "" : `, and the web UI is at ${page}`}`,
  });
}
