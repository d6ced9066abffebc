/**
 * What a client knows about the nodes: their addresses, which of them seem to be down, and which one is probably the leader.
 * The known nodes are the configured ones and the members that other nodes have named.
 */

import { type Address, parseAddress } from "../base/address.ts";
import { AddressMap } from "../base/address-map.ts";
import { assert, must } from "../base/assert.ts";
import { exponentialBackoff } from "../base/duration.ts";
import { addMs, distantPast, type Millis, type NodeId } from "../base/ids.ts";
import type { Random } from "../base/random.ts";
import type { Slowdown } from "../machine/slowdown.ts";
import type { NodeReport, Reachability, ReportedRole } from "./request.ts";
import { clientLimits, clientTiming } from "./timing.ts";

export type NodeAddress = { readonly id: NodeId | null; readonly address: Address };

export type Node = {
  readonly index: number;
  address: Address;
  /** From the configuration, a list of members, or the node's datagrams; null while unknown. */
  id: NodeId | null;
  lastResponseAt: Millis;
  reportedRole: ReportedRole | null;
  /** When the first request since the node's last response was sent; null if there was no such request. */
  waitingSince: Millis | null;
  lastRequestAt: Millis;
  /** Consecutive timeouts. Attempts that were in flight at the same time count as one. */
  timeouts: number;
  lastTimeoutAt: Millis;
  /** The node is suspected to be down until this time. */
  suspectUntil: Millis;
  /** When the last chunk, or acknowledgement of a chunk, arrived from this node. */
  lastChunkAt: Millis;
  /**
   * The id of the newest attempt whose response came through the stream, and of the newest with a large response. Small
   * responses overtake large ones, but otherwise those of older attempts are not waiting there.
   */
  lastStreamedAttempt: number;
  lastLargeAttempt: number;
  /** Whether the host is known to be no name. */
  isNumeric: boolean;
  /** When the kernel last reported that no process listens at the address. */
  refusedAt: Millis;
  probedAt: Millis;
  /** When the periodic refresh of the member list last asked this node. */
  membersRequestedAt: Millis | null;
  /** The highest feature level of its release, according to the status that arrived at `statusAt`. */
  supportedLevel: number | null;
  statusAt: Millis;
  /** When a status last arrived that this client cannot read. It has changed no other field. */
  unreadableStatusAt: Millis;
  /** According to its last status, a restore into the store has not finished. */
  isRestoring: boolean;
  /** Why the node slows writes, according to its last status. */
  slowdown: Slowdown | null;
  /** If a node of another cluster responds at this address, the id of that cluster; otherwise null. */
  otherCluster: number | null;
  /** Whether the handshake failed because the node has a different cluster secret. */
  hasOtherSecret: boolean;
  /** The handshake failed because the node's release has no named keys. */
  lacksNamedKeys: boolean;
  /**
   * Whether this address is missing from the last list of members. That list may be outdated, so the address is still
   * tried.
   */
  isFormer: boolean;
};

const initialNodeState: Omit<Node, "index" | "address" | "id"> = {
  lastResponseAt: distantPast,
  reportedRole: null,
  waitingSince: null,
  lastRequestAt: distantPast,
  timeouts: 0,
  lastTimeoutAt: distantPast,
  suspectUntil: distantPast,
  lastChunkAt: distantPast,
  lastStreamedAttempt: 0,
  lastLargeAttempt: 0,
  isNumeric: false,
  refusedAt: distantPast,
  probedAt: distantPast,
  membersRequestedAt: null,
  supportedLevel: null,
  statusAt: distantPast,
  unreadableStatusAt: distantPast,
  isRestoring: false,
  slowdown: null,
  otherCluster: null,
  hasOtherSecret: false,
  lacksNamedKeys: false,
  isFormer: false,
};

export class Nodes {
  readonly all: Node[] = [];
  readonly #byAddress = new AddressMap<Node>();
  membersKnownAt = distantPast;
  /** The highest feature level that the cluster can have: the leader has refused the next level, and no status has shown it since. */
  levelMax = Number.POSITIVE_INFINITY;

