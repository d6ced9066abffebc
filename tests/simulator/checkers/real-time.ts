/**
 * Compares the real time of the store with the true time at which the leader has appended each
 * entry (I31). Every TTL, delay and window is a difference of two real times. So if the error never
 * grows, nothing ends early, and if it falls little, nothing ends much too late.
 */
import { indexBefore, millis } from "../../../src/base/ids.ts";
import type { Entry } from "../../../src/raft/types.ts";
import type { SimServer } from "../../../src/simulator/server.ts";
import type { StoreCommand } from "../../../src/store/operations/command.ts";
import { isPlainPut } from "../../../src/store/operations/plain-put.ts";
import {
  realTime,
  setClock,
  timeOfDay,
  unsetClock,
  useClock,
} from "../../../src/store/time/clock.ts";
import { hasClockFaults } from "../plan.ts";
import type { World } from "../world.ts";
import { Violation } from "./invariants.ts";

/** The drift that the leader ignores, and the skew of the clocks that are right. */
const toleranceMs = 250;
/**
 * Cluster time follows monotonic clocks, which then run at up to twice the speed, or jump by
 * seconds.
 */
const faultyToleranceMs = 30 * 60_000;

export class RealTimeChecker {
  readonly #world: World;
  /** By term and index: the true time of the step that has appended the entry. */
  readonly #appendedAt = new Map<string, number>();
  #clock = unsetClock;
  /** Up to this much downtime may not have counted, because the leader did not know the time. */
  #doubtMs = 0;
  /** The lowest and highest error at a request that can have begun a duration. */
  #errors = { min: Number.POSITIVE_INFINITY, max: Number.NEGATIVE_INFINITY };
  /** A single voter trusts its machine, also if its clock is wrong. */
  #isTrusting: boolean;

  constructor(world: World) {
    this.#world = world;
    this.#isTrusting = world.plan.servers === 1;
    for (const server of world.servers)
      server.hooks.push({ afterStep: () => this.#noteAppended(server) });
  }

  /** Whatever the role is: a leader can append an entry and step down in one turn. */
  #noteAppended({ replica }: SimServer): void {
    if (replica === null) return;
    const { log, role, membership } = replica.state;
    this.#isTrusting ||= role.kind === "leader" && membership.current.voters.length === 1;
    for (let index = log.lastIndex; index > log.base.index; index = indexBefore(index)) {
      const id = `${log.termAt(index)} ${index}`;
      if (this.#appendedAt.has(id)) break;
      this.#appendedAt.set(id, this.#world.now);
    }
  }

  onCommitted({ term, index, time }: Entry, command: StoreCommand): void {
    const { plan, now, cluster, coverage } = this.#world;
    const isRequest = command.kind === "request" && !isPlainPut(command);
    if (command.kind === "time") {
      this.#clock = setClock(this.#clock, millis(time), command);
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
