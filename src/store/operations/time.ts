/** The command and the read that concern the time of day (feature level 3). store/time/clock.ts has its scales. */
import { formatRoughly } from "../../base/duration.ts";

/** Real time is never below this (November 2004), and cluster time never reaches it. So a number tells its scale. */
export const realTimeMin = 2 ** 40;

/** Proposed by the leader, never by a client: the time of day at this entry. It can be later by `doubtMs`. */
export type TimeCommand = {
  readonly kind: "time";
  readonly unixMs: number;
  readonly doubtMs: number;
};

/** `withShifts` needs feature level 4. */
export type TimeOperation = { readonly kind: "time"; readonly withShifts?: boolean | undefined };

/** `realTime`: the same moment on the scale of deadlines. */
export type TimeReply = {
  readonly kind: "time";
  readonly unixMs: number;
  readonly realTime: number;
  /** Only for `withShifts`. It grows when the deadlines of moments change (store/time/clock.ts). */
  readonly shiftedMs?: number | undefined;
};

/** `stepMs` is negative for a step back. `isCorrection`: a step forward undoes an earlier step back. */
export type ClockStep = { readonly stepMs: number; readonly isCorrection: boolean };

/** For the log of a node and for `cluster doctor`. */
export function describeClockJump({ stepMs, isCorrection }: ClockStep): string {
  const start = `the time of day jumped ${formatRoughly(Math.abs(stepMs))}`;
  if (stepMs < 0) return `${start} back, because clocks were set; TTLs and delays keep running`;
  if (isCorrection)
    return `${start} ahead, which counts as the correction of an earlier step back; if it was a downtime, TTLs and delays are late`;
  return `${start} ahead, because clocks were set or the machine slept; the TTLs and delays within that time have ended`;
}