  constructor(configured: readonly NodeAddress[]) {
    assert(configured.length > 0, "at least one node is configured");
    for (const { id, address } of configured) this.getOrAdd(address).id = id;
  }

  /**
   * A node has sent its list of members. Known nodes that are missing from the list are kept, because the list may be
   * outdated.
   */
  onMembers(members: readonly NodeAddress[], now: Millis): void {
    if (members.length === 0) return;
    this.membersKnownAt = now;
    const ids = new Set(members.map(({ id }) => id));
    for (const node of this.all) {
      // Marks the addresses as former; `addMember` below clears the mark of the listed ones. A member that has just
      // responded is not marked: the client may reach it at an address that is not in the list, such as a forwarded
      // port.
      node.isFormer = node.id === null || !ids.has(node.id) || node.lastResponseAt < now;
    }
    for (const { id, address } of members) this.addMember({ id, address });
  }

  /**
   * Adds a node that another node named. At `nodesMax`, it replaces a former member; if there is no former member,
   * returns null.
   */
  addMember({ id, address }: NodeAddress): Node | null {
    const known = this.findByAddress(address);
    const node = known ?? (this.all.length < clientLimits.nodesMax ? this.#add(address) : null);
    if (node === null) return this.#replaceFormer({ id, address });
    node.id = id ?? node.id;
    node.isFormer = false;
    return node;
  }

  #replaceFormer({ id, address }: NodeAddress): Node | null {
    const [oldest] = this.all
      .filter(({ isFormer }) => isFormer)
      .sort((a, b) => a.lastResponseAt - b.lastResponseAt);
    if (oldest === undefined) return null;
    this.#byAddress.delete(oldest.address, 0);
    this.#byAddress.set(address, 0, oldest);
    return Object.assign(oldest, { ...initialNodeState, id, address });
  }

  getOrAdd(address: Address): Node {
    return this.findByAddress(address) ?? this.#add(address);
  }

