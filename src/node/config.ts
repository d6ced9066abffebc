/**
 * Configuration of one node, validated before any file or socket is opened. The CLI parses it from flags;
 * `nodeArguments` formats it as flags again, for the node processes that the supervisor starts.
 */
import { createHash } from "node:crypto";
import {
  type Address,
  addressesEqual,
  formatAddress,
  isLoopback,
  isWildcard,
  parseAddress,
} from "../base/address.ts";
import { assert } from "../base/assert.ts";
import { exitCodes, OperatorError } from "../base/error.ts";
import { formatClusterId, isNodeId, type NodeId } from "../base/ids.ts";
import { defaultSnapshotSettings } from "../replica/snapshots/snapshot-file.ts";
import { journalLimits, segmentBytesDefault } from "../storage/journal.ts";

export const logLevels = ["silent", "error", "warn", "info", "debug"] as const;
export type LogLevel = (typeof logLevels)[number];

/** How a new node joins an existing cluster. */
export type JoinOptions = {
  /** Addresses of some members. */
  readonly addresses: readonly Address[];
  /** Every new node joins as a learner. With "voter" it requests its promotion once it has caught up. */
  readonly as: "voter" | "learner";
  /** A member to remove in the same configuration change that promotes this node. */
  readonly replaces: NodeId | null;
};

export type NodeConfig = {
  readonly id: NodeId;
  readonly listen: Address;
  /** Where the other nodes and the clients reach this node. */
  readonly advertise: Address;
  /** Where clients reach it, if not at `advertise`. */
  readonly advertiseClient: Address | null;
  /** All initial members of the cluster. For a joining node: only itself. */
  readonly peers: ReadonlyMap<NodeId, Address>;
  /** null: this node is an initial member. */
  readonly join: JoinOptions | null;
  readonly dataFolder: string;
  /** 1 to 2^48 - 1. 0: that of the journal. Without one, a joining node learns the id from the cluster, and any other draws one. */
  readonly clusterId: number;
  /** Path of the file with the secret; null: `--insecure`. */
  readonly secretFile: string | null;
  /**
   * If the journal is damaged, fetch the lost entries from other nodes. Otherwise the node does not start.
   */
  readonly repair: boolean;
  readonly heartbeatMs: number;
  readonly electionMsMin: number;
  readonly segmentBytesMax: number;
  readonly snapshotEntries: number;
  /** The memory of the process. The budgets of the node and the quota of the store follow from it (budgets.ts). */
  readonly memoryBytesMax: number;
  /** The node is a thread of an application, and `memoryBytesMax` is what it may add to the process. */
  readonly isEmbedded?: true;
  readonly datagramBytesMax: number;
  /** If true, streams do not try larger datagrams. */
  readonly isMtuFixed: boolean;
  readonly logLevel: LogLevel;
  /** The HTTP server of the node; null: none. */
  readonly http: GatewayConfig | null;
  /** The server for etcd clients; null: none. */
  readonly etcd: GatewayConfig | null;
  /** Why clients cannot use these servers now, for the status. */
  readonly gatewayProblems?: () => readonly string[];
  /** What `member list` of etcd's API names for this node. Default: nothing. */
  readonly clientUrls?: readonly string[];
};

export type GatewayConfig = {
  readonly listen: Address;
  /** Flags of `node` that it passes on to `cluster gateway` or `cluster etcd`, including the address. */
  readonly flags: Flags;
};

type Flags = Readonly<Record<string, string | number | boolean | null | undefined>>;

export const nodeLimits = {
  nodesMax: 31,
  heartbeatMsMin: 5,
  electionMsMax: 10 * 60_000,
  /** A few lost heartbeats must not start an election. */
  heartbeatsPerElectionMin: 10,
  segmentBytesMin: journalLimits.segmentBytesMin,
  segmentBytesMax: 4 * 1024 ** 3,
  snapshotEntriesMax: 10 ** 9,
  memoryBytesMin: 200 * 2 ** 20,
  memoryBytesMax: 2 ** 44,
  /** A request with the longest key still fits into one datagram. */
  datagramBytesMin: 1200,
  /** The largest payload of UDP over IPv4. */
  datagramBytesMax: 65_507,
} as const;

