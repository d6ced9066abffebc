/**
 * Sends requests to individual nodes: status requests, which a node answers in any state, and admin
 * requests such as membership changes.
 */

import { type Address, addressesEqual, formatAddress, parseAddress } from "../base/address.ts";
import { addMs, type FeatureLevel, type LogIndex, type NodeId, type Term } from "../base/ids.ts";
import { datagramBytesDefault } from "../base/network.ts";
import { explainDenial } from "../client/denial.ts";
import {
  denialIn,
  type NodeQuery,
  type NodeResponse,
  type Reachability,
} from "../client/request.ts";
import { clientLimits } from "../client/timing.ts";
import {
  type ClusterStatus,
  clusterStatus,
  judgeReports,
  type NodeStatusReport,
  type NodeTarget,
  type StatusResult,
  toNodeStatusReport,
} from "../diagnostics/reports/cluster-status.ts";
import { sleep } from "../platform/sleep.ts";
import type {
  AdminCommand,
  AdminOutcome,
  AdminPendingReason,
  AdminRefusalReason,
} from "../protocol/admin-messages.ts";
import type { RoleKeys } from "../protocol/encryption.ts";
import type { ConfigurationChange } from "../raft/configuration-change.ts";
import { Client, type ClientTarget, realMachine } from "./client.ts";
import { askGateways } from "./cluster-search.ts";
import {
  createEndpointResolver,
  onePerNode,
  type ResolveEndpoints,
  surveyCluster,
} from "./cluster-survey.ts";
import { LinkActivity, roundTrips, timeoutFor } from "./link-activity.ts";
import { Patience } from "./patience.ts";

type NodeAccess = Pick<ClientTarget, "cluster" | "keys" | "machine">;

/** A datagram size that every node accepts for both requests and responses. */
const datagramBytesMax = datagramBytesDefault.network;

/**
 * A client for exactly one node. The kernel does not report which address refused a datagram. With
 * a separate client for each node, a refusal can still be attributed to the right node.
 */
export class NodeClient {
  /**
   * The reason why the node denied this client's last query, or null if the query was not denied.
   */
  refusal: string | null = null;
  readonly #client: Client;
  readonly #address: Address;
  readonly #link: LinkActivity;

  private constructor(client: Client, address: Address, link: LinkActivity) {
    this.#link = link;
    this.#client = client;
    this.#address = address;
  }

  /** Opens a client for an address that `createEndpointResolver` has resolved. */
  static async open(address: Address, access: NodeAccess): Promise<NodeClient> {
    const nodes = [{ id: null, address }];
    const link = new LinkActivity(access.machine ?? realMachine);
    const client = await Client.open({ ...access, machine: link.machine, nodes, datagramBytesMax });
    return new NodeClient(client, address, link);
  }

  /**
   * Sends a query and returns the response. Returns null if the node does not respond, in which
   * case `reachability` says why. Only one query may be pending at a time.
   *
   * `timeoutMs` applies to each round trip, and `limitMs` to the whole request, which may include a
   * handshake.
   */
  async ask(
    query: NodeQuery,
    timeoutMs: number,
    limitMs = Number.POSITIVE_INFINITY,
  ): Promise<NodeResponse | null> {
    const totalMs = Math.min(limitMs, timeoutFor(roundTrips.request, timeoutMs));
    const deadline = addMs(this.#client.now, totalMs);
    const cancel = this.#link.afterSilence(timeoutMs, {
      onSilence: () => this.#client.timeOutAll(),
      // A node with another secret answers every hello, but the handshake gets no further.
      isProgress: () => this.reachability.kind !== "other-secret",
    });
    const result = await this.#client.submitToNode({ address: this.#address, deadline, query });
    cancel();
    const denial = denialIn(result);
    this.refusal = denial && explainDenial(denial);
    return result.kind === "node-response" ? result.response : null;
  }

  get reachability(): Reachability {
    return this.#client.report()[0]?.reachability ?? { kind: "not-asked" };
  }

  /** Closes the client. Any pending `ask` resolves to null. */
  close(): void {
    this.#client.timeOutAll();
    this.#client.close();
  }
}

const unresolved: StatusResult = { kind: "unresolved" };

type StatusQuery = Omit<NodeAccess, "cluster"> & {
  readonly nodes: readonly Address[];
  readonly timeoutMs: number;
  readonly limitMs?: number | undefined;
};

