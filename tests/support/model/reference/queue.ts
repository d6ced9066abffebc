/** Models a queue's jobs and the calls that change them, as specified in docs/guides/jobs.md. */
import type {
  Add,
  JobData,
  JobRules,
  Limits,
  QueueCall,
  ScheduleCall,
  ShownState,
} from "./calls.ts";
import { describePause, type Pauses, pause, wholeQueue } from "./pauses.ts";
import { Any, between, matches, oneOf, show } from "./replies.ts";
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
 * The state of a job in the model:
 *
 * - queued: the job is waiting or delayed.
 * - running: its handler is running and holds the lease.
 * - ending: its handler has returned or thrown, but the store may not have recorded that yet.
 * - abandoned: its worker has lost it. It is shown as running until a worker requeues it.
 */
export type JobState = "queued" | "running" | "ending" | "abandoned" | "failed" | "completed";

export type Job = {
  readonly id: string;
  readonly data: JobData;
  readonly rules: JobRules;
  readonly schedule?: { readonly name: string; readonly overlap: "skip" | "wait" | undefined };
  readonly added: Stamp;
  /**
   * The wall-clock times at which the latest run started, returned and was recorded in the store.
   * Contains only the stages reached so far.
   */
  lastRun: number[];
  state: JobState;
  due: Deadline;
  /** Sequence number that orders jobs with the same due time. Null if a worker queued the job. */
  arrival: number | null;
  /** The real time from which the job is guaranteed to be visible to every worker. */
  queuedAt: number;
  failures: number;
  lostLeases: number;
  /** The number of lost leases that definitely count as crashes, because the worker was killed. */
  crashes: number;
  /** Bounds on how often a stopping worker has recorded an interruption of the job. */
  interruptions: { least: number; most: number };
  /** The number of attempts that have ever failed. Retrying a failed job keeps their errors. */
  errors: number;
  wasRetried: boolean;
  /** When a failed or completed job is deleted, or null if it is kept forever. */
  keptUntil: Deadline | null;
  /**
   * Whether the job may lack its data and result, which a full store drops when the job finishes.
   */
  mayBeBare: boolean;
  /** Bounds on the real time at which the job completed. */
  completion?: { readonly from: number; readonly to: number };
};

export type Queue = {
  readonly jobs: Map<string, Job>;
  readonly pauses: Pauses;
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
 * Returns when the job becomes `ms` old. The age of a failed or completed job is measured from when
 * it finished, and the age of any other job from when it was added.
 */
export const reachesAge = (job: Job, clock: Clock, ms: number): Deadline =>
  atAge(clock, isOpen(job) ? job.added : job.lastRun.slice(1), ms);

/**
 * Returns whether `a` is definitely due before `b`. Returns false if their due times are too close
 * to tell.
 */
export function isDueBefore(a: Job, b: Job): boolean {
  if (a.due.to < b.due.from) return true;
  const isTogether = a.due.from === b.due.from && a.due.to === b.due.to;
  return isTogether && a.arrival !== null && b.arrival !== null && a.arrival < b.arrival;
}

/**
 * Returns the group under which the job takes part in round-robin scheduling. All ungrouped jobs
 * form one group, and so do the runs of a schedule that forbids overlap.
 */
export const laneOf = ({ rules, schedule }: Job): string =>
  schedule?.overlap === undefined ? (rules.group ?? "") : `schedule ${schedule.name}`;

/**
 * Returns whether `a` must start before `b`. Lower priority values start first. Jobs with the same
 * priority and group start in the order in which they became due.
 */
export function isAheadOf(a: Job, b: Job): boolean {
  if (priorityOf(a) !== priorityOf(b)) return priorityOf(a) < priorityOf(b);
  return laneOf(a) === laneOf(b) && isDueBefore(a, b);
}

export function expireJobs(queue: Queue, clock: Clock, state: "failed" | "completed"): void {
  for (const { id, keptUntil } of jobsIn(queue, state))
    if (hasPassed(clock, keptUntil)) queue.jobs.delete(id);
}

/** Adds a job and returns true, or returns false if the queue already has a job with that ID. */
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
    interruptions: { least: 0, most: 0 },
    errors: 0,
    wasRetried: false,
    keptUntil: null,
    mayBeBare: false,
  });
  return true;
}

/**
 * Applies an `add` call and returns the expected reply. `chosenId` is the ID that the library
 * reported, and is used if the call specifies none.
 */
export function add(queue: Queue, clock: Clock, call: Add, chosenId: string): unknown {
  const { id = chosenId, data, delay = { ms: 0 } } = call;
  const due = deadlineOf(clock, delay);
  const arrival = queue.arrivals++;
  const times = { due, queuedAt: clock.calledAt, added: stampSince(clock, clock.calledAt) };
  const added = addJob(queue, { id, data, rules: call, arrival, ...times });
  return { id, added };
}

/**
 * Deletes or retries a job. A retried job goes to the back of the queue with its attempt count
 * reset.
 */
function change(queue: Queue, clock: Clock, job: Job, call: "cancel" | "retry" | "discard"): void {
  if (call !== "retry") return void queue.jobs.delete(job.id);
  const again = { state: "queued", due: after(clock, 0), arrival: null, keptUntil: null };
  Object.assign(job, again, { failures: 0, crashes: 0, wasRetried: true });
}

