/**
 * The configuration of one node. The CLI parses the configuration from flags, and the result is
 * validated before any file or socket is opened. `nodeArguments` turns a configuration back into
 * flags for the node processes that the supervisor starts.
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

/** Options for a new node that joins an existing cluster. */
export type JoinOptions = {
  /** Addresses of one or more existing members. */
  readonly addresses: readonly Address[];
  /**
   * The node's final role. Every new node joins as a learner. If the final role is "voter", the
   * node asks to be promoted once it has caught up.
   */
  readonly as: "voter" | "learner";
  /** A member to remove in the same configuration change that promotes this node. */
  readonly replaces: NodeId | null;
};

export type NodeConfig = {
  readonly id: NodeId;
  readonly listen: Address;
  /** The address at which other nodes and clients reach this node. */
  readonly advertise: Address;
  /** The address at which clients reach this node, or null if they use `advertise`. */
  readonly advertiseClient: Address | null;
  /** The cluster's initial members and their addresses. A joining node lists only itself. */
  readonly peers: ReadonlyMap<NodeId, Address>;
  /** How to join an existing cluster, or null if this node is an initial member. */
  readonly join: JoinOptions | null;
  /** Whether the node may create a new cluster if it has no journal and `join` is null. */
  readonly bootstrap: boolean;
  /** Set under `cluster up`, which chooses the flags of its nodes at each start. */
  readonly isSupervised?: boolean;
  readonly dataFolder: string;
  /**
   * The cluster ID, from 1 to 2^48 - 1, or 0 to use the ID in the node's journal. If the value is 0
   * and there is no journal, the node asks the cluster that it is joining for the ID. If it is not
   * joining a cluster, it generates a new ID.
   */
  readonly clusterId: number;
  /** Path of the secret file, or null with `--insecure`. */
  readonly secretFile: string | null;
  /**
   * Whether to repair a damaged journal by fetching the lost entries from other nodes. If false, a
   * node with a damaged journal does not start.
   */
  readonly repair: boolean;
  readonly heartbeatMs: number;
  readonly electionMsMin: number;
  readonly segmentBytesMax: number;
  /** The value of `--snapshot-every`, which also selects the `SnapshotMode`. */
  readonly snapshotEntries: number;
  /**
   * Memory limit of the process. The node's budgets and the store's quota are derived from it
   * (budgets.ts).
   */
  readonly memoryBytesMax: number;
  /**
   * Larger amounts of memory, in ascending order. While the store does not fit `memoryBytesMax`,
   * the quota is derived from the first one that it fits (store/facts/fallback-capacity.ts).
   */
  readonly memoryFallbackBytes?: readonly number[] | undefined;
  /**
   * Set if the node runs as a thread in an application. `memoryBytesMax` is then the amount that
   * the node may add to the process's memory use.
   */
  readonly isEmbedded?: true;
  readonly datagramBytesMax: number;
  /** If true, streams never try datagrams larger than `datagramBytesMax`. */
  readonly isMtuFixed: boolean;
  readonly logLevel: LogLevel;
  /** Configuration of the node's HTTP gateway, or null to run without one. */
  readonly http: GatewayConfig | null;
  /** Configuration of the node's etcd gateway, or null to run without one. */
  readonly etcd: GatewayConfig | null;
  /**
   * Returns the problems that currently keep clients from using the gateways. The node includes
   * these problems in its status.
   */
  readonly gatewayProblems?: () => readonly string[];
  /** The client URLs that etcd's `member list` reports for this node. Empty by default. */
  readonly clientUrls?: readonly string[];
};

export type GatewayConfig = {
  readonly listen: Address;
  /**
   * The flags that the `node` command forwards to `cluster gateway` or `cluster etcd`, including
   * the listen address.
   */
  readonly flags: Flags;
};

type Flags = Readonly<Record<string, string | number | boolean | null | undefined>>;

export const nodeLimits = {
  nodesMax: 31,
  heartbeatMsMin: 5,
  electionMsMax: 10 * 60_000,
  /**
   * Minimum number of heartbeats per election timeout, so that losing a few does not trigger an
   * election.
   */
  heartbeatsPerElectionMin: 10,
  segmentBytesMin: journalLimits.segmentBytesMin,
  segmentBytesMax: 4 * 1024 ** 3,
  snapshotEntriesMax: 10 ** 9,
  memoryBytesMin: 200 * 2 ** 20,
  memoryBytesMax: 2 ** 44,
  /**
   * Large enough for a request with the longest key of feature level 1 (1,024 bytes) to fit in one
   * datagram.
   */
  datagramBytesMin: 1200,
  /** The maximum UDP payload over IPv4. */
  datagramBytesMax: 65_507,
} as const;

export const nodeDefaults = {
  bootstrap: true,
  heartbeatMs: 60,
  electionMsMin: 600,
  segmentBytesMax: segmentBytesDefault,
  snapshotEntries: defaultSnapshotSettings.everyEntries,
  logLevel: "info",
} as const;

/**
 * How a node schedules its snapshots:
 *
 * - "adaptive": it also takes a snapshot whenever that shortens its startup, and keeps its log by
 *   size (replica/snapshots/cost-policy.ts). This is the mode with the default `--snapshot-every`.
 * - "fixed-interval": it takes a snapshot every `snapshotEntries` entries, and keeps at most that
 *   many earlier ones. Any other value of the flag selects this mode.
 */
export type SnapshotMode = "adaptive" | "fixed-interval";

