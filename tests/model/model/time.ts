/** Time, as docs/guides/time.md promises it. */
import type { When } from "./calls.ts";
import { type Any, between } from "./replies.ts";

export type Clock = {
  /** Counts all time, and never decreases. */
  real: number;
  /** By a majority of the nodes. */
  timeOfDay: number;
  /** By how much the clocks were set back, and not forward again. */
  setBackMs: number;
  /** The real time at which the current call began. */
  calledAt: number;
};

/** The store ignores a drift of 100 ms, and knows other clocks only within a round trip. */
export const slackMs = 150;

/**
 * A point of real time that lies between two bounds. `moment`: it was given as this time of day.
 */
export type Deadline = { from: number; to: number; readonly moment?: number };

export function pass(clock: Clock, ms: number): void {
  clock.real += ms;
  clock.timeOfDay += ms;
}

/** A step forward is time that has passed, unless it corrects at least half of a step back. */
export function setClocks(clock: Clock, stepMs: number): void {
  const isCorrection = 2 * stepMs >= clock.setBackMs;
  const notPassedMs = stepMs < 0 || isCorrection ? Math.min(stepMs, clock.setBackMs) : 0;
  clock.timeOfDay += stepMs;
  clock.real += stepMs - notPassedMs;
  clock.setBackMs -= notPassedMs;
}

/** After the clocks were set, a moment that has not come means what it says. */
export function followMoments(clock: Clock, deadlines: readonly Deadline[]): void {
  for (const deadline of deadlines) {
    if (deadline.moment === undefined || hasPassed(clock, deadline)) continue;
    const { from, to } = at(clock, deadline.moment);
    if (Math.abs(from - deadline.from) < 1) continue;
    deadline.from = from;
    // If it lies in the past now, it comes at once.
    deadline.to = Math.max(to, clock.real + slackMs);
  }
}

/** The end of a duration that began between `since` and now. */
export function after(clock: Clock, ms: number, since = clock.calledAt): Deadline {
  const doubtMs = ms === 0 ? 0 : slackMs;
  return { from: since + ms - doubtMs, to: clock.real + ms + doubtMs };
}

export function at(clock: Clock, moment: number): Deadline {
  const real = moment + clock.real - clock.timeOfDay;
  return { from: real - slackMs, to: real + slackMs, moment };
}

/** The time of day of a real time since which the clocks were not set. */
export const timeOfDayAt = (clock: Clock, real: number): number =>
  clock.timeOfDay - (clock.real - real);

/** An event happened between the earliest and the latest of these times of day. */
export type Stamp = readonly number[];

export const stampSince = (clock: Clock, real: number): Stamp => [
  timeOfDayAt(clock, real),
  clock.timeOfDay,
];

/** When the event is `ms` old. An age is a difference of times of day, so it follows the clocks. */
export const atAge = (clock: Clock, stamp: Stamp, ms: number): Deadline => ({
  from: at(clock, Math.min(...stamp) + ms).from,
  to: at(clock, Math.max(...stamp) + ms).to,
});

export const deadlineOf = (clock: Clock, { ms, isMoment }: When): Deadline =>
  isMoment ? at(clock, timeOfDayAt(clock, clock.calledAt) + ms) : after(clock, ms);

export const hasPassed = (clock: Clock, deadline: Deadline | null): boolean =>
  deadline !== null && deadline.to <= clock.real;

export const mayHavePassed = (clock: Clock, { from }: Deadline): boolean => from <= clock.real;

/** What a reply of the current call may give as the time until the deadline. */
export const msUntil = (clock: Clock, { from, to }: Deadline): Any =>
  between(from - clock.real, to - clock.calledAt);
