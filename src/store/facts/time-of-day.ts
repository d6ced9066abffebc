/**
 * Keeps the time of day of the store (time/clock.ts) at that of a majority of the voters, from feature level 3 on.
 *
 * The leader asks the others for their clocks. An answer gives an interval, because it was sent between the question and its
 * arrival. If a majority of the clocks is right, the true time is not before what a majority has reached, and not after what a
 * majority has not passed. The leader moves the time of the store into that range, by the shortest way. So one wrong clock moves nothing.
 *
 * Cluster time loses time at an election and when the leader stalls. Requests wait until a "time" command has made up for that.
 */
import { addMs, distantPast, type Millis, type NodeId, type Term } from "../../base/ids.ts";
import { list, tagged } from "../../base/sexpr.ts";
import { timeLevel } from "../../machine/feature-level.ts";
import type { Announcement } from "../../protocol/peer-messages.ts";
import type { Fact, Heard } from "../../replica/fact-keeper.ts";
import type { FactHost } from "../../replica/machine-definition.ts";
import { encodeCommand } from "../operations/encoding.ts";
import { type ClockStep, describeClockJump } from "../operations/time.ts";
import type { Store } from "../store.ts";
import { setClock, timeOfDay } from "../time/clock.ts";

export const clockLimits = {
  /** A smaller difference between the store and the clocks causes no log entry, and is no jump of a clock. */
  driftMsMax: 100,
  /** The same for the time that a stall of the leader has lost. */
  lostMsMax: 2,
  /** The answer to an older question is ignored, unless requests wait for it. */
  answerAgeMsMax: 2000,
  /** While requests wait, the leader repeats its question at this interval. */
  askMs: 50,
  /** Requests wait this long for a further answer if the clocks differ by more than `skewMsMax`. */
  waitMsMax: 500,
  skewMsMax: 1000,
  /** Later times of day (from the year 4199 on) count as this time, so that every deadline has 48 bits. */
  unixMsMax: 2 ** 46,
} as const;

type Message = Extract<Announcement, { kind: "clock" }>;

/** By how much a clock is at least and at most ahead of the leader's. */
type Skew = { readonly min: number; readonly max: number };

const unbounded: Skew = { min: Number.NEGATIVE_INFINITY, max: Number.POSITIVE_INFINITY };

/** What the leader has last put into the log. The offsets are to its monotonic clock. */
type LoggedTime = {
  readonly term: Term;
  readonly unixOffset: number;
  readonly clusterOffset: number;
  readonly doubtMs: number;
};

/** `ownClock` returns the time of day of this machine. */
export function timeOfDayFact(
  host: FactHost<{ readonly store: Store }>,
  ownClock: () => number,
): Fact<Message> {
  const readClock = (): number =>
    Math.min(Math.max(0, Math.floor(ownClock())), clockLimits.unixMsMax);
  /** The term of the questions, and this machine's time of day minus its monotonic clock. */
  let own: { readonly term: Term; readonly offset: number } | null = null;
  /** Earlier answers are from before an election, or before a jump of this machine's clock. */
  let validFrom: Millis = distantPast;
  let askedAt: Millis = distantPast;
  let isWaiting = false;
  let logged: LoggedTime | null = null;
  /** The last jump that this server has put into the log. */
  let jump: (ClockStep & { readonly at: Millis }) | null = null;

  function skewsOf(heard: Heard<Message>, now: Millis): Map<NodeId, Skew> {
    const skews = new Map<NodeId, Skew>([[host.me, { min: 0, max: 0 }]]);
    const oldest = Math.max(
      Math.floor(validFrom),
      isWaiting ? 0 : now - clockLimits.answerAgeMsMax,
    );
    for (const [id, { message, at }] of heard) {
      if (own === null || message.wantsAnswer || message.askedAt < oldest) continue;
      // An answer with a later time was meant for an earlier process of this server.
      if (message.askedAt > at) continue;
      const ahead = message.unixMs - own.offset;
      // Both clocks were rounded down.
      skews.set(id, { min: ahead - at - 1, max: ahead - message.askedAt + 1 });
    }
    return skews;
  }

  /** Returns the range of the true time, relative to this machine's clock; null while the leader waits for further answers. */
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
      // Below level 3, the leader has not asked.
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
        // A clock that jumps all the time must not keep the requests waiting.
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
      // Any other step forward at the start of a term is the time without a leader.
      const isDowntime = last === null && stepMs > 0 && !isCorrection;
      if (Math.abs(stepMs) > clockLimits.skewMsMax && !isDowntime) {
        jump = { stepMs, isCorrection, at: now };
        host.report("clock-jumped", describeClockJump(jump));
      }
      return encodeCommand(command);
    },
    /**
     * The last jump, its age, and 1 for a correction: `(clock-jump -3600000 5000 0)`. On the
     * leader also by how many milliseconds each clock is ahead of the store's: `(clocks (1 0) (2 -3500))`.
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
 * Every majority contains a right clock, so the true time is between the slowest and the fastest clock of each. The leader's own
 * clock has no error of measurement, and is preferred where it fits. Without a majority, the range is unbounded.
 */
function majorityRange(skews: readonly Skew[], majority: number): Skew {
  if (skews.length < majority) return unbounded;
  const ends = (end: keyof Skew): number[] =>
    skews.map((skew) => (confirmsOwn(skew) ? 0 : skew[end])).sort((a, b) => a - b);
  return { min: ends("min")[skews.length - majority]!, max: ends("max")[majority - 1]! };
}

/** A slow answer would confirm a clock that is wrong by seconds. */
const confirmsOwn = ({ min, max }: Skew): boolean =>
  min <= 0 && max >= 0 && max - min <= clockLimits.skewMsMax;
