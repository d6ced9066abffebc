/**
 * Throttles client writes while any server has a large backlog (snapshots/backlog.ts). Without
 * throttling, clients could write faster than a snapshot can be saved.
 *
 * Large, small and coordination writes each have their own rate limit, so one kind cannot starve
 * another.
 *
 * A `slow-writes` message asks the leader to throttle writes for one election timeout. A follower
 * sends this message every 50 ms while it is writing a snapshot and its backlog is more than half
 * full. The `step` field says how much to throttle. The leader ignores the request while a quorum
 * that has caught up asks for less. While a follower is loading a snapshot, it sends `step` 0,
 * which throttles nothing, but tells the leader that the follower has not stalled.
 */
import { addMs, distantPast, type Millis, millis } from "../../base/ids.ts";
import {
  formatSlowdown,
  type Slowdown,
  slowdownAdvice,
  slowedWrites,
} from "../../machine/slowdown.ts";
import type { Proposal } from "../../machine/state-machine.ts";
import { type RaftState, reportEvent } from "../../raft/state.ts";

export const throttleLimits = {
  ...slowedWrites,
  /**
   * Estimated memory overhead per change. A command's estimated memory use is its encoded size,
   * plus this many bytes for each change that it can make (`Proposal.steps`).
   */
  stepBytes: 160,
  /**
   * Burst allowance for small writes. They may run up to this many milliseconds ahead of the rate
   * limit.
   */
  smallAheadMs: 200,
  /** Maximum number of clients whose refusals are counted. */
  clientsMax: 1024,
  /** Throttling is logged once it has lasted this long, and then at most once every `reportMs`. */
  reportAfterMs: 1000,
  reportMs: 60_000,
} as const;

export type WriteKind = Pick<Proposal<unknown>, "isUpkeep" | "isCoordination" | "steps">;

/**
 * Estimates the memory that a write occupies while waiting to be committed, and later in the
 * backlog.
 */
export const weightOf = (bytes: number, { steps = 1 }: WriteKind): number =>
  bytes + steps * throttleLimits.stepBytes;

/**
 * Returns true for small upkeep and coordination writes, such as lease renewals and lock
 * operations. A flood of other writes must not starve these.
 */
export const isPreferred = (bytes: number, kind: WriteKind): boolean =>
  bytes <= throttleLimits.smallBytesMax && (kind.isUpkeep === true || kind.isCoordination === true);

type Lane = "large" | "small" | "coordination";

export class LogThrottle {
  readonly #state: RaftState;
  readonly #slowdown: () => (Slowdown & { readonly step: number }) | null;
  /**
   * State of the current throttling period, or null if writes are not being throttled. `step` is
   * the throttling step, which determines the rate limit.
   *
   * `paidAt` implements a leaky bucket for each kind of write. It is the time at which the writes
   * admitted so far will have drained at the allowed rate.
   */
  #period: { readonly since: Millis; step: number; paidAt: Record<Lane, Millis> } | null = null;
  /** The number of each client's writes that were refused in this period, and the highest one. */
  #refusals: { readonly byClient: Map<string, number>; most: number } | null = null;
  #reportAt: Millis = distantPast;

  constructor(state: RaftState, slowdown: () => (Slowdown & { readonly step: number }) | null) {
    this.#state = state;
    this.#slowdown = slowdown;
  }

  /**
   * Returns true if a write of this size may be proposed now, and if so charges it against the rate
   * limit.
   */
  admit(bytes: number, kind: WriteKind, client: string): boolean {
    const slowdown = this.#slowdown();
    if (slowdown === null) {
      this.#period = null;
      this.#refusals = null;
      return true;
    }
    const { now } = this.#state;
    const { bytesPerMs, smallBytesMax } = throttleLimits;
    const { step } = slowdown;
    this.#period ??= { since: now, step, paidAt: { large: now, small: now, coordination: now } };
    const period = this.#period;
    if (step < period.step) period.paidAt = { large: now, small: now, coordination: now };
    period.step = step;
    // Upkeep writes, such as deletes, are exempt from throttling only if they are small. The size
    // check is needed because even a transaction that only deletes keys can have large values in
    // its conditions.
    const isSmall = bytes <= smallBytesMax;
    if (isSmall && kind.isUpkeep === true) return true;
    const smallLane = kind.isCoordination === true ? "coordination" : "small";
    const lane = isSmall ? smallLane : "large";
    const paidAt = period.paidAt[lane];
    const isStopped = step > bytesPerMs.length && lane !== "coordination";
    if (isStopped || paidAt > addMs(now, isSmall ? this.#aheadMsOf(client) : 0)) {
      this.#countRefusal(client);
      this.#report(slowdown, period.since);
      return false;
    }
    const ms = weightOf(bytes, kind) / bytesPerMs[Math.min(step, bytesPerMs.length) - 1]!;
    period.paidAt[lane] = millis(Math.max(paidAt, now) + ms);
    return true;
  }

  /**
   * A client that is rarely refused gets up to twice the burst allowance. The clients that flood a
   * lane cannot use that part, so the others' writes still pass.
   */
  #aheadMsOf(client: string): number {
    const refusals = this.#refusals;
    const share = refusals === null ? 1 : (refusals.byClient.get(client) ?? 0) / refusals.most;
    return (2 - share) * throttleLimits.smallAheadMs;
  }

  #countRefusal(client: string): void {
    if (this.#refusals === null || this.#refusals.byClient.size >= throttleLimits.clientsMax)
      this.#refusals = { byClient: new Map(), most: 0 };
    const count = (this.#refusals.byClient.get(client) ?? 0) + 1;
    this.#refusals.byClient.set(client, count);
    this.#refusals.most = Math.max(this.#refusals.most, count);
  }

  #report(slowdown: Slowdown, since: Millis): void {
    const { now, settings } = this.#state;
    if (now < addMs(since, throttleLimits.reportAfterMs) || now < this.#reportAt) return;
    this.#reportAt = addMs(now, throttleLimits.reportMs);
    const text = `n${settings.me}: ${formatSlowdown(slowdown)}; ${slowdownAdvice}`;
    reportEvent(this.#state, "writes-slowed", text);
  }
}
