/**
 * Compares the store's real time clock with the true time at which the leader appended each entry
 * (I31).
 *
 * Every TTL, delay and window is the difference between two readings of that clock. If the clock's
 * error never increases, nothing expires early. If the error decreases only slightly, nothing
 * expires much too late.
 */
import { indexBefore, millis } from "../../../../src/base/ids.ts";
import { smallCorrectionsLevel } from "../../../../src/machine/feature-level.ts";
import type { StoreCommand } from "../../../../src/operations/command.ts";
import { isPlainPut } from "../../../../src/operations/plain-put.ts";
import type { Entry } from "../../../../src/raft/types.ts";
import type { SimServer } from "../../../../src/simulator/server.ts";
import {
  realTime,
  setClock,
  timeOfDay,
  unsetClock,
  useClock,
} from "../../../../src/store/time/clock.ts";
import { hasClockFaults } from "../plan.ts";
import type { World } from "../world.ts";
import { Violation } from "./invariants.ts";

/**
 * The allowed error. It covers the drift that the leader ignores and the skew between correct
 * clocks.
 */
const toleranceMs = 250;
/**
 * The allowed error in runs with clock faults. Cluster time follows the monotonic clocks, which in
 * these runs can go at up to twice the normal speed or jump by seconds.
 */
const faultyToleranceMs = 30 * 60_000;

export class RealTimeChecker {
  readonly #world: World;
  /** The true time at which each entry was appended, keyed by term and index. */
  readonly #appendedAt = new Map<string, number>();
  /** The keys in `#appendedAt` that a sole voter has appended, by server and term. */
  readonly #appendedAlone = new Map<SimServer["id"], Map<number, string[]>>();
  #clock = unsetClock;
  /** The most downtime that may have gone uncounted because the leader did not know the time. */
  #doubtMs = 0;
  /** The lowest and highest clock error seen at any request that could have started a duration. */
  #errors = { min: Number.POSITIVE_INFINITY, max: Number.NEGATIVE_INFINITY };
  /**
   * True if the cluster has ever had a single voter, which trusts its own clock even if it is
   * wrong.
   */
  #isTrusting: boolean;

  constructor(world: World) {
    this.#world = world;
    this.#isTrusting = world.plan.servers === 1;
    for (const server of world.servers)
      server.hooks.push({ afterStep: () => this.#noteAppended(server) });
  }

  /**
   * Records the true time for each new entry in the server's log. This applies to every role,
   * because a leader can append an entry and step down in the same turn.
   */
  #noteAppended({ id: server, replica }: SimServer): void {
    // A wiped server may have a log of its own.
    if (replica === null || this.#world.downReasons.get(server) === "wiped") return;
    const { log, role, membership, term } = replica.state;
    const leadsAlone = role.kind === "leader" && membership.current.voters.length === 1;
    this.#isTrusting ||= leadsAlone;
    const ownTerms = this.#appendedAlone.get(server) ?? new Map<number, string[]>();
    this.#appendedAlone.set(server, ownTerms);
    // A sole voter leads before its term is durable. After a power cut, it can therefore use the
    // same term and indexes for new entries.
    for (const [ownTerm, ids] of ownTerms) {
      if (ownTerm <= term) continue;
      for (const id of ids) this.#appendedAt.delete(id);
      ownTerms.delete(ownTerm);
    }
    if (leadsAlone && !ownTerms.has(term)) ownTerms.set(term, []);
    for (let index = log.lastIndex; index > log.base.index; index = indexBefore(index)) {
      const id = `${log.termAt(index)} ${index}`;
      if (this.#appendedAt.has(id)) break;
      this.#appendedAt.set(id, this.#world.now);
      if (leadsAlone) ownTerms.get(term)?.push(id);
    }
  }

  onCommitted({ term, index, time }: Entry, command: StoreCommand, level: number): void {
    const { plan, now, cluster, coverage } = this.#world;
    const isRequest = command.kind === "request" && !isPlainPut(command);
    if (command.kind === "time") {
      const fixed = setClock(this.#clock, millis(time), command, smallCorrectionsLevel);
      this.#clock = setClock(this.#clock, millis(time), command, level);
      // The rules of the earlier levels are frozen, and count a small correction as elapsed time.
      this.#errors.min += this.#clock.realOffset - fixed.realOffset;
      this.#doubtMs += command.doubtMs;
      coverage.add(command.doubtMs > 0 ? "times-in-doubt" : "times-stamped");
    } else if (isRequest) this.#clock = useClock(this.#clock);
    const hasWrongClock = plan.faultRates["wrong-time"] > 0;
    if (!this.#clock.isSet || (this.#isTrusting && hasWrongClock)) return;
    const trueMs = cluster.clock.epochMs + (this.#appendedAt.get(`${term} ${index}`) ?? now);
    const error = realTime(this.#clock, time) - trueMs;
    const allowedMs = hasClockFaults(plan) ? faultyToleranceMs : toleranceMs;
    const fail = (what: string, ms: number): never => {
      throw new Violation("I31", `at entry ${index}, ${what} ${Math.round(ms)} ms`);
    };
    const aheadMs = timeOfDay(this.#clock, time) - trueMs;
    if (aheadMs > allowedMs) fail("the time of day is ahead by", aheadMs);
    const { min, max } = this.#errors;
    if (error - min > allowedMs) fail("a duration ends early by", error - min);
    if (!isRequest) return;
    if (max - error > allowedMs + Math.min(now, this.#doubtMs))
      fail("a duration ends late by", max - error);
    this.#errors = { min: Math.min(min, error), max: Math.max(max, error) };
  }
}
