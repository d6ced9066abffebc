/**
 * Keeps a leader whose syncs block its thread from logging the time again and again.
 *
 * Cluster time skips most of a stall, so that the stall expires no lease (raft/roles.ts). The leader
 * then logs the time of day, and reads wait for that entry (store/facts/time-of-day.ts). If the
 * entry's own sync were skipped too, it would need another entry, and no read would ever be
 * answered. Further stalls therefore count as cluster time until the entry has been applied, just as
 * a sync in the thread pool does.
 */
import type { Millis } from "../base/ids.ts";
import type { step } from "../raft/raft.ts";
import { countedMsMax } from "../raft/roles.ts";
import type { RaftState } from "../raft/state.ts";

/** A longer stall is always skipped, because it is more likely a suspended process than a sync. */
const countedStallMsMax = 2500;

export class RepeatedStalls {
  readonly #state: RaftState;
  readonly #step: typeof step;
  /** True from a skipped stall until the entry that makes up for it has been applied. */
  #isCompensating = false;
  #unixMs = 0;

  constructor(options: { readonly state: RaftState; readonly step: typeof step }) {
    this.#state = options.state;
    this.#step = options.step;
  }

  /** Must be called before the turn's inputs reach Raft. */
  beginTurn(now: Millis, unixMs: number, isTimePending: boolean): void {
    const state = this.#state;
    const elapsedMs = now - state.now;
    const wallMs = unixMs - this.#unixMs;
    this.#unixMs = unixMs;
    this.#isCompensating &&= isTimePending;
    if (elapsedMs <= countedMsMax(state) || state.role.kind !== "leader") return;
    const isRealTime = Math.abs(wallMs - elapsedMs) <= state.settings.timing.heartbeatMs;
    if (this.#isCompensating && isRealTime && elapsedMs <= countedStallMsMax)
      this.#step(state, now, { kind: "idled" });
    this.#isCompensating = true;
  }
}
