/** Schedules, as docs/reference/jobs.md promises them. Their times are times of day. */
import type { Repeat, ScheduleCall } from "./calls.ts";
import { addJob, isOpen, type Job, type Queue } from "./queue.ts";
import { Any, demand, Undecided } from "./replies.ts";
import { type Clock, slackMs, stampSince } from "./time.ts";

export type Schedule = {
  call: Repeat;
  nextAt: number;
  lastAt: number | undefined;
  skipped: number;
  /**
   * It has followed clocks that were set back. After their correction, it returns to its earlier
   * moments.
   */
  wasRewound: boolean;
};

export type Schedules = Map<string, Schedule>;

/** An item of `schedules()`. */
export type SeenSchedule = {
  readonly name: string;
  readonly nextAt: number;
  readonly lastAt?: number;
  readonly skipped?: number;
};

const periodOf = ({ call }: Schedule): number => 1000 * call.seconds;

export const isDue = ({ nextAt }: Schedule, clock: Clock): boolean =>
  nextAt - slackMs <= clock.timeOfDay;

/**
 * After the clocks were set back by more than a minute, the workers must correct the next moment.
 */
export const isAdrift = ({ nextAt }: Schedule, clock: Clock): boolean =>
  nextAt > clock.timeOfDay + 60_000;

/**
 * After a step back, the next moment can be the one that has run last, which gets no second job.
 */
const isSoon = (schedule: Schedule, clock: Clock): boolean =>
  schedule.nextAt <= clock.timeOfDay + periodOf(schedule) * (schedule.wasRewound ? 2 : 1) + slackMs;

export const runsOf = ({ jobs }: Queue, name: string): Job[] =>
  [...jobs.values()].filter((job) => job.schedule?.name === name && isOpen(job));

/** Returns the reply. `chosenAt` is the next moment that the library has reported. */
export function callSchedules(
  schedules: Schedules,
  clock: Clock,
  call: ScheduleCall,
  chosenAt: number,
): unknown {
  if (call.kind === "removeSchedule") return schedules.delete(call.name);
  if (call.kind !== "repeat")
    return [...schedules.keys()].sort().map((name) => {
      const { call, nextAt, lastAt } = schedules.get(name)!;
      return { name, data: call.data, nextAt, lastAt, overlap: call.overlap };
    });
  const before = schedules.get(call.name);
  const changed = JSON.stringify(before?.call) !== JSON.stringify(call);
  const keepsTiming = before?.call.seconds === call.seconds && before.call.isCron === call.isCron;
  const schedule = {
    call,
    nextAt: chosenAt,
    lastAt: before?.lastAt,
    skipped: before?.skipped ?? 0,
    wasRewound: before !== undefined && (before.wasRewound || isAdrift(before, clock)),
  };
  schedules.set(call.name, schedule);
  // If only the data or the options change, the next moment stays.
  if (keepsTiming && !isAdrift(before, clock)) return { changed, nextAt: before.nextAt };
  const sinceMs = clock.real - clock.calledAt;
  const leastMs = (call.isCron || keepsTiming ? 0 : periodOf(schedule)) - sinceMs - slackMs;
  // A moment can have run early, on clocks that were ahead. For up to a minute, `cron` waits for
  // it.
  const earlyMs = call.isCron ? Math.min((schedule.lastAt ?? 0) - clock.timeOfDay, 60_000) : 0;
  const isNext = (nextAt: number): boolean =>
    nextAt >= clock.timeOfDay + leastMs &&
    isSoon({ ...schedule, nextAt: nextAt - Math.max(0, earlyMs) }, clock) &&
    (!call.isCron || nextAt % periodOf(schedule) === 0);
  const next = new Any("the next moment", isNext);
  return keepsTiming ? { nextAt: new Any("any moment") } : { changed, nextAt: next };
}

/**
 * Follows what the workers have done to a schedule since the real time `since`. Each moment adds
 * one job, and several moments without a worker add one, with the id of the first.
 */
export function onSeen(
  schedule: Schedule,
  seen: SeenSchedule,
  { queue, clock, since }: { queue: Queue; clock: Clock; since: number },
): void {
  const { call, nextAt } = schedule;
  if (seen.nextAt === nextAt) return;
  const mayReturn = schedule.wasRewound && clock.timeOfDay > nextAt + 60_000;
  schedule.wasRewound ||= isAdrift(schedule, clock);
  const wasAdrift = mayReturn || isAdrift(schedule, clock);
  const isSkipped = (seen.skipped ?? 0) > schedule.skipped;
  const hasJob = seen.lastAt !== schedule.lastAt && seen.lastAt !== undefined;
  if (hasJob && isSkipped) throw new Undecided();
  const name = `the schedule ${call.name}`;
  demand(wasAdrift || isDue(schedule, clock), "results", `${name} ticks before its moment`);
  demand(wasAdrift || hasJob || isSkipped, "results", `${name} loses a moment`);
  Object.assign(schedule, { nextAt: seen.nextAt, lastAt: seen.lastAt, skipped: seen.skipped ?? 0 });
  const isOnGrid = (seen.nextAt - (call.isCron ? 0 : nextAt)) % periodOf(schedule) === 0;
  const isAhead = mayReturn || seen.nextAt > clock.timeOfDay - (clock.real - since) - slackMs;
  const isNext = (wasAdrift || isOnGrid) && isAhead && isSoon(schedule, clock);
  demand(isNext, "results", `${name} moves on by ${seen.nextAt - nextAt} ms`);
  if (isSkipped) {
    const runsMin = call.overlap === undefined ? Number.POSITIVE_INFINITY : 1;
    demand(runsOf(queue, call.name).length >= runsMin, "results", `${name} skips without a reason`);
  }
  if (!hasJob || seen.lastAt! > clock.timeOfDay + slackMs) return;
  for (const moment of new Set([wasAdrift ? seen.lastAt! : nextAt, seen.lastAt!]))
    addJob(queue, {
      id: `${call.name}@${new Date(moment).toISOString()}`,
      data: call.data,
      rules: call,
      schedule: { name: call.name, overlap: call.overlap },
      due: { from: since - slackMs, to: clock.real },
      added: stampSince(clock, since),
      arrival: null,
      queuedAt: clock.real,
    });
}

/** So many runs of a schedule that allows overlaps must cause a warning. */
const pileJobs = 12;

export function checkOverlap({ call }: Schedule, queue: Queue, isWarned: boolean): void {
  const { name, overlap } = call;
  // A failed run that the program retries is open again, whatever came after it.
  const { length } = runsOf(queue, name).filter(
    ({ schedule, wasRetried }) => schedule!.overlap === overlap && !wasRetried,
  );
  const runsMax = { skip: 1, wait: 2, allow: isWarned ? length : pileJobs }[overlap ?? "allow"];
  demand(length <= runsMax, "results", `${length} jobs of the schedule ${name} pile up in silence`);
}
