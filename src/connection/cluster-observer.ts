/**
 * Polls the recent activity of every member of a cluster, even when there is no leader. The members
 * are discovered through the nodes that respond.
 */

import { type Address, formatAddress } from "../base/address.ts";
import { addMs, idLimits, logIndex, type Millis, millis } from "../base/ids.ts";
import type { NodeAddress } from "../client/nodes.ts";
import { formatReachability } from "../client/request.ts";
import {
  type FeedMessage,
  NodeActivityReader,
  statusOf,
} from "../client/status/cluster-activity.ts";
import { combineStatuses } from "../client/status/cluster-status.ts";
import { parseNodeStatus } from "../client/status/node-status.ts";
import { systemClock } from "../platform/system.ts";
import type { RoleKeys } from "../protocol/encryption.ts";
import type { ClientMachine } from "./client.ts";
import { askGateways } from "./cluster-search.ts";
import { roundTrips, timeoutFor } from "./link-activity.ts";
import { findMemberByName } from "./member-names.ts";
import { lookupMsMin, NodeClient } from "./node-client.ts";

const nodesMax = 64;

/** The error of a node whose host name could not be resolved in time. */
export const unresolvedError = "the host name has no address";

type ClusterObserverOptions = {
  /** The nodes to start with. They do not have to include every member. */
  readonly nodes: readonly NodeAddress[];
  /** The configured addresses, if `nodes` holds the IP addresses that their host names once had. */
  readonly namedNodes?: readonly Address[] | undefined;
  /**
   * Gateway URLs from which to get the node addresses if `nodes` is empty. `machine` must then
   * relay datagrams through these gateways.
   */
  readonly gateways?: readonly string[];
  readonly machine?: ClientMachine;
  /** The expected cluster ID, or 0 to accept any cluster. */
  readonly clusterId: number;
  readonly keys: RoleKeys;
  /** How long to wait for a response before reporting a node as silent. */
  readonly timeoutMs: number;
  /** The total time allowed for a request. See `NodeClient.ask`. */
  readonly limitMs?: number | undefined;
  /**
   * How long to wait for a node's host name to be resolved. Defaults to `timeoutMs`. The lookup
   * continues after that, and a later poll uses its result.
   */
  readonly lookupMs?: number | undefined;
  /** Whether to also observe the members that the nodes report. Defaults to true. */
  readonly followsMembers?: boolean;
  /**
   * Whether messages include events and log entries rather than just the current state. Defaults to
   * false.
   */
  readonly wantsEvents?: boolean;
  /** Called for every response, and whenever a node fails to respond. */
  readonly onMessage?: (message: FeedMessage) => void;
};

export class ClusterObserver {
  readonly #options: ClusterObserverOptions;
  /** The observed nodes, by address. */
  readonly #nodes = new Map<string, ObservedNode>();

  constructor(options: ClusterObserverOptions) {
    this.#options = options;
    for (const node of options.nodes) this.#add(node);
  }

  #add({ id, address }: NodeAddress): void {
    const name = formatAddress(address);
    const known = this.#nodes.get(name);
    if (known !== undefined) known.id ??= id;
    // Check by node ID whether the member is already being observed. A member's address in the
    // member list can differ from the address that the caller uses, so comparing addresses is not
    // enough.
    const isObserved = [...this.#nodes.values()].some(
      ({ last }) => last !== null && last.activity !== null && last.node === id,
    );
    if (isObserved || known !== undefined || this.#nodes.size >= nodesMax) return;
    this.#nodes.set(name, new ObservedNode({ id, address }, this.#options));
  }

