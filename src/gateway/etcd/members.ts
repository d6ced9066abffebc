/**
 * The member as which a server answers, and the list of members. The server of a node answers as that node. One for a whole
 * cluster answers as the leader.
 *
 * Clients replace their endpoints by the client URLs of the voters, so the list must contain the server that they have asked.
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
import { mostUpToDate } from "../../client/status/cluster-status.ts";
import { type NodeStatus, parseNodeStatus } from "../../client/status/node-status.ts";
import { EtcdError, etcdError } from "./errors.ts";
import { namesClientUrls } from "./first-level.ts";
import type { Member } from "./messages.ts";
import type { EtcdStore } from "./store.ts";

export type ServerIdentity = {
  /** The node that the server belongs to; null: it serves a whole cluster. */
  readonly node: NodeAddress | null;
  /** From `--etcd-advertise`; empty without the flag. */
  readonly urls: readonly string[];
};

/** How long a server waits for a status. A busy node must not look dead, and a dead one must not delay the others' answers. */
const responseMs = { own: 3000, other: 1000 } as const;

const aliveCheckMs = 1000;

/** Concurrent callers share one request to each node. */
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

  /** The status of the member as which the server answers. It needs no quorum. */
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

  /** For callers that check repeatedly. They share one check per interval. */
  isAliveLater(): Promise<boolean> {
    this.#laterCheck ??= new Promise((resolve) => setTimeout(resolve, aliveCheckMs).unref())
      .then(() => this.isAlive())
      .finally(() => {
        this.#laterCheck = null;
      });
    return this.#laterCheck;
  }

  /** The status of the leader, or of the node that is nearest to it. */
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

  /** As in etcd, only a linearizable list needs a quorum. `askedUrl`: see `listMembers`. */
  async list(askedUrl: string, isLinearizable: boolean): Promise<readonly Member[]> {
    if (isLinearizable) await this.#store.currentRevision();
    const { node, urls } = this.identity;
    const own = await this.own().catch((error) => (node === null ? Promise.reject(error) : null));
    // A node that repairs its journal or waits to join names no members.
    const isSufficient =
      own !== null && (node === null || (!isLinearizable && memberIds(own).length > 0));
    const status = isSufficient ? own : await this.leading();
    // A node of an earlier release names no URLs, and the own node may have heard an announcement first.
    const isInformed = own !== null && namesClientUrls(own);
    const sources = isInformed ? [status, own] : await Promise.all(this.#askAll());
    const clientUrls = new Map(sources.flatMap((source) => [...(source?.clientUrls ?? [])]));
    const server = { id: this.#store.memberId, isNode: node !== null, urls };
    return listMembers({ ...status, clientUrls }, server, askedUrl);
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
  /** The member as which it answers. */
  readonly id: number;
  /** Whether it belongs to that node. */
  readonly isNode: boolean;
  readonly urls: ServerIdentity["urls"];
};

/**
 * Each member has the URLs that it has announced; a member without a server has none. `askedUrl` is the address at which
 * the client has asked, such as "http://127.0.0.1:2379". It can be that of a proxy or a forwarded port, and the only one
 * that the client reaches. So it is listed too, unless the operator has named the URLs of the server.
 */
export function listMembers(
  status: NodeStatus,
  server: ListingServer,
  askedUrl: string,
): readonly Member[] {
  const asked = parseUrl(askedUrl);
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
  // Clients ignore the URLs of learners, and must not be left without one.
  const isOwnUsable =
    own?.isLearner === false || (server.isNode && voters.some((one) => one.clientURLs.length > 0));
  const holder = (isOwnUsable ? own : undefined) ?? voters[0];
  if (holder === undefined) return members;
  const listed = [holder, ...voters].flatMap(({ clientURLs }) => clientURLs);
  if (server.urls.length > 0)
    holder.clientURLs.push(...server.urls.filter((url) => !listed.includes(url)));
  else if (asked !== null && !listed.includes(formatUrl(asked))) {
    // On loopback, the same port is the same server under another name.
    const isSameServer = (url: string): boolean =>
      server.isNode && isLoopback(asked.host) && parseUrl(url)?.port === asked.port;
    const others = holder.clientURLs.filter((url) => holder !== own || !isSameServer(url));
    holder.clientURLs = [...others, formatUrl(asked)];
  }
  return members;
}

type Url = Address & { readonly scheme: string };

/** Returns null if the text names no host: some gRPC clients send another text as the authority. */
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
