/**
 * Decides when an idle leader may send fewer heartbeats (raft/heartbeat-pace.ts), and when a
 * single-node cluster may sleep, running no periodic turns at all.
 *
 * Cluster time normally advances by at most two heartbeat intervals between replica turns, so that
 * a process pause or clock jump cannot expire a lease. An idle leader's turns can be further apart
 * than that, so a leader never idles while any lease exists.
 *
 * When there are no leases, the full idle time is added to cluster time, provided that the wall
 * clock shows the same elapsed time. If the idle time were not added, cluster time would fall
 * behind. The next request would then have to wait for a log entry that sets the time.
 *
 * Before a node that has slept handles the next request, it checks its files, the free disk space
 * and the wall-clock time.
 */
import { addMs, distantPast, type Millis } from "../../base/ids.ts";
import type { step } from "../../raft/raft.ts";
import type { RaftState } from "../../raft/state.ts";
import type { Applier } from "../applier.ts";

/**
 * How long a single-node cluster stays awake after its last activity. Some tasks run only once a
 * second, and this delay lets those tasks process the latest changes before the node goes to sleep.
 */
const awakeMs = 2500;

type IdlePolicyOptions = {
  readonly state: RaftState;
  readonly step: typeof step;
  readonly applier: Pick<Applier, "applied" | "isSettled" | "machine">;
};

export class IdlePolicy {
  /**
   * True if the replica does not need to run periodically. A sleeping replica wakes up only for an
   * input, a deadline set by the state machine, or the deadline of a disk operation.
   */
  isAsleep = false;
  /** True if the replica was asleep before the current turn. */
  hasWoken = false;
  readonly #options: IdlePolicyOptions;
  /**
   * The wall-clock time of the previous replica turn, or null if this server was not idle at the
   * end of that turn.
   */
  #idleAtUnixMs: number | null = null;
  #unixMs = 0;
  #workedAt: Millis = distantPast;

  constructor(options: IdlePolicyOptions) {
    this.#options = options;
  }

  /**
   * Advances cluster time by the time that the node spent idle, provided that the wall clock and
   * the monotonic clock agree on that duration. Must be called first in each iteration of the
   * replica's event loop.
   */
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
    return applier.machine.timer?.hasLeases?.() !== true;
  }

  /**
   * Decides whether the replica can sleep after this turn. `isServing` is true if clients are
   * waiting for something that requires periodic turns.
   */
  endTurn(now: Millis, isServing: boolean): void {
    const { role } = this.#options.state;
    const { mayIdle } = this;
    this.#idleAtUnixMs = mayIdle ? this.#unixMs : null;
    if (!mayIdle || isServing) this.#workedAt = now;
    const isAlone = role.kind === "leader" && role.followers.size === 0;
    this.isAsleep = isAlone && now >= addMs(this.#workedAt, awakeMs);
  }
}
