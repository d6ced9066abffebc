/**
 * The configuration in force: the latest one in the log, whether it is committed or not, from the moment it is appended
 * (dissertation 4.1). If its entry is truncated, the previous configuration is in force again.
 */
import { assert, must } from "../base/assert.ts";
import type { LogIndex, NodeId } from "../base/ids.ts";
import type { Configuration, Entry } from "./types.ts";

export const membershipLimits = {
  /** Voters, outgoing voters and learners together. */
  membersMax: 62,
  /**
   * Former members whose incarnations are stored, so that no other server gets their ids. The configuration must fit
   * into the header of a segment. Beyond this number, the lowest ids are dropped.
   */
  formerMembersMax: 1000,
} as const;

type ConfigurationAt = { readonly index: LogIndex; readonly configuration: Configuration };

/** Returns the rule that a configuration violates, or null. */
export function configurationProblem(configuration: Configuration): string | null {
  const { voters, outgoing, learners } = configuration;
  for (const group of [voters, outgoing, learners]) {
    for (let at = 1; at < group.length; at++) {
      if (group[at - 1]! >= group[at]!) return "each member list is sorted and has no duplicates";
    }
  }
  if (voters.length === 0) return "a configuration has at least one voter";
  if (voters.length + outgoing.length + learners.length > membershipLimits.membersMax) {
    return `a configuration has at most ${membershipLimits.membersMax} members`;
  }
  if (learners.some((id) => voters.includes(id))) return "a learner is not a voter";
  const members = new Set([...voters, ...outgoing, ...learners]);
  let before = 0;
  for (const { id, address } of configuration.memberInfo ?? []) {
    if (id <= before) return "memberInfo is sorted and has no duplicates";
    if (address !== null && !members.has(id)) return "only members have an address";
    before = id;
  }
  return null;
}

/** Initial configuration of a server that joins an existing cluster. It waits for a message from the leader. */
export const emptyConfiguration: Configuration = { voters: [], outgoing: [], learners: [] };

export class Membership {
  /** All configurations that can still come into force or be requested, oldest first. */
  readonly #history: ConfigurationAt[];
  /** Number of configurations that were removed because their entries were truncated. */
  rollbackCount = 0;

  constructor(base: ConfigurationAt, log: readonly Entry[]) {
    const problem = configurationProblem(base.configuration);
    const isJoining = memberIds(base.configuration).length === 0;
    assert(isJoining || problem === null, "the initial configuration is valid");
    this.#history = [base];
    for (const entry of log) this.onAppended(entry);
  }

  get current(): Configuration {
    return this.#history[this.#history.length - 1]!.configuration;
  }

  get configurationIndex(): LogIndex {
    return this.#history[this.#history.length - 1]!.index;
  }

  /** The configuration that would be in force if the current one were truncated; null if there is none. */
  get previous(): Configuration | null {
    return this.#history[this.#history.length - 2]?.configuration ?? null;
  }

  onAppended(entry: Entry): void {
    if (entry.kind !== "configuration") return;
    assert(configurationProblem(entry.body) === null, "a configuration in the log is valid");
    this.#history.push({ index: entry.index, configuration: entry.body });
  }

  /** Returns the configuration that was in force at `index`, which must not be compacted. */
  configurationAt(index: LogIndex): Configuration {
    const latest = this.#history.findLast((item) => item.index <= index) ?? this.#history[0];
    return must(latest, "the history is not empty").configuration;
  }

  onCompacted(to: LogIndex): void {
    while (this.#history[1] !== undefined && this.#history[1].index <= to) this.#history.shift();
  }

  /** The log was discarded and restarts after `base.index`. */
  onReset(base: ConfigurationAt): void {
    assert(
      configurationProblem(base.configuration) === null,
      "the configuration of a snapshot is valid",
    );
    this.#history.length = 0;
    this.#history.push(base);
  }

  /** The entries from `from` on were truncated. */
  onTruncated(from: LogIndex): void {
    while (this.#history.length > 1 && this.configurationIndex >= from) {
      this.#history.pop();
      this.rollbackCount += 1;
    }
  }
}

/** Whether `id` votes in this configuration; in a joint one, in either group. */
export const isVoter = (configuration: Configuration, id: NodeId): boolean =>
  configuration.voters.includes(id) || configuration.outgoing.includes(id);

export const isJoint = (configuration: Configuration): boolean => configuration.outgoing.length > 0;

/** Returns all voters and learners, sorted. */
export function memberIds(configuration: Configuration): readonly NodeId[] {
  const all = new Set([
    ...configuration.voters,
    ...configuration.outgoing,
    ...configuration.learners,
  ]);
  return [...all].sort((a, b) => a - b);
}
