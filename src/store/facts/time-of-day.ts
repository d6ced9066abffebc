/**
 * Keeps the store's wall-clock time (time/clock.ts) in line with the clocks of a majority of the
 * voters, at feature level 3 and above.
 *
 * The leader polls the other nodes' clocks. Each response yields an interval, because the clock was
 * read at some point during the round trip. Assuming that a majority of the clocks are correct, the
 * readings give a range for the true time. The lower bound is the latest time that a majority of
 * the clocks have reached. The upper bound is the earliest time that a majority have not yet
 * passed. The leader moves the store's time into that range by the smallest possible step, so a
 * single wrong clock has no effect.
 *
 * Cluster time falls behind during an election and when the leader stalls. Requests wait until a
 * "time" command has compensated for the lost time.
 */
import { addMs, distantPast, type Millis, type NodeId, type Term } from "../../base/ids.ts";
import { list, tagged } from "../../base/sexpr.ts";
import { timeLevel } from "../../machine/feature-level.ts";
import type { Announcement } from "../../protocol/peer-messages.ts";
import type { Fact, Heard } from "../../replica/fact-keeper.ts";
import type { FactHost } from "../../replica/machine-definition.ts";
import { type ClockStep, describeClockJump } from "../operations/clock-operations.ts";
import { encodeCommand } from "../operations/encoding.ts";
import type { Store } from "../store.ts";
import { setClock, timeOfDay } from "../time/clock.ts";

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

type Message = Extract<Announcement, { kind: "clock" }>;

/** Lower and upper bound on how far a clock is ahead of the leader's clock, in milliseconds. */
type Skew = { readonly min: number; readonly max: number };

const unbounded: Skew = { min: Number.NEGATIVE_INFINITY, max: Number.POSITIVE_INFINITY };

/**
 * The contents of the leader's most recent "time" command. Wall-clock time and cluster time are
 * stored as offsets from the leader's monotonic clock.
 */
type LoggedTime = {
  readonly term: Term;
  readonly unixOffset: number;
  readonly clusterOffset: number;
  readonly doubtMs: number;
};

/**
 * Creates the `Fact` (information that members exchange) that polls the other nodes' clocks and
 * proposes "time" commands. `ownClock` returns this machine's wall-clock time.
 */
