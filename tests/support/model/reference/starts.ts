/**
 * Models which job may start next. The model observes a start slightly after the store decides on
 * it, so each rule has two forms: one for what is definitely forbidden and one for what is
 * definitely allowed.
 */
import type { JobLimit } from "./calls.ts";
import { isSurelyPaused, wholeQueue } from "./pauses.ts";
import { isAheadOf, type Job, jobsIn, laneOf, priorityOf, type Queue } from "./queue.ts";
import { runsOf } from "./schedules.ts";
import { slackMs } from "./time.ts";

/** The maximum delay between the store assigning a job and its handler starting. */
export const replyMs = 50;

export type Starts = {
  /**
   * The real time of each job start, with the lengths of the rate limit windows in effect at that
   * time.
   */
  times: { readonly at: number; windows: readonly number[] }[];
  /** The real time at which a slot last became free in each lane (see `laneOf`). */
  readonly freedAt: Map<string, number>;
  /**
   * For each lane that is waiting for its round-robin turn, the lanes that have started a job ahead
   * of it.
   */
  readonly passedBy: Map<string, string[]>;
};

/**
 * The inputs for deciding whether a worker may start a job. `limit` is the worker's own rate limit.
 */
export type Situation = {
  readonly queue: Queue;
  readonly starts: Starts;
  readonly limit: JobLimit | undefined;
  readonly at: number;
  readonly takesAhead: boolean;
};

export const ratesOf = ({ queue, limit }: Situation): JobLimit[] =>
  [queue.limits.rate, limit].filter((rate) => rate !== undefined);

/** Returns whether the jobs in `holders` occupy all slots of the job's group. */
function isLaneFull(job: Job, { limits }: Queue, holders: readonly Job[]): boolean {
  const { length } = holders.filter((other) => laneOf(other) === laneOf(job));
  if (job.schedule?.overlap === "wait") return length > 0;
  return job.rules.group !== undefined && length >= (limits.runningPerGroup ?? Infinity);
}

const holdersOf = (queue: Queue): Job[] => jobsIn(queue, "running", "ending", "abandoned");

const mayBeInPausedGroup = ({ rules: { group } }: Job, { pauses }: Queue): boolean =>
  group !== undefined && pauses.has(group);

/**
 * Returns whether the job may be suspected of crashing workers. A worker runs only one suspect at a
 * time. This is an overestimate, because it also counts leases that ended in a graceful stop.
 */
const maySuspect = ({ lostLeases }: Job): boolean => lostLeases >= 2;

/**
 * Returns whether the job may be a suspect or be queued behind one. In a group with a single slot,
 * no job overtakes a suspect.
 */
function mayWaitForSuspect(job: Job, queue: Queue): boolean {
  const hasOneSlot =
    laneOf(job) !== "" &&
    (job.schedule?.overlap !== undefined || queue.limits.runningPerGroup === 1);
  const lane = hasOneSlot
    ? jobsIn(queue, "queued").filter((one) => laneOf(one) === laneOf(job))
    : [job];
  return lane.some(maySuspect);
}

/** Returns whether the job is definitely due and nothing blocks its group. */
function isSurelyReady(job: Job, { queue, at }: Situation, holders: readonly Job[]): boolean {
  if (job.due.to > at || isLaneFull(job, queue, holders) || mayBeInPausedGroup(job, queue))
    return false;
  if (holders.some(maySuspect) && mayWaitForSuspect(job, queue)) return false;
  // A scheduled run that must wait for an earlier run also waits during that run's backoff.
  if (job.schedule?.overlap === undefined) return true;
  const [first, ...later] = runsOf(queue, job.schedule.name);
  return first === job && later.every((run) => isAheadOf(job, run));
}

/**
 * Returns the first queue-wide limit that may currently prevent jobs from starting, or null if
 * there is none.
 */
export function limitReached(situation: Situation): "pause" | "rate" | "running" | null {
  const { queue, starts, at } = situation;
  if (queue.pauses.has(wholeQueue)) return "pause";
  if (holdersOf(queue).length >= (queue.limits.running ?? Infinity)) return "running";
  const isExhausted = ({ jobs, windowMs }: JobLimit): boolean =>
    starts.times.filter((start) => start.at + windowMs + slackMs > at).length >= jobs;
  return ratesOf(situation).some(isExhausted) ? "rate" : null;
}

export function readyJobs(situation: Situation): Job[] {
  const holders = holdersOf(situation.queue);
  return jobsIn(situation.queue, "queued").filter((job) => isSurelyReady(job, situation, holders));
}

/** Returns the other jobs that were definitely ready when the store chose `job`. */
function rivalsOf(job: Job, situation: Situation): Job[] {
  const decidedAt = situation.at - replyMs;
  const wasThere = (rival: Job): boolean =>
    !mayWaitForSuspect(rival, situation.queue) &&
    (rival.arrival === null ? rival.queuedAt : 0) <= decidedAt &&
    (situation.starts.freedAt.get(laneOf(rival)) ?? 0) <= decidedAt;
  return readyJobs(situation).filter((rival) => rival !== job && wasThere(rival));
}

/** Returns the reason why the job must not start now, or null if it may start. */
export function objectionTo(job: Job, situation: Situation): string | null {
  const { queue, starts, at } = situation;
  if (isSurelyPaused(queue.pauses, wholeQueue, at)) return "in a paused queue";
  if (isSurelyPaused(queue.pauses, job.rules.group, at)) return "in a paused group";
  if (at < job.due.from) return `${Math.round(job.due.from - at)} ms early`;
  const running = jobsIn(queue, "running");
  if (running.length >= (queue.limits.running ?? Infinity)) return "above the limit `running`";
  if (isLaneFull(job, queue, running)) return "above the limit of its group";
  for (const { jobs, windowMs } of ratesOf(situation)) {
    const counted = starts.times.filter(
      (start) => start.windows.includes(windowMs) && start.at + windowMs - slackMs > at,
    );
    if (counted.length >= jobs) return `above the rate of ${jobs} in ${windowMs} ms`;
  }
  // A worker releases its prefetched jobs if one of them has lost a lease before. The groups of
  // those jobs have already used their turns.
  const mayHaveReturned =
    situation.takesAhead && jobsIn(queue, "queued").some(({ lostLeases }) => lostLeases > 0);
  for (const rival of rivalsOf(job, situation)) {
    const isSameLane = laneOf(rival) === laneOf(job);
    if (isAheadOf(rival, job)) return `before ${rival.id}`;
    const turns = starts.passedBy.get(turnOf(rival))?.filter((one) => one === turnOf(job)) ?? [];
    if (!isSameLane && turns.length > (mayHaveReturned ? 1 : 0))
      return `again before the group of ${rival.id} had its turn`;
  }
  return null;
}

/** Returns the job's round-robin key. Groups take turns separately for each priority. */
const turnOf = (job: Job): string => `${priorityOf(job)} ${laneOf(job)}`;

export function noteStart(job: Job, situation: Situation): void {
  const { starts, at } = situation;
  starts.times.push({ at, windows: ratesOf(situation).map(({ windowMs }) => windowMs) });
  const passed = rivalsOf(job, situation).filter((rival) => priorityOf(rival) === priorityOf(job));
  const waiting = new Set(passed.map(turnOf));
  waiting.delete(turnOf(job));
  for (const turn of starts.passedBy.keys()) if (!waiting.has(turn)) starts.passedBy.delete(turn);
  for (const turn of waiting)
    starts.passedBy.set(turn, [...(starts.passedBy.get(turn) ?? []), turnOf(job)]);
}
