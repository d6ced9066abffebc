/**
 * Finds the cluster that a client should connect to. All clients use this search, which picks the
 * first of:
 *
 * 1. The nodes that the user specified.
 * 2. The nodes in an environment variable.
 * 3. The nodes in the data folder's `cluster.json`.
 * 4. The default address of a cluster's first node. If the user specified a data folder, the
 *    cluster at this address must match that folder's journal or secret.
 *
 * The caller supplies the file contents and environment variables, because a browser has neither.
 */
import { type Address, formatAddress, parseAddress } from "../base/address.ts";
import { errorMessage, exitCodes, OperatorError } from "../base/error.ts";
import { isNodeId } from "../base/ids.ts";
import { defaultDatagramBytes } from "../base/network.ts";
import { errorTable } from "../client/failure.ts";
import type { NodeTarget } from "../diagnostics/reports/cluster-status.ts";
import { loopbackHost } from "../platform/local-hosts.ts";
import { resolveAddress } from "../platform/resolve-host.ts";
import { sleep } from "../platform/sleep.ts";
import { systemClock } from "../platform/system.ts";
import {
  greetingMs,
  readGreeting,
  readRefusal,
  WebSocketNetwork,
} from "../platform/websocket-network.ts";
import type { RoleKeys } from "../protocol/encryption.ts";
import { type ClientMachine, type ClientTarget, realMachine } from "./client.ts";

/**
 * The way to reach a cluster: either node addresses or gateway URLs. Only one of the two lists is
 * non-empty.
 */
type NodeList = {
  readonly nodes: readonly NodeTarget[];
  /**
   * URLs of HTTP gateways, which report the node addresses and relay datagrams between the nodes
   * and the client.
   */
  readonly gateways: readonly string[];
};

/** The parts of `cluster.json` that a client needs. */
export type LocalCluster = {
  readonly nodes: readonly NodeTarget[];
  readonly clusterId: number;
  readonly secretFile: string | null;
};

export type ClusterSearch = {
  /**
   * Address lists in order of precedence. `source` names the flag, option or environment variable
   * that each comes from.
   */
  readonly lists: readonly {
    readonly source: string;
    readonly list: string | readonly string[] | undefined;
  }[];
  readonly dataFolder: string;
  /**
   * The flag or environment variable that specified the data folder, or null if the default folder
   * is used.
   */
  readonly dataSource: string | null;
  readonly secretFile: string | undefined;
  readonly clusterId: number | undefined;
  readonly readClusterFile: (dataFolder: string) => LocalCluster | null;
  readonly readJournalCluster: (dataFolder: string) => number | null;
  readonly findSecretFile: (dataFolder: string) => string | null;
  /** Creates the error for an address that does not match any of the formats in `addressForms`. */
  readonly invalidAddress: (text: string, source: string) => Error;
};

export type FoundCluster = NodeList & {
  /** The expected cluster ID, or 0 to accept any cluster. */
  readonly clusterId: number;
  /** The path of the secret file, or null if there is no secret. */
  readonly secretFile: string | null;
  /** Describes where the list of nodes came from, for error messages. */
  readonly source: string;
  /** Whether the cluster was started on this machine with `cluster up`. */
  readonly isLocalCluster: boolean;
  readonly isDefaultAddress: boolean;
};

export const addressForms =
  "host:port or ID=host:port, or only URLs that start with ws:// or wss://";

/** Returns the value of an environment variable, treating a blank value as unset. */
export function readVariable(
  variables: Readonly<Record<string, string | undefined>>,
  name: string,
): string | undefined {
  return variables[name]?.trim() === "" ? undefined : variables[name];
}

export function findCluster(search: ClusterSearch): FoundCluster {
  const { dataFolder } = search;
  const given = search.lists.find(({ list }) => list !== undefined);
  // Ignore cluster.json if the user specified nodes, because those nodes may belong to a different
  // cluster than the file describes.
  const file = given === undefined ? search.readClusterFile(dataFolder) : null;
  const found = {
    clusterId: search.clusterId ?? file?.clusterId ?? 0,
    secretFile: search.secretFile ?? file?.secretFile ?? search.findSecretFile(dataFolder),
    isLocalCluster: file !== null,
    isDefaultAddress: given === undefined && file === null,
  };
  if (given?.list !== undefined) {
    const { source, list } = given;
    return { ...found, source, ...parseNodes(list, (text) => search.invalidAddress(text, source)) };
  }
  if (file !== null)
    return { ...found, nodes: file.nodes, gateways: [], source: `${dataFolder}/cluster.json` };
  const defaultAddress: Address = { host: loopbackHost(), port: 7101 };
  const source = `the default ${formatAddress(defaultAddress)}, because ${dataFolder} has no cluster.json`;
  const clusterId = clusterOfNamedFolder(search);
  return {
    ...found,
    clusterId: search.clusterId ?? clusterId,
    nodes: [{ id: null, address: defaultAddress, pid: null }],
    gateways: [],
    source,
  };
}

