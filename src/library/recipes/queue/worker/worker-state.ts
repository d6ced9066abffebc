/**
 * The state of a worker, and its invariants. worker-steps.ts changes the state, and worker.ts does
 * the I/O. A job moves only to the right, and can end in any state from `running` on:
 *
 *    prefetched ─┬─ running ─ (committing) ─ (waiting-for-space)
 *                └─ returning
 */
import { assert, must } from "../../../../base/assert.ts";
import type { Signal } from "../jobs.ts";
import { Prefetch } from "./prefetch.ts";

/** @internal What the decisions of a worker need to know about a job. */
export type JobFacts = {
  readonly id: string;
  /** The revision at which the worker has taken the job. */
  readonly revision: number;
  /** How often a lease of the job has expired. */
  readonly expiries: number;
  /** That has happened so often that the job may be the cause. */
  readonly isSuspect: boolean;
};

/** @internal Times are those of the local clock. */
export type JobState =
  /** The job waits for a free place in this worker. Its lease is not renewed. */
  | { readonly kind: "prefetched"; readonly arrivedAt: number }
  /** The handler runs, or may run again after a conflict. */
  | { readonly kind: "running"; readonly startedAt: number }
  /** The handler has returned, and the completion is on its way. */
  | { readonly kind: "committing" }
  /** A full store has refused the completion. */
  | { readonly kind: "waiting-for-space" }
  /** The job goes back to the queue. Its handler has not begun. */
  | { readonly kind: "returning" };

/** @internal */
export type SeenSignal = { readonly signal: Signal; readonly revision: number };

/** @internal A request for jobs that has no reply yet. */
export type PendingTake = {
  readonly sentAt: number;
  /** A signal about a job can arrive before the reply that brings the job. */
  readonly signals: SeenSignal[];
  /** Jobs were returned during the request. The reply has later jobs, which must not overtake them. */
  isOutdated: boolean;
};

/** @internal */
export type WorkerState<Job extends JobFacts> = {
  readonly concurrency: number;
  readonly prefetch: Prefetch;
  phase: "working" | "stopping" | "stopped";
  take: PendingTake | null;
  /** All jobs that the worker has. Only `setJobState` changes the map and its two indexes. */
  readonly jobs: Map<Job, JobState>;
  readonly counts: Record<JobState["kind"], number>;
  /** The prefetched jobs, in the order of the queue. */
  readonly line: Job[];
  /** A worker has one suspect at a time, so that a crash counts against no other suspect. */
  suspect: Job | null;
};

/** @internal */
export const createWorkerState = <Job extends JobFacts>(settings: {
  readonly concurrency: number;
  readonly prefetch: number;
}): WorkerState<Job> => ({
  concurrency: settings.concurrency,
  prefetch: new Prefetch(settings),
  phase: "working",
  take: null,
  jobs: new Map(),
  counts: {
    prefetched: 0,
    running: 0,
    committing: 0,
    "waiting-for-space": 0,
    returning: 0,
  },
  line: [],
  suspect: null,
});

type KindOrAbsent = JobState["kind"] | "absent";

const nextStates: Record<KindOrAbsent, readonly KindOrAbsent[]> = {
  absent: ["prefetched"],
  prefetched: ["running", "returning"],
  running: ["committing", "waiting-for-space", "absent"],
  committing: ["waiting-for-space", "absent"],
  "waiting-for-space": ["absent"],
  returning: ["absent"],
};

/** @internal `next` null: the job leaves the worker. */
export function setJobState<Job extends JobFacts>(
  { jobs, counts, line }: WorkerState<Job>,
  job: Job,
  next: JobState | null,
): void {
  const from = jobs.get(job)?.kind ?? "absent";
  const to = next?.kind ?? "absent";
  assert(nextStates[from].includes(to), "a job moves to a successor of its state");
  if (from !== "absent") counts[from] -= 1;
  if (to !== "absent") counts[to] += 1;
  if (from === "prefetched") {
    if (line[0] === job) line.shift();
    else assert(line.pop() === job, "a job leaves the line at its front or at its end");
  }
  if (to === "prefetched") line.push(job);
  if (next === null) jobs.delete(job);
  else jobs.set(job, next);
}

/** @internal */
export const stateOf = <Job extends JobFacts>(state: WorkerState<Job>, job: Job): JobState =>
  must(state.jobs.get(job), "the worker has the job");

/** @internal The jobs that count for the concurrency. */
export const busyCount = ({ counts }: WorkerState<JobFacts>): number => counts.running;

/** @internal The jobs that end without more space in the store. */
export const activeCount = ({ jobs, counts }: WorkerState<JobFacts>): number =>
  jobs.size - counts["waiting-for-space"];

/** @internal Runs after every step, in production too, and takes constant time. */
export function checkInvariants(state: WorkerState<JobFacts>): void {
  const { counts, line, suspect, phase } = state;
  const busy = busyCount(state);
  assert(busy <= state.concurrency, "at most `concurrency` jobs run");
  assert(line.length === counts.prefetched, "the line has the prefetched jobs");
  assert(
    activeCount(state) === line.length + busy + counts.committing + counts.returning,
    "each job is counted once",
  );
  if (line.length > 0) {
    assert(busy === state.concurrency, "no job waits beside a free place");
    assert(phase === "working", "a worker that stops has no prefetched job");
  }
  assert(suspect === null || state.jobs.has(suspect), "the worker has its suspect");
  assert(
    (phase === "stopped") === (phase !== "working" && state.take === null && state.jobs.size === 0),
    "a worker has stopped when its last request and its last job have ended",
  );
}
