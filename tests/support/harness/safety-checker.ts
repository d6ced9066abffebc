/**
 * Checks Raft's cluster-wide safety properties (Fig. 3 of the paper) after every step of every
 * server. The invariants in src/raft cannot do this, because they see only one server.
 *
 * The checker remembers the history, so it detects a second leader in a term even after the first
 * leader is gone.
 */
import { assert } from "../../../src/base/assert.ts";
import { logIndex, type NodeId, type Term } from "../../../src/base/ids.ts";
import type { Message, VoteRequest } from "../../../src/raft/message.ts";
import type { RaftInput } from "../../../src/raft/raft.ts";
import type { Leader, RaftState } from "../../../src/raft/state.ts";
import type { Entry, EntryId } from "../../../src/raft/types.ts";
import { entriesEqual } from "../simulator/checkers/log-matching.ts";
import { configurationTransitionError } from "../simulator/checkers/membership.ts";
import type { Server } from "./server.ts";

type KnownEntry = { readonly entry: Entry; readonly previousTerm: Term | 0 };
type ObservedServer = {
  term: Term;
  role: RaftState["role"]["kind"];
  commit: number;
  last: number;
  truncations: number;
};

export class RaftSafetyChecker {
  readonly #servers: ReadonlyMap<NodeId, Server>;
  /** All committed entries. The entry with index i is at position i - 1. */
  readonly committed: Entry[] = [];
  /** The term of the leader that committed each entry. */
  readonly #committedIn: Term[] = [];
  readonly leaders = new Map<Term, NodeId>();
  readonly #entries = new Map<string, KnownEntry>();
  readonly #votes = new Map<string, NodeId>();
  readonly #durableTerms = new Map<NodeId, Term>();
  readonly #restarted = new Set<NodeId>();
  readonly #observed = new Map<NodeId, ObservedServer>();
  /** The last `matchIndex` seen for each combination of leader, term and follower. */
  readonly #matches = new Map<string, number>();
  readonly #readFloors = new Map<number, number>();

  constructor(servers: ReadonlyMap<NodeId, Server>) {
    this.#servers = servers;
  }

  /** Must be called when a server starts or restarts. Rechecks the server's entire log. */
  onStarted(server: Server): void {
    const { term, role } = server.live;
    if (this.#observed.has(server.id)) this.#restarted.add(server.id);
    const before = this.#durableTerms.get(server.id) ?? term;
    assert(term >= before, `the term of n${server.id} does not decrease by a restart`);
    this.#observed.set(server.id, { term, role: role.kind, commit: 0, last: 0, truncations: 0 });
    this.#checkLog(server.live);
    this.#checkCommit(server.live);
  }

  afterStep(server: Server, input: RaftInput): void {
    const state = server.live;
    this.#checkConfiguration(state);
    this.#checkLog(state);
    this.#checkGrantedVotes(state, input);
    this.#checkRole(state);
    this.#checkCommit(state);
    if (state.role.kind === "leader") this.#checkProgress(state, state.role);
    Object.assign(this.#observedOf(state), { term: state.term, role: state.role.kind });
  }

  #observedOf(state: RaftState): ObservedServer {
    const observed = this.#observed.get(state.settings.me);
    assert(observed !== undefined, "the server was started");
    return observed;
  }

  /**
   * Checks Log Matching (§5.3): if two entries have the same index and term, then they are
   * identical, and so are all preceding entries.
   */
  #checkLog(state: RaftState): void {
    const { log } = state;
    const observed = this.#observedOf(state);
    if (log.truncationCount === observed.truncations && log.lastIndex === observed.last) return;
    const known = log.truncationCount === observed.truncations ? observed.last : 0;
    const from = Math.max(known + 1, log.firstIndex);
    for (let at = from; at <= log.lastIndex; at++)
      this.#checkEntry(state, log.entryAt(logIndex(at)));
    observed.last = log.lastIndex;
    observed.truncations = log.truncationCount;
  }