  #add(address: Address): Node {
    const node: Node = { ...initialNodeState, index: this.all.length, address, id: null };
    this.all.push(node);
    this.#byAddress.set(address, 0, node);
    return node;
  }

  findByAddress(address: Address): Node | null {
    return this.#byAddress.get(address, 0) ?? null;
  }

  /** After a node has moved, its id has several addresses. Returns the address that responded last. */
  findById(id: NodeId): Node | null {
    const nodes = this.all.filter((node) => node.id === id);
    return nodes.sort((a, b) => b.lastResponseAt - a.lastResponseAt)[0] ?? null;
  }

  /**
   * Finds the sender of a datagram by address, otherwise by node id: a node with several addresses
   * may respond from another one.
   */
  findSender(from: Address, id: NodeId): Node | null {
    return this.findByAddress(from) ?? this.findById(id);
  }

  /**
   * `hint` is the leader that a "not-leader" response names. Returns that node, and adds it if it is unknown. Returns
   * null if the hint names neither a known node nor a usable address. If the leader does not respond at its known
   * address, it may have moved, so the address in the hint is preferred.
   */
  addFromHint(
    hint: { readonly leader: NodeId | null; readonly address: string | null },
    now: Millis,
  ): Node | null {
    const byId = hint.leader === null ? null : this.findById(hint.leader);
    if (byId !== null && !isSuspect(byId, now)) return byId;
    const address = hint.address === null ? null : parseAddress(hint.address);
    return address === null ? byId : this.addMember({ id: hint.leader, address });
  }

  onDatagram(node: Node, id: NodeId, now: Millis): void {
    node.id = id;
    node.lastResponseAt = now;
    node.waitingSince = null;
    node.timeouts = 0;
    node.suspectUntil = distantPast;
    node.otherCluster = null;
    node.hasOtherSecret = false;
  }

  onOtherSecret(from: Address, lacksNamedKeys = false): void {
    const node = this.findByAddress(from);
    if (node === null) return;
    node.hasOtherSecret = true;
    node.lacksNamedKeys = lacksNamedKeys;
  }

  onRequestSent(node: Node, now: Millis): void {
    node.waitingSince ??= now;
    node.lastRequestAt = now;
  }

  /**
   * Called when an attempt times out; returns whether the node is now suspected to be down. A single timeout may be a
   * lost datagram, so it causes suspicion only if the node has never responded. Attempts sent before the last timeout
   * do not count again.
   */
  onTimeout(node: Node, sentAt: Millis, now: Millis): boolean {
    if (sentAt >= node.lastTimeoutAt) {
      node.timeouts++;
      node.lastTimeoutAt = now;
      if (node.timeouts > 1 || node.lastResponseAt === distantPast) this.markSuspect(node, now);
    }
    return isSuspect(node, now);
  }

  markSuspect(node: Node, now: Millis): void {
    const range = { min: clientTiming.suspicionMsMin, max: clientTiming.suspicionMsMax };
    node.suspectUntil = addMs(now, exponentialBackoff(range, Math.max(0, node.timeouts - 2)));
  }

  /**
   * Returns the next node after `node` that is not suspected to be down. If all nodes are suspected,
   * returns the node whose suspicion ends first.
   */
  nextAvailable(node: Node, now: Millis): Node {
    const start = node.index + 1;
    let best: Node | null = null;
    for (let step = 0; step < this.all.length; step++) {
      const candidate = must(
        this.all[(start + step) % this.all.length],
        "the index is within the list",
      );
      if (candidate.suspectUntil <= now) return candidate;
      if (best === null || candidate.suspectUntil < best.suspectUntil) best = candidate;
    }
    return must(best, "the list of nodes is not empty");
  }

  reports(now: Millis): readonly NodeReport[] {
    const members = this.all.filter(({ isFormer }) => !isFormer);
    const known = members.length === 0 ? this.all : members;
    // A node with several addresses counts once, with the one that has responded last.
    const latestOf = (id: NodeId): Node =>
      known
        .filter((node) => node.id === id)
        .reduce((best, next) => (next.lastResponseAt > best.lastResponseAt ? next : best));
    return known
      .filter((node) => node.id === null || latestOf(node.id) === node)
      .map((node) => ({
        id: node.id,
        address: node.address,
        reachability: reachabilityOf(node, now),
        ...(node.isRestoring && node.reportedRole?.kind === "busy" ? { isRestoring: true } : {}),
        ...(node.slowdown === null ? {} : { slowdown: node.slowdown }),
      }));
  }
}

/**
 * Whether an ICMP error without an address (port unreachable) can refer to this node: a request was
 * sent to it just now, and it has not responded.
 */
export const mayHaveRefusedConnection = (node: Node, now: Millis): boolean =>
  node.waitingSince !== null &&
  node.lastRequestAt > node.refusedAt &&
  now - node.lastRequestAt <= clientTiming.icmpErrorMsMax;

export const isSuspect = (node: Node, now: Millis): boolean => node.suspectUntil > now;

function reachabilityOf(node: Node, now: Millis): Reachability {
  if (node.otherCluster !== null) return { kind: "other-cluster", cluster: node.otherCluster };
  if (node.hasOtherSecret && node.lacksNamedKeys)
    return { kind: "other-secret", lacksNamedKeys: true };
  if (node.hasOtherSecret) return { kind: "other-secret" };
  if (node.waitingSince !== null && node.refusedAt >= node.waitingSince) return { kind: "refused" };
  if (node.waitingSince !== null && now - node.waitingSince >= clientTiming.silentMs) {
    return { kind: "silent", forMs: now - node.waitingSince };
  }
  if (node.lastResponseAt === distantPast) return { kind: "not-asked" };
  return { kind: "answered", role: node.reportedRole ?? { kind: "alive" } };
}

/**
 * Tracks the target: the node that is probably the leader. The target changes if it answers "not-leader" (a redirect)
 * or does not respond. Each change starts a new epoch, and responses to attempts of older epochs do not change the
 * target. So a thousand redirects in one datagram count as one.
 */
