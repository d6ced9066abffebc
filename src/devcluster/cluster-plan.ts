/**
 * Works out which nodes `cluster up` will start, and validates that plan before any file is
 * changed. If the data folder already contains a cluster, the nodes and the cluster ID come from
 * the folder's `cluster.json`.
 */

import { type Address, formatAddress } from "../base/address.ts";
import { errorCode, errorMessage, exitCodes, OperatorError } from "../base/error.ts";
import { type NodeId, nodeId } from "../base/ids.ts";
import { nodeLimits } from "../node/config.ts";
import { hostToBind, loopbackHost } from "../platform/local-hosts.ts";
import { randomId } from "../platform/system.ts";
import {
  type ClusterFile,
  clusterFilePath,
  nodesWithJournal,
  readClusterFile,
} from "./cluster-file.ts";

export const clusterDefaults = { nodes: 3, basePort: 7101 } as const;
const portMax = 65_535;

/**
 * The flags of `cluster up`. A null value falls back to `cluster.json`, and then to the default.
 */
type UpOptions = {
  readonly dataFolder: string;
  readonly nodes: number | null;
  readonly basePort: number | null;
  readonly clusterId: number | null;
  readonly secretFile: string | null;
  /** Whether to delete the cluster's existing data first (`--fresh`). */
  readonly isFresh: boolean;
};

export type ClusterPlan = {
  readonly dataFolder: string;
  readonly isFresh: boolean;
  /** The initial contents of `cluster.json`, before any node has started. */
  readonly file: ClusterFile;
};

export function planCluster(options: UpOptions): ClusterPlan {
  const { dataFolder, isFresh } = options;
  const saved = isFresh ? null : readClusterFile(dataFolder);
  const clusterId = options.clusterId ?? saved?.clusterId ?? null;
  const journals = isFresh || saved !== null ? [] : nodesWithJournal(dataFolder);
  const highestId = journals.at(-1) ?? 0;
  if (highestId > 0 && clusterId === null) throw missingClusterFileError(dataFolder, highestId);
  const basePort = options.basePort ?? saved?.basePort ?? clusterDefaults.basePort;
  const hasHighIds = options.nodes === null && highestId > nodeLimits.nodesMax;
  const count = hasHighIds ? highestId : nodeCountOf(options, saved);
  if (basePort + count - 1 > portMax) throw portRangeError(basePort, count);
  const file = {
    clusterId: clusterId ?? randomId(),
    basePort,
    initialNodeCount: saved?.initialNodeCount ?? count,
    highestNodeId: saved?.highestNodeId ?? count,
    secretFile: options.secretFile ?? saved?.secretFile ?? null,
    supervisor: null,
  };
  const members = hasHighIds ? joinedMembers(journals, basePort) : { nodes: nodesOf(saved, file) };
  return { dataFolder, isFresh, file: { ...file, ...members } };
}

/**
 * Reconstructs the node list when `cluster.json` is missing and the highest node ID exceeds the
 * maximum cluster size.
 *
 * Such a high ID means that the membership has changed, so the log already records the members and
 * their addresses. Every node is listed with `joinedAs: "learner"`, which keeps it from requesting
 * another membership change at startup.
 */
const joinedMembers = (
  ids: readonly NodeId[],
  basePort: number,
): Pick<ClusterFile, "nodes" | "initialNodeCount"> => ({
  nodes: ids.map((id) => ({
    id,
    address: addressAt(basePort, id),
    pid: null,
    joinedAs: "learner",
  })),
  initialNodeCount: 1,
});

/**
 * Returns the `cluster up N` command to suggest to the user. N is omitted if it exceeds the maximum
 * number of nodes. Without N, the command starts the nodes whose files are in the data folder.
 */
const upCommand = (count: number): string =>
  count <= nodeLimits.nodesMax ? `cluster up ${count}` : "cluster up";

function nodesOf(
  saved: ClusterFile | null,
  planned: Pick<ClusterFile, "basePort" | "initialNodeCount">,
): ClusterFile["nodes"] {
  if (saved === null)
    return [...initialAddresses(planned)].map(([id, address]) => ({
      id,
      address,
      pid: null,
      joinedAs: null,
    }));
  const { basePort } = planned;
  const haveMembersChanged =
    saved.highestNodeId > saved.initialNodeCount || saved.nodes.length < saved.initialNodeCount;
  if (haveMembersChanged && basePort !== saved.basePort) throw portsFixedError(saved);
  return saved.nodes.map((node) => ({ ...node, address: addressAt(basePort, node.id), pid: null }));
}

/** Returns the addresses of the initial members, including any that have since been removed. */
export const initialAddresses = ({
  basePort,
  initialNodeCount,
}: Pick<ClusterFile, "basePort" | "initialNodeCount">): ReadonlyMap<NodeId, Address> =>
  new Map(
    Array.from({ length: initialNodeCount }, (_, at) => {
      const id = nodeId(at + 1);
      return [id, addressAt(basePort, id)];
    }),
  );

export const addressAt = (basePort: number, id: NodeId): Address => ({
  host: loopbackHost(),
  port: basePort + id - 1,
});

