/**
 * Determines which member this gateway presents itself as, and builds the member list. A gateway
 * that belongs to a node presents itself as that node. A gateway for a whole cluster presents
 * itself as the leader.
 *
 * Clients replace their endpoints with the client URLs of the voters in the member list. The list
 * must therefore include the gateway that the client is talking to.
 */

import {
  type Address,
  formatAddress,
  isLoopback,
  isWildcard,
  parseAddress,
} from "../../base/address.ts";
import { addMs } from "../../base/ids.ts";
import type { NodeAddress } from "../../client/nodes.ts";
import { mostUpToDate, type NodeStatus, parseNodeStatus } from "../../client/status/node-status.ts";
import { EtcdError, etcdError } from "./errors.ts";
import type { Member } from "./messages.ts";
import type { EtcdStore } from "./store.ts";

export type ServerIdentity = {
  /** The node that this gateway belongs to, or null if it serves a whole cluster. */
  readonly node: NodeAddress | null;
  /** The client URLs from `--etcd-advertise`. Empty if the flag is not set. */
  readonly urls: readonly string[];
};

/**
 * Timeouts for status requests. The gateway's own node gets a long timeout, so that it is not
 * reported as dead when it is merely busy. Other nodes get a short timeout, so that a dead node
 * does not hold up the response.
 */
const responseMs = { own: 3000, other: 1000 } as const;

const aliveCheckMs = 1000;

/** Reads the status of the cluster's members. Concurrent callers share one request per node. */
export class MemberView {
  readonly identity: ServerIdentity;
  readonly #store: EtcdStore;
  readonly #nodes: () => readonly NodeAddress[];
  readonly #asked = new Map<string, Promise<NodeStatus | null>>();
  #laterCheck: Promise<boolean> | null = null;

  constructor(store: EtcdStore, nodes: () => readonly NodeAddress[], identity: ServerIdentity) {
    this.#store = store;
    this.#nodes = nodes;
    this.identity = identity;
    store.memberId = (identity.node ?? nodes()[0])?.id ?? 0;
  }

  /** Returns the status of the member that this gateway represents. This works without a quorum. */
  async own(): Promise<NodeStatus> {
    const { node } = this.identity;
    const status = await (node === null ? this.leading() : this.#ask(node.address, responseMs.own));
    if (status === null)
      throw new EtcdError("unavailable", "the node of this server does not respond");
    this.#store.memberId = status.id;
    return status;
  }

  isAlive(): Promise<boolean> {
    return this.own().then(
      () => true,
      () => false,
    );
  }

  /**
   * Like `isAlive`, but waits for the next periodic check, so that all polling callers share one
   * check per interval.
   */
  isAliveLater(): Promise<boolean> {
    this.#laterCheck ??= new Promise((resolve) => setTimeout(resolve, aliveCheckMs).unref())
      .then(() => this.isAlive())
      .finally(() => {
        this.#laterCheck = null;
      });
    return this.#laterCheck;
  }

  /**
   * Returns the leader's status, or the status of the most up-to-date node if no leader responds.
   */
  async leading(): Promise<NodeStatus> {
    const asked = this.#askAll();
    const leaders = asked.map(async (one) => {
      const status = await one;
      return status?.role === "leader" ? status : Promise.reject();
    });
    const best = await Promise.any(leaders).catch(async () =>
      mostUpToDate((await Promise.all(asked)).filter((status) => status !== null)),
    );
    if (best === null) throw etcdError("noLeader");
    return best;
  }

  /**
   * Returns the member list. As in etcd, only a linearizable request needs a quorum. For
   * `requestUrl`, see `listMembers`.
   */
  async list(requestUrl: string, isLinearizable: boolean): Promise<readonly Member[]> {
    if (isLinearizable) await this.#store.currentRevision();
    const { node, urls } = this.identity;
    const own = await this.own().catch((error) => (node === null ? Promise.reject(error) : null));
    // A node that is repairing its journal or waiting to join reports no members.
    const isSufficient =
      own !== null && (node === null || (!isLinearizable && memberIds(own).length > 0));
    const status = isSufficient ? own : await this.leading();
    // Merge the client URLs reported by several nodes, because a single node's list can be
    // incomplete. A newly announced URL may be known only to this gateway's own node.
    const sources = own !== null ? [status, own] : await Promise.all(this.#askAll());
    const clientUrls = new Map(sources.flatMap((source) => [...(source?.clientUrls ?? [])]));
    const server = { id: this.#store.memberId, isNode: node !== null, urls };
    return listMembers({ ...status, clientUrls }, server, requestUrl);
  }

  #askAll(): Promise<NodeStatus | null>[] {
    return this.#nodes().map(({ address }) => this.#ask(address, responseMs.other));
  }

  #ask(address: Address, timeoutMs: number): Promise<NodeStatus | null> {
    const name = `${formatAddress(address)} ${timeoutMs}`;
    const asked =
      this.#asked.get(name) ??
      this.#request(address, timeoutMs).finally(() => this.#asked.delete(name));
    this.#asked.set(name, asked);
    return asked;
  }

  async #request(address: Address, timeoutMs: number): Promise<NodeStatus | null> {
    const { nodes } = this.#store;
    const deadline = addMs(nodes.now, timeoutMs);
    const result = await nodes.submitToNode({ address, deadline, query: { kind: "status" } });
    if (result.kind !== "node-response" || result.response.kind !== "status") return null;
    this.#store.clusterId = result.response.cluster;
    return parseNodeStatus(result.response.text);
  }
}

