/**
 * Checks the safety properties of all servers after every step, including across restarts. For a
 * leader, it also checks the leader's assumptions about its followers and its own disk. Only
 * changes are examined, so the cost does not depend on the length of the log.
 *
 * Comparing terms instead of entries is enough, because log-matching.ts verifies that two logs with
 * the same term at an index are identical up to that index.
 */

import { must } from "../../../../src/base/assert.ts";
import {
  type LogIndex,
  logIndex,
  type NodeId,
  noTerm,
  type Term,
} from "../../../../src/base/ids.ts";
import { majority } from "../../../../src/raft/quorum.ts";
import type { Leader, RaftState } from "../../../../src/raft/state.ts";
import type { Configuration, EntryId } from "../../../../src/raft/types.ts";
import type { Replica } from "../../../../src/replica/replica.ts";
import type { SimCluster } from "../../../../src/simulator/cluster.ts";
import type { SimServer } from "../../../../src/simulator/server.ts";
import type { Coverage } from "../coverage.ts";
import type { SimulationPlan } from "../plan.ts";
import { isWithinWindow } from "./append-window.ts";
import type { CommittedLog, MachineModel } from "./committed-log.ts";
import type { DurableState } from "./durable-state.ts";
import { Violation } from "./invariants.ts";
import { LevelChecker } from "./levels.ts";
import { LogMatchingChecker } from "./log-matching.ts";
import { MembershipChecker } from "./membership.ts";
import { SnapshotChecker } from "./snapshots.ts";
import { TermList } from "./term-list.ts";

type ObservedServer = {
  readonly id: NodeId;
  readonly state: RaftState;
  term: Term;
  votedFor: NodeId | null;
  role: RaftState["role"]["kind"];
  commitIndex: number;
  applied: number;
  truncations: number;
  /** The term of each log entry, and of the compaction point. */
  readonly terms: TermList;
  base: number;
  /** The effective configuration after the last step. */
  configuration: Configuration;
  /** Each follower's `matchIndex` at the last check. Used only while the server is the leader. */
  readonly matchIndexes: Map<NodeId, number>;
};

export class SafetyChecker implements CommittedLog {
  readonly entries: LogMatchingChecker;
  readonly model: MachineModel;
  readonly members: MembershipChecker;
  readonly snapshots: SnapshotChecker;
  readonly levels: LevelChecker;
  /** Each candidate's last log entry, keyed by term and node ID. */
  readonly #candidates = new Map<Term, Map<NodeId, EntryId>>();
  /**
   * Servers that lost the tail of their log to an injected fault, and are exempt from some checks.
   */
  readonly exempt = new Set<NodeId>();
  /** Servers that have started more than once. */
  readonly #restarted = new Set<NodeId>();
  /**
   * Restarted servers whose `matchIndex` has not yet been lowered by a leader since the restart.
   */
  readonly #restartedSinceReset = new Set<NodeId>();
  #figure8At = "";
  readonly #coverage: Coverage;
  readonly #durableStates: ReadonlyMap<NodeId, DurableState>;
  readonly #leaderOf = new Map<Term, NodeId>();
  readonly #observed = new Map<NodeId, ObservedServer>();
  /**
   * The term of each entry committed since the start of the run. `#committedIn` holds the term in
   * which each of these entries was committed.
   */
  readonly #committedTerms: TermList;
  readonly #committedIn: TermList;
  readonly #hashes = new Map<number, number>();
  /**
   * Servers whose store hash was corrupted by the fault injector and that have not restarted since.
   */
  readonly corruptedStores = new Set<NodeId>();

  constructor(parts: {
    plan: SimulationPlan;
    cluster: SimCluster;
    coverage: Coverage;
    durableStates: ReadonlyMap<NodeId, DurableState>;
    model: MachineModel;
  }) {
    const { plan, cluster, coverage, durableStates } = parts;
    const { index, term } = plan.start;
    this.#committedTerms = new TermList(index, term);
    this.#committedIn = new TermList(index, term);
    this.#durableStates = durableStates;
    this.#coverage = coverage;
    this.members = new MembershipChecker(coverage);
    this.snapshots = new SnapshotChecker(this, cluster.server(1).definition.restore, coverage);
    this.levels = new LevelChecker(coverage);
    this.model = parts.model;
    this.entries = new LogMatchingChecker(plan, cluster.clock.now);
  }