/**
 * Returns the expected cluster ID for a user-specified data folder that has no cluster.json, or 0
 * to accept any cluster. Only `cluster up` writes that file, so for nodes started in other ways the
 * ID has to be read from the journal.
 */
function clusterOfNamedFolder(search: ClusterSearch): number {
  const { dataFolder, dataSource } = search;
  if (dataSource === null) return 0;
  const cluster = search.readJournalCluster(dataFolder);
  if (cluster !== null) return cluster;
  // The folder has no journal from which to read the cluster ID. Continue anyway if the user gave a
  // cluster ID, or if the client uses the folder's secret. Either the ID or the secret is enough to
  // keep the client from connecting to the wrong cluster.
  const usesSecretOfFolder =
    search.secretFile === undefined && search.findSecretFile(dataFolder) !== null;
  if (search.clusterId !== undefined || usesSecretOfFolder) return 0;
  throw new NoClusterInFolderError({ dataFolder, dataSource });
}

const folderWait = { msMax: 5000, pollMs: 50 } as const;

/**
 * Retries `search` for a few seconds while the specified folder contains no cluster, because a
 * script may have started the node only a moment ago.
 */
export async function awaitFolder<Found>(
  search: () => Found | Promise<Found>,
  timeoutMs: number = folderWait.msMax,
): Promise<Found> {
  const deadline = systemClock.now() + Math.min(timeoutMs, folderWait.msMax);
  for (; ; await sleep(folderWait.pollMs)) {
    try {
      return await search();
    } catch (error) {
      if (!(error instanceof NoClusterInFolderError && systemClock.now() < deadline)) throw error;
    }
  }
}

export class NoClusterInFolderError extends OperatorError {
  constructor({ dataFolder, dataSource }: Record<"dataFolder" | "dataSource", string>) {
    super({
      code: errorTable.unreachable.commandLine,
      message: `there is no cluster in ${dataFolder}`,
      reason: `${dataSource} points to this folder, but it contains no cluster.json and no readable journal; if the path is correct, list the nodes in RUSTY_BOAT_URL${dataSource === "RUSTY_BOAT_DATA" ? "" : ` and omit ${dataSource}`}`,
      suggestions: [
        `correct the path in ${dataSource}`,
        { purpose: "to start a new cluster there", command: "cluster up" },
      ],
      exitCode: exitCodes.unreachable,
      effect: "nothing was sent",
    });
  }
}

