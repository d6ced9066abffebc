/**
 * The wall-clock time in the replicated state (feature level 3).
 *
 * Log entries carry only cluster time, which pauses while there is no leader. The leader
 * occasionally proposes a "time" command (facts/time-of-day.ts), which maps cluster time to two
 * more time scales:
 *
 * - Wall-clock time (`timeOfDay`) is Unix time in milliseconds, according to a majority of the
 *   nodes. It can be set back.
 * - Real time is the scale for deadlines. It includes downtime and never decreases. It equals
 *   wall-clock time unless a clock has been wrong.
 *
 * The deadline for a duration is `realTime(clock, now) + durationMs`. The deadline for a fixed
 * wall-clock time is `deadlineAt(clock, unixMs)`.
 *
 * Setting the wall clock back, or correcting it, changes the difference between wall-clock time and
 * real time. At feature level 4 and above, the store then adjusts the TTLs that expire at a fixed
 * time, and workers adjust the jobs that run at a fixed time (library/queue/moments.ts).
 *
 * When wall-clock time jumps forward, real time normally advances by the same amount. There are two
 * exceptions:
 *
 * - Wall-clock time jumped backward earlier, and the forward jump merely reverses that change.
 * - The nodes' clocks disagreed until the forward jump, and a TTL or delay may have started while
 *   they disagreed.
 */
import type { Millis } from "../../base/ids.ts";
import { smallCorrectionsLevel } from "../../machine/feature-level.ts";
import { realTimeMin, type TimeCommand } from "../../operations/clock-operations.ts";

export type StoreClock = {
  /**
   * False until the first "time" command, and therefore always false below feature level 3. While
   * this flag is false, wall-clock time and real time simply follow cluster time.
   */
  readonly isSet: boolean;
  /**
   * `unixOffset` converts cluster time to wall-clock time. `realOffset` converts cluster time to
   * the real-time scale used for deadlines.
   */
  readonly unixOffset: number;
  readonly realOffset: number;
  /** Total amount by which wall-clock time has been set back and not yet corrected. */
  readonly setBackMs: number;
  /**
   * The uncertainty that results when the nodes' clocks disagree. The true wall-clock time may be
   * up to this many milliseconds later.
   */
  readonly doubtMs: number;
  /**
   * True if a TTL or delay may have started while the wall-clock time was uncertain (`doubtMs` was
   * nonzero).
   */
  readonly isDoubtUsed: boolean;
  /**
   * How much the offset between wall-clock time and real time has changed in total. Each change
   * adds its absolute value. Tracked at feature level 4 and above.
   */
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

/** Converts a wall-clock time to a deadline on the real-time scale. */
export const deadlineAt = (clock: StoreClock, unixMs: number): number =>
  Math.max(realTimeMin, unixMs - clock.unixOffset + clock.realOffset);

/** Converts a deadline on the real-time scale to wall-clock time. */
export const wallClockTimeOf = (clock: StoreClock, deadline: number): number =>
  timeOfDay(clock, deadline - clock.realOffset);

/**
 * Converts a deadline on the real-time scale to cluster time, for `MachineTimer.dueAt`. The result
 * is valid only until the next "time" command.
 */
export const clusterTimeOf = (clock: StoreClock, deadline: number): Millis =>
  Math.max(0, deadline - clock.realOffset) as Millis;

/**
 * Applies a "time" command and returns the new clock.
 *
 * When wall-clock time jumps forward, the jump normally counts as elapsed time. However, a jump
 * that appears to correct a slow clock does not count. If such a correction counted, TTLs and
 * delays that started while the clock was behind would end early.
 *
 * This function can mistake cluster downtime for a correction if the length of the downtime roughly
 * matches the clock's error. In that case, TTLs and delays end late.
 */
export function setClock(
  clock: StoreClock,
  clusterTime: Millis,
  { unixMs, doubtMs }: TimeCommand,
  level: number,
): StoreClock {
  const unixOffset = unixMs - clusterTime;
  const stepMs = unixOffset - clock.unixOffset;
  const isDoubtUsed = clock.isDoubtUsed && doubtMs > 0;
  const next = { ...clock, isSet: true, unixOffset, doubtMs, isDoubtUsed };
  if (stepMs < 0) return { ...next, setBackMs: clock.setBackMs - stepMs };
  const caughtUpMs = level < smallCorrectionsLevel ? 0 : catchUpIn(stepMs, clock.doubtMs - doubtMs);
  const resolvedMs = clock.isDoubtUsed
    ? Math.max(correctionIn(stepMs, clock.doubtMs), caughtUpMs)
    : 0;
  const undoneMs = correctionIn(stepMs - resolvedMs, clock.setBackMs);
  const realOffset = clock.realOffset + stepMs - resolvedMs - undoneMs;
  return { ...next, realOffset, setBackMs: clock.setBackMs - undoneMs };
}

/**
 * Returns how far a deadline must move to stay at the same wall-clock time when the store's clock
 * changes from `before` to `after`. A positive result means that the deadline moves later.
 */
export const shiftBetween = (before: StoreClock, after: StoreClock): number =>
  after.realOffset - after.unixOffset - (before.realOffset - before.unixOffset);

/**
 * Returns how many milliseconds of a forward clock jump count as a clock correction rather than as
 * elapsed time. `stepMs` is the size of the jump, and `errorMs` is how far the clock may have been
 * behind. A jump of less than half of `errorMs` is never treated as a correction.
 */
const correctionIn = (stepMs: number, errorMs: number): number =>
  2 * stepMs >= errorMs ? Math.min(stepMs, errorMs) : 0;

/**
 * Returns how much of a forward jump can be the slower clock catching up with the faster one, which
 * has narrowed the uncertainty by `narrowedMs`. If that exceeds the jump, the faster clock was set
 * back, so the slower one was right.
 */
const catchUpIn = (stepMs: number, narrowedMs: number): number =>
  narrowedMs > 0 && narrowedMs <= stepMs ? narrowedMs : 0;

/**
 * Sets `isDoubtUsed` if the wall-clock time is currently uncertain (`doubtMs` is nonzero). Called
 * for every request that can start a TTL or delay.
 */
export const useClock = (clock: StoreClock): StoreClock =>
  clock.doubtMs === 0 || clock.isDoubtUsed ? clock : { ...clock, isDoubtUsed: true };