export const memberIds = ({ members: { voters, outgoing, learners } }: NodeStatus): number[] =>
  [...new Set([...voters, ...outgoing, ...learners])].sort((a, b) => a - b);

type ListingServer = {
  /** The ID of the member that the gateway presents itself as. */
  readonly id: number;
  /**
   * True if the gateway belongs to the node identified by `id`. False if it serves the whole
   * cluster.
   */
  readonly isNode: boolean;
  readonly urls: ServerIdentity["urls"];
};

/**
 * Builds the member list. Each member is listed with the client URLs that it has announced. A
 * member without a gateway has no client URLs.
 *
 * `requestUrl` is the address that the client connected to, such as "http://127.0.0.1:2379". If the
 * gateway is behind a proxy or a forwarded port, the client may be unable to reach any other
 * address. This function therefore adds `requestUrl` to the list, unless the operator has
 * configured the gateway's URLs explicitly.
 */
export function listMembers(
  status: NodeStatus,
  server: ListingServer,
  requestUrl: string,
): readonly Member[] {
  const asked = parseUrl(requestUrl);
  const members = memberIds(status).map((ID) => {
    const address = status.addresses.find(({ id }) => id === ID)?.address;
    const isRemote = address !== undefined && !isLoopback(address.host);
    const host = isRemote && ID !== server.id ? address.host : (asked?.host ?? address?.host);
    return {
      ID,
      name: `node${ID}`,
      peerURLs: address === undefined ? [] : [`udp://${formatAddress(address)}`],
      clientURLs: (status.clientUrls.get(ID) ?? []).map((url) => replaceWildcard(url, host)),
      isLearner: status.members.learners.includes(ID),
    };
  });
  const own = members.find(({ ID }) => ID === server.id);
  const voters = members.filter(({ isLearner }) => !isLearner);
  // Clients ignore the URLs of learners. If listing this gateway's URL under a learner could leave
  // clients with no usable URL, list it under a voter instead.
  const isOwnUsable =
    own?.isLearner === false || (server.isNode && voters.some((one) => one.clientURLs.length > 0));
  const holder = (isOwnUsable ? own : undefined) ?? voters[0];
  if (holder === undefined) return members;
  const listed = [holder, ...voters].flatMap(({ clientURLs }) => clientURLs);
  if (server.urls.length > 0)
    holder.clientURLs.push(...server.urls.filter((url) => !listed.includes(url)));
  else if (asked !== null && !listed.includes(formatUrl(asked))) {
    // If the client connected over loopback, a listed URL with the same port refers to this same
    // gateway, just under a different host name.
    const isSameServer = (url: string): boolean =>
      server.isNode && isLoopback(asked.host) && parseUrl(url)?.port === asked.port;
    const others = holder.clientURLs.filter((url) => holder !== own || !isSameServer(url));
    holder.clientURLs = [...others, formatUrl(asked)];
  }
  return members;
}

type Url = Address & { readonly scheme: string };

/**
 * Parses a client URL. Returns null if it has no valid host, since some gRPC clients send an
 * arbitrary string as the authority.
 */
function parseUrl(url: string): Url | null {
  const [, scheme = "", authority = ""] = /^(https?):\/\/([\w.:[\]-]+)$/.exec(url) ?? [];
  const address =
    parseAddress(authority) ?? parseAddress(`${authority}:${scheme === "https" ? 443 : 80}`);
  return address === null ? null : { scheme, ...address };
}

const formatUrl = (url: Url): string => `${url.scheme}://${formatAddress(url)}`;

function replaceWildcard(text: string, host: string | undefined): string {
  const url = parseUrl(text);
  if (url === null || host === undefined || !isWildcard(url.host)) return text;
  return formatUrl({ ...url, host });
}