/** Parses a list of node addresses or gateway URLs, separated by commas, spaces or both. */
function parseNodes(list: string | readonly string[], invalid: (text: string) => Error): NodeList {
  const text = [list].flat().join(",");
  const items = text.replaceAll(/\s*=\s*/g, "=").match(/[^\s,]+/g) ?? [];
  if (items.length === 0) throw invalid(text);
  const gateways = items.filter((item) => /^wss?:\/\//i.test(item) && URL.canParse(item));
  if (gateways.length === items.length) return { nodes: [], gateways };
  const nodes = items.map((item) => {
    const [, name, location = ""] =
      /^(?:(?:node)?(\d+)=)?(?:udp:\/\/)?([^/=]+)\/?$/i.exec(item) ?? [];
    const id = name === undefined ? null : Number(name);
    const address = parseAddress(location);
    if (address === null || (id !== null && !isNodeId(id))) throw invalid(item);
    return { id, address, pid: null };
  });
  return { nodes, gateways: [] };
}

/**
 * Resolves a cluster's addresses into a `ClientTarget`. Nodes whose host names cannot be resolved
 * in time are skipped. Throws if no node is left.
 */
export async function resolveCluster(
  found: NodeList & { readonly clusterId: number; readonly keys: RoleKeys },
  timeoutMs?: number,
): Promise<ClientTarget> {
  const { nodes, gateways, clusterId: cluster, keys } = found;
  if (gateways.length > 0) {
    const relayed = await askGateways(gateways, timeoutMs);
    const learned = relayed.nodes.map((node) => ({ ...node, isFromGateway: true }));
    return { ...relayed, nodes: learned, cluster, keys };
  }
  const namedNodes = nodes.map(({ address }) => address);
  // One address is enough to start with, because the client keeps resolving the other names. The
  // first name is always urgent, because an embedded node's client needs that node's own address.
  let hasAddress = false;
  const addresses = await Promise.all(
    namedNodes.map(async (node, at) => {
      const address = await resolveAddress(node, timeoutMs, () => at === 0 || !hasAddress);
      hasAddress ||= address !== null;
      return address;
    }),
  );
  const resolved = addresses.flatMap((address, at) =>
    address === null ? [] : [{ id: nodes[at]!.id, address }],
  );
  const datagramBytesMax = defaultDatagramBytes(resolved.map(({ address }) => address));
  if (resolved.length > 0) return { nodes: resolved, namedNodes, cluster, keys, datagramBytesMax };
  throw new OperatorError({
    code: "unknown-host",
    message: "cannot connect to the cluster",
    reason: `cannot resolve the host names ${namedNodes.map(formatAddress).join(", ")}${timeoutMs === undefined ? "" : ` within ${timeoutMs} ms`}`,
    suggestions: [
      {
        commandLine: "check the host names in --nodes",
        embedded: "check the host names in `peers` or `join`",
      },
      { commandLine: "use IP addresses: --nodes 10.0.0.1:7101", embedded: "use IP addresses" },
    ],
    exitCode: exitCodes.unreachable,
    effect: "nothing was sent",
  });
}

/** Returns a `ClientMachine` whose sockets relay datagrams through the given gateways. */
export const relayedMachine = (gateways: readonly string[]): ClientMachine => ({
  ...realMachine,
  openSocket: async (_, events) => new WebSocketNetwork(gateways, events),
});

/**
 * Asks the gateways for the node addresses. Returns the addresses along with a `ClientMachine` that
 * relays datagrams to those nodes through the gateways.
 */
export async function askGateways(
  gateways: readonly string[],
  timeoutMs?: number,
): Promise<{
  readonly nodes: readonly NodeTarget[];
  readonly datagramBytesMax: number;
  readonly machine: ClientMachine;
}> {
  const failure = { exitCode: exitCodes.unreachable, effect: "nothing was sent" };
  const message = `cannot connect to ${gateways.join(", ")}`;
  if (typeof WebSocket === "undefined") {
    const reason = "this runtime has no WebSocket support";
    const suggestions = ["pass the nodes' addresses"];
    throw new OperatorError({ ...failure, code: "no-websocket", message, reason, suggestions });
  }
  const deadline = systemClock.now() + (timeoutMs || greetingMs);
  const { gateway, greeting } = await readGreeting(gateways, { timeoutMs }).catch(
    async (cause: AggregateError) => {
      const remainingMs = Math.min(deadline - systemClock.now(), greetingMs);
      const refusal = remainingMs > 0 ? await readRefusal(gateways, remainingMs) : null;
      const error = new OperatorError({
        ...failure,
        code: errorTable.unreachable.commandLine,
        message,
        reason: refusal ?? [...new Set(cause.errors.map(errorMessage))].join("; "),
        suggestions:
          refusal !== null
            ? ["correct this on the gateway's host, and try again"]
            : [
                "check that a node serves HTTP at this address: node --http HOST:PORT",
                gateways.some((url) => /^wss:/i.test(url))
                  ? "if its certificate is self-signed, name that file in NODE_EXTRA_CA_CERTS"
                  : "unless it listens on loopback, give it a certificate and use wss://",
              ],
      });
      throw Object.assign(error, { cause });
    },
  );
  return {
    nodes: greeting.nodes.map((text) => ({ id: null, address: parseAddress(text)!, pid: null })),
    datagramBytesMax: greeting.datagramBytesMax,
    // Move the responding gateway to the front of the list, so that the client tries it first.
    machine: relayedMachine([...new Set([gateway, ...gateways])]),
  };
}
