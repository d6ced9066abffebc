/**
 * Observes the recent activity of all members of a cluster, also without a leader. Finds the members through the nodes that
 * respond.
 */

import { formatAddress } from "../base/address.ts";
import { idLimits, logIndex, type Millis, millis } from "../base/ids.ts";
import type { NodeAddress } from "../client/nodes.ts";
import { formatReachability } from "../client/request.ts";
import {
  type FeedMessage,
  NodeActivityReader,
  statusOf,
} from "../client/status/cluster-activity.ts";
import { combineStatuses } from "../client/status/cluster-status.ts";
import { parseNodeStatus } from "../client/status/node-status.ts";
import type { RoleKeys } from "../protocol/encryption.ts";
import type { ClientMachine } from "./client.ts";
import { askGateways } from "./cluster-search.ts";
import { NodeClient } from "./node-client.ts";

const nodesMax = 64;

type ClusterObserverOptions = {
  /** Some nodes of the cluster. */
  readonly nodes: readonly NodeAddress[];
  /** If there are no nodes, these gateways name them, and `machine` reaches them. */
  readonly gateways?: readonly string[];
  readonly machine?: ClientMachine;
  /** 0: the cluster is not checked. */
  readonly clusterId: number;
  readonly keys: RoleKeys;
  /** A node that has not responded after this time counts as silent. */
  readonly timeoutMs: number;
  /** Whether to observe also the members that the nodes name. Default: true. */
  readonly followsMembers?: boolean;
  /** Whether the messages contain events and log entries, or only the present state. Default: false. */
  readonly wantsEvents?: boolean;
  /** Called with every response, and for every node that does not respond. */
  readonly onMessage?: (message: FeedMessage) => void;
};

export class ClusterObserver {
  readonly #options: ClusterObserverOptions;
  /** By address. */
  readonly #nodes = new Map<string, ObservedNode>();

  constructor(options: ClusterObserverOptions) {
    this.#options = options;
    for (const node of options.nodes) this.#add(node);
  }

  #add({ id, address }: NodeAddress): void {
    const name = formatAddress(address);
    const known = this.#nodes.get(name);
    if (known !== undefined) known.id ??= id;
    // A member can have another address than the one that the caller uses for it.
    const isObserved = [...this.#nodes.values()].some(
      ({ last }) => last !== null && last.activity !== null && last.node === id,
    );
    if (isObserved || known !== undefined || this.#nodes.size >= nodesMax) return;
    this.#nodes.set(name, new ObservedNode({ id, address }, this.#options));
  }

