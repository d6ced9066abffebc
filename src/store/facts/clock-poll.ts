/**
 * The leader's poll of the voters' clocks. Each response yields an interval, because the clock was
 * read at some point during the round trip. Assuming that a majority of the clocks are correct, the
 * readings give a range for the true time. The lower bound is the latest time that a majority of
 * the clocks have reached. The upper bound is the earliest time that a majority have not yet
 * passed.
 *
 * At the start of a term, and when its own clock jumps, the leader holds requests until a majority
 * of the nodes have reported their clocks.
 */
import { addMs, distantPast, type Millis, type NodeId, type Term } from "../../base/ids.ts";
import type { Announcement } from "../../protocol/peer-messages.ts";
import type { Heard } from "../../replica/fact-keeper.ts";
import type { FactHost } from "../../replica/machine-definition.ts";

export const clockLimits = {
  /**
   * Maximum tolerated difference between the store's time and the nodes' clocks. A difference
   * within this tolerance is neither written to the log nor treated as a clock jump.
   */
  driftMsMax: 100,
  /**
   * Maximum amount by which cluster time may fall behind while the leader is stalled. If the lag
   * grows larger, the leader proposes a "time" command to compensate.
   */
  lostMsMax: 2,
  /**
   * When the leader polls the other nodes' clocks, it ignores responses to any poll older than
   * this. The limit does not apply while client requests are waiting for the poll's result.
   */
  answerAgeMsMax: 2000,
  /** Interval at which the leader repeats its clock poll while client requests are waiting. */
  askMs: 50,
  /**
   * Maximum time that the leader delays client requests to collect more clock readings. The delay
   * applies when the readings so far differ by more than `skewMsMax`.
   */
  waitMsMax: 500,
  skewMsMax: 1000,
  /**
   * Upper bound on wall-clock time (in the year 4199). Later times are clamped to it, so that every
   * deadline fits in 48 bits.
   */
  unixMsMax: 2 ** 46,
} as const;

export type ClockMessage = Extract<Announcement, { kind: "clock" }>;

/** Lower and upper bound on how far a clock is ahead of the leader's clock, in milliseconds. */
type Skew = { readonly min: number; readonly max: number };

export const unbounded: Skew = { min: Number.NEGATIVE_INFINITY, max: Number.POSITIVE_INFINITY };

type OwnClock = { readonly term: Term; readonly offset: number };

export class ClockPoll {
  readonly #host: FactHost<unknown>;
  readonly #readClock: () => number;
  /**
   * State that this node keeps while it is the leader. `term` is the Raft term in which it polls
   * its peers' clocks. `offset` is its own wall-clock time minus its monotonic time.
   */
  own: OwnClock | null = null;
  /**
   * Responses are ignored if their poll was sent before this time. Such a poll predates an election
   * or a jump of the local clock.
   */
  #validFrom: Millis = distantPast;
  #askedAt: Millis = distantPast;
  /** Whether client requests are waiting for the poll's result. */
  isWaiting = false;

  constructor(host: FactHost<unknown>, readClock: () => number) {
    this.#host = host;
    this.#readClock = readClock;
  }

  beginRound(): boolean {
    // The leader sends no polls until the cluster reaches feature level 3, which may be long
    // after the election. The timeout for responses therefore starts with the first poll.
    if (this.#askedAt === distantPast) this.#validFrom = this.#host.now();
    this.#askedAt = this.#host.now();
    return this.#host.leadership() !== null;
  }

  readonly beginTurn = (now: Millis): void => {
    const term = this.#host.leadership()?.term;
    if (term === undefined) return;
    const offset = this.#readClock() - now;
    if (this.own?.term === term && Math.abs(offset - this.own.offset) <= clockLimits.driftMsMax)
      return;
    // The term is new or the local clock has jumped. Restart the response timeout, unless the
    // leader is already waiting for responses in this term. Without that exception, a clock
    // that keeps jumping would block requests forever.
    if (this.own?.term !== term || !this.isWaiting) {
      this.#validFrom = now;
      this.#askedAt = distantPast;
    }
    this.own = { term, offset };
    this.isWaiting = true;
  };

  readonly needsRound = (now: Millis): boolean =>
    this.isWaiting && now >= addMs(this.#askedAt, clockLimits.askMs);

  /** Returns the poll's range and stops waiting, or returns null if more responses are needed. */
  conclude(heard: Heard<ClockMessage>, now: Millis): Skew | null {
    const range = this.#rangeOf(heard, now);
    if (range !== null) this.isWaiting = false;
    return range;
  }

  skewsOf(heard: Heard<ClockMessage>, now: Millis): Map<NodeId, Skew> {
    const skews = new Map<NodeId, Skew>([[this.#host.me, { min: 0, max: 0 }]]);
    const oldest = Math.max(
      Math.floor(this.#validFrom),
      this.isWaiting ? 0 : now - clockLimits.answerAgeMsMax,
    );
    for (const [id, { message, at }] of heard) {
      if (this.own === null || message.wantsAnswer || message.askedAt < oldest) continue;
      // If the poll's send time is later than the response's arrival time, the poll must have been
      // sent before this node restarted. Such a response is ignored.
      if (message.askedAt > at) continue;
      const ahead = message.unixMs - this.own.offset;
      // The interval is widened by 1 ms on each side because both clock readings were rounded down.
      skews.set(id, { min: ahead - at - 1, max: ahead - message.askedAt + 1 });
    }
    return skews;
  }

  /**
   * Returns lower and upper bounds on how far the true time is ahead of the local clock. Returns
   * null while the leader is waiting for more responses.
   */
  #rangeOf(heard: Heard<ClockMessage>, now: Millis): Skew | null {
    const voters = this.#host.voters();
    const skews = this.skewsOf(heard, now);
    const known = voters.flatMap((id) => skews.get(id) ?? []);
    const range = majorityRange(known, (voters.length >> 1) + 1);
    if (!this.isWaiting) return range;
    if (range === unbounded) return null;
    const isClear =
      known.length === voters.length || range.max - range.min <= clockLimits.skewMsMax;
    return isClear || now >= addMs(this.#validFrom, clockLimits.waitMsMax) ? range : null;
  }
}

/**
 * Returns the range that contains the true time. The range is unbounded unless there are clock
 * readings from a majority of the nodes.
 *
 * Every majority is assumed to include a correct clock, so the true time lies between the slowest
 * and the fastest clock of each majority. A reading of a peer's clock has a measurement error, but
 * the leader reads its own clock exactly. If a peer's reading agrees with the leader's clock, the
 * exact reading is used in its place.
 */
function majorityRange(skews: readonly Skew[], majority: number): Skew {
  if (skews.length < majority) return unbounded;
  const ends = (end: keyof Skew): number[] =>
    skews.map((skew) => (confirmsOwn(skew) ? 0 : skew[end])).sort((a, b) => a - b);
  return { min: ends("min")[skews.length - majority]!, max: ends("max")[majority - 1]! };
}

/**
 * Returns true if another node's clock reading agrees with the leader's clock. The reading's error
 * interval must also be narrow. Otherwise, a slow response could appear to confirm a clock that is
 * off by seconds.
 */
const confirmsOwn = ({ min, max }: Skew): boolean =>
  min <= 0 && max >= 0 && max - min <= clockLimits.skewMsMax;
