/**
 * Slows the writes of clients while the backlog of a server is large (snapshots/backlog.ts). Clients can write faster than a
 * snapshot is written or sent. One kind of writes cannot use up the rate of another.
 */
import { addMs, distantPast, type Millis, millis } from "../base/ids.ts";
import {
  formatSlowdown,
  type Slowdown,
  slowdownAdvice,
  slowedWrites,
} from "../machine/slowdown.ts";
import type { Proposal } from "../machine/state-machine.ts";
import { type RaftState, reportEvent } from "../raft/state.ts";

export const throttleLimits = {
  ...slowedWrites,
  /** What each step of a command takes in memory, besides its bytes. */
  stepBytes: 160,
  /** Small writes may run ahead of the rate for this time. */
  smallAheadMs: 200,
  /** A slowdown is logged when it has delayed writes for this time, and then at most at this interval. */
  reportAfterMs: 1000,
  reportMs: 60_000,
} as const;

export type WriteKind = Pick<Proposal<unknown>, "isUpkeep" | "isCoordination" | "steps">;

/** The memory that a write takes while it waits for its commit, and in the backlog. */
export const weightOf = (bytes: number, { steps = 1 }: WriteKind): number =>
  bytes + steps * throttleLimits.stepBytes;

/** A flood of other writes must not keep these out. */
export const isPreferred = (bytes: number, kind: WriteKind): boolean =>
  bytes <= throttleLimits.smallBytesMax && (kind.isUpkeep === true || kind.isCoordination === true);

type Lane = "large" | "small" | "coordination";

export class LogThrottle {
  readonly #state: RaftState;
  readonly #slowdown: () => (Slowdown & { readonly step: number }) | null;
  /** While writes are slowed: since when, and when those of each kind so far have been paid for at the rate of the step. */
  #period: { readonly since: Millis; step: number; paidAt: Record<Lane, Millis> } | null = null;
  #reportAt: Millis = distantPast;

  constructor(state: RaftState, slowdown: () => (Slowdown & { readonly step: number }) | null) {
    this.#state = state;
    this.#slowdown = slowdown;
  }

  /** Returns whether a write of this size may be proposed now, and counts it if so. */
  admit(bytes: number, kind: WriteKind): boolean {
    const slowdown = this.#slowdown();
    if (slowdown === null) {
      this.#period = null;
      return true;
    }
    const { now } = this.#state;
    const { bytesPerMs, smallBytesMax, smallAheadMs } = throttleLimits;
    const { step } = slowdown;
    this.#period ??= { since: now, step, paidAt: { large: now, small: now, coordination: now } };
    const period = this.#period;
    if (step < period.step) period.paidAt = { large: now, small: now, coordination: now };
    period.step = step;
    // A transaction that only deletes can still have large values in its conditions.
    const isSmall = bytes <= smallBytesMax;
    if (isSmall && kind.isUpkeep === true) return true;
    const smallLane = kind.isCoordination === true ? "coordination" : "small";
    const lane = isSmall ? smallLane : "large";
    const paidAt = period.paidAt[lane];
    const isStopped = step > bytesPerMs.length && lane !== "coordination";
    if (isStopped || paidAt > addMs(now, isSmall ? smallAheadMs : 0)) {
      this.#report(slowdown, period.since);
      return false;
    }
    const ms = weightOf(bytes, kind) / bytesPerMs[Math.min(step, bytesPerMs.length) - 1]!;
    period.paidAt[lane] = millis(Math.max(paidAt, now) + ms);
    return true;
  }

  #report(slowdown: Slowdown, since: Millis): void {
    const { now, settings } = this.#state;
    if (now < addMs(since, throttleLimits.reportAfterMs) || now < this.#reportAt) return;
    this.#reportAt = addMs(now, throttleLimits.reportMs);
    const text = `n${settings.me}: ${formatSlowdown(slowdown)}; ${slowdownAdvice}`;
    reportEvent(this.#state, "writes-slowed", text);
  }
}