export class LeaderFinder {
  target: Node;
  /**
   * Whether the target has responded as a leader with a quorum since it became the target. Writes are
   * sent only to a confirmed leader. So during an outage most writes are never sent, and the client
   * can report that they had no effect.
   */
  isConfirmed = false;
  /** Number of target changes. Each attempt remembers the epoch in which it was sent. */
  epoch = 0;
  /** No request is sent to the target before this time. */
  resumeAt: Millis = distantPast;
  /**
   * Redirects followed since the last confirmation. Limited, because nodes can redirect to each
   * other.
   */
  #redirects = 0;
  /** Backoffs since the last confirmation. Each one doubles the next pause. */
  #backoffs = 0;
  #lastConfirmed: Node | null = null;
  /** Last node that was chosen by round robin, not by a redirect. */
  #roundRobinNode: Node;
  readonly #nodes: Nodes;
  readonly #random: Random;

  constructor(nodes: Nodes, random: Random) {
    this.#nodes = nodes;
    this.#random = random;
    this.target = nodes.all[random.below(nodes.all.length)] ?? nodes.all[0]!;
    this.#roundRobinNode = this.target;
  }

  /** The target responded as a leader with a quorum. */
  onConfirmed(epoch: number): void {
    if (epoch !== this.epoch) return;
    this.isConfirmed = true;
    this.#lastConfirmed = this.target;
    this.#redirects = 0;
    this.#backoffs = 0;
  }

  /** The target is not the leader. `hint`: the leader that it named, or null. */
  onRedirect(epoch: number, hint: Node | null, now: Millis): void {
    if (epoch !== this.epoch) return;
    if (hint === null || hint === this.target || this.#redirects >= this.#nodes.all.length) {
      this.#tryNextLater(now);
      return;
    }
    this.#redirects++;
    // The named leader is suspected to be down. Try it nevertheless after a pause: lost datagrams
    // also cause suspicion, and skipping a live leader would cost more than one request.
    if (isSuspect(hint, now)) this.#backOff(now);
    this.#setTarget(hint);
  }

  /** A node that stops has named the leader. */
  onNextLeader(stopping: Node, leader: Node): void {
    if (this.isConfirmed && this.target !== stopping) return;
    this.resumeAt = distantPast;
    if (this.target !== leader) this.#setTarget(leader);
    // The leader has just handed over, so a probe would only delay the writes.
    if (this.#lastConfirmed === stopping) this.onConfirmed(this.epoch);
  }

  /** The node does not respond. */
  onTimeout(node: Node, now: Millis): void {
    if (node !== this.target) return;
    this.#tryNext(now);
    if (isSuspect(this.target, now)) this.#backOff(now);
  }

  /** Tries the next node after a pause: more requests do not speed up an election. */
  #tryNextLater(now: Millis): void {
    this.#redirects = 0;
    this.#backOff(now);
    this.#tryNext(now);
  }

  /**
   * Continues the round robin where it stopped, not at the target: if all nodes redirect to the
   * same node, each of them is still tried.
   */
  #tryNext(now: Millis): void {
    const next = this.#nodes.nextAvailable(this.#roundRobinNode, now);
    const isTarget = next === this.target && this.#nodes.all.length > 1;
    this.#roundRobinNode = isTarget ? this.#nodes.nextAvailable(next, now) : next;
    this.#setTarget(this.#roundRobinNode);
  }

  #setTarget(node: Node): void {
    this.target = node;
    this.isConfirmed = false;
    this.epoch++;
  }

  #backOff(now: Millis): void {
    const backoffMs = exponentialBackoff(
      { min: clientTiming.backoffMsMin, max: clientTiming.backoffMsMax },
      this.#backoffs,
    );
    this.#backoffs++;
    this.resumeAt = addMs(now, backoffMs / 2 + this.#random.below(Math.ceil(backoffMs / 2)));
  }
}