  get commitIndex(): number {
    return this.#committedTerms.lastIndex;
  }

  termAt(index: number): Term | null {
    return index === 0 ? noTerm : (this.#committedTerms.at(index) ?? null);
  }

  /** Returns the last observed state of a server, or null if it never ran. */
  stateOf(id: NodeId): RaftState | null {
    return this.#observed.get(id)?.state ?? null;
  }

  /**
   * Forgets that a server was the leader of any term later than `durable`. A single voter elects
   * itself without sending a message. If it loses power before its term is durable, that term can
   * be reused, even by another server.
   */
  forgetUnrecordedTerms(id: NodeId, durable: Term): void {
    const terms = [...this.#leaderOf].filter(([term, leader]) => leader === id && term > durable);
    for (const [term] of terms) this.#leaderOf.delete(term);
    if (terms.length > 0) this.entries.forgetTerms(new Set(terms.map(([term]) => term)));
  }

  onCandidate(id: NodeId, term: Term, lastEntry: EntryId): void {
    const candidates = this.#candidates.get(term) ?? new Map<NodeId, EntryId>();
    this.#candidates.set(term, candidates.set(id, lastEntry));
  }

  countSplitVotes(): number {
    const hasSplit = ([term, { size }]: [Term, Map<NodeId, EntryId>]) =>
      size > 1 && !this.#leaderOf.has(term);
    return [...this.#candidates].filter(hasSplit).length;
  }

  /** Checks the entire state of a server that has just started. */
  onStarted(id: NodeId, { state, applied }: Replica): void {
    this.corruptedStores.delete(id);
    if (this.#observed.has(id)) {
      this.#restarted.add(id);
      this.#restartedSinceReset.add(id);
    }
    const { base } = state.log;
    const observed: ObservedServer = {
      id,
      state,
      term: state.term,
      votedFor: state.votedFor,
      role: state.role.kind,
      commitIndex: 0,
      applied,
      truncations: state.log.truncationCount,
      terms: new TermList(base.index, base.index === 0 ? noTerm : base.term),
      base: base.index,
      configuration: state.membership.current,
      matchIndexes: new Map(),
    };
    if (applied < base.index) {
      throw new Violation(
        "I10",
        `n${id} starts with applied index ${applied}, before its log begins`,
      );
    }
    this.#observed.set(id, observed);
    this.members.onStarted(id);
    this.#checkLog(observed);
    this.#checkCommit(observed);
  }

  afterStep(server: SimServer): void {
    const { replica, id } = server;
    if (replica === null) return;
    const observed = must(this.#observed.get(id), "a server that steps was started");
    const { state } = replica;
    this.#checkVote(observed);
    const checked = Math.max(state.log.base.index, observed.terms.lastIndex);
    for (let at = checked + 1; at <= state.log.lastIndex; at++)
      this.levels.onEntryAdded(server, state.log.entryAt(logIndex(at)));
    this.#checkLog(observed);
    this.#checkRole(observed);
    this.#checkCommit(observed);
    this.#checkApplied(observed, replica.applied);
    this.#checkHash(id, replica);
    if (state.role.kind === "leader") this.#checkLeader(observed, state.role);
    observed.term = state.term;
    observed.votedFor = state.votedFor;
    observed.role = state.role.kind;
    observed.configuration = state.membership.current;
  }

  #checkLog(observed: ObservedServer): void {
    const { id, state, terms } = observed;
    const { log } = state;
    if (log.truncationCount !== observed.truncations) this.#onTruncated(observed);
    if (log.base.index !== observed.base) this.#onCompacted(observed);
    if (terms.lastIndex === log.lastIndex) return;
    for (let at = terms.lastIndex + 1; at <= log.lastIndex; at++) {
      const entry = log.entryAt(logIndex(at));
      this.entries.checkEntry(entry, this.#previousOf(log, at), { node: id, isDisk: false });
      terms.push(entry.term);
      this.members.onEntryAdded(id, state, entry);
    }
    this.members.check(id, state);
    if (log.lastTerm > state.term) {
      throw new Violation("I15", `n${id} of term ${state.term} has an entry of ${log.lastTerm}`);
    }
  }

  #previousOf(log: RaftState["log"], at: number): { term: Term; time: number } | null {
    if (at > log.base.index + 1) return log.entryAt(logIndex(at - 1));
    return at === 1 ? null : { term: log.base.term, time: 0 };
  }

  /**
   * Checks a log compaction. The removed entries must be durable, either in a snapshot or in the
   * journal (see `DurableState.checkRemoval`).
   */
  #onCompacted(observed: ObservedServer): void {
    const { id, state } = observed;
    const { base } = state.log;
    if (base.index < observed.base)
      throw new Violation("I10", `the log of n${id} starts at an earlier index again`);
    observed.base = base.index;
    if (this.#committedTerms.at(base.index) !== base.term) {
      throw new Violation(
        "I8",
        `n${id} replaces its log by a snapshot up to uncommitted entry ${base.index} of term ${base.term}`,
      );
    }
    if (observed.terms.at(base.index) === base.term) {
      const durableState = this.#durableStates.get(id);
      if (durableState !== undefined && durableState.termAt(base.index) !== base.term) {
        throw new Violation("I14", `n${id} compacts entry ${base.index}, which is not on its disk`);
      }
      return;
    }
    // A snapshot from the leader has replaced the whole log. Its journal record is not durable yet.
    observed.terms.restart(base.index, base.term);
    this.members.onStarted(id);
  }

  #onTruncated(observed: ObservedServer): void {
    const { id, state, terms } = observed;
    const { log, term } = state;
    if (observed.role === "leader" && observed.term === term) {
      throw new Violation("I2", `n${id}, leader of term ${term}, truncated its log`);
    }
    const first = log.base.index;
    let kept = Math.max(first, Math.min(terms.lastIndex, log.lastIndex));
    while (kept > first && terms.at(kept) !== log.termAt(logIndex(kept))) kept -= 1;
    for (let at = kept + 1; at <= terms.lastIndex; at++) {
      // An old leader's append can arrive late, so a server may truncate a committed entry if it
      // has not yet seen the term in which the entry was committed.
      const isKnown = observed.term >= (this.#committedIn.at(at) ?? 0);
      if (at <= this.commitIndex && terms.at(at) === this.#committedTerms.at(at) && isKnown) {
        throw new Violation("I8", `n${id} truncated entry ${at}, which is committed`);
      }
    }
    terms.truncate(kept);
    this.members.onTruncated(id, kept);
    observed.truncations = log.truncationCount;
    this.#coverage.add("truncations");
  }

  /** Checks that servers that have applied the same entries have the same store hash. */
  #checkHash(id: NodeId, { applied, machine, applier }: Replica): void {
    if (!applier.isSettled) return;
    if (this.corruptedStores.has(id)) return;
    const known = this.#hashes.get(applied);
    if (known === undefined) this.#hashes.set(applied, machine.hash);
    else if (known !== machine.hash) {
      throw new Violation(
        "I5",
        `n${id} has another store hash than other servers at entry ${applied}`,
      );
    }
  }

  #checkVote(observed: ObservedServer): void {
    const { id, state } = observed;
    if (state.term < observed.term) {
      throw new Violation("I9", `n${id} went back from term ${observed.term} to ${state.term}`);
    }
    const { votedFor } = state;
    if (votedFor === null || votedFor === id) return;
    // If the cluster has no secret, a request with a corrupted sender ID can be granted a vote. The
    // vote has no effect, because no server has that ID.
    if (!this.#durableStates.has(votedFor)) return;
    if (state.term === observed.term && votedFor === observed.votedFor) return;
    const candidateLast = this.#candidates.get(state.term)?.get(votedFor);
    if (candidateLast === undefined) {
      throw new Violation("I13", `n${id} votes for n${votedFor}, which is not a candidate`);
    }
    // We compare with the log before the step, which is no longer than the log at the time of the
    // vote.
    const index = observed.terms.lastIndex;
    const term = observed.terms.at(index) ?? 0;
    if (candidateLast.term < term || (candidateLast.term === term && candidateLast.index < index)) {
      const what = `n${id}, whose log ends at ${index} of term ${term}, votes for n${votedFor}`;
      throw new Violation(
        "I13",
        `${what}, whose log ends at ${candidateLast.index} of term ${candidateLast.term}`,
      );
    }
  }

  #checkRole(observed: ObservedServer): void {
    const { id, state } = observed;
    if (state.role.kind !== "leader") return;
    if (observed.role === "leader" && observed.term === state.term) return;
    const other = this.#leaderOf.get(state.term);
    if (other !== undefined && other !== id) {
      throw new Violation("I1", `n${other} and n${id} lead term ${state.term}`);
    }
    this.#leaderOf.set(state.term, id);
    this.#coverage.add("elections");
    this.members.onElected(id, state);
    // A new leader starts without any confirmed match indexes.
    observed.matchIndexes.clear();
    let last = this.commitIndex;
    while (last > 0 && must(this.#committedIn.at(last), "in the log") >= state.term) last -= 1;
    const isForgotten = last < state.log.base.index;
    if (!isForgotten && state.log.termAt(logIndex(last)) !== this.#committedTerms.at(last)) {
      throw new Violation(
        "I4",
        `n${id}, leader of term ${state.term}, does not have committed entry ${last}`,
      );
    }
  }

  #checkCommit(observed: ObservedServer): void {
    const { id, state } = observed;
    if (state.commitIndex < observed.commitIndex) {
      throw new Violation(
        "I10",
        `n${id} goes back from commit ${observed.commitIndex} to ${state.commitIndex}`,
      );
    }
    if (state.commitIndex === observed.commitIndex) return;
    const known = Math.min(state.commitIndex, this.commitIndex);
    if (observed.terms.at(known) !== this.#committedTerms.at(known)) {
      throw new Violation("I5", `n${id} commits a different entry ${known}`);
    }
    if (state.commitIndex > this.commitIndex) this.#commit(observed);
    observed.commitIndex = state.commitIndex;
  }

  /**
   * Checks and records entries that are committed for the first time. The committing server must be
   * the leader, and the entries must be on a majority of the disks.
   */
  #commit(observed: ObservedServer): void {
    const { id, state } = observed;
    const { commitIndex: commit } = state;
    if (state.role.kind !== "leader" && observed.role === "follower") {
      throw new Violation("I6", `n${id} commits entry ${commit} first, but is not the leader`);
    }
    const inTerm = state.role.kind === "leader" ? state.term : observed.term;
    if (observed.terms.at(commit) !== inTerm) {
      const what = `n${id} commits entry ${commit} of term ${observed.terms.at(commit)}`;
      throw new Violation("I7", `${what} in term ${inTerm}`);
    }
    // The leader may have started a membership change after the commit, in the same step.
    const short = this.#quorumShortfall(state.membership.current, commit, inTerm);
    if (short !== null && this.#quorumShortfall(observed.configuration, commit, inTerm) !== null) {
      throw new Violation("I6", `n${id} commits entry ${commit} of term ${inTerm}, ${short}`);
    }
    for (let at = this.commitIndex + 1; at <= commit; at++)
      this.#recordCommitted(state, logIndex(at), inTerm);
  }

