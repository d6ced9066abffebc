/** `rusty-boat node`: runs one node in this process. */
import { resolve } from "node:path";
import type { ArgsDef } from "citty";
import { type Address, formatAddress, parseAddress } from "../../base/address.ts";
import { formatDuration } from "../../base/duration.ts";
import { type ExitCode, exitCodes } from "../../base/error.ts";
import { formatClusterId, type NodeId } from "../../base/ids.ts";
import { datagramBytesDefault, defaultDatagramBytes } from "../../base/network.ts";
import {
  checkNodeConfig,
  defaultAdvertise,
  derivedClusterId,
  electionMsMaxFor,
  type JoinOptions,
  logLevels,
  memoryShare,
  type NodeConfig,
  nodeArguments,
  nodeDefaults,
  nodeLimits,
  parsePeers,
} from "../../node/config.ts";
import { nodesOfUnknownFormat } from "../../node/convert-files.ts";
import { checkFirstStart } from "../../node/first-start.ts";
import { acceptCopiedNode } from "../../node/process-host.ts";
import { loopbackHost } from "../../platform/local-hosts.ts";
import { memoryLimitBytes, visibleMemoryLimitBytes } from "../../platform/resources.ts";
import {
  createSecretAdvice,
  findSecretFile,
  readPeerSecrets,
  secretPath,
} from "../../platform/secret-file.ts";
import { unknownFormatAdvice } from "../../upgrade/format1-files.ts";
import {
  address,
  clusterId,
  countIn,
  durationIn,
  flag,
  formatSize,
  nodeName,
  option,
  sizeIn,
  type ValueType,
} from "../args/flag-values.ts";
import { environmentVariable } from "../args/parse-args.ts";
import { clusterSecretArg } from "../args/target.ts";
import { conflictingFlags, usageError } from "../args/usage-errors.ts";
import {
  type ArgValues,
  type CommandContext,
  type CommandInput,
  command,
  flagNames,
} from "../command.ts";
import type { CommandResult } from "../output/output.ts";
import { withChanges } from "./client/command-changes.ts";
import { defaultClientUrls } from "./cluster/client-urls.ts";
import {
  checkCertificateDates,
  checkEtcdAccess,
  etcdArgs,
  etcdConfig,
  httpConfig,
  readEtcdCertificates,
  readHttpCertificate,
  tlsArgs,
  warnIfEtcdIsOpen,
} from "./cluster/tls.ts";

/**
 * The tuning flags of `node`. `cluster up` accepts them too, and passes them on to the nodes that
 * it starts.
 */
export const tuningArgs = {
  heartbeat: option(
    "Interval between leader heartbeats",
    durationIn({ min: nodeLimits.heartbeatMsMin, max: nodeLimits.electionMsMax }),
    { default: formatDuration(nodeDefaults.heartbeatMs) },
  ),
  election: option(
    "Election timeout; each node waits a random time between this value and twice this value",
    durationIn({ min: nodeLimits.heartbeatMsMin, max: nodeLimits.electionMsMax }),
    { default: formatDuration(nodeDefaults.electionMsMin) },
  ),
  "segment-size": option(
    "Size at which the node starts a new log file. A single node, or one with little memory or disk space, may do so earlier",
    sizeIn({ min: nodeLimits.segmentBytesMin, max: nodeLimits.segmentBytesMax }),
    { default: formatSize(nodeDefaults.segmentBytesMax) },
  ),
  "snapshot-every": option(
    "Target number of log entries between snapshots; with the default, a node also takes a snapshot earlier if that shortens its startup",
    countIn({ min: 1, max: nodeLimits.snapshotEntriesMax }),
    { valueHint: "entries", default: `${nodeDefaults.snapshotEntries}` },
  ),
  "memory-max": option(
    "Memory available to a node, which determines the store's quota (default: its share of the cgroup limit or of the machine's memory)",
    sizeIn({ min: nodeLimits.memoryBytesMin, max: nodeLimits.memoryBytesMax, example: 2 ** 30 }),
  ),
  mtu: option(
    `Maximum datagram size (default: ${datagramBytesDefault.loopback} between nodes on this machine, ` +
      `${datagramBytesDefault.network} on a network, and more if the network path supports it)`,
    sizeIn({ min: nodeLimits.datagramBytesMin, max: nodeLimits.datagramBytesMax }),
  ),
  "log-level": {
    type: "enum",
    options: [...logLevels],
    default: nodeDefaults.logLevel,
    description: "Log level on stderr",
  },
} as const satisfies ArgsDef;

/** The number of nodes and gateways on this machine. */
type Processes = { readonly nodes: number; readonly gateways: number };

/**
 * Returns the node's share of the memory. If a hidden parent cgroup lowers that share, the share
 * without that limit becomes the fallback.
 */
