/**
 * A worker's state and its invariants. worker-steps.ts changes the state, and worker.ts performs
 * the I/O.
 *
 * A job only moves from left to right in this diagram, and can leave the worker from any state
 * except `prefetched` and `isolating`:
 *
 *     prefetched ─ (isolating) ─┬─ running ─ (committing) ─┬─ (waiting-for-space)
 *                               └─ returning ──────────────┘
 */
import { assert, must } from "../../../base/assert.ts";
import type { Signal } from "../jobs.ts";
import { Prefetch } from "./prefetch.ts";

/** @internal The properties of a job that the worker's decisions depend on. */
export type JobFacts = {
  readonly id: string;
  /** The revision at which the worker claimed the job. */
  readonly revision: number;
  /** The number of times the job's lease has expired. */
  readonly expiries: number;
  /**
   * True if the job's lease has expired so many times that the job is suspected of crashing its
   * workers.
   */
  readonly isSuspect: boolean;
  /**
   * True if the job has crashed `isolateAfterCrashes` times and one more crash would fail it. The
   * job may crash only when it shares the process, for example because it needs most of the memory.
   * It therefore starts this run with the worker to itself.
   */
  readonly runsAlone: boolean;
};

/** @internal The state of a job inside a worker. Times are on the local clock. */
export type JobState =
  /**
   * The job is waiting for a free slot in this worker. Its lease is not being renewed. Under a rate
   * limit, `arrivedAt` is the time of the request, because the store may have counted the job then.
   */
  | { readonly kind: "prefetched"; readonly arrivedAt: number }
  /** The job must run alone. It keeps its lease while it waits for the other jobs to finish. */
  | { readonly kind: "isolating" }
  /** The handler is running, or may run again after a conflict. */
  | { readonly kind: "running"; readonly startedAt: number }
  /** The handler has finished, and the completion or retry is being committed. */
  | { readonly kind: "committing" }
  /** A full store has refused to complete, requeue or fail the job. The request will be retried. */
  | { readonly kind: "waiting-for-space" }
  /** The job is being requeued. Its handler never started. */
  | { readonly kind: "returning" };

/** @internal */
export type SeenSignal = { readonly signal: Signal; readonly revision: number };

/** @internal A request for jobs that is still awaiting its reply. */
export type PendingTake = {
  readonly sentAt: number;
  /**
   * The signals that were received while the request was pending. Some of them may be meant for
   * jobs that will arrive in the reply.
   */
  readonly signals: SeenSignal[];
  /**
   * True if the worker put jobs back in the queue while this request was pending. Those jobs should
   * run before any jobs that the request returns. To preserve that order, the worker puts the
   * returned jobs back too.
   */
  isOutdated: boolean;
  /**
   * True if a job's handler returned while this request for jobs was pending. In that case, the
   * store processes the request before it learns that the job has completed.
   */
  hasHandledJob: boolean;
};

/** @internal */
export type WorkerState<Job extends JobFacts> = {
  readonly concurrency: number;
  readonly prefetch: Prefetch;
  phase: "working" | "stopping" | "stopped";
  take: PendingTake | null;
  /**
   * All jobs that the worker holds. `jobs`, `counts` and `line` must be changed only through
   * `setJobState`.
   */
  readonly jobs: Map<Job, JobState>;
  readonly counts: Record<JobState["kind"], number>;
  /** The prefetched jobs, in queue order. */
  readonly line: Job[];
  /**
   * The job in this worker that is suspected of crashing workers, or null if there is no such job.
   * A worker holds only one suspect job at a time. If it held two, a crash caused by one job would
   * be blamed on both.
   */
  suspect: Job | null;
  /** The suspect job while it has the worker to itself, or is waiting to. Otherwise null. */
  isolated: Job | null;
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
    isolating: 0,
    running: 0,
    committing: 0,
    "waiting-for-space": 0,
    returning: 0,
  },
  line: [],
  suspect: null,
  isolated: null,
});

type KindOrAbsent = JobState["kind"] | "absent";

const nextStates: Record<KindOrAbsent, readonly KindOrAbsent[]> = {
  absent: ["prefetched"],
  prefetched: ["isolating", "running", "returning"],
  isolating: ["running", "returning"],
  running: ["committing", "waiting-for-space", "absent"],
  committing: ["waiting-for-space", "absent"],
  "waiting-for-space": ["absent"],
  returning: ["waiting-for-space", "absent"],
};

/** @internal Moves a job to the state `next`, or removes it from the worker if `next` is null. */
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

/** @internal Returns the number of jobs that count toward the concurrency limit. */
export const busyCount = ({ counts }: WorkerState<JobFacts>): number =>
  counts.running + counts.isolating;

/** @internal Returns how many more jobs could start at once. */
export const freeSlotCount = (state: WorkerState<JobFacts>): number =>
  state.concurrency - busyCount(state);

/**
 * @internal Returns the number of jobs that the worker holds, excluding those that are waiting for
 * space in the store.
 */
export const activeCount = ({ jobs, counts }: WorkerState<JobFacts>): number =>
  jobs.size - counts["waiting-for-space"];

/**
 * @internal Asserts the worker's invariants in constant time. It runs after every step, even in
 * production.
 */
export function checkInvariants(state: WorkerState<JobFacts>): void {
  const { counts, line, suspect, isolated, phase } = state;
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
  if (isolated !== null) {
    assert(isolated === suspect, "the isolated job is the suspect");
    assert(state.take === null, "no job is claimed beside a job that must run alone");
    if (stateOf(state, isolated).kind === "running")
      assert(activeCount(state) === 1, "no job runs beside a job that must run alone");
  } else assert(counts.isolating === 0, "only a job that must run alone is isolated");
  assert(
    (phase === "stopped") === (phase !== "working" && state.take === null && state.jobs.size === 0),
    "a worker has stopped when its last request and its last job have ended",
  );
}