export function timeOfDayFact(
  host: FactHost<{ readonly store: Store }>,
  ownClock: () => number,
): Fact<Message> {
  const readClock = (): number =>
    Math.min(Math.max(0, Math.floor(ownClock())), clockLimits.unixMsMax);
  /**
   * State that this node keeps while it is the leader. `term` is the Raft term in which it polls
   * its peers' clocks. `offset` is its own wall-clock time minus its monotonic time.
   */
  let own: { readonly term: Term; readonly offset: number } | null = null;
  /**
   * Responses are ignored if their poll was sent before this time. Such a poll predates an election
   * or a jump of the local clock.
   */
  let validFrom: Millis = distantPast;
  let askedAt: Millis = distantPast;
  let isWaiting = false;
  let logged: LoggedTime | null = null;
  /** The most recent clock jump that this node wrote to the log. */
  let jump: (ClockStep & { readonly at: Millis }) | null = null;

  function skewsOf(heard: Heard<Message>, now: Millis): Map<NodeId, Skew> {
    const skews = new Map<NodeId, Skew>([[host.me, { min: 0, max: 0 }]]);
    const oldest = Math.max(
      Math.floor(validFrom),
      isWaiting ? 0 : now - clockLimits.answerAgeMsMax,
    );
    for (const [id, { message, at }] of heard) {
      if (own === null || message.wantsAnswer || message.askedAt < oldest) continue;
      // If the poll's send time is later than the response's arrival time, the poll must have been
      // sent before this node restarted. Such a response is ignored.
      if (message.askedAt > at) continue;
      const ahead = message.unixMs - own.offset;
      // The interval is widened by 1 ms on each side because both clock readings were rounded down.
      skews.set(id, { min: ahead - at - 1, max: ahead - message.askedAt + 1 });
    }
    return skews;
  }

  /**
   * Returns lower and upper bounds on how far the true time is ahead of the local clock. Returns
   * null while the leader is waiting for more responses.
   */
  function rangeOf(heard: Heard<Message>, now: Millis): Skew | null {
    const voters = host.voters();
    const skews = skewsOf(heard, now);
    const known = voters.flatMap((id) => skews.get(id) ?? []);
    const range = majorityRange(known, (voters.length >> 1) + 1);
    if (!isWaiting) return range;
    if (range === unbounded) return null;
    const isClear =
      known.length === voters.length || range.max - range.min <= clockLimits.skewMsMax;
    return isClear || now >= addMs(validFrom, clockLimits.waitMsMax) ? range : null;
  }

  return {
    kind: "clock",
    levels: { announced: timeLevel, proposed: timeLevel },
    isUrgent: false,
    announcement: () => ({
      kind: "clock",
      unixMs: readClock(),
      askedAt: Math.floor(host.now()),
      wantsAnswer: true,
    }),
    answer: (question) => ({ ...question, unixMs: readClock(), wantsAnswer: false }),
    beginRound() {
      // The leader sends no polls until the cluster reaches feature level 3, which may be long
      // after the election. The timeout for responses therefore starts with the first poll.
      if (askedAt === distantPast) validFrom = host.now();
      askedAt = host.now();
      return host.leadership() !== null;
    },
    precondition: {
      beginTurn(now) {
        const term = host.leadership()?.term;
        if (term === undefined) return;
        const offset = readClock() - now;
        if (own?.term === term && Math.abs(offset - own.offset) <= clockLimits.driftMsMax) return;
        // The term is new or the local clock has jumped. Restart the response timeout, unless the
        // leader is already waiting for responses in this term. Without that exception, a clock
        // that keeps jumping would block requests forever.
        if (own?.term !== term || !isWaiting) {
          validFrom = now;
          askedAt = distantPast;
        }
        own = { term, offset };
        isWaiting = true;
      },
      isMet: () => !isWaiting && own?.term === host.leadership()?.term,
      needsRound: (now) => isWaiting && now >= addMs(askedAt, clockLimits.askMs),
      needsCheck: (now) =>
        isWaiting ||
        now - (host.leadership()?.clusterTime ?? now) + (logged?.clusterOffset ?? 0) >
          clockLimits.lostMsMax,
    },
    command(heard, now) {
      const leadership = host.leadership();
      const clock = host.machine()?.store.clock;
      if (leadership === null || clock === undefined || own?.term !== leadership.term) return null;
      const range = rangeOf(heard, now);
      if (range === null) return null;
      isWaiting = false;
      const { term, clusterTime } = leadership;
      const last = logged?.term === term ? logged : null;
      const current =
        last !== null ? now + last.unixOffset : clock.isSet ? timeOfDay(clock, clusterTime) : 0;
      const ownMs = now + own.offset;
      const earliest = ownMs + range.min;
      const latest = ownMs + range.max;
      const target = Math.min(Math.max(current, earliest), latest);
      const isDrifted = Math.abs(target - current) > clockLimits.driftMsMax;
      const unixMs = last === null || isDrifted ? target : current;
      const laterMs = range === unbounded ? (last?.doubtMs ?? 0) : latest - unixMs;
      const doubtMs = laterMs > clockLimits.driftMsMax ? Math.floor(laterMs) : 0;
      if (last !== null && !isDrifted) {
        const isLost = now - clusterTime + last.clusterOffset > clockLimits.lostMsMax;
        const isResolved = last.doubtMs > 0 && doubtMs === 0;
        if (!isLost && !isResolved) return null;
      }
      logged = { term, unixOffset: unixMs - now, clusterOffset: clusterTime - now, doubtMs };
      const command = { kind: "time", unixMs: Math.max(0, Math.floor(unixMs)), doubtMs } as const;
      const stepMs = Math.round(unixMs - current);
      const undoneMs = clock.setBackMs - setClock(clock, clusterTime, command).setBackMs;
      const isCorrection = undoneMs > clockLimits.skewMsMax;
      // At the start of a term, the store's time normally moves forward to make up for the period
      // without a leader. Such a step is reported as a clock jump only if it undoes an earlier
      // backward jump.
      const isDowntime = last === null && stepMs > 0 && !isCorrection;
      if (Math.abs(stepMs) > clockLimits.skewMsMax && !isDowntime) {
        jump = { stepMs, isCorrection, at: now };
        host.report("clock-jumped", describeClockJump(jump));
      }
      return encodeCommand(command);
    },
    /**
     * Describes the clocks for the node's status. In `(clock-jump -3600000 5000 0)`, the numbers
     * are the size of the last jump, the time since that jump, and a flag that is 1 if the jump was
     * a correction. The leader also reports how many milliseconds each node's clock is ahead of the
     * store's time: `(clocks (1 0) (2 -3500))`.
     */
    describe(heard) {
      const jumps =
        jump === null
          ? []
          : [
              tagged(
                "clock-jump",
                jump.stepMs,
                Math.round(host.now() - jump.at),
                Number(jump.isCorrection),
              ),
            ];
      if (own === null || logged === null || logged.term !== host.leadership()?.term) return jumps;
      const ownAheadMs = own.offset - logged.unixOffset;
      const skews = [...skewsOf(heard, host.now())].sort(([a], [b]) => a - b);
      const items = skews.map(([id, { min, max }]) =>
        list(id, Math.round(Math.min(Math.max(0, ownAheadMs + min), ownAheadMs + max)) || 0),
      );
      return [tagged("clocks", ...items), ...jumps];
    },
  };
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