function defaultMemory(
  processes: Processes,
): Pick<NodeConfig, "memoryBytesMax" | "memoryFallbackBytes"> {
  const memoryBytesMax = memoryShare({ bytes: memoryLimitBytes(), ...processes });
  const fallback = memoryShare({ bytes: visibleMemoryLimitBytes(), ...processes });
  return { memoryBytesMax, ...(fallback > memoryBytesMax && { memoryFallbackBytes: [fallback] }) };
}

/** Converts the tuning flags to node settings. */
export const parseTuning = (
  args: ArgValues<typeof tuningArgs>,
  addresses: Iterable<Address>,
  processes: Processes,
) => ({
  ...(args["memory-max"] === undefined
    ? defaultMemory(processes)
    : { memoryBytesMax: args["memory-max"] }),
  heartbeatMs: args.heartbeat,
  electionMsMin: args.election,
  segmentBytesMax: args["segment-size"],
  snapshotEntries: args["snapshot-every"],
  datagramBytesMax: args.mtu ?? defaultDatagramBytes(addresses),
  isMtuFixed: args.mtu !== undefined,
  logLevel: args["log-level"],
});

/**
 * The `--accept-copied-data` flag, which makes the command accept the copied files and then exit.
 * Exiting keeps the flag from being left on permanently, which would let a node silently start from
 * any outdated backup of its files.
 */
export const acceptCopyFlag = flag(
  "Accept data files that were copied or moved here while the node was stopped, then exit",
);

const peersType: ValueType<ReadonlyMap<NodeId, Address>> = {
  valueHint: "1=host:port,2=…",
  parse: parsePeers,
  expected: `id=host:port for each node, separated by commas, with distinct ids and at most ${nodeLimits.nodesMax} nodes`,
  example: "1=127.0.0.1:7101,2=127.0.0.1:7102,3=127.0.0.1:7103",
};

const addressList: ValueType<readonly Address[]> = {
  valueHint: "host:port,…",
  parse: (text) => {
    const addresses = text.split(",").map((part) => parseAddress(part.trim()));
    return addresses.every((item) => item !== null) ? addresses : null;
  },
  expected: "host:port, or several of them separated by commas",
  example: "127.0.0.1:7101",
};

const nodeArgs = {
  id: option("This node's id", nodeName, { required: true }),
  listen: option("Address on which the node receives datagrams", address, {
    default: formatAddress({ host: loopbackHost(), port: 7101 }),
  }),
  advertise: option(
    "Address at which peers and clients reach the node. Default: its address in --peers, or --listen",
    address,
  ),
  "advertise-client": option(
    "Address at which clients reach the node, if they are on a different network than the peers",
    address,
  ),
  peers: option(
    "All initial members, including this node. Default: a cluster of one node",
    peersType,
  ),
  join: option(
    "Addresses of members of an existing cluster to join, instead of --peers",
    addressList,
  ),
  learner: flag("With --join: receive the log, but do not become a voter"),
  replaces: option("With --join: remove this member once the new node becomes a voter", nodeName),
  bootstrap: flag("Create a new cluster if the data folder is empty and --join is not given", {
    default: true,
    negativeDescription:
      "Never create a cluster. A node that started alone needs this before others can join it",
  }),
  "cluster-id": option("Cluster id, 12 hex digits. Default: a hash of --peers", clusterId),
  "secret-file": clusterSecretArg,
  insecure: flag(
    "Run without a secret, on loopback only: every local process can control the node",
  ),
  repair: flag("If the journal is damaged, fetch the lost entries from the other nodes", {
    default: false,
    negativeDescription: "If the journal is damaged, do not start (default)",
  }),
  "accept-copied-data": acceptCopyFlag,
  http: option("Serve health checks, metrics and the web UI on this address (TCP)", address),
  ...tlsArgs,
  ...etcdArgs,
  check: flag("Validate the configuration, print it, then exit"),
  ...tuningArgs,
  "memory-fallback": option(
    "Memory that determines the quota while a restore or an existing store does not fit --memory-max (default: none, unless a parent cgroup has lowered the default of --memory-max)",
    sizeIn({ min: nodeLimits.memoryBytesMin, max: nodeLimits.memoryBytesMax, example: 2 ** 31 }),
  ),
} as const;

