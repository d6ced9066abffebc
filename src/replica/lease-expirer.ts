/**
 * Expires leases. Every replica knows the deadlines of leases, but only the leader proposes an expiry entry. The
 * store checks the deadline again when it applies the entry (store/leases.ts).
 *
 * A leader proposes expiries only after it has applied all entries of earlier terms, because one of them may have
 * renewed a lease. In the same turn, it has checked its quorum and its disk, so a leader that was
 * suspended, or whose disk stalls, has stepped down and expires nothing (P30). If the disk blocked the whole
 * process, old heartbeat responses can still confirm a deposed leader; then its proposals are not committed.
 *
 * Heartbeats tell followers the cluster time, but only log entries survive a restart. While leases exist and no client
 * writes, the leader appends an empty expiry entry every 10 s and when it stops. So a crash of all servers extends
 * leases by at most 10 s.
 */
import { addMs, type Millis, minTime, noDeadline } from "../base/ids.ts";
import { encodeCommand } from "../protocol/command.ts";
import { proposalRefusal, type step } from "../raft/raft.ts";
import type { Leader, RaftState } from "../raft/state.ts";
import type { EntryId } from "../raft/types.ts";
import type { LeaseId } from "../store/command.ts";
import { expiredLeases } from "../store/leases.ts";
import type { StateMachine } from "./state-machine.ts";

/** Interval of the empty expiry entries. */
export const clockEntryIntervalMs = 10_000;

export class LeaseExpirer {
  readonly #state: RaftState;
  readonly #step: typeof step;
  readonly #stateMachine: StateMachine;
  /** The last expiry entry that this server proposed. */
  #lastProposal: EntryId | null = null;

  constructor(options: { state: RaftState; stateMachine: StateMachine; step: typeof step }) {
    this.#step = options.step;
    this.#state = options.state;
    this.#stateMachine = options.stateMachine;
  }

  /** Proposes the expiry of all leases that are due, if this server is a leader and ready. */
  propose(now: Millis): void {
    if (this.#stateMachine.leases.byId.size === 0) return;
    const leader = this.#leaderIfReady();
    if (leader === null || clusterTime(leader) < this.#dueAt()) return;
    this.#append(now, expiredLeases(this.#stateMachine.leases, clusterTime(leader)));
  }

  /** Records the cluster time in the log: this server stops as leader, and after a restart it knows only its log. */
  recordTime(now: Millis): void {
    if (this.#stateMachine.leases.byId.size > 0 && this.#leaderIfReady() !== null)
      this.#append(now, []);
  }

  #append(now: Millis, leases: readonly LeaseId[]): void {
    const commands = [encodeCommand({ kind: "expire", leases })];
    this.#step(this.#state, now, { kind: "propose", commands });
    this.#lastProposal = this.#state.log.last;
  }

  /** Time of the next check, on this server's clock. */
  nextDeadline(): Millis {
    if (this.#stateMachine.leases.byId.size === 0) return noDeadline;
    const leader = this.#leaderIfReady();
    if (leader === null) return noDeadline;
    return addMs(this.#state.now, Math.max(1, Math.ceil(this.#dueAt() - leader.clusterTime)));
  }

  /** In cluster time: the first deadline of a lease, or the time of the next empty entry. */
  #dueAt(): Millis {
    return minTime(
      this.#stateMachine.leases.expiryHeap.firstDeadline,
      addMs(this.#stateMachine.time, clockEntryIntervalMs),
    );
  }

  /**
   * Null if this server may not propose an expiry now. Only one expiry is in flight at a time; the next one
   * contains the leases that became due in the meantime.
   */
  #leaderIfReady(): Leader | null {
    const state = this.#state;
    const lastProposal = this.#lastProposal;
    if (state.role.kind !== "leader" || proposalRefusal(state) !== null) return null;
    if (this.#stateMachine.applied < state.role.firstIndexOfTerm) return null;
    const isInFlight =
      lastProposal?.term === state.term && this.#stateMachine.applied < lastProposal.index;
    return isInFlight ? null : state.role;
  }
}

/** Rounded as in the time stamp of an entry. */
export const clusterTime = (leader: Leader): Millis => Math.floor(leader.clusterTime) as Millis;
