/**
 * A worker's decision logic: how many jobs to claim, and which jobs to start or requeue. `step`
 * performs no I/O and reads no clock. worker.ts passes events to `step` and carries out the
 * returned effects.
 */
import { assert, must, unreachable } from "../../../base/assert.ts";
import { prefetchedMsMax } from "../../../operations/rate-window.ts";
import {
  activeCount,
  busyCount,
  checkInvariants,
  type JobFacts,
  type SeenSignal,
  setJobState,
  stateOf,
  type WorkerState,
} from "./worker-state.ts";

const takenJobsMax = 500;
/**
 * A worker stops claiming jobs once this many of its jobs are waiting for space in a full store.
 * Below this limit, claiming more jobs is still useful. A job that writes nothing can complete even
 * in a full store, and its completion frees up space.
 */
const waitingForSpaceMax = 1000;

type Taken<Job> = {
  readonly kind: "taken";
  readonly jobs: readonly Job[];
  /**
   * True if the queue still has jobs that can start, either now or as soon as this worker's
   * completions are committed.
   */
  readonly hasBacklog: boolean;
  /** True if the jobs were counted against a rate limit. */
  readonly hasRate?: boolean;
  /**
   * The number of free slots that the request stated, if it did. A rate limit then allows the other
   * jobs to start within `prefetchedMsMax` of the request.
   */
  readonly freeSlots?: number | undefined;
  /** True if a rate limit has too little spare capacity for prefetching. */
  readonly isNearRate?: boolean;
  /** The number of completions that have not been sent yet. */
  readonly unsentCount: number;
};

/** @internal */
export type WorkerEvent<Job> =
  | { readonly kind: "take-sent" }
  | Taken<Job>
  | { readonly kind: "take-failed" }
  /** The job's handler has returned and will not run again. */
  | { readonly kind: "handled"; readonly job: Job; readonly waitsForSpace: boolean }
  /**
   * A handler is waiting for a job of the queue, and the suspect `job` must no longer hold that job
   * back. `isSuspectAwaited` is true if the awaited job is a suspect too.
   */
  | { readonly kind: "awaits-job"; readonly job: Job; readonly isSuspectAwaited: boolean }
  /** The worker is done with the job, whatever the outcome. */
  | { readonly kind: "ended"; readonly job: Job }
  | ({ readonly kind: "signal" } & SeenSignal)
  /** A timer fired, so the `prefetchDeadline` may have been reached. */
  | { readonly kind: "timer" }
  | { readonly kind: "store-replaced" }
  | { readonly kind: "stop" };

/**
 * @internal An action for worker.ts to perform. After finishing a "run" or "return" action,
 * worker.ts must report an "ended" event.
 */
export type WorkerEffect<Job> =
  /** Start renewing the lease of a job that must run alone. A "run" or "return" action follows. */
  | { readonly kind: "hold"; readonly job: Job }
  /** Start renewing the job's lease, unless a "hold" action has done so, and run its handler. */
  | { readonly kind: "run"; readonly job: Job }
  | { readonly kind: "return"; readonly job: Job }
  /**
   * Tells the worker to request jobs again. The store may have withheld jobs that are suspected of
   * crashing workers, and the worker now has capacity for such a job.
   */
  | { readonly kind: "ask-again" }
  | { readonly kind: "cancel"; readonly job: Job }
  /** Abort the job, and send no further requests for it. */
  | { readonly kind: "abandon"; readonly job: Job }
  | { readonly kind: "stopped" };

type Step<Job extends JobFacts> = {
  readonly state: WorkerState<Job>;
  readonly now: number;
  readonly effects: WorkerEffect<Job>[];
};

/**
 * @internal Returns how many jobs to request now. The target is to have
 * `concurrency + prefetch.count` jobs running or prefetched. The worker may also hold finished jobs
 * whose completion is still being committed. Including those, it never holds more than twice the
 * target.
 */
export function jobsToTake(state: WorkerState<JobFacts>): number {
  const { counts, prefetch } = state;
  if (state.phase !== "working" || state.take !== null) return 0;
  if (state.isolated !== null) return 0;
  // Wait until requeued jobs are back in the queue, so that later jobs do not overtake them.
  if (counts.returning > 0) return 0;
  if (counts["waiting-for-space"] >= waitingForSpaceMax) return 0;
  const wanted = state.concurrency + prefetch.count;
  const room = Math.min(
    wanted - busyCount(state) - counts.prefetched,
    2 * wanted - activeCount(state),
  );
  return room > prefetch.count / 2 ? Math.min(room, takenJobsMax) : 0;
}