/**
 * Requests the status of each address, and returns the results in the same order. A failing node
 * never causes the promise to reject. The result for a host name comes from the first of its
 * addresses that responds.
 */
export type QueryStatus = (query: StatusQuery) => Promise<readonly StatusResult[]>;

export const queryStatus: QueryStatus = (query) => {
  const poller = new StatusPoller();
  return poller.query(query).finally(() => poller.close());
};

/**
 * Queries node statuses repeatedly. It keeps the channels to responding nodes open, so that later
 * queries need no handshake.
 */
export class StatusPoller {
  /** The open clients, by address. */
  readonly #clients = new Map<string, NodeClient>();

  readonly query: QueryStatus = (query) =>
    Promise.all(query.nodes.map((address) => this.#askHost(address, query)));

  close(): void {
    for (const client of this.#clients.values()) client.close();
  }

  async #askHost(address: Address, query: StatusQuery): Promise<StatusResult> {
    const endpoints = await createEndpointResolver(query.machine)(address);
    const results = await Promise.all(endpoints.map((endpoint) => this.#ask(endpoint, query)));
    return results.find(({ kind }) => kind === "answered") ?? results[0] ?? unresolved;
  }

  async #ask(
    address: Address,
    { keys, machine, timeoutMs, limitMs }: StatusQuery,
  ): Promise<StatusResult> {
    const name = formatAddress(address);
    const kept = this.#clients.get(name);
    this.#clients.delete(name);
    const node = kept ?? (await NodeClient.open(address, { cluster: 0, keys, machine }));
    const response = await node.ask({ kind: "status" }, timeoutMs, limitMs);
    const { reachability } = node;
    if (response?.kind === "status" && !this.#clients.has(name)) this.#clients.set(name, node);
    else node.close();
    if (response?.kind === "status") return { ...response, kind: "answered" };
    if (node.refusal !== null) return { kind: "denied", reason: node.refusal };
    if (reachability.kind === "refused") return reachability;
    if (reachability.kind === "other-secret")
      return { kind: reachability.kind, keyName: keys.of("named")[0]?.keyInfo?.name };
    return { kind: "silent", ms: timeoutMs };
  }
}

type ClusterQuery = Omit<NodeAccess, "cluster"> & {
  readonly nodes: readonly NodeTarget[];
  /** The configured addresses, if `nodes` holds IP addresses that their host names once had. */
  readonly namedNodes?: readonly Address[] | undefined;
  /** Gateway URLs from which to get the node addresses if `nodes` is empty. */
  readonly gateways?: readonly string[];
  /** The expected cluster ID, or 0 to accept any cluster. */
  readonly clusterId: number;
  /** The total time allowed for the request to one node. See `NodeClient.ask`. */
  readonly limitMs?: number | undefined;
  /** How long to wait for a node's host name to be resolved. By default, there is no limit. */
  readonly lookupMs?: number | undefined;
  /** A caller that polls passes the same resolver each time, which remembers the names' addresses. */
  readonly resolve?: ResolveEndpoints;
};

/** Returns whether a node in the result of `queryCluster` rejected the caller's key. */
export const hasDenied = (report: NodeStatusReport): boolean => "isDenied" in report;

/** Returns whether a node in the result of `queryCluster` failed to respond in time. */
export const isSilent = (report: NodeStatusReport): boolean => "isSilent" in report;

/**
 * Requests the status of the given nodes and of every member that they report, and combines the
 * results.
 */
export async function queryCluster(
  cluster: ClusterQuery,
  timeoutMs: number,
  query: QueryStatus = queryStatus,
): Promise<ClusterStatus> {
  const { limitMs } = cluster;
  const greetingMs = Math.min(limitMs ?? Infinity, timeoutFor(roundTrips.gateway, timeoutMs));
  const { clusterId, keys, nodes, machine, lookupMs } = await withNodes(cluster, greetingMs);
  const findings = await surveyCluster<StatusResult | undefined, NodeStatusReport>({
    nodes,
    namedNodes: cluster.namedNodes,
    resolve: cluster.resolve ?? createEndpointResolver(machine, lookupMs),
    ask: (targets) =>
      query({ nodes: targets.map(({ endpoint }) => endpoint), keys, timeoutMs, limitMs, machine }),
    unresolved,
    toReport(target, result) {
      const report = toNodeStatusReport(target, result, clusterId);
      if (result?.kind === "silent") return { ...report, isSilent: true };
      return result?.kind === "denied" ? { ...report, isDenied: true } : report;
    },
  });
  const given = findings.filter(({ via }) => nodes.some(({ address }) => address === via));
  const judged = judgeReports(findings, given);
  const reports = onePerNode(judged.nodes).map(({ via, endpoint, ...report }) => report);
  return { ...judged, ...clusterStatus(reports) };
}

async function withNodes(cluster: ClusterQuery, timeoutMs: number): Promise<ClusterQuery> {
  const { nodes, gateways = [] } = cluster;
  if (nodes.length > 0 || gateways.length === 0) return cluster;
  return { ...cluster, ...(await askGateways(gateways, timeoutMs)) };
}

const responseCount = ({ nodes }: ClusterStatus): number =>
  nodes.filter(({ status }) => status !== null).length;

export const hasResponse = (status: ClusterStatus): boolean => responseCount(status) > 0;

export const isQuorumKnown = ({ quorum }: ClusterStatus): boolean => quorum !== "unknown";

/**
 * Like `queryCluster`, but retries with longer timeouts while some nodes are silent, until
 * `isSufficient` accepts the status or the time runs out.
 */
export async function queryPatiently(
  given: ClusterQuery,
  patience: Patience,
  isSufficient: (status: ClusterStatus) => boolean,
): Promise<ClusterStatus> {
  const cluster = await withNodes(given, patience.limitMs);
  let best: ClusterStatus | null = null;
  for (;;) {
    const status = await queryCluster(
      { ...cluster, limitMs: patience.limitMs },
      patience.attemptMs,
    );
    if (isSufficient(status) || !status.nodes.some(isSilent)) return status;
    // Keep the attempt with the most responses rather than the latest attempt, which the deadline
    // may have cut short.
    if (best === null || responseCount(status) >= responseCount(best)) best = status;
    if (patience.isOver) return best;
    patience.onSilence();
  }
}

export type AdminAction =
  | { readonly kind: "change"; readonly changes: readonly ConfigurationChange[] }
  | { readonly kind: "transfer"; readonly target: NodeId }
  | { readonly kind: "upgrade"; readonly level: FeatureLevel };

export type AdminResult =
  | { readonly kind: "done" }
  | { readonly kind: "refused"; readonly reason: AdminRefusalReason }
  /**
   * The request did not finish in time. `reason` is what the leader was last waiting for, or null
   * if no leader was found.
   */
  | { readonly kind: "timed-out"; readonly reason: AdminPendingReason | null };

type AdminRequestOptions = {
  readonly action: AdminAction;
  /**
   * Returns the known nodes of the cluster. It is called before each attempt, because the list can
   * change.
   */
  readonly nodes: () => readonly Address[];
  readonly clusterId: number;
  readonly keys: RoleKeys;
  readonly machine?: ClientTarget["machine"];
  readonly timeoutMs: number;
  /** Overrides the timeout of the first attempt, for callers that know that the link is slow. */
  readonly firstAttemptMs?: number;
  readonly onWaiting?: (reason: AdminPendingReason) => void;
  /** Aborting this signal ends the request as if it had timed out. */
  readonly signal?: AbortSignal;
};

const adminTiming = { firstAttemptMs: 300, retryMs: 50 } as const;

const transferPacing = { attemptsMax: 3, intervalMs: 3000, silentMs: 2000 } as const;

/**
 * Limits how often a leadership transfer is attempted, because each attempt pauses writes. For a
 * while after each attempt, the client omits the expected term from its transfer requests. Without
 * that term, a request only checks the outcome and cannot start another transfer.
 */
class TransferAttempts {
  #count = 0;
  #nextAt = 0;
  #silentSince: number | null = null;

  onStarted(now: number): void {
    this.#count += 1;
    this.#nextAt = now + transferPacing.intervalMs;
    this.#silentSince = null;
  }

  next(now: number): "start" | "wait" | "give-up" {
    if (now < this.#nextAt) return "wait";
    return this.#count < transferPacing.attemptsMax ? "start" : "give-up";
  }

  /**
   * Returns whether to keep waiting when the leader has not heard from the transfer target. A node
   * that has just started needs a moment to contact the leader.
   */
  waitsForTarget(now: number): boolean {
    this.#silentSince ??= now;
    return now < this.#silentSince + transferPacing.silentMs;
  }
}

/**
 * Sends a request for a membership change, a leadership transfer or an upgrade. The function
 * retries until the request completes, is rejected or times out. Along the way, the function
 * follows redirects to the leader and updates the expected version after a conflict (see
 * protocol/admin-messages.ts).
 */
export async function runAdminRequest(options: AdminRequestOptions): Promise<AdminResult> {
  const { timeoutMs, firstAttemptMs = adminTiming.firstAttemptMs } = options;
  const patience = new Patience({ timeoutMs, firstAttemptMs });
  const resolve = async (node: Address | null | undefined): Promise<readonly Address[]> =>
    node == null ? [] : createEndpointResolver(options.machine, patience.remainingMs)(node);
  /** The addresses to try before the next of `options.nodes`. The first is the current target. */
  let endpoints: readonly Address[] = [];
  /** The addresses that have redirected the request since it was last sent to `options.nodes`. */
  let followers: readonly Address[] = [];
  let attempt = 0;
  let expected: ExpectedVersion = noVersion;
  const transfer = options.action.kind === "transfer" ? new TransferAttempts() : null;
  let reason: AdminPendingReason | null = null;
  const isAborted = (): boolean => options.signal?.aborted === true;
  while (!patience.isOver && !isAborted()) {
    const nodes = options.nodes();
    if (endpoints.length === 0) {
      endpoints = await resolve(nodes[attempt++ % nodes.length]);
      followers = [];
    }
    const [target, ...untried] = endpoints;
    const outcome =
      target === undefined ? null : await sendOnce(target, options, { expected, patience });
    switch (outcome?.kind) {
      case "done":
        return { kind: "done" };
      case "refused":
        if (outcome.reason === "no-successor" && transfer?.waitsForTarget(performance.now())) break;
        return { kind: "refused", reason: outcome.reason };
      case "version-conflict": {
        const next = transfer?.next(performance.now()) ?? "start";
        if (next === "give-up") return { kind: "refused", reason: "no-successor" };
        if (next === "wait") break;
        expected = outcome;
        continue;
      }
      case "pending":
        reason = outcome.reason;
        if (transfer !== null && reason === "started") {
          transfer.onStarted(performance.now());
          expected = noVersion;
        }
        options.onWaiting?.(reason);
        break;
      case "not-leader": {
        const leader = await resolve(parseAddress(outcome.address ?? ""));
        // The leader's host name can also lead to followers, which would redirect to each other.
        followers = [...followers, target!];
        const others = leader.filter(
          (one) => !followers.some((asked) => addressesEqual(one, asked)),
        );
        endpoints = [...others, ...untried].slice(0, clientLimits.nodesMax);
        break;
      }
      default:
        endpoints = untried;
    }
    if (!isAborted()) await sleep(adminTiming.retryMs);
  }
  return { kind: "timed-out", reason };
}

type ExpectedVersion = { readonly configurationIndex: LogIndex | null; readonly term: Term | null };

const noVersion: ExpectedVersion = { configurationIndex: null, term: null };

function withExpectedVersion(action: AdminAction, expected: ExpectedVersion): AdminCommand {
  if (action.kind === "upgrade") return action;
  return action.kind === "change"
    ? { ...action, expectedVersion: expected.configurationIndex }
    : { ...action, expectedVersion: expected.term };
}

async function sendOnce(
  to: Address,
  { action, clusterId, keys, machine, signal }: AdminRequestOptions,
  { expected, patience }: { readonly expected: ExpectedVersion; readonly patience: Patience },
): Promise<AdminOutcome | null> {
  const command = withExpectedVersion(action, expected);
  const node = await NodeClient.open(to, { cluster: clusterId, keys, machine });
  const close = (): void => node.close();
  signal?.addEventListener("abort", close);
  const response = signal?.aborted
    ? null
    : await node.ask({ kind: "admin", command }, patience.attemptMs, patience.limitMs);
  signal?.removeEventListener("abort", close);
  if (response === null && node.reachability.kind === "silent") patience.onSilence();
  close();
  return response?.kind === "admin" ? response.outcome : null;
}
