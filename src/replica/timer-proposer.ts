/**
 * Proposes the commands of the state machine's timer, such as the expiry of leases. Every replica knows when they are
 * due, but only the leader proposes them.
 *
 * A leader does so only after it has applied all entries of earlier terms, because one of them may have
 * renewed a lease. In the same turn, it has checked its quorum and its disk, so a leader that was
 * suspended, or whose disk stalls, has stepped down and proposes nothing (P30). If the disk blocked the whole
 * process, old heartbeat responses can still confirm a deposed leader; then its proposals are not committed.
 */

import type { Millis } from "../base/ids.ts";
import { addMs, noDeadline } from "../base/ids.ts";
import type { step } from "../raft/raft.ts";
import { proposalRefusal } from "../raft/raft.ts";
import type { Leader, RaftState } from "../raft/state.ts";
import type { EntryId } from "../raft/types.ts";
import type { Applier } from "./applier.ts";

export class TimerProposer {
  readonly #state: RaftState;
  readonly #step: typeof step;
  readonly #applier: Applier;
  /** The last entry that this server has proposed for the timer. */
  #lastProposal: EntryId | null = null;
  #precondition: EntryId | null = null;

  constructor(options: { state: RaftState; applier: Applier; step: typeof step }) {
    this.#step = options.step;
    this.#state = options.state;
    this.#applier = options.applier;
  }

  /** Proposes the timer's command if it is due, and if this server is a leader and ready. */
  propose(now: Millis): void {
    const { timer } = this.#applier.machine;
    const leader = this.#leaderIfReady();
    if (timer === undefined || leader === null || clusterTime(leader) < timer.dueAt()) return;
    this.#append(now, timer.command(clusterTime(leader)));
  }

  /** Records the cluster time in the log: this server stops as leader, and after a restart it knows only its log. */
  recordTime(now: Millis): void {
    const { timer } = this.#applier.machine;
    if (timer !== undefined && timer.dueAt() !== noDeadline && this.#leaderIfReady() !== null)
      this.#append(now, timer.commandAtStop());
  }

  /** Proposes another command of the leader, unless `command` returns null. Returns false if this server may not propose now. */
  proposeIfReady(now: Millis, command: () => Uint8Array | null): boolean {
    if (this.#leaderIfReady() === null) return false;
    const bytes = command();
    if (bytes !== null) this.#append(now, bytes);
    return true;
  }

  /**
   * Like `proposeIfReady`, for a command that the following requests depend on. It does not wait for a command in flight. The
   * caller has checked that the entries of earlier terms are applied.
   */
  proposeBeforeRequests(now: Millis, command: () => Uint8Array | null): boolean {
    if (proposalRefusal(this.#state) !== null) return false;
    const bytes = command();
    if (bytes === null) return true;
    this.#append(now, bytes);
    this.#precondition = this.#lastProposal;
    return true;
  }

  /** Whether reads must wait, because a command of `proposeBeforeRequests` is not applied yet. */
  get holdsReads(): boolean {
    const entry = this.#precondition;
    return entry?.term === this.#state.term && this.#applier.applied < entry.index;
  }

  #append(now: Millis, command: Uint8Array): void {
    this.#step(this.#state, now, { kind: "propose", commands: [command] });
    this.#lastProposal = this.#state.log.last;
  }

  /** Time of the next check, on this server's clock. */
  nextDeadline(): Millis {
    const { timer } = this.#applier.machine;
    const leader = this.#leaderIfReady();
    if (timer === undefined || leader === null) return noDeadline;
    return addMs(this.#state.now, Math.max(1, Math.ceil(timer.dueAt() - leader.clusterTime)));
  }

  /**
   * Null if this server may not propose now. Only one command is in flight at a time; the next one
   * covers what became due in the meantime.
   */
  #leaderIfReady(): Leader | null {
    const state = this.#state;
    const lastProposal = this.#lastProposal;
    if (state.role.kind !== "leader" || proposalRefusal(state) !== null) return null;
    if (this.#applier.applied < state.role.firstIndexOfTerm) return null;
    const isInFlight =
      lastProposal?.term === state.term && this.#applier.applied < lastProposal.index;
    return isInFlight ? null : state.role;
  }
}

/** Rounded as in the timestamp of an entry. */
export const clusterTime = (leader: Leader): Millis => Math.floor(leader.clusterTime) as Millis;