/** Returns whether the group of any job in `added` exceeds `waitingPerGroup`. */
export const exceedsGroupCap = (queue: Queue, added: readonly Job[]): boolean =>
  added.some(
    ({ rules: { group } }) =>
      group !== undefined &&
      jobsIn(queue, "queued").filter(({ rules }) => rules.group === group).length >
        (queue.limits.waitingPerGroup ?? Infinity),
  );

/**
 * Returns bounds on the size of a group, as `bytesPerGroup` counts it. The manual says only that a
 * job counts with its key, its record and 256 bytes.
 */
export function groupBytesOf({ jobs }: Queue, group: string): { least: number; most: number } {
  const bytes = { least: 0, most: 0 };
  for (const job of jobs.values()) {
    if (job.rules.group !== group) continue;
    const result = job.state === "completed" ? resultOf(job) : 0;
    bytes.least += job.mayBeBare && job.state === "completed" ? 0 : 350 + result;
    bytes.most += 750 + 250 * job.errors + result;
  }
  return bytes;
}

type JobCall = Exclude<QueueCall, Add | ScheduleCall>;

/** Applies a queue call to the model and returns the expected reply. */
export function callQueue(queue: Queue, clock: Clock, call: JobCall): unknown {
  const { jobs } = queue;
  const shown = (state: ShownState, group?: string) =>
    [...jobs.values()].filter(
      (job) => shownState(job, clock) === state && (group ?? job.rules.group) === job.rules.group,
    );
  const countsOf = (group?: string) => ({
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
      if (call.kind === "discard" && jobs.get(call.id ?? "")?.state === "completed")
        return Number(jobs.delete(call.id!));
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
      queue.pauses.clear();
      queue.limits = {};
      return size;
    }
    case "pauseGroup":
      return pause(queue.pauses, clock, call.group, call.forMs);
    case "resumeGroup":
      return void queue.pauses.delete(call.group);
    case "countGroup":
      return countsOf(call.group);
    case "groups": {
      const namesOf = (some: readonly Job[]) => some.flatMap(({ rules }) => rules.group ?? []);
      const hasLimit = queue.limits.bytesPerGroup !== undefined;
      // Completed jobs keep their group in the list only if they count toward a limit. A full store
      // may have dropped the name of their group.
      const counted = [...jobs.values()].filter(({ state }) => hasLimit || state !== "completed");
      const sure = namesOf(counted.filter((job) => job.state !== "completed" || !job.mayBeBare));
      const describeGroup = (group: string) => {
        const { least, most } = groupBytesOf(queue, group);
        const bytes = between(least, most);
        return { group, ...countsOf(group), ...describePause(queue.pauses, clock, group), bytes };
      };
      const listOfGroups = (names: readonly string[]) =>
        [...new Set([...names, ...queue.pauses.keys()])]
          .filter((group) => group !== wholeQueue)
          .sort()
          .map(describeGroup)
          .sort((a, b) => b.waiting + b.delayed - a.waiting - a.delayed || b.failed - a.failed);
      return new Any(show(listOfGroups(sure)), (actual: { group: string }[]) => {
        const listed = namesOf(counted).filter((name) => actual.some((one) => one.group === name));
        return matches(listOfGroups([...sure, ...listed]), actual);
      });
    }
    case "pause":
      return pause(queue.pauses, clock, wholeQueue, call.forMs);
    case "resume":
      return void queue.pauses.delete(wholeQueue);
    case "setLimits":
      queue.limits = call.limits;
      return undefined;
    case "limits": {
      const { running, runningPerGroup, waitingPerGroup, bytesPerGroup, rate } = queue.limits;
      return { running, runningPerGroup, waitingPerGroup, bytesPerGroup, rate };
    }
    case "getJob": {
      const job = jobs.get(call.id);
      return job === undefined ? null : describe(job, clock);
    }
    case "listJobs":
      return listOf(shown(call.state, call.group), clock, call);
    case "counts":
      return countsOf();
    case "summary":
      return {
        ...countsOf(),
        completed: shown("completed").length,
        ...describePause(queue.pauses, clock, wholeQueue),
        oldestWaitingMs: between(0, longestWaitMs(shown("waiting"), clock)),
      };
  }
}

const longestWaitMs = (waiting: readonly Job[], clock: Clock): number =>
  Math.max(0, ...waiting.map(({ due }) => clock.real - due.from + 1000));

/** Returns the length of the string that the job's handler returns. */
export const resultOf = ({ data }: Job): number => data.resultBytes ?? 1;

function describe(job: Job, clock: Clock): unknown {
  const { id, data, failures, schedule } = job;
  const state = shownState(job, clock);
  const { least, most } = job.interruptions;
  const whole = {
    id,
    state,
    mark: data.mark,
    priority: priorityOf(job),
    group: job.rules.group,
    attempts: failures,
    maxAttempts: job.rules.attempts,
    interruptions: new Any(
      `${least} to ${most}`,
      (count = 0 as never) => count >= least && count <= most,
    ),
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