export const nodeDefaults = {
  heartbeatMs: 60,
  electionMsMin: 600,
  segmentBytesMax: segmentBytesDefault,
  snapshotEntries: defaultSnapshotSettings.everyEntries,
  logLevel: "info",
} as const;

/** What a gateway process takes of the memory that it shares with its nodes. */
const gatewayBytes = 80 * 2 ** 20;

/** The default of `--memory-max`: an equal share of what the gateways leave of the memory of the cgroup or the machine. */
export function memoryShare(machine: {
  readonly bytes: number;
  readonly nodes: number;
  readonly gateways: number;
}): number {
  const share = (machine.bytes - machine.gateways * gatewayBytes) / machine.nodes;
  return Math.max(nodeLimits.memoryBytesMin, Math.floor(share / 2 ** 20) * 2 ** 20);
}

assert(
  nodeDefaults.electionMsMin >= nodeLimits.heartbeatsPerElectionMin * nodeDefaults.heartbeatMs,
  "the default election timeout must allow enough heartbeats",
);

/**
 * Election timeouts are drawn from a range as wide as the minimum, so that two candidates rarely start
 * together (§9.3).
 */
export const electionMsMaxFor = (electionMsMin: number): number => 2 * electionMsMin;

/** Parses twelve hex digits. null: invalid, or all digits are 0. */
export function parseClusterId(text: string): number | null {
  if (!/^[0-9a-f]{12}$/i.test(text)) return null;
  const id = Number.parseInt(text, 16);
  return id === 0 ? null : id;
}

/**
 * The default cluster id: a hash of the peers, so that every node with the same `--peers` has the same id.
 * If the addresses may change later, set `--cluster-id`.
 */
export function derivedClusterId(peers: ReadonlyMap<NodeId, Address>): number {
  const digest = createHash("sha256")
    .update(`rusty-boat cluster\n${formatPeers(peers)}`)
    .digest();
  return digest.readUIntBE(0, 6) || 1;
}

/** `3` or `node3`. */
export function parseNodeName(text: string): NodeId | null {
  const match = /^(?:node)?([1-9]\d{0,4})$/.exec(text);
  const id = match === null ? 0 : Number(match[1]);
  return isNodeId(id) ? id : null;
}

/** Parses `1=host:port,2=host:port`. null: invalid, or too many nodes. */
export function parsePeers(text: string): ReadonlyMap<NodeId, Address> | null {
  const peers = new Map<NodeId, Address>();
  for (const part of text.split(",")) {
    const [id = "", location = ""] = part.split("=");
    const node = parseNodeName(id.trim());
    const listen = parseAddress(location.trim());
    if (node === null || listen === null || peers.has(node)) return null;
    peers.set(node, listen);
  }
  return peers.size <= nodeLimits.nodesMax ? peers : null;
}

/** `1=host:port,2=host:port`, sorted by id. */
const formatPeers = (peers: ReadonlyMap<NodeId, Address>): string =>
  [...peers]
    .sort(([a], [b]) => a - b)
    .map(([id, address]) => `${id}=${formatAddress(address)}`)
    .join(",");

/** Throws if the settings do not fit together. The types of the flags limit each single value. */
export function checkNodeConfig(config: NodeConfig): void {
  checkPeers(config);
  checkAdvertised(config);
  checkTiming(config);
  checkSecretPolicy(config);
}

function checkPeers(config: NodeConfig): void {
  if (!config.peers.has(config.id)) {
    throw new OperatorError({
      code: "not-a-peer",
      message: `--peers does not contain node ${config.id}`,
      reason: `it contains ${[...config.peers.keys()].join(", ")}; it must contain all nodes of the cluster, including this one`,
      suggestions: [`add ${config.id}=${formatAddress(config.listen)} to --peers, on every node`],
      exitCode: exitCodes.usage,
    });
  }
  const owners = new Map<string, NodeId>();
  for (const [id, address] of config.peers) {
    const text = formatAddress(address);
    const other = owners.get(text);
    if (other !== undefined) {
      throw new OperatorError({
        code: "duplicate-peer",
        message: `peers ${other} and ${id} have the same address, ${text}`,
        reason: "two nodes cannot listen on the same port",
        suggestions: ["use a different address for each id in --peers"],
        exitCode: exitCodes.usage,
      });
    }
    owners.set(text, id);
  }
}

