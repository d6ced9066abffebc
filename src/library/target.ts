/** Finds the cluster that `connect` talks to. */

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
import { OperatorError } from "../base/error.ts";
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
import { BoatError } from "./errors.ts";

/** Options of `connect`. */
export type ConnectOptions = {
  /**
   * Addresses of some nodes: `10.0.0.1:7101,10.0.0.2:7101`. The client learns the others. Or the HTTP servers of some nodes, if
   * there is no way for UDP: `wss://boat.example`. Default: the environment variable
   * RUSTY_BOAT_URL or RUSTY_BOAT_NODES, or else the cluster that `rusty-boat cluster up` has started in RUSTY_BOAT_DATA or ./data, or else 127.0.0.1:7101.
   * A RUSTY_BOAT_DATA that has no secret, and gets no cluster within 5 s, is an error.
   */
  readonly nodes?: string | readonly string[];
  /** File with the secret of the clients. Default: RUSTY_BOAT_SECRET_FILE, or the one that `cluster up` has written. */
  readonly secretFile?: string;
  /** The content of such a file, for browsers and other programs without files. It takes precedence over `secretFile`. */
  readonly secret?: string;
  /** Timeout of calls without the option `timeoutMs`. Default: 5000. */
  readonly timeoutMs?: number;
};

type FoundTarget = {
  readonly target: ClientTarget;
  readonly hint: string;
};

/** @internal `hint` is for the error if no node answers. */
export async function findTarget(options: ConnectOptions): Promise<FoundTarget> {
  checkOptions(options);
  try {
    const dataFolder = variable("RUSTY_BOAT_DATA") ?? "data";
    const found = await awaitFolder(() => search(options, dataFolder), options.timeoutMs);
    if (!hasUdp && found.gateways.length === 0) {
      throw invalidAddress(
        'a browser cannot use UDP: pass the HTTP server of a node, as in connect("wss://boat.example")',
      );
    }
    const keys = findKeys(options, found);
    const target = await resolveCluster(
      { ...found, keys: keys ?? wellKnownKeys },
      options.timeoutMs,
    );
    // An id from the data folder is not the user's choice. A new cluster in that folder writes its own.
    const isBound = clusterIdOf(options) !== undefined;
    const mayFollow = (cluster: number): boolean =>
      !isBound && (found.clusterId === 0 || cluster === localClusterId(dataFolder));
    return { target: { ...target, mayFollow }, hint: hintFor(found, keys) };
  } catch (error) {
    throw error instanceof OperatorError ? toBoatError(error) : error;
  }
}

/** The file can be missing or incomplete while a new cluster is created. */
function localClusterId(dataFolder: string): number | null {
  try {
    return readClusterFile(dataFolder)?.clusterId ?? readJournalCluster(dataFolder);
  } catch {
    return null;
  }
}

function checkOptions(options: ConnectOptions): void {
  checkFields(options, ["nodes", "secretFile", "secret", "timeoutMs"], "connect");
  const isText = (value: unknown): boolean => typeof value === "string";
  checkValue(
    options.nodes,
    [options.nodes ?? ""].flat().every(isText),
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
  const given = nodes ?? undefined;
  return findCluster({
    lists: [
      { source: "the option nodes", list: given },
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

/** A program that names its nodes may use another cluster than its environment names. */
function clusterIdOf({ nodes }: ConnectOptions): number | undefined {
  const text = (nodes ?? null) === null ? variable("RUSTY_BOAT_CLUSTER_ID") : undefined;
  if (text === undefined) return undefined;
  checkValue(
    text,
    /^[0-9a-f]{12}$/i.test(text),
    "RUSTY_BOAT_CLUSTER_ID must be 12 hex digits",
    "connect",
  );
  return Number.parseInt(text, 16);
}

function hintFor({ source, isDefaultAddress }: FoundCluster, keys: RoleKeys | null): string {
  if (!isDefaultAddress) return `; nodes from ${source}${keys === null ? noSecretHint : ""}`;
  return `; nodes from ${source} and RUSTY_BOAT_URL is not set.
Start a cluster with: npx rusty-boat cluster up 3`;
}

/** Returns null if the program has no key. */
function findKeys({ secret }: ConnectOptions, { secretFile }: FoundCluster): RoleKeys | null {
  if (secret === undefined) return secretFile === null ? null : followSecretFile(secretFile);
  return keysOfSecret(secret);
}

/** @internal */
export function keysOfSecret(secret: string): RoleKeys {
  const secrets = typeof secret === "string" ? parseSecrets(secret) : null;
  if (secrets !== null) return keysOf(...secrets);
  throw new BoatError(
    "the option secret is not a key: pass the text that `rusty-boat cluster key create` or `cluster client-secret` prints",
    { code: "bad-secret", applied: "no" },
  );
}

function toBoatError(error: OperatorError): BoatError {
  const { code, message, reason } = error.details;
  const { library, commandLine } = errorTable.unreachable;
  const isUnreachable = code === commandLine;
  return new BoatError(`${message}: ${reason}${isUnreachable ? noConnectionHint : ""}`, {
    code: isUnreachable ? library : code,
    applied: "no",
    cause: error.cause ?? error,
  });
}
