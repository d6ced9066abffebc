/**
 * The time of day in the replicated state (feature level 3). Entries carry only cluster time, which stands still without a leader.
 * The rare command "time" ties two more scales to it; facts/time-of-day.ts says when the leader proposes one.
 *
 *    time of day    Unix milliseconds, as a majority of the nodes has them. It can be set back.
 *    real time      the scale of deadlines. It counts downtime, and never decreases. It equals the time of day until a clock is wrong.
 *
 * The deadline of a duration is `realTime(clock, now) + durationMs`, that of a moment `deadlineAt(clock, unixMs)`.
 * A clock that is set back or corrected shifts the two scales against each other. From feature
 * level 4 on, the store then moves the TTLs that are moments, and workers move the jobs that are
 * (library/recipes/queue/moments.ts).
 */
import type { Millis } from "../../base/ids.ts";
import { realTimeMin, type TimeCommand } from "../operations/time.ts";

export type StoreClock = {
  /** False before the first "time" command, and so below feature level 3. Both scales then only follow cluster time. */
  readonly isSet: boolean;
  /** What is added to cluster time for each scale. */
  readonly unixOffset: number;
  readonly realOffset: number;
  /** By how much the time of day was set back, and not forward again. */
  readonly setBackMs: number;
  /** The clocks of the nodes disagreed, and the time of day can be later by this much. */
  readonly doubtMs: number;
  /** Whether a duration can have begun during that doubt. */
  readonly isDoubtUsed: boolean;
  /** The sum of the shifts in both directions, from feature level 4 on. */
  readonly shiftedMs?: number | undefined;
};

export const unsetClock: StoreClock = {
  isSet: false,
  unixOffset: realTimeMin,
  realOffset: realTimeMin,
  setBackMs: 0,
  doubtMs: 0,
  isDoubtUsed: false,
};

export const realTime = (clock: StoreClock, clusterTime: number): number =>
  clusterTime + clock.realOffset;

export const timeOfDay = (clock: StoreClock, clusterTime: number): number =>
  Math.max(0, clusterTime + clock.unixOffset);

/** The real time at which the time of day is `unixMs`. */
export const deadlineAt = (clock: StoreClock, unixMs: number): number =>
  Math.max(realTimeMin, unixMs - clock.unixOffset + clock.realOffset);

/** The time of day of a deadline. */
export const momentOf = (clock: StoreClock, deadline: number): number =>
  timeOfDay(clock, deadline - clock.realOffset);

/** For `MachineTimer.dueAt`. The result is valid until the next "time" command. */
export const clusterTimeOf = (clock: StoreClock, deadline: number): Millis =>
  Math.max(0, deadline - clock.realOffset) as Millis;

/**
 * Applies a "time" command. A step forward is time that has passed, unless it looks like the correction of a clock that was behind:
 * the durations that have begun meanwhile would end early. A downtime of that length cannot be told from it, and makes them late.
 */
export function setClock(
  clock: StoreClock,
  clusterTime: Millis,
  { unixMs, doubtMs }: TimeCommand,
): StoreClock {
  const unixOffset = unixMs - clusterTime;
  const stepMs = unixOffset - clock.unixOffset;
  const isDoubtUsed = clock.isDoubtUsed && doubtMs > 0;
  const next = { ...clock, isSet: true, unixOffset, doubtMs, isDoubtUsed };
  if (stepMs < 0) return { ...next, setBackMs: clock.setBackMs - stepMs };
  const resolvedMs = clock.isDoubtUsed ? correctionIn(stepMs, clock.doubtMs) : 0;
  const undoneMs = correctionIn(stepMs - resolvedMs, clock.setBackMs);
  const realOffset = clock.realOffset + stepMs - resolvedMs - undoneMs;
  return { ...next, realOffset, setBackMs: clock.setBackMs - undoneMs };
}

/** By how much the deadline of every moment is later with the second clock. */
export const shiftBetween = (before: StoreClock, after: StoreClock): number =>
  after.realOffset - after.unixOffset - (before.realOffset - before.unixOffset);

/** The part of a step forward that corrects this error. */
const correctionIn = (stepMs: number, errorMs: number): number =>
  2 * stepMs >= errorMs ? Math.min(stepMs, errorMs) : 0;

/** Called for each request that can begin a duration. */
export const useClock = (clock: StoreClock): StoreClock =>
  clock.doubtMs === 0 || clock.isDoubtUsed ? clock : { ...clock, isDoubtUsed: true };