  /**
   * Checks the membership rules in chapter 4 of the dissertation. The latest configuration in the
   * log must be the active one. Only one change may be in progress at a time, and the leader must
   * commit an entry in its own term before it starts a change.
   */
  #checkConfiguration(state: RaftState): void {
    const { log, membership, role } = state;
    const observed = this.#observedOf(state);
    if (log.truncationCount === observed.truncations && log.lastIndex === observed.last) return;
    let newest: Entry | null = null;
    for (let at = log.firstIndex as number; at <= log.lastIndex; at++) {
      const entry = log.entryAt(logIndex(at));
      if (entry.kind !== "configuration") continue;
      if (newest?.kind === "configuration") {
        const problem = configurationTransitionError(newest.body, entry.body);
        assert(problem === null, `valid configuration transition: ${problem}`);
      }
      const isNew = at > observed.last && role.kind === "leader" && entry.term === state.term;
      if (isNew) {
        const own = log.termAt(state.commitIndex) === state.term;
        assert(own, "the leader has committed an entry of its term");
        assert(
          (newest?.index ?? 0) <= state.commitIndex,
          "the previous configuration is committed",
        );
      }
      newest = entry;
    }
    assert(
      newest === null || membership.current === newest.body,
      "the latest configuration is in force",
    );
    // If the configuration came from a snapshot, its index is unknown, so accept the server's
    // value.
    const since = newest?.index ?? (log.base.index === 0 ? 0 : membership.configurationIndex);
    assert(membership.configurationIndex === since, "a truncated configuration is not in force");
    assert(since <= log.lastIndex, "the configuration in force is in the log or in a snapshot");
  }

  #checkEntry(state: RaftState, entry: Entry): void {
    const { index, term } = entry;
    const { base } = state.log;
    const before = index === base.index + 1 ? null : state.log.entryAt(logIndex(index - 1));
    const previousTerm = before?.term ?? base.term;
    assert(previousTerm <= term, "terms never decrease along the log");
    assert((before?.time ?? 0) <= entry.time, "cluster time never decreases along the log");
    const name = `${index}:${term}`;
    const known = this.#entries.get(name);
    if (known === undefined) {
      this.#entries.set(name, { entry, previousTerm });
      return;
    }
    assert(
      known.previousTerm === previousTerm,
      `logs that contain ${name} have the same entry before it`,
    );
    assert(entriesEqual(known.entry, entry), `the entry ${name} is the same in all logs`);
  }

  /**
   * Checks that a server never votes for a candidate whose log is less up to date than its own
   * (§5.4.1).
   */
  #checkGrantedVotes(state: RaftState, input: RaftInput): void {
    if (input.kind !== "message" || input.message.kind !== "vote-request") return;
    const request: VoteRequest = input.message;
    for (const answer of state.effects.messages) {
      if (answer.kind !== "vote-response" || answer.answer !== "granted") continue;
      if (answer.to !== request.from || answer.term !== request.term) continue;
      const mine = state.log.last;
      const theirs = request.lastEntry;
      const older = theirs.term < mine.term;
      const shorter = theirs.term === mine.term && theirs.index < mine.index;
      assert(!older, "the last term of the candidate is at least that of the voter");
      assert(!shorter, "with equal last terms, the candidate's log is at least as long");
    }
  }

  #checkRole(state: RaftState): void {
    const { me } = state.settings;
    const observed = this.#observedOf(state);
    if (observed.role === state.role.kind && observed.term === state.term) return;
    if (state.role.kind !== "leader") return;
    const other = this.leaders.get(state.term);
    assert(other === undefined || other === me, `term ${state.term} has one leader (§5.2)`);
    this.leaders.set(state.term, me);
    for (const { index, term } of this.committed) {
      // Delayed votes can elect a leader for an old term. That leader does not need to have the
      // entries that were committed in later terms.
      if (this.#committedIn[index - 1]! >= state.term) break;
      if (index < state.log.base.index) continue;
      const held = state.log.termAt(index);
      assert(
        held === term,
        `n${me}, leader of term ${state.term}, has the committed entry ${index} (§5.4)`,
      );
    }
  }

  /** Checks State Machine Safety (§5.4.3): all servers commit the same entry at any given index. */
  #checkCommit(state: RaftState): void {
    const observed = this.#observedOf(state);
    const { base } = state.log;
    const forgotten = base.index === 0 ? 0 : this.committed[base.index - 1]?.term;
    assert(forgotten === base.term, "the last entry of a snapshot is committed");
    for (let at = Math.max(observed.commit, base.index) + 1; at <= state.commitIndex; at++) {
      const entry = state.log.entryAt(logIndex(at));
      const known = this.committed[at - 1];
      if (known === undefined) this.#onFirstCommit(state, entry);
      else assert(known.term === entry.term, `all servers commit the same entry ${at}`);
    }
    observed.commit = Math.max(observed.commit, state.commitIndex);
  }

  /**
   * Records a newly committed entry, and checks that it would survive a power loss on all servers.
   */
  #onFirstCommit(state: RaftState, entry: Entry): void {
    assert(state.role.kind === "leader", "the leader is the first to commit an entry");
    assert(entry.index === this.committed.length + 1, "entries are committed in order");
    const { voters, outgoing } = state.membership.current;
    for (const group of [voters, outgoing]) {
      const holders = group.filter((id) => this.#isDurableOn(id, entry));
      const enough = holders.length * 2 > group.length || group.length === 0;
      assert(enough, `committed entry ${entry.index} is on the disks of a majority`);
    }
    this.committed.push(entry);
    this.#committedIn.push(state.term);
  }

  #isDurableOn(id: NodeId, entry: EntryId): boolean {
    return this.#servers.get(id)?.durableTermAt(entry.index) === entry.term;
  }

  /**
   * Checks the leader's `durableIndex` and each follower's `matchIndex` against what is actually on
   * disk.
   */
  #checkProgress(state: RaftState, role: Leader): void {
    const held = (id: NodeId, index: number, whose: string): void => {
      // A server that has moved to a later term may have truncated the entry to match its new
      // leader.
      const hasNewerTerm = (this.#servers.get(id)?.disk.hardState.term ?? 0) > state.term;
      if (index < Math.max(1, state.log.base.index) || hasNewerTerm) return;
      const term = state.log.termAt(logIndex(index));
      assert(term !== null, `${whose} is in the leader's log`);
      const durable = this.#isDurableOn(id, { index: logIndex(index), term });
      assert(durable, `${whose} (${index}) is on the disk of n${id}`);
    };
    held(state.settings.me, state.durableIndex, "the durable entry of the leader");
    for (const id of this.#servers.keys()) {
      // Forget removed members, because their `matchIndex` starts over if they are added again.
      if (!role.followers.has(id)) this.#matches.delete(`${state.settings.me}/${state.term}/${id}`);
    }
    for (const [id, { matchIndex }] of role.followers) {
      held(id, matchIndex, "the matching entry of a follower");
      // Only a follower restart may reset `matchIndex`. A delayed or duplicated response must never
      // do so (P9).
      const name = `${state.settings.me}/${state.term}/${id}`;
      const isReset = matchIndex === 0 && this.#restarted.has(id);
      assert(
        matchIndex >= (this.#matches.get(name) ?? 0) || isReset,
        "matchIndex does not decrease in a term, unless the follower has restarted",
      );
      this.#matches.set(name, matchIndex);
    }
  }

  /**
   * Checks an outgoing message. A server may vote only once per term, even across restarts (§5.2).
   * Except for pre-votes, it may send a message only after the message's term is on disk.
   */
  onSend(message: Message, sender: Server): void {
    const { kind, from, term } = message;
    const durable = sender.disk.hardState.term;
    if (kind === "pre-vote-request" || kind === "pre-vote-response") return;
    assert(term <= durable, "the term of a sent message is on the disk");
    this.#durableTerms.set(from, durable);
    const voted = kind === "vote-response" && message.answer === "granted";
    if (kind !== "vote-request" && !voted) return;
    const choice = kind === "vote-request" ? from : message.to;
    const earlier = this.#votes.get(`${from}/${term}`);
    const same = earlier === undefined || earlier === choice;
    assert(same, `n${from} votes once in term ${term}, not for n${earlier} and n${choice}`);
    this.#votes.set(`${from}/${term}`, choice);
  }

  /**
   * Records the start of a read. The read must reflect every entry that was committed before this
   * point (dissertation 6.4).
   */
  onRead(readId: number): void {
    this.#readFloors.set(readId, this.committed.length);
  }

  onConfirmed(readId: number, index: number): void {
    const floor = this.#readFloors.get(readId);
    assert(floor !== undefined, "a confirmed read was requested");
    this.#readFloors.delete(readId);
    assert(
      index >= floor,
      `read ${readId} includes all entries that were committed before it began`,
    );
  }
}
