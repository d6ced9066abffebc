/**
 * Checks the log matching property (§5.3). Every entry that has ever been in a log is recorded by
 * index and term, along with the term of the previous entry. If each (index, term) pair identifies
 * one entry and one predecessor, then two logs that share a pair also share all earlier entries.
 * Other checks can therefore compare terms instead of whole logs.
 *
 * Also checks that cluster time does not advance faster than the fastest server clock, so that no
 * lease expires early (I26). A clock jump may add at most two heartbeat intervals. Pauses,
 * elections and time without a leader may add nothing.
 */
import { assert, must } from "../../../../src/base/assert.ts";
import { type Millis, millis, type NodeId, noTerm, type Term } from "../../../../src/base/ids.ts";
import type { Entry } from "../../../../src/raft/types.ts";
import type { LogStart } from "../../../../src/simulator/cluster.ts";
import type { SimulationPlan } from "../plan.ts";
import { Violation } from "./invariants.ts";
import { valuesEqual } from "./store-model.ts";

/** The time at which an entry was first seen in a log, and the number of clock jumps by then. */
type Observation = { readonly at: Millis; readonly jumps: number };

type KnownEntry = {
  readonly entry: Entry;
  readonly before: Term;
  /** Null if the entry was first seen on a disk, in which case its creation time is unknown. */
  readonly observation: Observation | null;
};

/**
 * An upper bound on the number of terms in a run. It lets an index and a term, both relative to the
 * start of the run, be packed into one safe integer.
 */
const termsMax = 2 ** 20;

/**
 * The tolerance for rounding. Entry times are truncated to milliseconds, and alarms are rounded up.
 */
const slackMs = 2;

const beforeRun: Observation = { at: millis(0), jumps: 0 };

export class LogMatchingChecker {
  readonly #known = new Map<number, KnownEntry>();
  readonly #start: LogStart;
  readonly #now: () => Millis;
  readonly #heartbeatMs: number;
  #maxClockRate = 1;
  #clockJumps = 0;

  constructor({ start, timing }: SimulationPlan, now: () => Millis) {
    this.#start = start;
    this.#now = now;
    this.#heartbeatMs = timing.heartbeatMs;
    if (start.index === 0) return;
    const entry: Entry = { ...start, kind: "noop", body: null };
    this.#known.set(0, { entry, before: start.term, observation: beforeRun });
  }

  #keyOf(index: number, term: number): number {
    return (index - this.#start.index) * termsMax + (term - this.#start.term);
  }

  at(index: number, term: Term): Entry {
    return must(this.#known.get(this.#keyOf(index, term)), "the entry was in some log").entry;
  }

  /**
   * Records an entry and checks it against the entries seen so far. `before` describes the previous
   * entry, and is null for the first entry.
   */
  checkEntry(
    entry: Entry,
    before: { readonly term: Term; readonly time: number } | null,
    source: { readonly node: NodeId; readonly isDisk: boolean },
  ): void {
    const where = source.isDisk ? `on the disk of n${source.node}` : `n${source.node}`;
    const { index, term } = entry;
    const beforeTerm = before?.term ?? noTerm;
    if (beforeTerm > term) {
      throw new Violation(
        "I15",
        `${where}: entry ${index} of term ${term} follows term ${beforeTerm}`,
      );
    }
    if (before !== null && before.time > entry.time) {
      throw new Violation("I15", `${where}: cluster time decreases at entry ${index}`);
    }
    assert(term - this.#start.term < termsMax, "a run has fewer terms");
    const name = this.#keyOf(index, term);
    const known = this.#known.get(name);
    if (known !== undefined) return this.#compare(known, { entry, before: beforeTerm }, where);
    const observation = { at: this.#now(), jumps: this.#clockJumps };
    this.#known.set(name, {
      // A server frees a command's body when it compacts its log.
      entry: entry.kind === "command" ? { ...entry, body: entry.body.slice() } : entry,
      before: beforeTerm,
      observation: source.isDisk ? null : observation,
    });
    const previous = this.#known.get(this.#keyOf(index - 1, beforeTerm));
    if (previous === undefined || previous.observation === null) return;
    const passedMs = (observation.at - previous.observation.at) * this.#maxClockRate;
    const jumps = observation.jumps - previous.observation.jumps;
    const mostMs = passedMs + jumps * 2 * this.#heartbeatMs;
    const countedMs = entry.time - previous.entry.time;
    if (countedMs <= mostMs + slackMs) return;
    const what = `${where}: cluster time moves ${countedMs} ms between two entries`;
    throw new Violation("I26", `${what}, and at most ${Math.ceil(mostMs)} ms have passed`);
  }

  onClockRate(rate: number): void {
    this.#maxClockRate = Math.max(this.#maxClockRate, rate);
  }

  onClockJump(): void {
    this.#clockJumps += 1;
  }

  /** Forgets the entries of terms that were lost in a power failure. */
  forgetTerms(terms: ReadonlySet<Term>): void {
    for (const [name, { entry }] of this.#known)
      if (terms.has(entry.term)) this.#known.delete(name);
  }

  #compare(known: KnownEntry, other: Omit<KnownEntry, "observation">, where: string): void {
    const { index, term } = other.entry;
    if (known.before !== other.before) {
      const what = `${where}: entry ${index} of term ${term} follows term ${other.before}`;
      throw new Violation("I3", `${what}, and term ${known.before} elsewhere`);
    }
    if (!entriesEqual(known.entry, other.entry)) {
      throw new Violation("I3", `${where}: entry ${index} of term ${term} differs between logs`);
    }
  }
}

/**
 * Returns true if two entries have the same time and content. The caller must compare their index
 * and term.
 */
export const entriesEqual = (a: Entry, b: Entry): boolean =>
  a === b || (a.kind === b.kind && a.time === b.time && valuesEqual(a.body, b.body));