/** A node that joins with an address that is only valid on its own machine would never get the log. */
function checkAdvertised({ id, advertise, advertiseClient, join }: NodeConfig): void {
  const { host } = advertise;
  if (advertiseClient !== null && isWildcard(advertiseClient.host)) {
    throw new OperatorError({
      code: "local-address",
      message: `clients cannot reach node ${id} at ${formatAddress(advertiseClient)}`,
      reason: "this address stands for all addresses of a machine",
      suggestions: [
        "pass the address that clients use for this node: --advertise-client HOST:PORT",
      ],
      exitCode: exitCodes.usage,
    });
  }
  if (join === null) return;
  const isLocalCluster = join.addresses.every((address) => isLoopback(address.host));
  if (!isWildcard(host) && (isLocalCluster || !isLoopback(host))) return;
  throw new OperatorError({
    code: "local-address",
    message: `the other nodes cannot reach node ${id} at ${formatAddress(advertise)}`,
    reason: "this address is only valid on its own machine",
    suggestions: ["pass the address that the other nodes use for this node: --advertise HOST:PORT"],
    exitCode: exitCodes.usage,
  });
}

function checkTiming(config: NodeConfig): void {
  const minimumMs = nodeLimits.heartbeatsPerElectionMin * config.heartbeatMs;
  if (config.electionMsMin >= minimumMs) return;
  throw new OperatorError({
    code: "election-too-short",
    message: `an election timeout of ${config.electionMsMin}ms is too short`,
    reason: `heartbeats are sent every ${config.heartbeatMs}ms, so a few lost heartbeats would start an election`,
    suggestions: [`use --election ${minimumMs}ms or longer, or a shorter --heartbeat`],
    exitCode: exitCodes.usage,
  });
}

function checkSecretPolicy(config: NodeConfig): void {
  const { listen, secretFile } = config;
  if (isLoopback(listen.host) || secretFile !== null) return;
  throw new OperatorError({
    code: "secret-required",
    message: `node ${config.id} needs a secret to listen on ${formatAddress(listen)}`,
    reason: "without a secret, any host on the network could read, write and vote",
    suggestions: ["copy one secret file to every node, and pass it: --secret-file FILE"],
    exitCode: exitCodes.usage,
  });
}

/** Command line that starts a node with this configuration. */
export function nodeArguments(config: NodeConfig): string[] {
  const { peers, join, advertise, clusterId } = config;
  const isDefaultAddress = addressesEqual(advertise, defaultAdvertise(config));
  const flags = formatFlags({
    id: config.id,
    listen: formatAddress(config.listen),
    peers: join === null ? formatPeers(peers) : null,
    join: join?.addresses.map(formatAddress).join(","),
    learner: join?.as === "learner" || null,
    replaces: join?.replaces,
    advertise: isDefaultAddress ? null : formatAddress(advertise),
    "advertise-client":
      config.advertiseClient === null ? null : formatAddress(config.advertiseClient),
    data: config.dataFolder,
    "cluster-id": clusterId === 0 ? null : formatClusterId(clusterId),
    heartbeat: `${config.heartbeatMs}ms`,
    election: `${config.electionMsMin}ms`,
    "segment-size": config.segmentBytesMax,
    "snapshot-every": config.snapshotEntries,
    "memory-max": config.memoryBytesMax,
    mtu: config.datagramBytesMax,
    "log-level": config.logLevel,
    "secret-file": config.secretFile,
    insecure: config.secretFile === null || null,
    repair: config.repair,
    // The flags of a server contain it, unless it has the default.
    "etcd-advertise": config.etcd === null ? config.clientUrls?.join(",") || null : null,
    ...config.http?.flags,
    ...config.etcd?.flags,
  });
  return ["node", ...flags];
}

/** Formats flags for a command line: `--name=value`, `--name` or `--no-name`. Omits null and undefined. */
export const formatFlags = (flags: Flags): readonly string[] =>
  Object.entries(flags).flatMap(([name, value]) => {
    if (value === null || value === undefined) return [];
    if (typeof value === "boolean") return [value ? `--${name}` : `--no-${name}`];
    return [`--${name}=${value}`];
  });

/** Without the flag, a node has its address in `--peers`, or that of `--listen`. */
export const defaultAdvertise = ({
  id,
  peers,
  listen,
}: Pick<NodeConfig, "id" | "peers" | "listen">): Address => peers.get(id) ?? listen;
