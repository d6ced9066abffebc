/**
 * Graceful shutdown, designed so that no client has to wait for a timeout.
 *
 * A leader first transfers its leadership and keeps running until it knows the new leader. Requests
 * that arrive in the meantime are held and then redirected.
 *
 * Before it exits, every server tells its recent clients that it is stopping and which node is the
 * leader. If an outgoing leader casts the deciding vote in the election, it notifies its clients
 * right after voting.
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

/**
 * Limits on tracking recent clients, which are notified at shutdown. A client is remembered for
 * between one and two times `periodMs` after its last datagram.
 */
const recentClients = { periodMs: 60_000, perPeriodMax: 8192 } as const;

type PlannedStopOptions = {
  readonly state: RaftState;
  readonly step: typeof step;
  readonly transport: Pick<ReplicaTransport, "sendStopNotice">;
};

export class PlannedStop {
  readonly #options: PlannedStopOptions;
  /**
   * Clients seen in the current period. Comparing addresses by identity works because each channel
   * reuses a single `Address` object.
   */
  #clients = new Set<Address>();
  #earlierClients = new Set<Address>();
  #periodEndsAt: Millis = distantPast;
  /**
   * State of the leadership handover, or null if the handover has not started. `ledAt` is the last
   * time at which this server was known to be the leader of `term`.
   */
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

  /**
   * Drives the leadership handover. Called once per replica turn. If the target fails to take over,
   * Raft cancels the transfer and this method picks a target again.
   */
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

  /**
   * True if this server can stop, either because the other servers no longer need it or because
   * there is no new leader to wait for.
   */
  get hasHandedOver(): boolean {
    const { state } = this.#options;
    const { role, membership, settings } = state;
    if (role.kind === "leader") return membership.current.voters.every((id) => id === settings.me);
    const handOver = this.#handOver;
    // If this server stepped down without a term change, it lost its quorum, so there is no
    // successor to wait for.
    if (handOver === null || knownLeader(state) !== null || state.term === handOver.term)
      return true;
    return state.now >= addMs(handOver.ledAt, settings.timing.electionMsMin);
  }

  /** Returns true if requests that need the leader should be held until the new leader is known. */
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
   * Tells clients which node will be the next leader, if this server's vote decided the election.
   * Clients can then contact the new leader while its first entry is still being committed. The
   * early notice saves them the wait for a round trip and an fsync.
   *
   * The vote itself is always sent before this notice, because this method is called only when no
   * messages are waiting for an fsync.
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

  /**
   * Tells recent clients that this server is stopping, and directs them to `member`, or by default
   * to the leader.
   */
  notifyClients(member: NodeId | null = null): void {
    const { role } = this.#options.state;
    this.#sendNotice(member ?? (role.kind === "follower" ? role.leader : null));
  }

  #sendNotice(leader: NodeId | null): void {
    const { transport } = this.#options;
    transport.sendStopNotice(new Set([...this.#earlierClients, ...this.#clients]), leader);
  }
}
