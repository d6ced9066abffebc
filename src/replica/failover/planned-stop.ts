/**
 * What a server does for the others before it stops in order. A leader transfers its leadership, and stays until it knows the
 * next leader. The requests that arrive meanwhile wait, and are then redirected. At last, every server tells its recent clients that it
 * stops, and who leads. So no client waits for a timeout. If its vote decides the election, it tells them as soon as it has voted.
 */
import type { Address } from "../../base/address.ts";
import {
  addMs,
  distantPast,
  type Millis,
  type NodeId,
  noDeadline,
  type Term,
} from "../../base/ids.ts";
import { bestTransferTarget } from "../../raft/leadership-transfer.ts";
import { tallyVotes } from "../../raft/quorum.ts";
import type { step } from "../../raft/raft.ts";
import { knownLeader, type RaftState } from "../../raft/state.ts";
import type { ReplicaTransport } from "../transport.ts";
import { failoverTiming } from "./leader-monitor.ts";

/** A client is recent for one to two periods after its last datagram. */
const recentClients = { periodMs: 60_000, perPeriodMax: 8192 } as const;

type PlannedStopOptions = {
  readonly state: RaftState;
  readonly step: typeof step;
  readonly transport: Pick<ReplicaTransport, "sendStopNotice">;
};

export class PlannedStop {
  readonly #options: PlannedStopOptions;
  /** `Address` works as a key, because a channel reuses one object. */
  #clients = new Set<Address>();
  #earlierClients = new Set<Address>();
  #periodEndsAt: Millis = distantPast;
  /** `ledAt`: the last turn that began with this server as the leader of `term`. */
  #handOver: { readonly holdUntil: Millis; term: Term; ledAt: Millis } | null = null;
  #announcedTerm: Term | null = null;

  constructor(options: PlannedStopOptions) {
    this.#options = options;
  }

  onClient(from: Address): void {
    if (this.#clients.size < recentClients.perPeriodMax) this.#clients.add(from);
  }

  startHandOver(now: Millis): void {
    const { role, term } = this.#options.state;
    if (role.kind === "leader")
      this.#handOver ??= { holdUntil: addMs(now, failoverTiming.holdMs), term, ledAt: now };
  }

  /** Called once per turn. If the target does not take over, Raft cancels the transfer, and another target is chosen here. */
  advance(now: Millis): void {
    const { state, step } = this.#options;
    if (now >= this.#periodEndsAt) {
      this.#periodEndsAt = addMs(now, recentClients.periodMs);
      this.#earlierClients = this.#clients;
      this.#clients = new Set();
    }
    if (this.#handOver === null || state.role.kind !== "leader") return;
    this.#handOver.term = state.term;
    this.#handOver.ledAt = now;
    const target = state.role.transfer === null ? bestTransferTarget(state) : null;
    if (target !== null) step(state, now, { kind: "transfer-leadership", target });
  }

  /** Whether the other servers need this server no longer, or there is no leader to wait for. */
  get hasHandedOver(): boolean {
    const { state } = this.#options;
    const { role, membership, settings } = state;
    if (role.kind === "leader") return membership.current.voters.every((id) => id === settings.me);
    const handOver = this.#handOver;
    // Without a new term, it has lost its quorum.
    if (handOver === null || knownLeader(state) !== null || state.term === handOver.term)
      return true;
    return state.now >= addMs(handOver.ledAt, settings.timing.electionMsMin);
  }

  /** Whether requests for the leader should wait for the next leader. */
  awaitsLeader(now: Millis): boolean {
    if (this.#handOver === null || now >= this.#handOver.holdUntil) return false;
    const { state } = this.#options;
    return state.role.kind === "leader"
      ? state.role.transfer !== null
      : knownLeader(state) === null;
  }

  nextDeadline(now: Millis): Millis {
    return this.#handOver !== null && now < this.#handOver.holdUntil
      ? this.#handOver.holdUntil
      : noDeadline;
  }

  /**
   * Called when no message waits for the disk, so a vote has been sent. The clients then reach the next leader while it commits its
   * first entry, and not a round trip and a sync later.
   */
  announceNextLeader(): void {
    const { state } = this.#options;
    const { role, term, votedFor, membership, settings } = state;
    if (this.#handOver === null || term === this.#announcedTerm) return;
    if (role.kind !== "follower" || votedFor === null || votedFor === settings.me) return;
    const hasVoted = (id: NodeId): boolean => id === votedFor || id === settings.me;
    if (tallyVotes(membership.current, hasVoted) !== "won") return;
    this.#announcedTerm = term;
    this.#sendNotice(votedFor);
  }

  /** `member`: where the clients should continue. Default: the leader. */
  notifyClients(member: NodeId | null = null): void {
    const { role } = this.#options.state;
    this.#sendNotice(member ?? (role.kind === "follower" ? role.leader : null));
  }

  #sendNotice(leader: NodeId | null): void {
    const { transport } = this.#options;
    transport.sendStopNotice(new Set([...this.#earlierClients, ...this.#clients]), leader);
  }
}
