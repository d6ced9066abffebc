/**
 * Finds a running cluster that already has this node as a member. A node that runs alone looks the
 * same whether it is new or has lost its disk, so only the other members can tell the difference.
 *
 * The members keep contacting the address of a node that they have lost. The search notes where
 * those datagrams come from, and requests the status of these addresses as a client. Only the
 * statuses count, because they are authenticated. status/store-verdict.ts judges them.
 */
import { type Address, formatAddress } from "../base/address.ts";
import { assert } from "../base/assert.ts";
import type { Clock } from "../base/clock.ts";
import { exponentialBackoff } from "../base/duration.ts";
import { addMs, type NodeId } from "../base/ids.ts";
import { formatSexp, symbol, tagged } from "../base/sexpr.ts";
import type { Replica } from "../replica/replica.ts";
import { type NodeStatus, parseNodeStatus } from "./status/node-status.ts";
import { judgeStores } from "./status/store-verdict.ts";
import { clusterOf, type StoreReport } from "./status/stores.ts";
import { clientLimits } from "./timing.ts";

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
  /** Requests the status of the addresses, and passes on the reports of the nodes that respond. */
  readonly ask: (
    addresses: readonly Address[],
    onReports: (reports: readonly StoreReport[]) => void,
  ) => void;
  /**
   * Returns false if the node's flags show that it is not the member that a cluster with another ID
   * lists. That cluster has then merely used this address before.
   */
  readonly mayBeMemberOf: (other: StoreReport) => boolean;
  /** Called with the result of each search. */
  readonly onResult: (found: FoundMembers) => void;
};

export class MemberSearch {
  readonly #options: MemberSearchOptions;
  /** The addresses from which other nodes have contacted this node. */
  readonly #senders = new Map<string, Address>();
  #state: "idle" | "waiting" | "asking" | "stopped" = "idle";
  #searchCount = 0;
  #hasFoundMembers = false;
  #cancelTimer: () => void = () => {};

  constructor(options: MemberSearchOptions) {
    this.#options = options;
  }

  /** Notes that another node has sent a datagram from this address, and schedules a search. */
  onPeer(from: Address): void {
    if (this.#senders.size < clientLimits.nodesMax) this.#senders.set(formatAddress(from), from);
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

  /** Asks the senders, and then the members that they name. */
  #search(): void {
    const senders = [...this.#senders.values()];
    // Followers are heard only once a second, but a quorum must be confirmed within one search.
    if (!this.#hasFoundMembers) this.#senders.clear();
    this.#state = "asking";
    const me = this.#options.self()?.status.id;
    this.#ask(me === undefined ? [] : senders, (first) => {
      const named = first
        .flatMap(({ status }) => status.addresses)
        .filter(({ id }) => id !== me && !first.some(({ status }) => status.id === id));
      const unasked = new Map(named.map(({ address }) => [formatAddress(address), address]));
      this.#ask([...unasked.values()], (second) => this.#finish([...first, ...second]));
    });
  }

  #ask(addresses: readonly Address[], next: (reports: readonly StoreReport[]) => void): void {
    if (addresses.length === 0) return next([]);
    this.#options.ask(addresses, (reports) => {
      if (this.#state === "asking") next(reports);
    });
  }

  #finish(reports: readonly StoreReport[]): void {
    this.#state = "idle";
    const { self, mayBeMemberOf, onResult } = this.#options;
    const own = self();
    const found = own === null ? noMembers : findMembers(own, reports, mayBeMemberOf);
    this.#hasFoundMembers ||= found.ids.length > 0;
    onResult(found);
  }
}

function findMembers(
  own: StoreReport,
  reports: readonly StoreReport[],
  mayBeMemberOf: MemberSearchOptions["mayBeMemberOf"],
): FoundMembers {
  const others = reports.filter(({ status }) => status.id !== own.status.id);
  for (const cluster of new Set(others.map(clusterOf))) {
    const members = others.filter((report) => clusterOf(report) === cluster);
    if (cluster !== clusterOf(own) && !members.every(mayBeMemberOf)) continue;
    const verdict = judgeStores([{ ...own, isSelf: true }, ...members], ({ reports }) =>
      reports.some(({ isSelf }) => isSelf === true),
    );
    if (verdict.kind === "single" || verdict.claim?.kind !== "member") continue;
    const { earlier, later, real } = verdict;
    if (later.origin === "recovered" || earlier.reports[0]?.isSelf === true) continue;
    const ids = [...new Set(earlier.nodes.map(({ id }) => id))].sort((a, b) => a - b);
    return { ids, leader: real === earlier ? earlier.leader : null };
  }
  return noMembers;
}

/**
 * Returns the status of a replica that has always been alone, or null for any other replica. Until
 * the replica has applied its log, its status does not show how its store began.
 */
export function statusIfAlone(replica: Replica): NodeStatus | null {
  const { role } = replica.state;
  const hasApplied = role.kind === "leader" && replica.applied >= role.firstIndexOfTerm;
  return replica.isFounderAlone && hasApplied ? parseNodeStatus(replica.describe()) : null;
}

/** Returns the status that a node would have just after creating a cluster of its own. */
export function statusOfFounder(id: NodeId): NodeStatus {
  const text = formatSexp(
    tagged(
      "node",
      id,
      tagged("role", symbol("leader")),
      tagged("term", 1),
      tagged("commit", 0),
      tagged("log", tagged("last", 0)),
      tagged("members", tagged("voters", id)),
    ),
  );
  const status = parseNodeStatus(text);
  assert(status !== null, "a founder's status is complete");
  return status;
}