  #quorumShortfall(members: Configuration, index: number, term: Term): string | null {
    for (const group of [members.voters, members.outgoing]) {
      const holders = this.countHolders(group, index, term);
      if (group.length === 0 || holders >= majority(group.length)) continue;
      return `which is on ${holders} of ${group.length} disks`;
    }
    return null;
  }

  #recordCommitted(state: RaftState, index: LogIndex, inTerm: Term): void {
    const entry = state.log.entryAt(index);
    this.#committedTerms.push(entry.term);
    this.#committedIn.push(inTerm);
    this.#coverage.add("commits");
    this.members.onCommitted(state, entry);
    this.levels.onCommitted(state, entry);
    this.model.onCommitted(entry);
  }

  #checkApplied(observed: ObservedServer, applied: number): void {
    const { id, state } = observed;
    if (applied < observed.applied) {
      throw new Violation("I10", `n${id} goes back from applied ${observed.applied} to ${applied}`);
    }
    if (applied > state.commitIndex) {
      throw new Violation(
        "I5",
        `n${id} applied entry ${applied}, but its commit index is ${state.commitIndex}`,
      );
    }
    observed.applied = applied;
  }

  /**
   * Checks that a leader counts only durable entries as durable (I14), and that its in-flight
   * appends stay within their limits (I24).
   */
  #checkLeader(observed: ObservedServer, role: Leader): void {
    const { id, state, matchIndexes } = observed;
    const own = this.#durableStates.get(id);
    if (
      own !== undefined &&
      own.termAt(state.durableIndex) !== this.#termIn(observed, state.durableIndex)
    ) {
      throw new Violation("I14", `n${id} counts entry ${state.durableIndex} as on its disk`);
    }
    // If a removed server is added again, it starts without a match index.
    for (const follower of matchIndexes.keys()) {
      if (!role.followers.has(follower)) matchIndexes.delete(follower);
    }
    for (const [follower, progress] of role.followers) {
      const { matchIndex, inflight } = progress;
      this.#checkMatch(observed, follower, matchIndex);
      // The flow control window may have been larger when an earlier append was sent, so we check
      // against the maximum.
      const inflightBytesMax = 8 << 20;
      if (!isWithinWindow(progress, inflightBytesMax)) {
        const what = `n${id} has ${inflight.length} appends under way to n${follower}`;
        throw new Violation("I24", what);
      }
    }
    if (state.commitIndex < role.firstIndexOfTerm)
      this.#lookForFigure8(id, state, role.firstIndexOfTerm);
  }

  /** Counts the servers in `group` that have the given entry on disk. */
  countHolders(group: readonly NodeId[], index: number, term: Term): number {
    return group.filter((id) => this.#durableStates.get(id)?.termAt(index) === term).length;
  }

  /** Returns the term of an entry, even if the entry has been compacted. */
  #termIn({ terms, base }: ObservedServer, index: number): Term | null {
    return terms.at(index) ?? (index < base ? this.termAt(index) : null);
  }

  #checkMatch(observed: ObservedServer, follower: NodeId, match: number): void {
    const { id, matchIndexes } = observed;
    const before = matchIndexes.get(follower) ?? 0;
    if (match === before) return;
    matchIndexes.set(follower, match);
    if (this.exempt.has(follower)) return;
    // After a follower restarts, the leader resets its match index and compares the logs again. An
    // acknowledgement may arrive in the same turn, so the new index is not always 0.
    if (match < before) {
      const isFirstReset = this.#restartedSinceReset.delete(follower);
      if (!isFirstReset && !(match === 0 && this.#restarted.has(follower)))
        throw new Violation("I14", `n${id} forgets what n${follower} has: ${before}, now ${match}`);
    }
    const durableState = this.#durableStates.get(follower);
    // A follower that has seen a later term may have truncated the entry.
    if (durableState === undefined || durableState.hardState.term > observed.state.term) return;
    if (durableState.termAt(match) !== this.#termIn(observed, match)) {
      throw new Violation("I14", `n${id} counts entry ${match} as on the disk of n${follower}`);
    }
  }

  /**
   * Records coverage of the situation in figure 8 of the Raft paper: under a newer leader, an entry
   * from an old term is on a majority of the disks but is not committed.
   */
  #lookForFigure8(id: NodeId, state: RaftState, firstIndexOfTerm: LogIndex): void {
    const last = firstIndexOfTerm - 1;
    const name = `${id}/${state.term}`;
    if (last <= this.commitIndex || this.#figure8At === name) return;
    const { voters } = state.membership.current;
    const term = state.log.termAt(logIndex(last)) ?? noTerm;
    if (this.countHolders(voters, last, term) < majority(voters.length)) return;
    this.#figure8At = name;
    this.#coverage.add("figure-8");
  }
}
