/**
 * Finds a running cluster that already has this node as a member. A node that runs alone looks the
 * same whether it is new or has lost its disk, so only the other members can tell the difference.
 *
 * The members keep contacting the address of a node that they have lost. The search notes where
 * those datagrams come from, and requests the status of these addresses as a client. Only the
 * statuses count, because they are authenticated. stores/store-verdict.ts judges them.
 */
import { type Address, formatAddress } from "../../base/address.ts";
import { assert, must } from "../../base/assert.ts";
import type { Clock } from "../../base/clock.ts";
import { exponentialBackoff } from "../../base/duration.ts";
import { addMs, type NodeId } from "../../base/ids.ts";
import { type NodeStatus, parseNodeStatus } from "../status/node-status.ts";
import { clientLimits } from "../timing.ts";
import { clusterOf, findStores, type StoreReport } from "./store-facts.ts";
import { findConflicts } from "./store-verdict.ts";

export const searchTiming = {
  /**
   * How long a new node normally listens before it creates a cluster. In that time, a leader sends
   * several heartbeats, and members that have lost their leader send link probes.
   */
  listenMs: 500,
  /** Members probe each other at least this often, however long their election timeout is. */
  listenMsMax: 1300,
  responseMs: 1000,
  /** The delay before a running node searches. It doubles after each search. */
  delayMs: { min: 50, max: 5000 },
  /** The delay that is used instead while the members that were found have no leader. */
  leaderlessMs: 500,
} as const;

/** The members that have this node in their configuration. */
export type FoundMembers = {
  readonly ids: readonly NodeId[];
  /** The leader among them, or null if they have no leader with a quorum. */
  readonly leader: NodeId | null;
};

export const noMembers: FoundMembers = { ids: [], leader: null };

export type MemberSearchOptions = {
  readonly clock: Pick<Clock, "now" | "scheduleAt">;
  /** Returns the node's own report, or null if the node is not running alone. */
  readonly self: () => StoreReport | null;
  /** Requests a node's status, and later passes on its report, or null if it does not respond. */
  readonly ask: (address: Address, onReport: (report: StoreReport | null) => void) => void;
  /**
   * Returns false if the node's flags show that it is not the member that a cluster with another ID
   * lists. That cluster has then merely used this address before.
   */
  readonly mayBeMemberOf: (other: StoreReport) => boolean;
  /** Called with the result of each search. */
  readonly onResult: (found: FoundMembers) => void;
};

/** The requests of one search. */
type Round = { readonly asked: Set<string>; readonly reports: StoreReport[]; pendingCount: number };

const newRound = (): Round => ({ asked: new Set(), reports: [], pendingCount: 0 });

export class MemberSearch {
  readonly #options: MemberSearchOptions;
  /** The addresses from which other nodes have contacted this node. */
  readonly #senders = new Map<string, Address>();
  #state: "idle" | "waiting" | "asking" | "stopped" = "idle";
  #round = newRound();
  #searchCount = 0;
  #hasFoundMembers = false;
  #cancelTimer: () => void = () => {};

  constructor(options: MemberSearchOptions) {
    this.#options = options;
  }

  /** Notes that another node has sent a datagram from this address, and schedules a search. */
  onPeer(from: Address): void {
    if (this.#senders.size < clientLimits.nodesMax) {
      this.#senders.set(formatAddress(from), from);
      if (this.#state === "asking") this.#ask(from);
    }
    if (this.#state !== "idle") return;
    this.searchAfter(
      this.#hasFoundMembers
        ? searchTiming.leaderlessMs
        : exponentialBackoff(searchTiming.delayMs, this.#searchCount),
    );
  }

  /** Schedules a search, which replaces one that is still waiting. */
  searchAfter(delayMs: number): void {
    assert(this.#state === "idle" || this.#state === "waiting", "one search runs at a time");
    const { clock } = this.#options;
    this.#cancelTimer();
    this.#state = "waiting";
    this.#searchCount += 1;
    this.#cancelTimer = clock.scheduleAt(addMs(clock.now(), delayMs), () => this.#search());
  }

  stop(): void {
    this.#state = "stopped";
    this.#cancelTimer();
  }

  /** Asks the senders, and the members that they name. */
  #search(): void {
    const senders = [...this.#senders.values()];
    // Followers are heard only once a second, but a quorum must be confirmed within one search.
    if (!this.#hasFoundMembers) this.#senders.clear();
    this.#state = "asking";
    this.#round = newRound();
    if (this.#options.self() !== null) for (const address of senders) this.#ask(address);
    if (this.#round.pendingCount === 0) this.#finish(noMembers);
  }

  #ask(address: Address): void {
    const round = this.#round;
    if (round.asked.has(formatAddress(address))) return;
    round.asked.add(formatAddress(address));
    round.pendingCount += 1;
    this.#options.ask(address, (report) => {
      round.pendingCount -= 1;
      if (this.#state === "asking" && this.#round === round) this.#onReport(report);
    });
  }

  #onReport(report: StoreReport | null): void {
    const { self, mayBeMemberOf } = this.#options;
    const { reports } = this.#round;
    const own = self();
    if (own === null) return this.#finish(noMembers);
    if (report !== null) reports.push(report);
    // A leader with a quorum in this node's own cluster settles the matter, so a silent member does
    // not prolong the split. For another cluster, any member could still show that it is unrelated.
    const ownCluster = reports.filter((one) => clusterOf(one) === clusterOf(own));
    const found = findMembers(own, ownCluster, mayBeMemberOf);
    if (found.leader !== null) return this.#finish(found);
    for (const { id, address } of report?.status.addresses ?? [])
      if (![own, ...reports].some(({ status }) => status.id === id)) this.#ask(address);
    if (this.#round.pendingCount === 0) this.#finish(findMembers(own, reports, mayBeMemberOf));
  }

  #finish(found: FoundMembers): void {
    this.#state = "idle";
    this.#hasFoundMembers ||= found.ids.length > 0;
    this.#options.onResult(found);
  }
}

function findMembers(
  own: StoreReport,
  reports: readonly StoreReport[],
  mayBeMemberOf: MemberSearchOptions["mayBeMemberOf"],
): FoundMembers {
  const others = reports.filter(({ status }) => status.id !== own.status.id);
  const unrelated = others
    .filter((report) => clusterOf(report) !== clusterOf(own) && !mayBeMemberOf(report))
    .map(clusterOf);
  const stores = findStores([{ ...own, isSelf: true }, ...others]);
  for (const { earlier, later, claim, real } of findConflicts(stores)) {
    if (later.reports[0]?.isSelf !== true || unrelated.includes(earlier.cluster)) continue;
    // A node that may have been recovered never gives way to its old members.
    if (claim?.kind !== "member" || ["recovered", "unknown"].includes(later.origin)) continue;
    const ids = earlier.nodes.map(({ id }) => id);
    return { ids, leader: real === earlier ? earlier.leader : null };
  }
  return noMembers;
}

/** Returns the status that a node would have just after creating a cluster of its own. */
export function statusOfFounder(id: NodeId): NodeStatus {
  const text = `(node ${id} (role leader) (term 1) (commit 0) (log (last 0)) (members (voters ${id})))`;
  return must(parseNodeStatus(text), "a founder's status is complete");
}