/**
 * Creates the error for an attempt to change the base port after a membership change. Once the
 * membership has changed, the node addresses are stored in the log, where only a leader can update
 * them. If every node moved to a new port, the nodes could not reach each other to elect that
 * leader.
 */
function portsFixedError({ basePort }: ClusterFile): OperatorError {
  return new OperatorError({
    code: "ports-fixed",
    message: "this cluster's ports cannot be changed",
    reason: "its members have changed, so their addresses are stored in the log",
    suggestions: [
      { command: `cluster up --base-port ${basePort}` },
      "start a new cluster in another folder: --data FOLDER",
    ],
    exitCode: exitCodes.usage,
  });
}

function nodeCountOf(options: UpOptions, saved: ClusterFile | null): number {
  const existing = saved?.nodes.length ?? null;
  if (existing === null || options.nodes === null)
    return options.nodes ?? existing ?? clusterDefaults.nodes;
  if (options.nodes === existing) return existing;
  throw new OperatorError({
    code: "node-count-mismatch",
    message: `${options.dataFolder} contains a cluster of ${existing} nodes, not ${options.nodes}`,
    reason: "the members of an existing cluster are stored in its log",
    suggestions: [
      { command: upCommand(existing) },
      { purpose: "add a node to the running cluster", command: "cluster add" },
      { purpose: "remove a node from it", command: "cluster remove NODE" },
      "start a new cluster in another folder: --data FOLDER",
      { purpose: "delete the existing data", command: `cluster up ${options.nodes} --fresh` },
    ],
    exitCode: exitCodes.usage,
  });
}

function portRangeError(basePort: number, count: number): OperatorError {
  return new OperatorError({
    code: "out-of-range",
    message: `base port ${basePort} is too high for ${count} nodes`,
    reason: `node i listens on the base port + i - 1, and the highest port is ${portMax}`,
    suggestions: [`--base-port ${clusterDefaults.basePort}`],
    exitCode: exitCodes.usage,
  });
}

/**
 * Creates the error for a folder that has node data but no `cluster.json`. The error suggests
 * `cluster up N`. That command starts nodes 1 to N, so N must be the highest node ID rather than
 * the member count. The error does not suggest `--fresh`, because that flag would delete data that
 * may belong to an application.
 */
function missingClusterFileError(dataFolder: string, highestId: number): OperatorError {
  return new OperatorError({
    code: "no-cluster-file",
    message: `${clusterFilePath(dataFolder)} is missing, but the folder contains node data`,
    reason: "the file contains the cluster id, and the nodes will not start with a different id",
    suggestions: [
      {
        purpose: "print the cluster id",
        command: "inspect --summary",
        args: [`${dataFolder}/node${highestId}.log`],
      },
      {
        purpose: "then pass it (and `cluster remove` former members again)",
        command: `${upCommand(highestId)} --cluster-id ID`,
      },
      "start a new cluster in another folder: --data FOLDER",
    ],
    exitCode: exitCodes.environment,
  });
}

/** Throws if the node's UDP port is in use. Call this before starting the node. */
export async function assertPortFree(
  plan: ClusterPlan,
  id: NodeId,
  address: Address,
): Promise<void> {
  try {
    const socket = await Bun.udpSocket({ hostname: address.host, port: address.port });
    socket.close();
  } catch (error) {
    const { basePort, nodes } = plan.file;
    const otherPort = basePort + 100 + nodes.length <= portMax ? basePort + 100 : 7101;
    throw new OperatorError({
      code: "port-taken",
      message: `node${id} cannot listen on ${formatAddress(address)}`,
      reason:
        errorCode(error) === "EADDRINUSE"
          ? `UDP port ${address.port} is in use, perhaps by another cluster`
          : errorMessage(error),
      suggestions: [
        { command: `${upCommand(nodes.length)} --base-port ${otherPort}` },
        "stop the program that uses the port",
      ],
      exitCode: exitCodes.environment,
    });
  }
}

/**
 * Throws if the TCP address passed with `flag` cannot be bound. Call this before starting any node.
 */
export function assertTcpPortFree(flag: "--http" | "--etcd", address: Address): void {
  try {
    listenBriefly(address);
  } catch (error) {
    throw new OperatorError({
      code: "port-taken",
      message: `${flag} cannot use ${formatAddress(address)}`,
      reason:
        errorCode(error) === "EADDRINUSE"
          ? `TCP port ${address.port} is in use, perhaps by another cluster`
          : errorMessage(error),
      suggestions: [`use another port: ${flag} HOST:PORT`, "stop the program that uses the port"],
      exitCode: exitCodes.environment,
    });
  }
}

/**
 * Returns `address` if its TCP port is free. Otherwise returns an address with the same host and a
 * free port.
 */
export function findFreeTcpAddress(address: Address): Address {
  try {
    return listenBriefly(address);
  } catch {
    return listenBriefly({ ...address, port: 0 });
  }
}

/**
 * Briefly binds a TCP socket to an address and returns the address that was actually bound. If the
 * port is 0, the operating system picks a free port.
 */
function listenBriefly({ host, port }: Address): Address {
  const server = Bun.listen({
    hostname: hostToBind(host),
    port,
    socket: { data: () => undefined },
  });
  server.stop(true);
  return { host, port: server.port };
}
