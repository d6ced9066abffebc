/** Models schedules as specified in docs/reference/jobs.md. Schedules use wall-clock time. */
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
   * Whether the schedule has adjusted to clocks that were set back. Once the clocks are corrected,
   * it returns to its original run times.
   */
  wasRewound: boolean;
};

export type Schedules = Map<string, Schedule>;

/** One element of the array that `schedules()` returns. */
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
 * Returns whether the next run is more than a minute away. This happens when the clocks are set
 * back, and the workers must then correct the run time.
 */
export const isAdrift = ({ nextAt }: Schedule, clock: Clock): boolean =>
  nextAt > clock.timeOfDay + 60_000;

/**
 * Returns whether the next run is at most one period away. Two periods are allowed after the clocks
 * were set back, because the nearest run may already have happened and must not be repeated.
 */
const isSoon = (schedule: Schedule, clock: Clock): boolean =>
  schedule.nextAt <= clock.timeOfDay + periodOf(schedule) * (schedule.wasRewound ? 2 : 1) + slackMs;

export const runsOf = ({ jobs }: Queue, name: string): Job[] =>
  [...jobs.values()].filter((job) => job.schedule?.name === name && isOpen(job));

/**
 * Applies a schedule call and returns the expected reply. `chosenAt` is the next run time that the
 * library reported.
 */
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
  // Changing only the data or the options must not move the next run.
  if (keepsTiming && !isAdrift(before, clock)) return { changed, nextAt: before.nextAt };
  const sinceMs = clock.real - clock.calledAt;
  const leastMs = (call.isCron || keepsTiming ? 0 : periodOf(schedule)) - sinceMs - slackMs;
  // A run may have happened early because the clocks were ahead. A cron schedule then waits up to a
  // minute for the clocks to pass that run's time.
  const earlyMs = call.isCron ? Math.min((schedule.lastAt ?? 0) - clock.timeOfDay, 60_000) : 0;
  const isNext = (nextAt: number): boolean =>
    nextAt >= clock.timeOfDay + leastMs &&
    isSoon({ ...schedule, nextAt: nextAt - Math.max(0, earlyMs) }, clock) &&
    (!call.isCron || nextAt % periodOf(schedule) === 0);
  const next = new Any("the next moment", isNext);
  return keepsTiming ? { nextAt: new Any("any moment") } : { changed, nextAt: next };
}

/**
 * Checks and applies the changes that workers have made to a schedule since the real time `since`.
 * Each scheduled run adds one job. Runs that were missed while no worker was active add a single
 * job, with the ID of the first missed run.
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
      schedule: { name: call.name, overlap: call.group === undefined ? call.overlap : undefined },
      due: { from: since - slackMs, to: clock.real },
      added: stampSince(clock, since),
      arrival: null,
      queuedAt: clock.real,
    });
}

/** Checks that the runs of a schedule do not pile up. The runs in a `group` can run concurrently. */
export function checkOverlap({ call }: Schedule, queue: Queue): void {
  const { name, overlap } = call;
  if (overlap === undefined || call.group !== undefined) return;
  // Manually retried runs are excluded, because a retry reopens a failed run regardless of any
  // later runs.
  const { length } = runsOf(queue, name).filter(
    ({ schedule, wasRetried }) => schedule!.overlap === overlap && !wasRetried,
  );
  const runsMax = { skip: 1, wait: 2 }[overlap];
  demand(length <= runsMax, "results", `${length} jobs of the schedule ${name} pile up`);
}