export const nodeCommand = command({
  description: "Run one node of a cluster in this process.",
  args: nodeArgs,
  examples: {
    "rusty-boat node --id 1 --insecure": "a single-node cluster, for experiments",
    "rusty-boat node --id 2 --listen 10.0.0.2:7101 --secret-file s --peers 1=…,2=…,3=…":
      "one node of a new three-node cluster",
    "rusty-boat node --id 4 --listen 10.0.0.4:7101 --secret-file s --join 10.0.0.1:7101":
      "join a cluster; the node becomes a voter once it has caught up",
    "rusty-boat node --id 1 --secret-file s --check --json": "print the effective configuration",
  },
  variableFlags: [
    ...(["id", "listen", "advertise", "advertise-client", "peers", "join"] as const),
    ...([
      "learner",
      "replaces",
      "bootstrap",
      "insecure",
      "repair",
      "http",
      "memory-fallback",
    ] as const),
    ...flagNames({ ...tlsArgs, ...etcdArgs, ...tuningArgs }),
  ],
  refusedVariables: ["check"],
  async run({ args, context }) {
    checkPeersAreNotMissing(args, context);
    checkFlagsAreNotMissing(args, context);
    const config = parseNodeConfig(args);
    checkNodeConfig(config);
    if (args["accept-copied-data"] !== true) checkInsecureFlag(args, config);
    readHttpCertificate(args);
    checkEtcdAccess(args, { isProtected: config.secretFile !== null });
    readEtcdCertificates(args);
    if (args.check === true) {
      await checkFirstStart(config);
      checkCertificateDates(args);
      await warnIfEtcdIsOpen(context, args);
      await context.output.print(configResult(config));
      return exitCodes.ok;
    }
    if (args["accept-copied-data"] === true) {
      return acceptCopiedFiles(context, { dataFolder: config.dataFolder, nodes: [config.id] });
    }
    const { runNode } = await import("./run-node.ts");
    return withChanges((changes) => runNode(config, context.messages.colors, changes));
  },
});

export async function acceptCopiedFiles(
  context: CommandContext,
  { dataFolder, nodes }: { readonly dataFolder: string; readonly nodes: readonly NodeId[] },
): Promise<ExitCode> {
  const unknown = nodesOfUnknownFormat(dataFolder, nodes);
  const results: { node: NodeId; isAccepted: boolean }[] = [];
  for (const node of nodes)
    results.push({ node, isAccepted: await acceptCopiedNode(dataFolder, node) });
  const accepted = results.filter(({ isAccepted }) => isAccepted).map(({ node }) => node);
  for (const node of unknown.filter((id) => accepted.includes(id)))
    await context.messages.printLine(unknownFormatAdvice(dataFolder, node));
  await context.output.print({
    text: () => {
      const lines = results.map(({ node, isAccepted }) =>
        isAccepted
          ? `node${node} now uses the files in ${dataFolder}`
          : `node${node} has no copied files in ${dataFolder}`,
      );
      return [...lines, "no node was started; run the command without --accept-copied-data"].join(
        "\n",
      );
    },
    json: () => ({ ok: true, data: dataFolder, accepted }),
  });
  return exitCodes.ok;
}

type NodeFlags = CommandInput<typeof nodeArgs>["args"];

function parseNodeConfig(args: NodeFlags): NodeConfig {
  const { id, listen } = args;
  const dataFolder = resolve(args.data);
  const secretFile = args["secret-file"] ?? findSecretFile(dataFolder);
  const join = parseJoinFlags(args);
  const peers = args.peers ?? new Map([[id, listen]]);
  if (secretFile !== null) readPeerSecrets(secretFile);
  const addresses = [listen, ...peers.values(), ...(join?.addresses ?? [])];
  const gateways = [args.http, args.etcd].filter((server) => server !== undefined).length;
  const tuning = parseTuning(args, addresses, { nodes: 1, gateways });
  const advertise = args.advertise ?? defaultAdvertise({ id, peers, listen });
  return {
    id,
    listen,
    advertise,
    advertiseClient: args["advertise-client"] ?? null,
    peers,
    join,
    bootstrap: args.bootstrap,
    dataFolder,
    clusterId: args["cluster-id"] ?? defaultClusterId(peers, join),
    secretFile,
    repair: args.repair,
    http: httpConfig(args),
    etcd: etcdConfig(args),
    clientUrls: clientUrlsOf(args, args["advertise-client"] ?? advertise),
    ...tuning,
    ...(args["memory-fallback"] !== undefined && {
      memoryFallbackBytes: [args["memory-fallback"]],
    }),
  };
}

/**
 * Returns the etcd client URLs that the node advertises. With `--etcd-advertise` but no `--etcd`,
 * the node advertises an etcd server that runs separately.
 */
function clientUrlsOf(args: NodeFlags, { host: nodeHost }: Address): readonly string[] {
  const { etcd: listen, "etcd-advertise": urls } = args;
  if (urls !== undefined || listen === undefined) return urls ?? [];
  const certificate = readEtcdCertificates(args)?.certificate ?? null;
  return defaultClientUrls({ listen, nodeHost, certificate });
}

