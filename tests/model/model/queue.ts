/** The jobs of one queue and the calls that change them, as docs/guides/jobs.md promises them. */
import type {
  Add,
  JobData,
  JobRules,
  Limits,
  QueueCall,
  ScheduleCall,
  ShownState,
} from "./calls.ts";
import { Any, between, matches, oneOf } from "./replies.ts";
import {
  after,
  atAge,
  type Clock,
  type Deadline,
  deadlineOf,
  hasPassed,
  type Stamp,
  stampSince,
} from "./time.ts";

/**
 * queued      waiting or delayed
 * running     its handler runs, and has the lease
 * ending      its handler has returned or thrown, and the store may not know that yet
 * abandoned   its worker has lost it; it counts as running until a worker returns it
 */
export type JobState = "queued" | "running" | "ending" | "abandoned" | "failed" | "completed";

export type Job = {
  readonly id: string;
  readonly data: JobData;
  readonly rules: JobRules;
  readonly schedule?: { readonly name: string; readonly overlap: "skip" | "wait" | undefined };
  readonly added: Stamp;
  /**
   * The times of day at which its last run began, returned, and was stored, as far as it has got.
   */
  lastRun: number[];
  state: JobState;
  due: Deadline;
  /** Orders the jobs that one call makes due together. null: a worker has queued the job. */
  arrival: number | null;
  /** From this real time on, each worker that asks finds the job in the queue. */
  queuedAt: number;
  failures: number;
  lostLeases: number;
  /** The lost leases that surely count as crashes: its worker was killed. */
  crashes: number;
  wasRetried: boolean;
  /** Of a failed or completed job. null: for ever. */
  keptUntil: Deadline | null;
  /** A store without room completes a job without its data and its result. */
  mayBeBare: boolean;
};

export type Queue = {
  readonly jobs: Map<string, Job>;
  isPaused: boolean;
  readonly pausedGroups: Set<string>;
  limits: Limits;
  arrivals: number;
};

export const priorityOf = ({ rules }: Job): number => rules.priority ?? 0;

export const isOpen = ({ state }: Job): boolean => state !== "failed" && state !== "completed";

export const jobsIn = ({ jobs }: Queue, ...states: JobState[]): Job[] =>
  [...jobs.values()].filter(({ state }) => states.includes(state));

export function shownState(job: Job, clock: Clock): ShownState {
  if (job.state === "queued") return hasPassed(clock, job.due) ? "waiting" : "delayed";
  return job.state === "ending" || job.state === "abandoned" ? "running" : job.state;
}

/**
 * The age of a failed or completed job counts from its end, and that of any other from when it was
 * added.
 */
export const reachesAge = (job: Job, clock: Clock, ms: number): Deadline =>
  atAge(clock, isOpen(job) ? job.added : job.lastRun.slice(1), ms);

/** False if their times are too close to tell. */
export function isDueBefore(a: Job, b: Job): boolean {
  if (a.due.to < b.due.from) return true;
  const isTogether = a.due.from === b.due.from && a.due.to === b.due.to;
  return isTogether && a.arrival !== null && b.arrival !== null && a.arrival < b.arrival;
}

/**
 * The jobs without a group take turns as one group. So do the runs of a schedule that may not
 * overlap.
 */
export const laneOf = ({ rules, schedule }: Job): string =>
  schedule?.overlap === undefined ? (rules.group ?? "") : `schedule ${schedule.name}`;

/**
 * The lowest priority starts first. Within a group, the order is then that in which the jobs became
 * due.
 */
export function isAheadOf(a: Job, b: Job): boolean {
  if (priorityOf(a) !== priorityOf(b)) return priorityOf(a) < priorityOf(b);
  return laneOf(a) === laneOf(b) && isDueBefore(a, b);
}

export function expireFailed(queue: Queue, clock: Clock): void {
  for (const { id, keptUntil } of jobsIn(queue, "failed"))
    if (hasPassed(clock, keptUntil)) queue.jobs.delete(id);
}

/** While the queue knows an id, another job with it is not added. */
export function addJob(
  { jobs }: Queue,
  job: Pick<Job, "id" | "data" | "rules" | "schedule" | "due" | "arrival" | "queuedAt" | "added">,
): boolean {
  if (jobs.has(job.id)) return false;
  jobs.set(job.id, {
    ...job,
    state: "queued",
    lastRun: [],
    failures: 0,
    lostLeases: 0,
    crashes: 0,
    wasRetried: false,
    keptUntil: null,
    mayBeBare: false,
  });
  return true;
}

/** `chosenId` is the one that the library has reported. */
export function add(queue: Queue, clock: Clock, call: Add, chosenId: string): unknown {
  const { id = chosenId, data, delay = { ms: 0 } } = call;
  const due = deadlineOf(clock, delay);
  const arrival = queue.arrivals++;
  const times = { due, queuedAt: clock.calledAt, added: stampSince(clock, clock.calledAt) };
  const added = addJob(queue, { id, data, rules: call, arrival, ...times });
  return { id, added };
}

/** A retried job goes to the end of the queue, with all its attempts. */
function change(queue: Queue, clock: Clock, job: Job, call: "cancel" | "retry" | "discard"): void {
  if (call !== "retry") return void queue.jobs.delete(job.id);
  const again = { state: "queued", due: after(clock, 0), arrival: null, keptUntil: null };
  Object.assign(job, again, { failures: 0, crashes: 0, wasRetried: true });
}