  /** The latest message from each node. */
  get messages(): readonly FeedMessage[] {
    const messages = [...this.#nodes.values()].flatMap(({ last }) => last ?? []);
    const responding = messages.filter(({ activity }) => activity !== null);
    // Hide a failure at one address if the same node is responding, or has failed, at another.
    const isElsewhere = (message: FeedMessage): boolean =>
      message.activity === null &&
      message.node !== null &&
      [...responding, ...messages].find(({ node }) => node === message.node) !== message;
    return messages
      .filter((message) => !isElsewhere(message))
      .sort((a, b) => (a.node ?? nodesMax) - (b.node ?? nodesMax));
  }

  /**
   * Polls all known nodes, as well as any further members that those nodes report. Returns the
   * latest messages. `learned` lists members that this process knows about from other sources.
   */
  async observe(learned: readonly NodeAddress[] = []): Promise<readonly FeedMessage[]> {
    const { followsMembers = true, gateways = [], timeoutMs, limitMs } = this.#options;
    if (this.#nodes.size === 0 && gateways.length > 0) {
      const greetingMs = limitMs ?? timeoutFor(roundTrips.gateway, timeoutMs);
      for (const node of (await askGateways(gateways, greetingMs)).nodes) this.#add(node);
    }
    const asked = new Set<ObservedNode>();
    for (;;) {
      const nodes = [...this.#nodes.values()].filter((node) => !asked.has(node));
      if (nodes.length === 0) break;
      for (const node of nodes) asked.add(node);
      const messages = await Promise.all(nodes.map((node) => node.ask()));
      if (!followsMembers) return this.messages;
      // Add members only after the responses have arrived. The responses contain the node IDs,
      // which show whether a member is already being observed under another address.
      const named = messages.flatMap((message) => statusOf(message)?.addresses ?? []);
      for (const member of [...named, ...learned]) this.#add(member);
      const unknown = named.length === 0 ? [] : nodes.filter((node) => node.needsId);
      if (unknown.length > 0) await Promise.all(unknown.map((node) => node.findId(named)));
    }
    this.#forgetRemoved();
    this.#forgetMoved(learned);
    return this.messages;
  }

  /**
   * Stops observing the addresses that nodes have left, because each observation would wait for
   * them. A configured address is dropped only if its node responds elsewhere. An IP address from a
   * host name may never have revealed its node, so it is also dropped once all members respond.
   */
  #forgetMoved(learned: readonly NodeAddress[]): void {
    const statuses = this.messages.flatMap((message) => statusOf(message) ?? []);
    const listed = [...statuses.flatMap(({ addresses }) => addresses), ...learned];
    const responds = (node: number | null): boolean => statuses.some(({ id }) => id === node);
    const { nodes, namedNodes } = this.#options;
    const allRespond = listed.every(({ id }) => id === null || responds(id));
    const configured =
      allRespond && namedNodes !== undefined ? namedNodes : nodes.map(({ address }) => address);
    const wanted = [...configured, ...listed.map(({ address }) => address)].map(formatAddress);
    for (const [name, node] of this.#nodes) {
      const { last } = node;
      if (last === null || last.activity !== null) continue;
      const respondsElsewhere = responds(last.node);
      const isListed = last.node === null || listed.some(({ id }) => id === last.node);
      const isOutdated = statuses.length > 0 && isListed && !wanted.includes(name);
      if (!respondsElsewhere && !isOutdated) continue;
      this.#nodes.delete(name);
      node.close();
    }
  }

  /**
   * Stops observing nodes that were removed from the cluster and no longer respond, so that they
   * are not reported as a problem.
   */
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
 * The number of requests that the observer sends just to measure a node's clock offset, before
 * requesting any events. The first request for events is unsuitable for this measurement, because
 * that request would include a handshake and return all recorded events. The resulting long round
 * trip would skew the timestamps by 10 ms or more.
 */
const clockProbes = 8;

const nothingOlder = { after: idLimits.uint48Max, entriesAfter: logIndex(idLimits.uint48Max) };

/**
 * Returns the milliseconds since the Unix epoch. The value never decreases while the process runs.
 */
const wallClock = (): Millis => millis(performance.timeOrigin + performance.now());

class ObservedNode {
  last: FeedMessage | null = null;
  /** The node's ID, from the configuration or a member list. */
  id: NodeAddress["id"];
  readonly #address: NodeAddress["address"];
  readonly #options: ClusterObserverOptions;
  readonly #reader = new NodeActivityReader();
  #probesLeft = clockProbes;
  #client: NodeClient | null = null;
  /** The attempt to open `#client` that is in progress. Resolves once it has ended or is overdue. */
  #opening: Promise<void> | null = null;
  #pending: Promise<FeedMessage> | null = null;
  #isClosed = false;
  #hasSearchedForId = false;

  constructor(node: NodeAddress, options: ClusterObserverOptions) {
    this.#address = node.address;
    this.id = node.id;
    this.#options = options;
  }

  get needsId(): boolean {
    return !this.#hasSearchedForId && this.#client !== null && this.last?.node === null;
  }

  /** Looks for this node's host name among `members`, because the node has never responded. */
  async findId(members: readonly NodeAddress[]): Promise<void> {
    this.#hasSearchedForId = true;
    this.id ??= await findMemberByName(this.#address, members);
    if (this.last?.node === null) this.last = { ...this.last, node: this.id };
  }

  /**
   * Polls the node. If an earlier poll is still pending, returns its result instead of sending
   * another request.
   */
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

  #open(): Promise<void> {
    const { clusterId: cluster, keys, machine, timeoutMs, lookupMs = timeoutMs } = this.#options;
    const opened = NodeClient.open(this.#address, { cluster, keys, machine }).then((client) => {
      this.#client = client;
      // `close` may have been called while the socket was still opening.
      if (this.#isClosed) client?.close();
    });
    return new Promise((resolve, reject) => {
      const deadline = addMs(systemClock.now(), Math.max(lookupMs, lookupMsMin));
      const cancel = systemClock.scheduleAt(deadline, resolve);
      const onEnded = (): void => {
        cancel();
        this.#opening = null;
      };
      opened.finally(onEnded).then(resolve, reject);
    });
  }

  async #request(): Promise<Partial<FeedMessage>> {
    const { timeoutMs, limitMs, wantsEvents = false } = this.#options;
    if (this.#client === null) {
      this.#opening ??= this.#open();
      await this.#opening;
    }
    if (this.#client === null) return { error: unresolvedError };
    if (this.#isClosed) return { error: "closed" };
    const isProbe = wantsEvents && this.#probesLeft > 0;
    const wanted = wantsEvents && !isProbe ? this.#reader.request : nothingOlder;
    const sentAt = wallClock();
    const response = await this.#client.ask({ kind: "activity", ...wanted }, timeoutMs, limitMs);
    if (response?.kind !== "activity") {
      const { reachability } = this.#client;
      // No process is listening at the address.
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
    // The node has restarted, so ask again to get everything since the restart.
    if (read === null) return this.#request();
    return { activity: read, node: parseNodeStatus(read.status)?.id ?? null };
  }

  close(): void {
    this.#isClosed = true;
    this.#client?.close();
  }
}