  /** The newest message of each node. */
  get messages(): readonly FeedMessage[] {
    const messages = [...this.#nodes.values()].flatMap(({ last }) => last ?? []);
    const responding = messages.filter(({ activity }) => activity !== null);
    // A node that does not respond at one address may respond at another one.
    const isElsewhere = (message: FeedMessage): boolean =>
      message.activity === null && responding.some(({ node }) => node === message.node);
    return messages
      .filter((message) => !isElsewhere(message))
      .sort((a, b) => (a.node ?? nodesMax) - (b.node ?? nodesMax));
  }

  /** Asks all nodes, and those that they name. `learned`: the members that the process knows from elsewhere. */
  async observe(learned: readonly NodeAddress[] = []): Promise<readonly FeedMessage[]> {
    const { followsMembers = true, gateways = [] } = this.#options;
    if (this.#nodes.size === 0 && gateways.length > 0)
      for (const node of (await askGateways(gateways, this.#options.timeoutMs)).nodes)
        this.#add(node);
    const asked = new Set<ObservedNode>();
    for (;;) {
      const nodes = [...this.#nodes.values()].filter((node) => !asked.has(node));
      if (nodes.length === 0) break;
      for (const node of nodes) asked.add(node);
      const messages = await Promise.all(nodes.map((node) => node.ask()));
      if (!followsMembers) return this.messages;
      // Only now, because the responses show which members are observed at other addresses.
      const named = messages.flatMap((message) => statusOf(message)?.addresses ?? []);
      for (const member of [...named, ...learned]) this.#add(member);
    }
    this.#forgetRemoved();
    return this.messages;
  }

  /** A node that was removed and stopped is no fault of the cluster. */
  #forgetRemoved(): void {
    const statuses = this.messages.flatMap((message) => statusOf(message) ?? []);
    const { leader } = combineStatuses(statuses);
    const members = statuses.find(({ id }) => id === leader)?.members;
    if (members === undefined) return;
    const ids: readonly number[] = [...members.voters, ...members.outgoing, ...members.learners];
    for (const [name, node] of this.#nodes) {
      const { last } = node;
      if (last === null || last.activity !== null || last.node === null || ids.includes(last.node))
        continue;
      this.#nodes.delete(name);
      node.close();
    }
  }

  close(): void {
    for (const node of this.#nodes.values()) node.close();
  }
}

/**
 * Requests that only compare the clocks, before the first one for events. That one includes a handshake and returns all recorded
 * events, so alone it would shift them by ten milliseconds or more.
 */
const clockProbes = 8;

const nothingOlder = { after: idLimits.uint48Max, entriesAfter: logIndex(idLimits.uint48Max) };

/** Milliseconds since 1970. Does not go back while the process runs. */
const wallClock = (): Millis => millis(performance.timeOrigin + performance.now());

class ObservedNode {
  last: FeedMessage | null = null;
  /** From the configuration, or from a list of members. */
  id: NodeAddress["id"];
  readonly #address: NodeAddress["address"];
  readonly #options: ClusterObserverOptions;
  readonly #reader = new NodeActivityReader();
  #probesLeft = clockProbes;
  #client: NodeClient | null = null;
  #pending: Promise<FeedMessage> | null = null;
  #isClosed = false;

  constructor(node: NodeAddress, options: ClusterObserverOptions) {
    this.#address = node.address;
    this.id = node.id;
    this.#options = options;
  }

  /** If an earlier question is still open, returns the answer to that one. */
  ask(): Promise<FeedMessage> {
    this.#pending ??= this.#ask().finally(() => {
      this.#pending = null;
    });
    return this.#pending;
  }

  async #ask(): Promise<FeedMessage> {
    const answer = await this.#request();
    const node = answer.node ?? this.last?.node ?? this.id;
    const address = formatAddress(this.#address);
    this.last = { activity: null, error: null, ...answer, at: wallClock(), node, address };
    if (!this.#isClosed) this.#options.onMessage?.(this.last);
    return this.last;
  }

  async #request(): Promise<Partial<FeedMessage>> {
    const { clusterId: cluster, keys, machine, timeoutMs, wantsEvents = false } = this.#options;
    this.#client ??= await NodeClient.open(this.#address, { cluster, keys, machine });
    if (this.#client === null) return { error: "the host name has no address" };
    if (this.#isClosed) {
      // `close` was called while the socket was being opened.
      this.#client.close();
      return { error: "closed" };
    }
    const isProbe = wantsEvents && this.#probesLeft > 0;
    const wanted = wantsEvents && !isProbe ? this.#reader.request : nothingOlder;
    const sentAt = wallClock();
    const response = await this.#client.ask({ kind: "activity", ...wanted }, timeoutMs);
    if (response?.kind !== "activity") {
      const { reachability } = this.#client;
      // Nothing listens at the address.
      if (reachability.kind === "refused") return { error: "stopped" };
      return { error: this.#client.refusal ?? formatReachability(reachability) };
    }
    const { activity } = response;
    const times = { sentAt, receivedAt: wallClock() };
    if (isProbe) {
      this.#probesLeft -= 1;
      this.#reader.readClock(activity, times);
      return this.#request();
    }
    const read = this.#reader.read(activity, times);
    // The node has restarted, and the next response contains everything since.
    if (read === null) return this.#request();
    return { activity: read, node: parseNodeStatus(read.status)?.id ?? null };
  }

  close(): void {
    this.#isClosed = true;
    this.#client?.close();
  }
}
