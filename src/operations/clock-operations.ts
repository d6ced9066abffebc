/**
 * Defines a command for setting the store's wall-clock time, and a read for getting that time
 * (feature level 3). The time scales are explained in store/time/clock.ts.
 */
import { formatRoughly } from "../base/duration.ts";

/**
 * The lowest possible "real time" timestamp, which corresponds to November 2004. Unlike cluster
 * time, real time includes downtime (store/time/clock.ts). Cluster time never gets this high, so a
 * timestamp's magnitude shows which of the two clocks it came from.
 */
export const realTimeMin = 2 ** 40;

/**
 * Records the wall-clock time of this log entry. The true time may be up to `doubtMs` later than
 * `unixMs`. Only the leader proposes this command.
 */
export type TimeCommand = {
  readonly kind: "time";
  readonly unixMs: number;
  readonly doubtMs: number;
};

/** Reads the store's current time. `withShifts` requires feature level 4. */
export type TimeOperation = { readonly kind: "time"; readonly withShifts?: boolean | undefined };

/**
 * The store's current time. `unixMs` is wall-clock time. `realTime` is the same instant according
 * to the clock that the store uses for deadlines.
 */
export type TimeReply = {
  readonly kind: "time";
  readonly unixMs: number;
  readonly realTime: number;
  /**
   * The total amount by which the store has shifted deadlines that were given as wall-clock times.
   * The store shifts these deadlines when the clock is set back or corrected (store/time/clock.ts).
   * Present only if `withShifts` was set.
   */
  readonly shiftedMs?: number | undefined;
};

/**
 * A jump in wall-clock time. `stepMs` is negative for a backward jump. `isCorrection` is true if a
 * forward jump undoes an earlier backward one.
 */
export type ClockStep = { readonly stepMs: number; readonly isCorrection: boolean };

/** Describes a clock jump and its consequences, for the node's log and for `cluster doctor`. */
export function describeClockJump({ stepMs, isCorrection }: ClockStep): string {
  const start = `the wall clock jumped ${formatRoughly(Math.abs(stepMs))}`;
  if (stepMs < 0)
    return `${start} back, because the clocks were adjusted; TTLs and delays keep running`;
  if (isCorrection)
    return `${start} ahead, which is treated as correcting an earlier step back; if it was actually downtime, TTLs and delays will expire late`;
  return `${start} ahead, because the clocks were adjusted or the machine slept; TTLs and delays within that period have expired`;
}