/**
 * @internal Returns true if the worker is idle and one of its handlers returned during the pending
 * request for jobs. In that case, the reply to the request will still treat that handler's job as
 * running.
 */
export const hasOutrunTake = (state: WorkerState<JobFacts>): boolean =>
  state.take?.hasHandledJob === true && busyCount(state) === 0;

/**
 * @internal Returns the deadline for starting the first prefetched job. If that job has not started
 * by then, all prefetched jobs are requeued.
 */
export function prefetchDeadline(state: WorkerState<JobFacts>): number {
  const first = state.line[0] && stateOf(state, state.line[0]);
  return first?.kind === "prefetched"
    ? first.arrivedAt + prefetchedMsMax
    : Number.POSITIVE_INFINITY;
}

/** @internal */
export function step<Job extends JobFacts>(
  state: WorkerState<Job>,
  event: WorkerEvent<Job>,
  now: number,
): WorkerEffect<Job>[] {
  const current: Step<Job> = { state, now, effects: [] };
  onEvent(current, event);
  // The deadline is checked after every event, because no timer can fire between handlers that
  // only compute. Otherwise, all prefetched jobs would block the event loop in one piece.
  if (prefetchDeadline(state) <= now) returnPrefetched(current);
  startJobs(current);
  if (state.phase === "stopping" && state.take === null && state.jobs.size === 0) {
    state.phase = "stopped";
    current.effects.push({ kind: "stopped" });
  }
  checkInvariants(state);
  return current.effects;
}

function onEvent<Job extends JobFacts>(current: Step<Job>, event: WorkerEvent<Job>): void {
  const { state, now, effects } = current;
  switch (event.kind) {
    case "take-sent":
      assert(jobsToTake(state) > 0, "a worker asks for jobs only if it has room for them");
      state.take = { sentAt: now, signals: [], isOutdated: false, hasHandledJob: false };
      break;
    case "taken":
      onTaken(current, event);
      break;
    case "take-failed":
      state.take = null;
      break;
    case "handled":
      onHandled(current, event.job, event.waitsForSpace);
      break;
    case "awaits-job":
      endIsolation(current, event.job);
      if (event.isSuspectAwaited) releaseSuspect(current, event.job);
      break;
    case "ended":
      recordRunTime(current, event.job);
      releaseSuspect(current, event.job);
      setJobState(state, event.job, null);
      break;
    case "signal":
      state.take?.signals.push(event);
      obey(current, event);
      break;
    case "timer":
      break;
    case "store-replaced":
      // The worker's jobs were claimed in a store that has since been replaced, so abandon all of
      // them. If the replacement store contains the same jobs, those jobs are requeued when their
      // leases expire.
      for (const job of state.jobs.keys()) effects.push({ kind: "abandon", job });
      returnIsolating(current);
      returnPrefetched(current);
      break;
    case "stop":
      if (state.phase === "working") state.phase = "stopping";
      returnIsolating(current);
      returnPrefetched(current);
      break;
    default:
      unreachable(event);
  }
}

function onTaken<Job extends JobFacts>(current: Step<Job>, taken: Taken<Job>): void {
  const { state, now } = current;
  const take = must(state.take, "a reply follows a request");
  state.take = null;
  // Prefetch only if the queue has a backlog. With no backlog, prefetching would take jobs away
  // from idle workers. Under a rate limit, a slow request leaves prefetched jobs no time to start.
  const requestMs = now - take.sentAt;
  const isTooSlow = taken.hasRate && requestMs > prefetchedMsMax / 2;
  if (!taken.hasBacklog || taken.isNearRate || isTooSlow) state.prefetch.count = 0;
  else state.prefetch.onTaken({ requestMs, unsent: taken.unsentCount });
  const arrivedAt = taken.hasRate ? take.sentAt : now;
  for (const job of taken.jobs) {
    setJobState(state, job, { kind: "prefetched", arrivedAt });
    if (job.isSuspect) state.suspect = job;
    if (job.runsAlone) state.isolated = job;
  }
  if (take.isOutdated) {
    returnPrefetched(current);
    return;
  }
  for (const seen of take.signals) obey(current, seen);
  // After a late reply, only the jobs that were counted as starting at once may use the free slots.
  if (taken.freeSlots !== undefined && prefetchDeadline(state) <= now)
    returnPrefetched(current, taken.freeSlots);
  startJobs(current);
  // Requeue the prefetched jobs in two cases:
  //
  // - A rate limit counted the jobs as starting at once. Starting them later could exceed it.
  // - The worker holds a job whose lease expired on an earlier attempt. That job may crash this
  //   process, and jobs that never started must not be blamed for the crash.
  //
  // In the second case, do not requeue a job that is itself suspected of crashing workers. Groups
  // are served round-robin, and claiming the job has already used up its group's turn. If it were
  // requeued, it might never start.
  const { suspect, line } = state;
  const isRisky = suspect !== null || line.some((job) => job.expiries > 0);
  if (taken.hasRate && taken.freeSlots === undefined) returnPrefetched(current);
  else if (isRisky) returnPrefetched(current, suspect === null ? 0 : line.indexOf(suspect) + 1);
}

