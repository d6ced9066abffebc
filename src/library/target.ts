/** Determines which cluster `connect` talks to, and with which credentials. */

import {
  findSecretFile,
  followSecretFile,
  hasUdp,
  noConnectionHint,
  noSecretHint,
  readClusterFile,
  readJournalCluster,
  readVariables,
} from "#environment";
import { remoteFlags } from "../base/data-flag.ts";
import { OperatorError } from "../base/error.ts";
import { forwardCode } from "../base/error-codes.ts";
import { errorTable } from "../client/failure.ts";
import type { ClientTarget } from "../connection/client.ts";
import {
  addressForms,
  awaitFolder,
  type FoundCluster,
  findCluster,
  readVariable,
  resolveCluster,
} from "../connection/cluster-search.ts";
import { parseSecrets } from "../platform/secret-text.ts";
import { keysOf, type RoleKeys, wellKnownKeys } from "../protocol/encryption.ts";
import { checkFields, checkValue } from "./arguments.ts";
import { BoatError, type Hint } from "./errors.ts";

/** Options for `connect`. */
export type ConnectOptions = {
  /**
   * The addresses of one or more nodes, such as `10.0.0.1:7101,10.0.0.2:7101`. The client discovers
   * the rest. If UDP is not available, pass the URLs of the nodes' HTTP servers instead, such as
   * `wss://boat.example`.
   *
   * By default, the client uses the first of these that is available:
   *
   * 1. The environment variable RUSTY_BOAT_URL or RUSTY_BOAT_NODES.
   * 2. The cluster that `rusty-boat cluster up` started in the folder RUSTY_BOAT_DATA, or in
   *    ./data.
   * 3. 127.0.0.1:7101.
   *
   * If RUSTY_BOAT_DATA names a folder that contains no cluster, `connect` waits up to 5 seconds
   * for one to be created there, and then fails.
   */
  readonly nodes?: string | readonly string[];
  /**
   * The path of the file that contains the client secret. Default: RUSTY_BOAT_SECRET_FILE, or else
   * the file that `cluster up` wrote.
   */
  readonly secretFile?: string;
  /**
   * The client secret itself, for browsers and other environments without a file system. Takes
   * precedence over `secretFile`.
   */
  readonly secret?: string;
  /**
   * The deadline in milliseconds for calls that do not set their own `timeoutMs`. It includes any
   * wait behind the client's other calls. By default, a call gets 5000 ms from when it is sent.
   */
  readonly timeoutMs?: number;
  /**
   * The memory, in bytes, in which the client keeps the cache entries that it has read. With 0,
   * every hit is a request. Default: 16 MiB.
   */
  readonly cacheMemoryBytes?: number;
};

type FoundTarget = {
  readonly target: ClientTarget;
  readonly hint: Hint;
};

/**
 * @internal Resolves the options of `connect` to the node addresses and credentials to use. The
 * returned `hint` is appended to the error message if no node responds.
 */
export async function findTarget(options: ConnectOptions): Promise<FoundTarget> {
  checkOptions(options);
  try {
    const dataFolder = variable("RUSTY_BOAT_DATA") ?? "data";
    const found = await awaitFolder(() => search(options, dataFolder), options.timeoutMs);
    if (!hasUdp && found.gateways.length === 0) {
      throw invalidAddress(
        'a browser cannot use UDP; pass a node\'s HTTP server, as in connect("wss://boat.example")',
      );
    }
    const keys = findKeys(options, found);
    const target = await resolveCluster(
      { ...found, keys: keys ?? wellKnownKeys },
      options.timeoutMs,
    );
    // If the user specified a cluster ID, the client never switches to another cluster. If the ID
    // was only read from the data folder, the client may switch to a new cluster that is later
    // created in that folder.
    const isBound = clusterIdOf(options) !== undefined;
    const mayFollow = (cluster: number): boolean =>
      !isBound && (found.clusterId === 0 || cluster === localClusterId(dataFolder));
    const clusterFlags = found.isLocalCluster || found.isDefaultAddress ? [] : remoteFlags;
    return { target: { ...target, mayFollow, clusterFlags }, hint: hintFor(found, keys) };
  } catch (error) {
    throw error instanceof OperatorError ? toBoatError(error) : error;
  }
}

/**
 * Returns the ID of the cluster in the data folder, or null if the ID cannot be read. The folder's
 * files can be missing or incomplete while a new cluster is being created.
 */
function localClusterId(dataFolder: string): number | null {
  try {
    return readClusterFile(dataFolder)?.clusterId ?? readJournalCluster(dataFolder);
  } catch {
    return null;
  }
}