/** Whether a group that has got one of these jobs is above `waitingPerGroup`. */
export const exceedsGroupCap = (queue: Queue, added: readonly Job[]): boolean =>
  added.some(
    ({ rules: { group } }) =>
      group !== undefined &&
      jobsIn(queue, "queued").filter(({ rules }) => rules.group === group).length >
        (queue.limits.waitingPerGroup ?? Infinity),
  );

type JobCall = Exclude<QueueCall, Add | ScheduleCall>;

/** Returns the reply. */
export function callQueue(queue: Queue, clock: Clock, call: JobCall): unknown {
  const { jobs } = queue;
  const shown = (state: ShownState, group?: string) =>
    [...jobs.values()].filter(
      (job) => shownState(job, clock) === state && (group ?? job.rules.group) === job.rules.group,
    );
  const countsOf = (group: string) => ({
    waiting: shown("waiting", group).length,
    delayed: shown("delayed", group).length,
    running: shown("running", group).length,
    failed: shown("failed", group).length,
  });
  switch (call.kind) {
    case "cancel": {
      const job = jobs.get(call.id);
      return job !== undefined && isOpen(job) && jobs.delete(call.id);
    }
    case "reschedule": {
      const job = jobs.get(call.id);
      if (job?.state !== "queued") return false;
      job.due = deadlineOf(clock, call.delay);
      job.arrival = queue.arrivals++;
      return true;
    }
    case "retry":
    case "discard": {
      const failed = shown("failed").filter(({ id }) => id === (call.id ?? id));
      for (const job of failed) change(queue, clock, job, call.kind);
      return failed.length;
    }
    case "selected": {
      const { state, group, olderThanMs } = call.selector;
      const usual: ShownState[] =
        call.verb === "cancel" ? ["waiting", "delayed", "running"] : ["failed"];
      const selected = (state === undefined ? usual : [state])
        .flatMap((one) => shown(one, group))
        .filter(
          (job) =>
            olderThanMs === undefined || hasPassed(clock, reachesAge(job, clock, olderThanMs)),
        );
      for (const job of selected) change(queue, clock, job, call.verb);
      return selected.length;
    }
    case "removeQueue": {
      const { size } = jobs;
      jobs.clear();
      queue.pausedGroups.clear();
      Object.assign(queue, { isPaused: false, limits: {} });
      return size;
    }
    case "pauseGroup":
      return void queue.pausedGroups.add(call.group);
    case "resumeGroup":
      return void queue.pausedGroups.delete(call.group);
    case "countGroup":
      return countsOf(call.group);
    case "groups": {
      const known = [...jobs.values()].filter(({ state }) => state !== "completed");
      const names = [...known.flatMap(({ rules }) => rules.group ?? []), ...queue.pausedGroups];
      return [...new Set(names)]
        .sort()
        .map((group) => ({ group, ...countsOf(group), isPaused: queue.pausedGroups.has(group) }))
        .sort((a, b) => b.waiting + b.delayed - a.waiting - a.delayed || b.failed - a.failed);
    }
    case "pause":
    case "resume":
      queue.isPaused = call.kind === "pause";
      return undefined;
    case "setLimits":
      queue.limits = call.limits;
      return undefined;
    case "limits": {
      const { running, runningPerGroup, waitingPerGroup, rate } = queue.limits;
      return { running, runningPerGroup, waitingPerGroup, rate };
    }
    case "getJob": {
      const job = jobs.get(call.id);
      return job === undefined ? null : describe(job, clock);
    }
    case "listJobs":
      return listOf(shown(call.state, call.group), clock, call);
    case "summary":
      return {
        waiting: shown("waiting").length,
        delayed: shown("delayed").length,
        running: shown("running").length,
        failed: shown("failed").length,
        completed: shown("completed").length,
        isPaused: queue.isPaused,
        oldestWaitingMs: between(0, longestWaitMs(shown("waiting"), clock)),
      };
  }
}

const longestWaitMs = (waiting: readonly Job[], clock: Clock): number =>
  Math.max(0, ...waiting.map(({ due }) => clock.real - due.from + 1000));

/** A handler returns text of this length. */
export const resultOf = ({ data }: Job): number => data.resultBytes ?? 1;

function describe(job: Job, clock: Clock): unknown {
  const { id, data, failures, schedule } = job;
  const state = shownState(job, clock);
  const whole = {
    id,
    state,
    mark: data.mark,
    priority: priorityOf(job),
    group: job.rules.group,
    attempts: failures,
    schedule: schedule?.name,
    result: state === "completed" ? resultOf(job) : undefined,
  };
  return job.mayBeBare ? oneOf(whole, { id, state }) : whole;
}

function listOf(
  jobs: readonly Job[],
  clock: Clock,
  { state, group }: { readonly state: ShownState; readonly group?: string },
): Any {
  const isBefore = state === "waiting" || group !== undefined ? isAheadOf : isDueBefore;
  const isOrdered = state === "waiting" || state === "delayed";
  return new Any(`${jobs.map(({ id }) => id)} in their order`, (actual: { id: string }[]) => {
    const listed = jobs.map((job) => ({ job, at: actual.findIndex(({ id }) => id === job.id) }));
    const isPlaced = ({ job, at }: (typeof listed)[number]): boolean =>
      matches(describe(job, clock), actual[at]) &&
      !(isOrdered && listed.some((other) => other.at > at && isBefore(other.job, job)));
    return actual.length === jobs.length && listed.every(isPlaced);
  });
}
