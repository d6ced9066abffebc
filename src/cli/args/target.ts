/**
 * Defines the flags that select a cluster, and uses them to locate the cluster (see
 * connection/cluster-search.ts) and load the client's key.
 */

import { existsSync } from "node:fs";
import { join, resolve } from "node:path";
import type { Suggestion } from "../../base/error.ts";
import type { ClientMachine, ClientTarget } from "../../connection/client.ts";
import {
  addressForms,
  awaitFolder,
  type FoundCluster,
  findCluster,
  readVariable,
  relayedMachine,
  resolveCluster,
} from "../../connection/cluster-search.ts";
import { clusterFilePath, readClusterFile } from "../../devcluster/cluster-file.ts";
import { type FolderNode, findFolderNode } from "../../embedded/sharing/folder-client.ts";
import { readJournalCluster } from "../../platform/journal-cluster.ts";
import { findSecretFile, followSecretFile } from "../../platform/secret-file.ts";
import { type RoleKeys, wellKnownKeys } from "../../protocol/encryption.ts";
import { activeSegmentName } from "../../storage/file-names.ts";
import { clusterId, filePath, option, parseValue, text } from "./flag-values.ts";
import { invalidValue } from "./usage-errors.ts";

/**
 * The flags that select a cluster. The values are left unparsed, so that an error message can
 * repeat them verbatim in a suggested command.
 */
export const targetArgs = {
  nodes: option(
    "Nodes to connect to, or ws:// URLs of their HTTP servers (default: the nodes in the data folder, or 127.0.0.1:7101)",
    text("host:port,…"),
  ),
  "cluster-id": option(
    "Connect only to nodes with this cluster id: 12 hex digits (default: from cluster.json)",
    text("id"),
  ),
  "secret-file": option(
    "File containing a secret or a key (default: the file created by `cluster up`)",
    filePath(),
  ),
} as const;

/** The `--secret-file` flag for commands that need the cluster secret itself rather than a key. */
export const clusterSecretArg = option(
  "File containing the cluster secret (default: `secret` in the data folder)",
  filePath(),
);

export const targetFlagNames = ["nodes", "cluster-id", "secret-file"] as const;

export type TargetFlags = {
  readonly data: string;
  /** The flag or environment variable that set `data`, or null if `data` has its default value. */
  readonly dataSource?: string | null;
  /**
   * The command's `--timeout` in milliseconds, or undefined if the command has no timeout. The
   * timeout also limits the wait for a gateway or for an application's embedded node.
   */
  readonly timeout?: number | undefined;
  readonly isTimeoutSet?: boolean;
} & {
  readonly [Name in keyof typeof targetArgs]?: string | undefined;
};

export type Target = FoundCluster & {
  readonly keys: RoleKeys;
  readonly timeoutMs?: number | undefined;
  /** How long a status query waits for a node's host name to be resolved. */
  readonly lookupMs?: number | undefined;
  /**
   * The transport to use instead of UDP. It is set when the client connects through gateways, or
   * through the socket in an embedded node's data folder.
   */
  readonly machine?: ClientMachine;
  /**
   * The path of the node's log file. Set only for an embedded node, which runs inside the
   * application that has the data folder open.
   */
  readonly embeddedLog?: string;
  /** Returns whether the embedded node is still starting up. */
  readonly isReplaying?: () => boolean;
};

/**
 * Finds the cluster selected by the flags, the environment and the data folder. The environment
 * variables RUSTY_BOAT_NODES and RUSTY_BOAT_URL are used only for commands that accept `--nodes`,
 * and only if `--data` does not select the cluster.
 */
export const resolveTarget = (
  args: TargetFlags,
  variables: Variables = process.env,
): Promise<Target> => awaitFolder(() => findTarget(args, variables), args.timeout);

type Variables = Readonly<Record<string, string | undefined>>;

export const hasAddressVariable = (variables: Variables): boolean =>
  ["RUSTY_BOAT_NODES", "RUSTY_BOAT_URL"].some(
    (name) => readVariable(variables, name) !== undefined,
  );

/**
 * Returns whether `--data` on the command line selects the cluster, so that the address variables do
 * not apply. The exception is a folder without a cluster that supplies the command's secret. Any
 * other folder without a cluster causes an error, because its path is probably mistyped.
 */
