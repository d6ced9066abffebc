/** The flags that select a cluster, and the search for it (connection/cluster-search.ts) with the client's key. */

import { resolve } from "node:path";
import type { ClientMachine } from "../../connection/client.ts";
import {
  addressForms,
  type FoundCluster,
  findCluster,
  readVariable,
  relayedMachine,
} from "../../connection/cluster-search.ts";
import { readClusterFile } from "../../devcluster/cluster-file.ts";
import { findSecretFile, followSecretFile } from "../../platform/secret-file.ts";
import { type RoleKeys, wellKnownKeys } from "../../protocol/encryption.ts";
import { clusterId, option, parseValue, text } from "./flag-values.ts";
import { invalidValue } from "./usage-errors.ts";

/** The values remain text, because suggested commands repeat them. */
export const targetArgs = {
  nodes: option(
    "Nodes to connect to, or ws:// URLs of their HTTP servers (default: from cluster.json, or 127.0.0.1:7101)",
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

export type Target = FoundCluster & {
  readonly keys: RoleKeys;
  /** Only if the nodes are reached through gateways. */
  readonly machine?: ClientMachine;
};

/** RUSTY_BOAT_NODES is the variable of `--nodes`. Like it, RUSTY_BOAT_URL applies only to commands that have this flag. */
export function resolveTarget(
  args: TargetFlags,
  variables: Readonly<Record<string, string | undefined>> = process.env,
): Target {
  const dataFolder = resolve(args.data);
  const file = readClusterFile(dataFolder);
  const { nodes, "cluster-id": id } = args;
  const isVariable = nodes === variables["RUSTY_BOAT_NODES"];
  const found = findCluster({
    lists: [
      isVariable
        ? { source: "RUSTY_BOAT_NODES", list: readVariable(variables, "RUSTY_BOAT_NODES") }
        : { source: "--nodes", list: nodes },
      {
        source: "RUSTY_BOAT_URL",
        list: "nodes" in args ? readVariable(variables, "RUSTY_BOAT_URL") : undefined,
      },
    ],
    dataFolder,
    secretFile: args["secret-file"] ?? file?.secretFile ?? undefined,
    clusterId:
      id === undefined ? undefined : parseValue(clusterId, { source: "--cluster-id", value: id }),
    readClusterFile: () => file,
    findSecretFile,
    invalidAddress: (value, source) =>
      invalidValue({
        ...{ source, value, expected: addressForms },
        example: `${source}${source === "--nodes" ? " " : "="}127.0.0.1:7101`,
      }),
  });
  const keys = found.secretFile === null ? wellKnownKeys : followSecretFile(found.secretFile);
  if (found.gateways.length === 0) return { ...found, keys };
  return { ...found, keys, machine: relayedMachine(found.gateways) };
}
