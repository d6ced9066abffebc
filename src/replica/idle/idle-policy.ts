/**
 * Decides when a leader may send fewer heartbeats (raft/heartbeat-pace.ts), and when the only member may do without turns.
 *
 * Cluster time normally counts at most two heartbeat intervals between two turns, so that a pause or a jump of the clock ends no
 * lease. So a leader is not idle while a lease exists. Without leases, the whole time counts if the time of day confirms it.
 * Otherwise the next request would need a log entry that sets the time.
 */
import { addMs, distantPast, type Millis } from "../../base/ids.ts";
import { timeLevel } from "../../machine/feature-level.ts";
import type { step } from "../../raft/raft.ts";
import type { RaftState } from "../../raft/state.ts";
import type { Applier } from "../applier.ts";

/** The only member keeps its turns for this time after any work. What runs once a second then sees the result of that work. */
const awakeMs = 2500;

type IdlePolicyOptions = {
  readonly state: RaftState;
  readonly step: typeof step;
  readonly applier: Pick<Applier, "applied" | "isSettled" | "level" | "machine">;
};

export class IdlePolicy {
  /** Whether only an input or a deadline of the state machine or the disk needs a turn. */
  isAsleep = false;
  /** Whether this turn has ended a sleep. */
  hasWoken = false;
  readonly #options: IdlePolicyOptions;
  /** The time of day at the last turn, if this server was idle at its end. */
  #idleAtUnixMs: number | null = null;
  #unixMs = 0;
  #workedAt: Millis = distantPast;

  constructor(options: IdlePolicyOptions) {
    this.#options = options;
  }

  /** Called before any other step of a turn. */
  beginTurn(now: Millis, turn: { readonly unixMs: number; readonly hasInput: boolean }): void {
    const { state, step } = this.#options;
    this.#unixMs = turn.unixMs;
    this.hasWoken = this.isAsleep;
    if (turn.hasInput) this.#workedAt = now;
    const elapsedMs = now - state.now;
    const { heartbeatMs } = state.settings.timing;
    if (this.#idleAtUnixMs === null || elapsedMs <= heartbeatMs) return;
    if (Math.abs(turn.unixMs - this.#idleAtUnixMs - elapsedMs) <= heartbeatMs)
      step(state, now, { kind: "idled" });
  }

  get mayIdle(): boolean {
    const { state, applier } = this.#options;
    const { role, settings, log } = state;
    if (settings.idles !== true || role.kind !== "leader") return false;
    if (!applier.isSettled || applier.applied < log.lastIndex) return false;
    // A follower of an earlier release would not extend its timeout.
    if (role.followers.size > 0 && applier.level < timeLevel) return false;
    return applier.machine.timer?.hasLeases?.() !== true;
  }

  /** `isServing`: clients wait for something that needs regular turns. */
  endTurn(now: Millis, isServing: boolean): void {
    const { role } = this.#options.state;
    const { mayIdle } = this;
    this.#idleAtUnixMs = mayIdle ? this.#unixMs : null;
    if (!mayIdle || isServing) this.#workedAt = now;
    const isAlone = role.kind === "leader" && role.followers.size === 0;
    this.isAsleep = isAlone && now >= addMs(this.#workedAt, awakeMs);
  }
}