export function isSelectedByFolder(args: TargetFlags): boolean {
  if (args.dataSource !== "--data") return false;
  const folder = resolve(args.data);
  const suppliesSecret = args["secret-file"] === undefined && findSecretFile(folder) !== null;
  return (
    !suppliesSecret || existsSync(clusterFilePath(folder)) || readJournalCluster(folder) !== null
  );
}

/** The default timeout of `status` is meant for a node's response, and is too short for DNS. */
const defaultLookupMsMin = 5000;

const lookupMsOf = ({ timeout, isTimeoutSet }: TargetFlags): number | undefined =>
  timeout === undefined || isTimeoutSet === true ? timeout : Math.max(timeout, defaultLookupMsMin);

async function findTarget(args: TargetFlags, variables: Variables): Promise<Target> {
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
        list:
          "nodes" in args && !isSelectedByFolder(args)
            ? readVariable(variables, "RUSTY_BOAT_URL")
            : undefined,
      },
    ],
    dataFolder,
    dataSource: args.dataSource ?? null,
    secretFile: args["secret-file"] ?? file?.secretFile ?? undefined,
    clusterId:
      id === undefined ? undefined : parseValue(clusterId, { source: "--cluster-id", value: id }),
    readClusterFile: () => file,
    readJournalCluster,
    findSecretFile,
    invalidAddress: (value, source) =>
      invalidValue({
        source,
        value,
        expected: addressForms,
        example: `${source}${source === "--nodes" ? " " : "="}127.0.0.1:7101`,
      }),
  });
  const lookupMs = lookupMsOf(args);
  const embedded = await findEmbeddedNode(found, dataFolder, args.timeout);
  if (embedded === null) {
    const target = { ...found, keys: keysIn(found.secretFile), timeoutMs: args.timeout, lookupMs };
    return found.gateways.length === 0
      ? target
      : { ...target, machine: relayedMachine(found.gateways) };
  }
  const { machine } = embedded;
  const secretFile = args["secret-file"] ?? embedded.secretFile;
  return {
    ...found,
    secretFile,
    keys: keysIn(secretFile),
    lookupMs,
    isDefaultAddress: false,
    isLocalCluster: false,
    nodes: embedded.nodes.map((node) => ({ ...node, pid: null })),
    clusterId: id === undefined ? embedded.cluster : found.clusterId,
    get source() {
      return embedded.source;
    },
    isReplaying: () => embedded.isReplaying,
    embeddedLog: join(args.data, activeSegmentName(embedded.id)),
    ...(machine === null ? {} : { machine }),
  };
}

/**
 * An application can open a folder that `cluster recover` or `cluster up 1` has created. Its node
 * then does not listen at the address in `cluster.json`.
 */
async function findEmbeddedNode(
  { isDefaultAddress, isLocalCluster, nodes }: FoundCluster,
  dataFolder: string,
  timeoutMs: number | undefined,
): Promise<FolderNode | null> {
  if (isDefaultAddress) return findFolderNode(dataFolder, timeoutMs);
  if (!isLocalCluster || nodes.length !== 1) return null;
  const embedded = await findFolderNode(dataFolder, timeoutMs);
  if (embedded?.isServing !== true) return null;
  const isListed = embedded.nodes.some(({ address }) => address.port === nodes[0]!.address.port);
  return isListed ? null : embedded;
}

/**
 * Returns the suggestions to show when an embedded node does not respond, or null if the node is
 * not embedded.
 */
export const embeddedAdvice = ({
  embeddedLog,
  isReplaying,
}: Pick<Target, "embeddedLog" | "isReplaying">): readonly Suggestion[] | null =>
  embeddedLog === undefined
    ? null
    : [
        isReplaying?.() === true
          ? "wait for the node to start: run the command again, or pass a longer --timeout"
          : "start the application, because the node runs inside it",
        { purpose: "read the files without it", command: "inspect", args: [embeddedLog] },
      ];

/** The suggestion for an address at which no node responds. */
export const udpAdvice =
  "nodes use UDP; through a TCP tunnel such as `ssh -L`, connect to a node's HTTP server: --nodes ws://HOST:PORT";

const keysIn = (secretFile: string | null): RoleKeys =>
  secretFile === null ? wellKnownKeys : followSecretFile(secretFile);

/** Resolves a target into the endpoint that a client needs to reach its nodes. */
export async function endpointOf(target: Target): Promise<ClientTarget> {
  const endpoint = await resolveCluster(target, target.timeoutMs);
  return { ...endpoint, machine: endpoint.machine ?? target.machine };
}
