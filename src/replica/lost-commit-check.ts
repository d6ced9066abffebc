/**
 * Detects that a leader lacks entries which another server has committed. Raft rules this out (§5.4, Leader Completeness), unless
 * a disk has lost synced writes. Raft therefore never compares committed entries: it would append the leader's entries after
 * different ones, or replace the log by a snapshot.
 *
 * A follower that finds such a difference may have the only copy of acknowledged writes. It takes no further part in Raft, so that
 * nothing overwrites them, and reports this until it is stopped. The leader reports it too if a heartbeat response shows it, because
 * the follower may run a release without this check.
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
import type { ReplicaTransport } from "./transport.ts";

export class LostCommitCheck {
  readonly #state: RaftState;
  readonly #transport: Pick<ReplicaTransport, "sendLevelMessage">;
  /** Set if this server has entries that a leader lacks. It is never reset. */
  #own: LostCommits | null = null;
  /** The followers that were ahead of this server while it was their leader. */
  readonly #followers = new Map<NodeId, LostCommits>();

  constructor(state: RaftState, transport: Pick<ReplicaTransport, "sendLevelMessage">) {
    this.#state = state;
    this.#transport = transport;
  }

  /** Whether this server has committed entries that a leader lacks. */
  get isAhead(): boolean {
    return this.#own !== null;
  }

  /** For the status. A follower is reported until it is removed, or this server is no longer the leader. */
  get reports(): readonly LostCommits[] {
    if (this.#own !== null) return [this.#own];
    const { role } = this.#state;
    if (role.kind !== "leader") return [];
    return [...this.#followers].filter(([id]) => role.followers.has(id)).map(([, lost]) => lost);
  }

  /** Returns whether Raft may handle the message. */
  accepts(message: Message): boolean {
    if (this.#own !== null) return false;
    // The leader of an earlier term need not have the entries that were committed later.
    if (message.term < this.#state.term) return true;
    if (message.kind === "heartbeat-response") this.#checkFollower(message);
    const isAhead =
      (message.kind === "append-request" && this.#conflictsWithAppend(message)) ||
      (message.kind === "snapshot-request" && this.#conflictsWith(message.snapshot.last));
    if (isAhead) this.#onAhead(message.from);
    return !isAhead;
  }

  /**
   * Called before a message is sent. A snapshot does not show the terms of the entries that it replaces. So the leader first names
   * the entry with which its term began, unless the follower is known to have that entry.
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

  /** By Log Matching (§5.3), it is enough to compare the last entry of the append that is committed here. */
  #conflictsWithAppend({ previous, entries }: AppendRequest): boolean {
    const { log, commitIndex } = this.#state;
    const count = Math.min(entries.length, commitIndex - previous.index);
    if (count <= 0) return this.#conflictsWith(previous);
    const theirs = entries[count - 1]!;
    if (this.#conflictsWith(theirs)) return true;
    // If the disk has also lost a vote, two leaders can have had the same term. Then only the contents differ.
    return theirs.index > log.base.index && !hasSameContent(log.entryAt(theirs.index), theirs);
  }

  /** Whether a log with this entry must lack an entry that is committed here. Terms never decrease along a log. */
  #conflictsWith({ index, term }: EntryId): boolean {
    const { log, commitIndex } = this.#state;
    if (index > commitIndex) return term < (log.termAt(commitIndex) ?? term);
    return index < log.base.index ? term > log.base.term : term !== log.termAt(index);
  }

  #onAhead(leader: NodeId): void {
    const { settings, commitIndex } = this.#state;
    this.#own = { node: settings.me, leader, commit: commitIndex };
    this.#warn(`n${settings.me} stops voting and following, because`, this.#own);
  }

  #checkFollower({ from, term, matchIndex }: HeartbeatResponse): void {
    const { role, log, settings } = this.#state;
    if (role.kind !== "leader" || term !== this.#state.term) return;
    if (matchIndex <= log.lastIndex || this.#followers.has(from)) return;
    const lost = { node: from, leader: settings.me, commit: matchIndex };
    this.#followers.set(from, lost);
    this.#warn(`n${settings.me} leads, but`, lost);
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
