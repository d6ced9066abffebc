/** Models time as specified in docs/guides/time.md. */
import type { When } from "./calls.ts";
import { type Any, between } from "./replies.ts";

export type Clock = {
  /** Real time, which includes downtime and never decreases. */
  real: number;
  /** Wall-clock time according to a majority of the nodes. */
  timeOfDay: number;
  /** How far the clocks have been set back without being corrected. */
  setBackMs: number;
  /** The real time at which the current call began. */
  calledAt: number;
};

/**
 * Tolerance for all time comparisons. The store ignores up to 100 ms of drift, and reads other
 * nodes' clocks only to within a round trip.
 */
export const slackMs = 150;

/**
 * A point in real time that is known to lie between `from` and `to`. `moment` is set if the
 * deadline was specified as a wall-clock time.
 */
export type Deadline = { from: number; to: number; readonly moment?: number };

export function pass(clock: Clock, ms: number): void {
  clock.real += ms;
  clock.timeOfDay += ms;
}

/**
 * Moves the wall clocks by `stepMs`. A forward step counts as elapsed time, unless it corrects at
 * least half of an earlier backward step.
 */
export function setClocks(clock: Clock, stepMs: number): void {
  const isCorrection = 2 * stepMs >= clock.setBackMs;
  const notPassedMs = stepMs < 0 || isCorrection ? Math.min(stepMs, clock.setBackMs) : 0;
  clock.timeOfDay += stepMs;
  clock.real += stepMs - notPassedMs;
  clock.setBackMs -= notPassedMs;
}

/**
 * Recomputes pending wall-clock deadlines after a clock change, so that they still fall at the
 * specified wall-clock time.
 */
export function followMoments(clock: Clock, deadlines: readonly Deadline[]): void {
  for (const deadline of deadlines) {
    if (deadline.moment === undefined || hasPassed(clock, deadline)) continue;
    const { from, to } = at(clock, deadline.moment);
    if (Math.abs(from - deadline.from) < 1) continue;
    deadline.from = from;
    // A deadline that is now in the past is due immediately.
    deadline.to = Math.max(to, clock.real + slackMs);
  }
}

/** Returns the deadline for a duration of `ms` that started sometime between `since` and now. */
export function after(clock: Clock, ms: number, since = clock.calledAt): Deadline {
  const doubtMs = ms === 0 ? 0 : slackMs;
  return { from: since + ms - doubtMs, to: clock.real + ms + doubtMs };
}

export function at(clock: Clock, moment: number): Deadline {
  const real = moment + clock.real - clock.timeOfDay;
  return { from: real - slackMs, to: real + slackMs, moment };
}

/**
 * Converts a real time to wall-clock time, assuming that the clocks have not been changed since
 * then.
 */
export const timeOfDayAt = (clock: Clock, real: number): number =>
  clock.timeOfDay - (clock.real - real);

/**
 * Bounds on when an event happened: between the earliest and the latest of these wall-clock times.
 */
export type Stamp = readonly number[];

export const stampSince = (clock: Clock, real: number): Stamp => [
  timeOfDayAt(clock, real),
  clock.timeOfDay,
];

/**
 * Returns when an event becomes `ms` old. Ages are measured in wall-clock time, so clock changes
 * affect them.
 */
export const atAge = (clock: Clock, stamp: Stamp, ms: number): Deadline => ({
  from: at(clock, Math.min(...stamp) + ms).from,
  to: at(clock, Math.max(...stamp) + ms).to,
});

export const deadlineOf = (clock: Clock, { ms, isMoment }: When): Deadline =>
  isMoment ? at(clock, timeOfDayAt(clock, clock.calledAt) + ms) : after(clock, ms);

export const hasPassed = (clock: Clock, deadline: Deadline | null): boolean =>
  deadline !== null && deadline.to <= clock.real;

export const mayHavePassed = (clock: Clock, { from }: Deadline): boolean => from <= clock.real;

/**
 * Returns a matcher for the time remaining until the deadline, as the current call may report it.
 */
export const msUntil = (clock: Clock, { from, to }: Deadline): Any =>
  between(from - clock.real, to - clock.calledAt);
