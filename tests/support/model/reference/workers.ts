/** Models how workers process jobs, as specified in docs/reference/jobs.md. */
import { doneKey, type HandlerEvent, successorOf, throwsIn, type WorkerOptions } from "./calls.ts";
import { increment } from "./keys.ts";
import { addJob, type Job, jobsIn, laneOf } from "./queue.ts";
import { Broken, demand } from "./replies.ts";
import { noteStart, objectionTo, replyMs, type Situation } from "./starts.ts";
import { type Ending, hasAmpleRoom, type State } from "./state.ts";
import { after, mayHavePassed, timeOfDayAt } from "./time.ts";

const keepIdMsDefault = 300_000;

export const situationOf = (state: State, { limit }: WorkerOptions, at: number): Situation => ({
  queue: state.store.queue,
  starts: state.starts,
  limit,
  at,
  takesAhead: [...state.workers.values()].some(({ options }) => options.isQuick === true),
});

/**
 * Returns whether a run's job has been removed or taken away from it. Such a run must be aborted,
 * and its writes must not be committed.
 */
export const isLost = ({ store, runs }: State, run: number): boolean => {
  const { job, isRevoked } = runs.get(run)!;
  return isRevoked || store.queue.jobs.get(job.id) !== job;
};

/**
 * Takes away the jobs that a worker is running. They return to their original positions in the
 * queue, and the interrupted runs do not count as attempts.
 */
export function revoke(state: State, worker: number): void {
  for (const run of state.runs.values()) {
    if (run.worker !== worker || run.isRevoked) continue;
    run.isRevoked = true;
    abandon(run.job);
  }
}

export function abandon(job: Job): void {
  job.state = "abandoned";
  job.lostLeases += 1;
}

/**
 * Applies handler events in an order that the model allows, and throws if it finds none. Replies to
 * different workers can be reordered, so the earliest event of any worker may come next.
 */
export function onEvents(state: State, events: readonly HandlerEvent[]): void {
  const left = [...events];
  const starters = new Set(
    events.filter(({ kind }) => kind === "start").map(({ worker }) => worker),
  );
  while (left.length > 0) {
    const firsts = left.filter(
      (event) =>
        event.at <= left[0]!.at + replyMs &&
        event === left.find(({ worker }) => worker === event.worker),
    );
    let objection: string | null = null;
    const next = firsts.find((event) => {
      const own = onEvent(state, event);
      objection ??= own;
      return own === null;
    });
    if (next === undefined) throw new Broken("order", objection!);
    left.splice(left.indexOf(next), 1);
    // If several workers started jobs, the model cannot tell which group the store served last.
    if (starters.size > 1) state.starts.passedBy.clear();
  }
}

/** Applies an event and returns null, or returns the reason why the event cannot happen yet. */
function onEvent(state: State, event: HandlerEvent): string | null {
  if (event.kind === "start") return onStart(state, event);
  const { job, worker } = state.runs.get(event.run)!;
  if (!isLost(state, event.run)) {
    demand(event.kind === "end", "results", `job ${job.id} is aborted without a reason`);
    job.state = "ending";
    job.lastRun.push(timeOfDayAt(state.clock, event.at));
    const { options } = state.workers.get(worker)!;
    state.endings.set(job, { at: event.at, options, snoozeMs: event.snoozeMs });
  }
  state.runs.delete(event.run);
  return null;
}

function onStart(state: State, event: HandlerEvent & { kind: "start" }): string | null {
  const { id, mark, attempt, worker, at } = event;
  const { jobs } = state.store.queue;
  // This start proves that the store has recorded the end of the job's previous run, or of the run
  // that added the job.
  for (const job of jobsIn(state.store.queue, "ending", "abandoned"))
    if (job.id === id || (!jobs.has(id) && successorOf(job.id, job.data).id === id))
      onReleased(state, job);
  const job = jobs.get(id);
  if (job?.state !== "queued") return `job ${id} starts, but is ${job?.state ?? "unknown"}`;
  const { options } = state.workers.get(worker)!;
  const situation = situationOf(state, options, at);
  const objection = objectionTo(job, situation);
  if (objection !== null) return `job ${id} starts ${objection}`;
  demand(mark === job.data.mark, "results", `job ${id} starts with the data of another one`);
  demand(attempt === job.failures + 1, "results", `job ${id} starts with the attempt ${attempt}`);
  demand(roomOf(state, worker) > 0, "results", `job ${id} starts above the concurrency`);
  const beside = [...state.runs.values()].filter((run) => run.worker === worker && !run.isRevoked);
  const isSecond =
    job.crashes >= 2 &&
    beside.some((run) => run.job.crashes >= 2 && jobs.get(run.job.id) === run.job);
  demand(!isSecond, "results", `job ${id} starts beside another suspect`);
  noteStart(job, situation);
  job.state = "running";
  job.lastRun = [timeOfDayAt(state.clock, at)];
  state.runs.set(event.run, { worker, job, isRevoked: false });
  return null;
}

