/**
 * Reads and writes `cluster.json`, the file in a local cluster's data folder that lists the IDs and
 * addresses of the nodes. The supervisor writes the file, and all other commands read it.
 *
 * The file stores the cluster ID, which must not change, so the file is kept when the cluster
 * stops. The file also contains the control channel's token and is therefore readable only by the
 * user who owns the file.
 */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { type Address, formatAddress, parseAddress } from "../base/address.ts";
import { type ExitCode, errorCode, errorMessage, exitCodes, OperatorError } from "../base/error.ts";
import { formatClusterId, isNodeId, type NodeId, nodeId } from "../base/ids.ts";
import { parseJson } from "../base/json-text.ts";
import { decodeTextFile, EncodingError } from "../base/text-file.ts";
import { parseClusterId } from "../node/config.ts";
import { listFolder } from "../platform/disk.ts";
import { inheritOwner } from "../platform/file-owner.ts";
import { replaceFile } from "../platform/locks/replace-file.ts";
import { upgradeClusterJson } from "../upgrade/format1-files.ts";

export type ClusterNode = {
  readonly id: NodeId;
  readonly address: Address;
  /** The node's process ID, or null if it is not running. */
  readonly pid: number | null;
  /** The role in which the node joined the cluster, or null if it is an initial member. */
  readonly joinedAs: "voter" | "learner" | null;
};

export type SupervisorRecord = {
  readonly pid: number;
  /** URL of the control channel: `http://127.0.0.1:port` or `http://[::1]:port`. */
  readonly control: string;
  readonly token: string;
};

export type ClusterFile = {
  readonly clusterId: number;
  readonly basePort: number;
  readonly nodes: readonly ClusterNode[];
  /** Number of initial members. Their IDs run from 1 to this number. */
  readonly initialNodeCount: number;
  /** The highest node ID assigned so far. IDs are never reused. */
  readonly highestNodeId: number;
  /**
   * Path of the secret file, or null for the default, which is the file `secret` in the data
   * folder. The default path is not stored, so that the folder can be renamed.
   */
  readonly secretFile: string | null;
  /** How to reach the supervisor, or null if the cluster was shut down cleanly. */
  readonly supervisor: SupervisorRecord | null;
};

const format = 1;

export const clusterFilePath = (dataFolder: string): string => join(dataFolder, "cluster.json");

/**
 * Writes `cluster.json` to a temporary file and renames it, so that readers never see an incomplete
 * file.
 */
export function writeClusterFile(dataFolder: string, file: ClusterFile): void {
  const path = clusterFilePath(dataFolder);
  const { clusterId, nodes, ...rest } = file;
  const json = {
    format,
    cluster: formatClusterId(clusterId),
    nodes: nodes.map((node) => ({ ...node, address: formatAddress(node.address) })),
    ...rest,
  };
  try {
    writeFileSync(`${path}.new`, `${JSON.stringify(json, null, 2)}\n`, { mode: 0o600 });
    inheritOwner(`${path}.new`);
    replaceFile({ from: `${path}.new`, to: path });
  } catch (error) {
    throw new OperatorError({
      code: "cluster-file-unwritable",
      message: `cannot write ${path}`,
      reason: errorMessage(error),
      suggestions: [
        "check the free disk space and the permissions of the folder",
        "use another folder: --data FOLDER",
      ],
      exitCode: exitCodes.environment,
    });
  }
}

/** Reads `cluster.json`. Returns null if the file does not exist. */
export function readClusterFile(dataFolder: string): ClusterFile | null {
  const path = clusterFilePath(dataFolder);
  let text: string;
  try {
    text = decodeTextFile(readFileSync(path));
  } catch (error) {
    if (errorCode(error) === "ENOENT") return null;
    const exitCode = error instanceof EncodingError ? exitCodes.dataDamaged : exitCodes.environment;
    throw unreadableError(path, errorMessage(error), exitCode);
  }
  const file = parseClusterFile(text);
  if (file !== null) return file;
  const reason =
    parseJson(text) === undefined
      ? "the file is damaged: it is not valid JSON"
      : "the file is damaged or was written by another version";
  throw unreadableError(path, reason, exitCodes.dataDamaged);
}

function unreadableError(path: string, reason: string, exitCode: ExitCode): OperatorError {
  return new OperatorError({
    code: "bad-cluster-file",
    message: `cannot read ${path}`,
    reason,
    suggestions: [
      "use another folder: --data FOLDER",
      "fix the file; it does not contain any of the nodes' data",
    ],
    exitCode,
  });
}

type SavedFile = Omit<ClusterFile, "clusterId" | "nodes"> & {
  readonly format: number;
  readonly cluster: string;
  readonly nodes: readonly (Omit<ClusterNode, "address"> & { readonly address: string })[];
};

export function parseClusterFile(text: string): ClusterFile | null {
  try {
    const json = upgradeClusterJson(JSON.parse(text)) as SavedFile;
    const { format: savedFormat, cluster, nodes: saved, ...rest } = json;
    const clusterId = parseClusterId(cluster);
    const nodes = saved.flatMap((node) => {
      const address = parseAddress(node.address);
      return address === null ? [] : [{ ...node, id: nodeId(node.id), address }];
    });
    const isValid = savedFormat === format && nodes.length > 0 && nodes.length === saved.length;
    return isValid && clusterId !== null && isLocalUrl(rest.supervisor?.control)
      ? { clusterId, nodes, ...rest }
      : null;
  } catch {
    // The text is not valid JSON, or a field is missing or has the wrong type.
    return null;
  }
}

/**
 * Returns true if the control URL is absent or points to the loopback interface. The control token
 * must never be sent to another machine.
 */
const isLocalUrl = (url: string | undefined): boolean =>
  url === undefined || /^http:\/\/(127\.0\.0\.1|\[::1\]):\d+$/.test(url);

/** Returns the sorted IDs of the nodes that have an active journal segment in the folder. */
export const nodesWithJournal = (dataFolder: string): readonly NodeId[] =>
  listFolder(dataFolder)
    .map((name) => Number(/^node(\d+)\.log$/.exec(name)?.[1]))
    .filter(isNodeId)
    .sort((a, b) => a - b);
