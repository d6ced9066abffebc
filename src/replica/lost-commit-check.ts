/**
 * Detects when the leader is missing entries that another server has committed.
 *
 * Raft's guarantees rule out such a loss (§5.4, Leader Completeness), unless a disk loses writes
 * that were already synced. Raft itself never compares committed entries. Without this check, a
 * follower would therefore append the leader's entries on top of conflicting entries, or replace
 * its log with the leader's snapshot.
 *
 * A follower that detects such a conflict may hold the only copy of some acknowledged writes. To
 * keep those writes from being overwritten, the follower stops participating in Raft and reports
 * the problem until it is shut down.
 *
 * The leader also reports any signs of lost commits that it finds in heartbeat responses.
 */
import { bytesEqual } from "../base/bytes.ts";
import type { NodeId } from "../base/ids.ts";
import {
  explainLostCommits,
  formatLostCommitsAdvice,
  type LostCommits,
} from "../protocol/lost-commits.ts";
import type { AppendRequest, HeartbeatResponse, Message } from "../raft/message.ts";
import { type RaftState, reportEvent } from "../raft/state.ts";
import type { Entry, EntryId } from "../raft/types.ts";
import type { LifeCycle } from "./life-cycle.ts";
import type { ReplicaTransport } from "./transport.ts";

export class LostCommitCheck {
  readonly #state: RaftState;
  readonly #transport: Pick<ReplicaTransport, "sendLevelMessage">;
  readonly #lifeCycle: LifeCycle;
  /**
   * Set once this server finds that a leader is missing some of this server's committed entries.
   * The field is never cleared.
   */
  #own: LostCommits | null = null;
  /** Followers that were found to be ahead of this server while it was their leader. */
  readonly #followers = new Map<NodeId, LostCommits>();

  constructor(
    state: RaftState,
    transport: Pick<ReplicaTransport, "sendLevelMessage">,
    lifeCycle: LifeCycle,
  ) {
    this.#state = state;
    this.#transport = transport;
    this.#lifeCycle = lifeCycle;
  }

  /**
   * The reports of lost commits to include in this node's status. A leader keeps reporting an
   * affected follower until that follower is removed or the leader steps down.
   */
  get reports(): readonly LostCommits[] {
    if (this.#own !== null) return [this.#own];
    const { role } = this.#state;
    if (role.kind !== "leader") return [];
    return [...this.#followers].filter(([id]) => role.followers.has(id)).map(([, lost]) => lost);
  }

  /**
   * Checks an incoming message for signs of lost commits. Returns true if it is safe to pass the
   * message to Raft.
   */
  accepts(message: Message): boolean {
    if (this.#own !== null) return false;
    // A leader from an earlier term is not expected to have the entries that were committed after
    // its term.
    if (message.term < this.#state.term) return true;
    if (message.kind === "heartbeat-response") this.#checkFollower(message);
    const isAhead =
      (message.kind === "append-request" && this.#conflictsWithAppend(message)) ||
      (message.kind === "snapshot-request" && this.#conflictsWith(message.snapshot.last));
    if (isAhead) this.#onAhead(message.from);
    return !isAhead;
  }

  /**
   * Lets a follower check for lost commits before it receives a snapshot. Called before each
   * outgoing message.
   *
   * A snapshot does not contain the terms of the entries that it replaces. A follower could
   * therefore install a snapshot without noticing a conflict with its own committed entries. To
   * expose such a conflict, the leader precedes the first chunk with the index and term of the
   * first entry in the current term. The follower compares that entry with its own log. The leader
   * skips this extra message if the follower is known to have the entry.
   */
  beforeSend(message: Message): void {
    const { role, term } = this.#state;
    if (message.kind !== "snapshot-request" || message.offset !== 0 || role.kind !== "leader")
      return;
    const index = role.firstIndexOfTerm;
    if ((role.followers.get(message.to)?.matchIndex ?? index) < index)
      this.#transport.sendLevelMessage(message.to, { kind: "term-start", index, term });
  }

  onTermStart(leader: NodeId, first: EntryId): void {
    if (this.#own === null && first.term >= this.#state.term && this.#conflictsWith(first))
      this.#onAhead(leader);
  }

  /**
   * Returns true if the append conflicts with this server's committed entries. Only the part of the
   * append up to this server's commit index matters. By the Log Matching property (§5.3), it is
   * enough to compare the last entry of that part.
   */
  #conflictsWithAppend({ previous, entries }: AppendRequest): boolean {
    const { log, commitIndex } = this.#state;
    const count = Math.min(entries.length, commitIndex - previous.index);
    if (count <= 0) return this.#conflictsWith(previous);
    const theirs = entries[count - 1]!;
    if (this.#conflictsWith(theirs)) return true;
    // If a disk has also lost a vote, two leaders may have been elected in the same term. Those
    // leaders can create different entries with the same index and term, so compare the entries'
    // contents as well.
    return theirs.index > log.base.index && !hasSameContent(log.entryAt(theirs.index), theirs);
  }

  /**
   * Returns true if the given entry conflicts with this server's committed entries, meaning that a
   * log cannot contain both. The check relies on terms never decreasing along a log.
   */
  #conflictsWith({ index, term }: EntryId): boolean {
    const { log, commitIndex } = this.#state;
    if (index > commitIndex) return term < (log.termAt(commitIndex) ?? term);
    return index < log.base.index ? term > log.base.term : term !== log.termAt(index);
  }

  #onAhead(leader: NodeId): void {
    const { settings, commitIndex } = this.#state;
    this.#own = { node: settings.me, leader, commit: commitIndex };
    this.#lifeCycle.withdraw("ahead");
    this.#warn(`n${settings.me} has stopped voting and following because`, this.#own);
  }

  #checkFollower({ from, term, matchIndex }: HeartbeatResponse): void {
    const { role, log, settings } = this.#state;
    if (role.kind !== "leader" || term !== this.#state.term) return;
    if (matchIndex <= log.lastIndex || this.#followers.has(from)) return;
    const lost = { node: from, leader: settings.me, commit: matchIndex };
    this.#followers.set(from, lost);
    this.#warn(`n${settings.me} is the leader, but`, lost);
  }

  #warn(beginning: string, lost: LostCommits): void {
    const text = `${beginning} ${explainLostCommits(lost)}. ${formatLostCommitsAdvice(lost)}`;
    reportEvent(this.#state, "commits-lost", text);
  }
}

function hasSameContent(ours: Entry, theirs: Entry): boolean {
  if (ours.time !== theirs.time || ours.kind !== theirs.kind) return false;
  return ours.kind !== "command" || theirs.kind !== "command" || bytesEqual(ours.body, theirs.body);
}