/**
 * Checks that the node has either a secret or the `--insecure` flag. Throws if it has neither or
 * both. Requiring the flag prevents a node from running without a secret by accident, for example
 * after losing its secret file.
 */
function checkInsecureFlag(
  { insecure = false }: NodeFlags,
  { id, secretFile, dataFolder }: NodeConfig,
): void {
  if (insecure && secretFile !== null) {
    throw usageError({
      code: "conflicting-flags",
      message: "--insecure cannot be used with a secret",
      reason: `the node has the secret file ${secretFile}`,
      suggestions: ["run the command without --insecure"],
    });
  }
  if (insecure || secretFile !== null) return;
  throw usageError({
    code: "secret-required",
    message: `node ${id} needs a secret`,
    reason: `--secret-file was not given, and ${secretPath(dataFolder)} does not exist`,
    suggestions: [
      "pass the cluster secret: --secret-file FILE",
      createSecretAdvice,
      "let every process on this machine control the node: --insecure",
    ],
  });
}

/**
 * Returns the cluster ID to use if `--cluster-id` is not given. A joining node uses 0, and learns
 * the real ID from the cluster.
 */
const defaultClusterId = (peers: NodeConfig["peers"], join: JoinOptions | null): number =>
  join === null ? derivedClusterId(peers) : 0;

/**
 * Formats the effective configuration as flags or as JSON. The output contains the path of the
 * secret file, but never the secret itself.
 */
function configResult(config: NodeConfig): CommandResult {
  const { dataFolder, join, ...settings } = config;
  return {
    text: () => nodeArguments(config).slice(1).join("\n"),
    json: () => ({
      ...settings,
      listen: formatAddress(config.listen),
      advertise: formatAddress(config.advertise),
      advertiseClient:
        config.advertiseClient === null ? null : formatAddress(config.advertiseClient),
      peers: Object.fromEntries([...config.peers].map(([id, peer]) => [id, formatAddress(peer)])),
      join: join === null ? null : { ...join, addresses: join.addresses.map(formatAddress) },
      data: dataFolder,
      clusterId: formatClusterId(config.clusterId),
      http: config.http === null ? null : formatAddress(config.http.listen),
      etcd: config.etcd === null ? null : formatAddress(config.etcd.listen),
      electionMsMax: electionMsMaxFor(config.electionMsMin),
    }),
  };
}

/**
 * An empty variable otherwise counts as unset, and each node would then start a store of its own. A
 * manifest may still empty one of the two variables in order to use the other.
 */
function checkPeersAreNotMissing(
  { peers, join }: NodeFlags,
  { environment }: CommandContext,
): void {
  const empty = ["RUSTY_BOAT_PEERS", "RUSTY_BOAT_JOIN"].find((name) => environment[name] === "");
  if (empty === undefined || peers !== undefined || join !== undefined) return;
  throw usageError({
    code: "invalid-value",
    message: `${empty} is empty`,
    reason: "without peers, the node would start a separate store",
    suggestions: [`list the other nodes in ${empty}`, `for a single node: unset ${empty}`],
  });
}

/** An empty variable otherwise counts as unset, and the defaults of these flags let a node do more. */
function checkFlagsAreNotMissing({ join }: NodeFlags, { environment, line }: CommandContext): void {
  const [flag, reason] =
    join === undefined
      ? ["bootstrap", "by default, a node without data creates a new cluster"]
      : ["learner", "by default, a node that joins becomes a voter"];
  const name = environmentVariable(flag);
  if (environment[name] !== "" || line.flags.has(flag)) return;
  throw usageError({
    code: "invalid-value",
    message: `${name} is empty`,
    reason,
    suggestions: [`set ${name} to true or false`, `for the default: unset ${name}`],
  });
}

/** Parses `--join` and the flags that depend on it. Returns null if `--join` is not given. */
function parseJoinFlags(args: NodeFlags): JoinOptions | null {
  const { join, learner = false, peers } = args;
  const replaces = args.replaces ?? null;
  if (join === undefined) {
    if (!learner && replaces === null) return null;
    throw usageError({
      code: "missing-flag",
      message: `${learner ? "--learner" : "--replaces"} needs --join`,
      reason: "it describes how a node joins an existing cluster",
      suggestions: ["--join HOST:PORT", { command: "node --help" }],
    });
  }
  if (peers !== undefined) {
    const reason = "a node either is an initial member or joins an existing cluster";
    throw conflictingFlags(["--peers", "--join"], reason);
  }
  if (learner && replaces !== null) {
    throw conflictingFlags(["--learner", "--replaces"], "a learner cannot replace a voter");
  }
  return { addresses: join, as: learner ? "learner" : "voter", replaces };
}
