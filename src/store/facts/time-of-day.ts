/**
 * Keeps the store's wall-clock time (time/clock.ts) in line with the clocks of a majority of the
 * voters, at feature level 3 and above.
 *
 * The leader polls the clocks (clock-poll.ts), which gives a range for the true time. It moves the
 * store's time into that range by the smallest possible step, so a single wrong clock has no effect.
 *
 * Cluster time falls behind during an election and when the leader stalls. Requests wait until a
 * "time" command has compensated for the lost time.
 */
import type { Millis, Term } from "../../base/ids.ts";
import { timeLevel } from "../../machine/feature-level.ts";
import { type ClockStep, describeClockJump } from "../../operations/clock-operations.ts";
import { encodeCommand } from "../../operations/encoding.ts";
import type { Fact, Heard } from "../../replica/fact-keeper.ts";
import type { FactHost } from "../../replica/machine-definition.ts";
import type { Store } from "../store.ts";
import { setClock, timeOfDay } from "../time/clock.ts";
import { type ClockMessage, ClockPoll, clockLimits, unbounded } from "./clock-poll.ts";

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

type Jump = ClockStep & { readonly at: Millis };

/**
 * Creates the `Fact` (information that members exchange) that polls the other nodes' clocks and
 * proposes "time" commands. `ownClock` returns this machine's wall-clock time.
 */
export function timeOfDayFact(
  host: FactHost<{ readonly store: Store }>,
  ownClock: () => number,
): Fact<ClockMessage> {
  const readClock = (): number =>
    Math.min(Math.max(0, Math.floor(ownClock())), clockLimits.unixMsMax);
  const poll = new ClockPoll(host, readClock);
  let logged: LoggedTime | null = null;
  /** The most recent clock jump that this node wrote to the log. */
  let jump: Jump | null = null;

  /** Returns a "time" command if the store's time needs an adjustment. */
  function nextCommand(heard: Heard<ClockMessage>, now: Millis): Uint8Array | null {
    const { own } = poll;
    const leadership = host.leadership();
    const store = host.machine()?.store;
    if (leadership === null || store === undefined || own?.term !== leadership.term) return null;
    const { clock, level } = store;
    const range = poll.conclude(heard, now);
    if (range === null) return null;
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
    const undoneMs = clock.setBackMs - setClock(clock, clusterTime, command, level).setBackMs;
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
    beginRound: () => poll.beginRound(),
    precondition: {
      beginTurn: poll.beginTurn,
      isMet: () => !poll.isWaiting && poll.own?.term === host.leadership()?.term,
      needsRound: poll.needsRound,
      needsCheck: (now) =>
        poll.isWaiting ||
        now - (host.leadership()?.clusterTime ?? now) + (logged?.clusterOffset ?? 0) >
          clockLimits.lostMsMax,
    },
    command: nextCommand,
    describe(heard) {
      const { own } = poll;
      const clockJump = jump && { ...jump, agoMs: Math.round(host.now() - jump.at) };
      if (own === null || logged === null || logged.term !== host.leadership()?.term)
        return { clockJump };
      const ownAheadMs = own.offset - logged.unixOffset;
      const skews = [...poll.skewsOf(heard, host.now())].sort(([a], [b]) => a - b);
      const clocks = skews.map(([node, { min, max }]) => ({
        node,
        skewMs: Math.round(Math.min(Math.max(0, ownAheadMs + min), ownAheadMs + max)),
      }));
      return { clocks, clockJump };
    },
  };
}
