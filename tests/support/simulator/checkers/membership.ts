/**
 * Checks the configurations in the logs (I16; dissertation, chapter 4):
 *
 * - The newest configuration is in effect from the time it is appended, unless it is truncated.
 * - The quorums of consecutive configurations overlap.
 * - A leader starts one change at a time, and only after committing an entry of its own term.
 */
import { must } from "../../../../src/base/assert.ts";
import type { NodeId } from "../../../../src/base/ids.ts";
import type { RaftState } from "../../../../src/raft/state.ts";
import type { Configuration, Entry } from "../../../../src/raft/types.ts";
import type { Coverage } from "../coverage.ts";
import { Violation } from "./invariants.ts";

type ConfigurationEntry = Extract<Entry, { readonly kind: "configuration" }>;

export class MembershipChecker {
  readonly #coverage: Coverage;
  /** The configuration entries in each server's log. */
  readonly #logs = new Map<NodeId, ConfigurationEntry[]>();
  readonly #startedChanges = new Set<string>();
  #lastCommitted: ConfigurationEntry | null = null;

  constructor(coverage: Coverage) {
    this.#coverage = coverage;
  }

  /** Called when a server has a new log, because it restarted or a snapshot replaced its log. */
  onStarted(id: NodeId): void {
    this.#logs.set(id, []);
  }

  onEntryAdded(id: NodeId, state: RaftState, entry: Entry): void {
    if (entry.kind !== "configuration") return;
    const changes = this.#changesOf(id);
    const before = changes.at(-1);
    const problem =
      before === undefined ? null : configurationTransitionError(before.body, entry.body);
    if (problem !== null) throw new Violation("I16", `n${id}, entry ${entry.index}: ${problem}`);
    if (state.role.kind === "leader" && entry.term === state.term)
      this.#checkChangeStart(id, state, entry);
    changes.push(entry);
  }

  #checkChangeStart(id: NodeId, state: RaftState, entry: ConfigurationEntry): void {
    const before = this.#changesOf(id).at(-1);
    const name = `${entry.term}/${entry.index}`;
    if (!this.#startedChanges.has(name)) this.#coverage.add("changes-begun");
    this.#startedChanges.add(name);
    if (before !== undefined && before.index > state.commitIndex) {
      const what = `n${id} begins change ${entry.index}`;
      throw new Violation("I16", `${what}, and ${before.index} is not committed`);
    }
    if (state.log.termAt(state.commitIndex) !== state.term) {
      const what = `n${id} begins change ${entry.index} in term ${state.term}`;
      throw new Violation("I16", `${what}, of which it has committed nothing`);
    }
  }

  onTruncated(id: NodeId, kept: number): void {
    const changes = this.#changesOf(id);
    while ((changes.at(-1)?.index ?? 0) > kept) {
      changes.pop();
      this.#coverage.add("changes-rolled-back");
    }
  }

  /** Checks that the server uses the newest configuration in its log. */
  check(id: NodeId, { membership }: RaftState): void {
    const newest = this.#changesOf(id).at(-1);
    if (newest === undefined) return;
    if (membership.current === newest.body && membership.configurationIndex === newest.index)
      return;
    const what = `n${id} uses configuration ${membership.configurationIndex}`;
    throw new Violation("I16", `${what}, but its log has ${newest.index}`);
  }

  onElected(id: NodeId, { membership, commitIndex: commit }: RaftState): void {
    const isUnderWay =
      membership.configurationIndex > commit || membership.current.outgoing.length > 0;
    if (isUnderWay && this.#changesOf(id).length > 0) {
      this.#coverage.add("changes-and-elections");
    }
  }

  /**
   * Updates coverage for a committed configuration entry. `state` belongs to the first server that
   * committed it.
   */
  onCommitted(state: RaftState, entry: Entry): void {
    if (entry.kind !== "configuration") return;
    const { voters, outgoing } = entry.body;
    this.#coverage.add("changes-committed");
    const learners = this.#lastCommitted?.body.learners ?? [];
    this.#coverage.add("learners-promoted", voters.filter((id) => learners.includes(id)).length);
    this.#lastCommitted = entry;
    if (outgoing.length > 0) return;
    if (voters.length === 1) this.#coverage.add("voters-1");
    if (voters.length >= 6) this.#coverage.add("voters-many");
    const { me } = state.settings;
    // The first server to commit an entry is the leader, although it may have stepped down by now.
    if (!voters.includes(me)) this.#coverage.add("leaders-removed");
  }

  /**
   * Returns the configurations that may be in effect: the newest committed one, plus any newer ones
   * that the servers in `states` use.
   */
  possibleConfigurations(
    first: Configuration,
    states: readonly RaftState[],
  ): readonly Configuration[] {
    const { index, body } = this.#lastCommitted ?? { index: 0, body: first };
    const beyond = states.filter(({ membership }) => membership.configurationIndex > index);
    return [body, ...beyond.map(({ membership }) => membership.current)];
  }

  #changesOf(id: NodeId): ConfigurationEntry[] {
    return must(this.#logs.get(id), "the server has started");
  }
}

/** Returns the reason why `after` cannot follow `before`, or null if the transition is valid. */
export function configurationTransitionError(
  before: Configuration,
  after: Configuration,
): string | null {
  const groupsBefore = quorumGroups(before);
  const groupsAfter = quorumGroups(after);
  // Two majorities of the same group overlap, so one common group is enough.
  const shared = groupsBefore.some((one) => groupsAfter.some((other) => sameMembers(one, other)));
  if (!shared)
    return `${formatConfiguration(before)} and ${formatConfiguration(after)} have quorums that do not overlap`;
  if (
    groupsBefore.length === 2 &&
    groupsAfter.length === 2 &&
    !sameMembers(before.voters, after.voters)
  ) {
    return `${formatConfiguration(after)} starts a change while ${formatConfiguration(before)} is joint`;
  }
  return null;
}

const quorumGroups = ({ voters, outgoing }: Configuration): readonly (readonly NodeId[])[] =>
  outgoing.length === 0 ? [voters] : [voters, outgoing];

const sameMembers = (one: readonly NodeId[], other: readonly NodeId[]): boolean =>
  one.length === other.length && one.every((id, at) => id === other[at]);

const formatConfiguration = ({ voters, outgoing }: Configuration): string =>
  outgoing.length === 0 ? `{${voters.join(" ")}}` : `{${voters.join(" ")} & ${outgoing.join(" ")}}`;