function releaseSuspect<Job extends JobFacts>({ state, effects }: Step<Job>, job: Job): void {
  if (job !== state.suspect) return;
  state.suspect = null;
  state.isolated = null;
  effects.push({ kind: "ask-again" });
}

function endIsolation<Job extends JobFacts>(current: Step<Job>, job: Job): void {
  const { state } = current;
  if (job !== state.isolated) return;
  state.isolated = null;
  if (state.counts.isolating > 0) run(current, job);
}

function onHandled<Job extends JobFacts>(
  current: Step<Job>,
  job: Job,
  waitsForSpace: boolean,
): void {
  const { state } = current;
  recordRunTime(current, job);
  if (state.take !== null && !waitsForSpace) state.take.hasHandledJob = true;
  setJobState(state, job, { kind: waitsForSpace ? "waiting-for-space" : "committing" });
  if (waitsForSpace) releaseSuspect(current, job);
}

function recordRunTime<Job extends JobFacts>({ state, now }: Step<Job>, job: Job): void {
  const jobState = stateOf(state, job);
  if (jobState.kind === "running") state.prefetch.onJobEnded(now - jobState.startedAt);
}

/**
 * Applies a cancellation or pause signal. Jobs that were claimed after the signal was written are
 * not affected.
 */
function obey<Job extends JobFacts>(current: Step<Job>, { signal, revision }: SeenSignal): void {
  const { state, effects } = current;
  const isEarlier = (job: Job): boolean => job.revision < revision;
  const cancelled = new Set(signal.cancelled);
  for (const job of state.jobs.keys())
    if (cancelled.has(job.id) && isEarlier(job)) effects.push({ kind: "cancel", job });
  const { suspect } = state;
  if (suspect !== null && isEarlier(suspect) && (signal.isPaused || cancelled.has(suspect.id)))
    returnIsolating(current);
  if (signal.isPaused && state.line.some(isEarlier)) returnPrefetched(current);
}

function startJobs<Job extends JobFacts>(current: Step<Job>): void {
  const { state } = current;
  while (state.line.length > 0 && busyCount(state) < state.concurrency) {
    const job = state.line[0]!;
    if (job === state.isolated) isolate(current, job);
    else run(current, job);
  }
  if (state.counts.isolating > 0 && activeCount(state) === 1)
    run(current, must(state.suspect, "the isolated job is the suspect"));
}

/**
 * Makes a job wait in this worker until all other jobs have finished. Requeuing the job instead
 * would not work, because a busy queue never leaves a worker idle.
 */
function isolate<Job extends JobFacts>(current: Step<Job>, job: Job): void {
  setJobState(current.state, job, { kind: "isolating" });
  current.effects.push({ kind: "hold", job });
  returnPrefetched(current);
}

/** Requeues the job that is waiting to run alone, if there is one. */
function returnIsolating<Job extends JobFacts>({ state, effects }: Step<Job>): void {
  if (state.counts.isolating === 0) return;
  const job = must(state.suspect, "the isolated job is the suspect");
  setJobState(state, job, { kind: "returning" });
  effects.push({ kind: "return", job });
}

function run<Job extends JobFacts>({ state, now, effects }: Step<Job>, job: Job): void {
  setJobState(state, job, { kind: "running", startedAt: now });
  effects.push({ kind: "run", job });
}

function returnPrefetched<Job extends JobFacts>(
  { state, effects }: Step<Job>,
  keptCount = 0,
): void {
  const returned = state.line.slice(keptCount);
  for (const job of returned.toReversed()) setJobState(state, job, { kind: "returning" });
  for (const job of returned) effects.push({ kind: "return", job });
  if (state.take !== null) state.take.isOutdated = true;
  state.prefetch.reset();
}