export const snapshotModeOf = (config: Pick<NodeConfig, "snapshotEntries">): SnapshotMode =>
  config.snapshotEntries === nodeDefaults.snapshotEntries ? "adaptive" : "fixed-interval";

/** Memory set aside for each gateway process that shares a machine with the nodes. */
const gatewayBytes = 80 * 2 ** 20;

/**
 * Returns the default for `--memory-max`. It subtracts the gateways' memory from the cgroup's or
 * machine's total, and splits the rest equally among the nodes.
 */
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
 * Returns the maximum election timeout. Timeouts are picked at random between the minimum and twice
 * the minimum, so that two candidates rarely start at the same time (§9.3).
 */
export const electionMsMaxFor = (electionMsMin: number): number => 2 * electionMsMin;

/** Parses a cluster ID of twelve hex digits. Returns null if the text is invalid or all zeros. */
export function parseClusterId(text: string): number | null {
  if (!/^[0-9a-f]{12}$/i.test(text)) return null;
  const id = Number.parseInt(text, 16);
  return id === 0 ? null : id;
}

/**
 * Returns the default cluster ID. The ID is a hash of the peers, so all nodes with the same
 * `--peers` compute the same ID. A cluster whose addresses may change later should set
 * `--cluster-id` instead.
 */
export function derivedClusterId(peers: ReadonlyMap<NodeId, Address>): number {
  const digest = createHash("sha256")
    .update(`rusty-boat cluster\n${formatPeers(peers)}`)
    .digest();
  return digest.readUIntBE(0, 6) || 1;
}

/** Parses a node name such as `3` or `node3`. Returns null if it is invalid. */
export function parseNodeName(text: string): NodeId | null {
  const match = /^(?:node)?([1-9]\d{0,4})$/.exec(text);
  const id = match === null ? 0 : Number(match[1]);
  return isNodeId(id) ? id : null;
}

/**
 * Parses `1=host:port,2=host:port`. Returns null if the text is invalid or lists too many nodes.
 */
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

/** Formats peers as `1=host:port,2=host:port`, sorted by ID. */
const formatPeers = (peers: ReadonlyMap<NodeId, Address>): string =>
  [...peers]
    .sort(([a], [b]) => a - b)
    .map(([id, address]) => `${id}=${formatAddress(address)}`)
    .join(",");

/**
 * Throws if the settings conflict with each other. Individual values are validated earlier, when
 * the flags are parsed.
 */
export function checkNodeConfig(config: NodeConfig): void {
  checkPeers(config);
  checkAdvertised(config);
  checkTiming(config);
  checkSecretPolicy(config);
}

function checkPeers(config: NodeConfig): void {
  if (!config.peers.has(config.id)) {
    const members = [...config.peers.values()].map(formatAddress).join(",");
    const { host, port } = config.advertise;
    const isUnknown = isWildcard(host);
    const own = isUnknown ? `HOST:${port}` : formatAddress(config.advertise);
    throw new OperatorError({
      code: "not-a-peer",
      message: `--peers does not contain node ${config.id}`,
      reason: `it contains ${[...config.peers.keys()].join(", ")}; it lists the cluster's initial members, and must not be extended after their first start`,
      suggestions: [
        {
          commandLine: `to add this node to an existing cluster, replace --peers with --join ${members}${isUnknown ? ` --advertise ${own}` : ""}, on this node only`,
          embedded: `to add this node to an existing cluster, replace \`peers\` with \`join: "${members}"\` and set \`listen\`, on this node only`,
        },
        `for a new cluster in which no node has started yet, add ${config.id}=${own} to --peers on every node`,
      ],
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

/**
 * Throws if the address advertised to clients is a wildcard, or if a joining node advertises an
 * address that the existing members cannot reach. A node that joined with such an address would
 * never receive the log.
 */
function checkAdvertised({ id, advertise, advertiseClient, join }: NodeConfig): void {
  const { host } = advertise;
  if (advertiseClient !== null && isWildcard(advertiseClient.host)) {
    throw new OperatorError({
      code: "local-address",
      message: `clients cannot reach node ${id} at ${formatAddress(advertiseClient)}`,
      reason: "this is a wildcard address",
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

/** Returns the command-line arguments that start a node with this configuration. */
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
    bootstrap: config.bootstrap ? null : false,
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
    "memory-fallback": config.memoryFallbackBytes?.at(-1),
    mtu: config.datagramBytesMax,
    "log-level": config.logLevel,
    "secret-file": config.secretFile,
    insecure: config.secretFile === null || null,
    repair: config.repair,
    // If the node runs an etcd gateway, that gateway's flags already include any non-default
    // `--etcd-advertise`.
    "etcd-advertise": config.etcd === null ? config.clientUrls?.join(",") || null : null,
    ...config.http?.flags,
    ...config.etcd?.flags,
  });
  return ["node", ...flags];
}

/**
 * Formats each flag for a command line as `--name=value`, `--name` or `--no-name`. Flags whose
 * value is null or undefined are omitted.
 */
export const formatFlags = (flags: Flags): readonly string[] =>
  Object.entries(flags).flatMap(([name, value]) => {
    if (value === null || value === undefined) return [];
    if (typeof value === "boolean") return [value ? `--${name}` : `--no-${name}`];
    return [`--${name}=${value}`];
  });

/**
 * Returns the default for `--advertise`: the node's address in `--peers`, or else its `--listen`
 * address.
 */
export const defaultAdvertise = ({
  id,
  peers,
  listen,
}: Pick<NodeConfig, "id" | "peers" | "listen">): Address => peers.get(id) ?? listen;
