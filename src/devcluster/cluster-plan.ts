/**
 * The nodes that `cluster up` will start, computed and validated before any file is changed. If the data
 * folder contains a cluster, its cluster.json determines the nodes and the cluster id.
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

/** Flags of `cluster up`. null: use the value in cluster.json, else the default. */
type UpOptions = {
  readonly dataFolder: string;
  readonly nodes: number | null;
  readonly basePort: number | null;
  readonly clusterId: number | null;
  readonly secretFile: string | null;
  /** Delete the existing data of the cluster. */
  readonly isFresh: boolean;
};

export type ClusterPlan = {
  readonly dataFolder: string;
  readonly isFresh: boolean;
  /** `cluster.json` before the cluster runs. */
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
 * The nodes of a cluster without cluster.json whose ids are too high for initial members. Its members have changed, so the
 * log contains them and their addresses. A node that has joined as a learner does not request another change.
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

/** `cluster up N`. Without a valid N, the command takes the nodes from the data folder. */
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

/** Addresses of the initial members, including those that were removed since. */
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
 * After a membership change the log contains the addresses. Only a leader can change them, and with other
 * ports for all nodes there would be no leader.
 */
function portsFixedError({ basePort }: ClusterFile): OperatorError {
  return new OperatorError({
    code: "ports-fixed",
    message: "the ports of this cluster cannot be changed",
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
 * `cluster up N` starts the nodes 1 to N, so N must be the highest id, not the number of members.
 * The folder may be that of an application, so --fresh is no advice.
 */
function missingClusterFileError(dataFolder: string, highestId: number): OperatorError {
  return new OperatorError({
    code: "no-cluster-file",
    message: `${clusterFilePath(dataFolder)} is missing, but the folder contains data of nodes`,
    reason: "the file contains the cluster id, and the nodes do not start with another id",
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

/** Throws if the port is in use. Call it before any node is started. */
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

/** Throws if the address, the value of a flag, cannot be used. Call it before any node is started. */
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

/** Returns the address, or the same host with a free port if the TCP port of the address is in use. */
export function findFreeTcpAddress(address: Address): Address {
  try {
    return listenBriefly(address);
  } catch {
    return listenBriefly({ ...address, port: 0 });
  }
}

/** With port 0, the system chooses a port. */
function listenBriefly({ host, port }: Address): Address {
  const server = Bun.listen({
    hostname: hostToBind(host),
    port,
    socket: { data: () => undefined },
  });
  server.stop(true);
  return { host, port: server.port };
}
