/**
 * Determines the nodes that a command connects to, and the client's key. The nodes come from
 * `--nodes`, or else from `cluster.json` in the data folder, or else from the default address of a
 * first node.
 */
import { resolve } from "node:path";
import { formatAddress } from "../../base/address.ts";
import type { NodeTarget } from "../../client/cluster-status.ts";
import { readClusterFile } from "../../devcluster/cluster-file.ts";
import { findSecretFile, followSecretFile } from "../../platform/secret-file.ts";
import { type RoleKeys, wellKnownKeys } from "../../protocol/encryption.ts";
import {
  address,
  clusterId,
  nodeName,
  option,
  parseValue,
  text,
  type ValueType,
} from "./flag-values.ts";

/** The values remain text, because suggested commands repeat them. */
export const targetArgs = {
  nodes: option(
    "Nodes to connect to (default: from cluster.json, or 127.0.0.1:7101)",
    text("host:port,…"),
  ),
  "cluster-id": option(
    "Accept only nodes of this cluster: 12 hex digits (default: from cluster.json)",
    text("id"),
  ),
  "secret-file": option(
    "File with a secret or a key (default: the one of `cluster up`)",
    text("file"),
  ),
} as const;

/** `--secret-file` of the commands that need the secret itself, not a key. */
export const clusterSecretArg = option(
  "File with the secret of the cluster; default: `secret` in the data folder",
  text("file"),
);

export const targetFlagNames = ["nodes", "cluster-id", "secret-file"] as const;

export type TargetFlags = { readonly data: string } & {
  readonly [Name in keyof typeof targetArgs]?: string | undefined;
};

export type Target = {
  readonly nodes: readonly NodeTarget[];
  /** 0: the cluster is not checked. */
  readonly clusterId: number;
  readonly keys: RoleKeys;
  /** null: there is no secret. */
  readonly secretFile: string | null;
  /** Where the list of nodes comes from, for error messages. */
  readonly source: string;
  /** Whether the cluster was started on this machine with `cluster up`. */
  readonly isLocalCluster: boolean;
};

const defaultAddress = { host: "127.0.0.1", port: 7101 } as const;

export function resolveTarget(args: TargetFlags): Target {
  const dataFolder = resolve(args.data);
  const file = readClusterFile(dataFolder);
  const { nodes, "cluster-id": id } = args;
  const secretFile = args["secret-file"] ?? file?.secretFile ?? findSecretFile(dataFolder);
  const keys = secretFile === null ? wellKnownKeys : followSecretFile(secretFile);
  const given =
    id === undefined ? null : parseValue(clusterId, { source: "--cluster-id", value: id });
  // With `--nodes`, the cluster id of `cluster.json` is not used: the nodes may be of another cluster.
  const common = { keys, secretFile, clusterId: given ?? 0, isLocalCluster: false };
  if (nodes !== undefined) return { ...common, nodes: parseNodes(nodes), source: "--nodes" };
  if (file === null) {
    const source = `the default ${formatAddress(defaultAddress)}, because ${dataFolder} has no cluster.json`;
    return { ...common, nodes: [{ id: null, address: defaultAddress, pid: null }], source };
  }
  return {
    nodes: file.nodes,
    clusterId: given ?? file.clusterId,
    keys,
    secretFile,
    source: `${dataFolder}/cluster.json`,
    isLocalCluster: true,
  };
}

/** `host:port,host:port` or `1=host:port,2=host:port`. */
const parseNodes = (list: string): readonly NodeTarget[] =>
  list.split(",").map((part) => {
    const [location = "", id] = part.split("=").reverse();
    const parse = <Value>(type: ValueType<Value>, value: string): Value =>
      parseValue(type, { source: "--nodes", value: value.trim() });
    return {
      id: id === undefined ? null : parse(nodeName, id),
      address: parse(address, location),
      pid: null,
    };
  });