function checkOptions(options: ConnectOptions): void {
  checkFields(
    options,
    ["nodes", "secretFile", "secret", "timeoutMs", "cacheMemoryBytes"],
    "connect",
  );
  const isText = (value: unknown): boolean => typeof value === "string";
  checkValue(
    options.nodes,
    options.nodes === undefined || [options.nodes].flat().every(isText),
    "`nodes` must be a string or an array of strings",
    "connect",
  );
  for (const field of ["secretFile", "secret"] as const)
    checkValue(
      options[field],
      isText(options[field] ?? ""),
      `\`${field}\` must be a string`,
      "connect",
    );
}

const invalidAddress = (message: string): BoatError =>
  new BoatError(message, { code: "invalid-address", applied: "no" });

const variable = (name: string): string | undefined => readVariable(readVariables(), name);

function search(options: ConnectOptions, dataFolder: string): FoundCluster {
  const { nodes, secretFile } = options;
  return findCluster({
    lists: [
      { source: "the nodes option", list: nodes },
      ...["RUSTY_BOAT_URL", "RUSTY_BOAT_NODES"].map((source) => ({
        source,
        list: variable(source),
      })),
    ],
    dataFolder,
    dataSource: variable("RUSTY_BOAT_DATA") === undefined ? null : "RUSTY_BOAT_DATA",
    secretFile: secretFile ?? variable("RUSTY_BOAT_SECRET_FILE"),
    clusterId: clusterIdOf(options),
    readClusterFile,
    readJournalCluster,
    findSecretFile,
    invalidAddress: (text, source) =>
      invalidAddress(`"${text}" in ${source} is not an address: use ${addressForms}`),
  });
}

/**
 * Returns the cluster ID from RUSTY_BOAT_CLUSTER_ID. The environment variable is ignored if the
 * application passes `nodes`, because those nodes may not belong to the cluster that the variable
 * names.
 */
function clusterIdOf({ nodes }: ConnectOptions): number | undefined {
  const text = nodes === undefined ? variable("RUSTY_BOAT_CLUSTER_ID") : undefined;
  if (text === undefined) return undefined;
  checkValue(
    text,
    /^[0-9a-f]{12}$/i.test(text),
    "RUSTY_BOAT_CLUSTER_ID must be 12 hex digits",
    "connect",
  );
  return Number.parseInt(text, 16);
}

const wrongSecretHint = ". Check that the key or secret belongs to this cluster";

/** A client learns the members from responses, so an idle one misses that its cluster has grown. */
const onlyNodeHint =
  ". This client knows no other node; if the cluster has more, connect with all their addresses";

function hintFor(
  { source, isDefaultAddress, isLocalCluster, gateways }: FoundCluster,
  keys: RoleKeys | null,
): Hint {
  const origin = `; nodes from ${source}${isDefaultAddress ? " and RUSTY_BOAT_URL is not set" : ""}`;
  return (nodes) => {
    const kinds = new Set(nodes.map(({ reachability }) => reachability.kind));
    if (kinds.has("other-secret")) return origin + (keys === null ? noSecretHint : wrongSecretHint);
    if (kinds.has("other-cluster") || isLocalCluster || gateways.length > 0) return origin;
    // A node's ID shows that the client has reached a cluster before.
    if (nodes.some(({ id }) => id !== null))
      return new Set(nodes.map(({ id }) => id)).size === 1 ? origin + onlyNodeHint : origin;
    if (!isDefaultAddress)
      return `${origin}. Nodes use UDP; through a TCP tunnel, connect to a node's HTTP server with ws://HOST:PORT`;
    return `${origin}.\nStart a cluster with: npx rusty-boat cluster up 3`;
  };
}

/** Returns the credentials from `secret` or the secret file, or null if there is neither. */
function findKeys({ secret }: ConnectOptions, { secretFile }: FoundCluster): RoleKeys | null {
  if (secret === undefined) return secretFile === null ? null : followSecretFile(secretFile);
  return keysOfSecret(secret);
}

/** @internal */
export function keysOfSecret(secret: string): RoleKeys {
  const secrets = typeof secret === "string" ? parseSecrets(secret) : null;
  if (secrets !== null) return keysOf(...secrets);
  throw new BoatError(
    "the secret option is not a valid key; pass the output of `rusty-boat cluster key create NAME --write PREFIX --nodes HOST:PORT --secret-file OPERATOR_KEY_FILE` or `rusty-boat cluster client-secret --secret-file CLUSTER_SECRET_FILE`",
    { code: "bad-secret", applied: "no" },
  );
}

function toBoatError(error: OperatorError): BoatError {
  const { code, message, reason } = error.details;
  const { library, commandLine } = errorTable.unreachable;
  const isUnreachable = code === commandLine;
  const hasTriedGateways = error.cause instanceof AggregateError;
  return new BoatError(`${message}: ${reason}${hasTriedGateways ? noConnectionHint : ""}`, {
    code: isUnreachable ? library : forwardCode(code),
    applied: "no",
    cause: error.cause ?? error,
  });
}