export const roomOf = ({ workers, runs }: State, worker: number): number =>
  workers.get(worker)!.options.concurrency -
  [...runs.values()].filter((run) => run.worker === worker).length;

/** Updates an ending or abandoned job once the store has stopped showing it as running. */
export function onReleased(state: State, job: Job): void {
  const { clock, store, endings } = state;
  const ending = endings.get(job);
  endings.delete(job);
  state.starts.freedAt.set(laneOf(job), clock.real);
  Object.assign(job, { state: "queued", queuedAt: clock.real, arrival: null });
  if (ending === undefined) return;
  job.lastRun.push(clock.timeOfDay);
  const { data, rules } = job;
  const { at, options, snoozeMs } = ending;
  if (snoozeMs !== undefined) {
    job.due = after(clock, snoozeMs, at);
    return;
  }
  if (!throwsIn(job.failures + 1, data)) return complete(state, job, ending);
  job.failures += 1;
  job.errors += 1;
  const isFinal = data.throws === "permanent" || options.minusOne === "constant";
  if (!isFinal && job.failures < (rules.attempts ?? options.attempts)) {
    const backoffMs = options.minusOne === "passed" ? 0 : options.backoffMs;
    job.due = after(clock, backoffMs * 2 ** (job.failures - 1), at);
    return;
  }
  job.state = "failed";
  job.interruptions = { least: 0, most: 0 };
  job.keptUntil = rules.keepFailedMs === undefined ? null : after(clock, rules.keepFailedMs, at);
  job.mayBeBare = !hasAmpleRoom(state);
  store.queue.jobs.set(job.id, job);
}

/**
 * Completes a job. The handler's writes and the jobs that it added are committed together with the
 * completion.
 */
function complete(state: State, job: Job, { at: endedAt, options }: Ending): void {
  const { clock } = state;
  const { keys, queue } = state.store;
  // A worker of the previous release keeps the job for five minutes despite its count.
  const isKeptByCount =
    options.keepCompletedCount !== undefined && job.rules.id === undefined && !options.isReleased;
  const { keepIdMs = isKeptByCount ? Infinity : keepIdMsDefault } = job.rules;
  job.state = "completed";
  job.completion = { from: endedAt, to: clock.real };
  job.interruptions = { least: 0, most: 0 };
  job.keptUntil = after(clock, keepIdMs, endedAt);
  job.mayBeBare = !hasAmpleRoom(state);
  if (keepIdMs === 0 || job.data.next === "same id") queue.jobs.delete(job.id);
  if (job.data.writes) increment(keys, doneKey, null);
  if (job.data.next === undefined) return;
  const { id, data } = successorOf(job.id, job.data);
  const due = after(clock, 0, endedAt);
  const times = { due, queuedAt: clock.real, added: [...job.lastRun] };
  addJob(queue, { id: id!, data, rules: { id: id! }, arrival: null, ...times });
}

/**
 * Handles the disappearance of completed jobs, checking that none was deleted early. A full
 * store does not have to keep completed jobs at all.
 */
export function onForgotten(state: State, gone: readonly Job[]): void {
  const { store, clock } = state;
  const completed = jobsIn(store.queue, "completed", "ending");
  for (const job of gone) {
    const isExcess =
      completed.filter((other) => mayBeNewer(other, job)).length >=
      lowestCountOf(state.workers.values());
    const mayGo = job.mayBeBare || mayHavePassed(clock, job.keptUntil!) || isExcess;
    demand(mayGo, "results", `the completed job ${job.id} is deleted early`);
    store.queue.jobs.delete(job.id);
  }
}

/** Returns the `keepCompletedCount` that applies while these workers run. */
export const lowestCountOf = (workers: Iterable<{ readonly options: WorkerOptions }>): number =>
  Math.min(...Array.from(workers, ({ options }) => options.keepCompletedCount ?? Infinity));

/** A job completes between the return of its handler and the time at which the model notices it. */
const mayBeNewer = (other: Job, job: Job): boolean =>
  other !== job && (other.state === "ending" || other.completion!.to >= job.completion!.from);
