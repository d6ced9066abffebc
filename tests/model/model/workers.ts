/** What workers do with jobs, as docs/reference/jobs.md promises it. */
import { doneKey, type HandlerEvent, successorOf, throwsIn, type WorkerOptions } from "./calls.ts";
import { increment } from "./keys.ts";
import { addJob, type Job, jobsIn, laneOf } from "./queue.ts";
import { Broken, demand } from "./replies.ts";
import { noteStart, objectionTo, replyMs, type Situation } from "./starts.ts";
import { hasAmpleRoom, type State } from "./state.ts";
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
 * A run whose job is gone, or is no longer its own, must be aborted. Its writes are not committed.
 */
export const isLost = ({ store, runs }: State, run: number): boolean => {
  const { job, isRevoked } = runs.get(run)!;
  return isRevoked || store.queue.jobs.get(job.id) !== job;
};

/** The handlers of a worker lose their jobs. These return to their places, which is no attempt. */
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

/** The replies of different workers can pass each other, so any of the first events may be next. */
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
    // The model cannot tell which group the store has served last.
    if (starters.size > 1) state.starts.passedBy.clear();
  }
}

/** Returns an objection, or null if the event has taken effect. */
function onEvent(state: State, event: HandlerEvent): string | null {
  if (event.kind === "start") return onStart(state, event);
  const { job, worker } = state.runs.get(event.run)!;
  if (!isLost(state, event.run)) {
    demand(event.kind === "end", "results", `job ${job.id} is aborted without a reason`);
    job.state = "ending";
    job.lastRun.push(timeOfDayAt(state.clock, event.at));
    state.endings.set(job, { at: event.at, options: state.workers.get(worker)!.options });
  }
  state.runs.delete(event.run);
  return null;
}

function onStart(state: State, event: HandlerEvent & { kind: "start" }): string | null {
  const { id, mark, attempt, worker, at } = event;
  const { jobs } = state.store.queue;
  // The start shows that the store has the end of the last run, or of the run that added this job.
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

/** The store no longer shows an ending or abandoned job as running. */
export function onReleased(state: State, job: Job): void {
  const { clock, store, endings } = state;
  const ending = endings.get(job);
  endings.delete(job);
  state.starts.freedAt.set(laneOf(job), clock.real);
  Object.assign(job, { state: "queued", queuedAt: clock.real, arrival: null });
  if (ending === undefined) return;
  job.lastRun.push(clock.timeOfDay);
  const { data, rules } = job;
  const { at, options } = ending;
  if (!throwsIn(job.failures + 1, data)) return complete(state, job, at);
  job.failures += 1;
  const isFinal = data.throws === "permanent" || options.minusOne === "constant";
  if (!isFinal && job.failures < (rules.attempts ?? options.attempts)) {
    const backoffMs = options.minusOne === "passed" ? 0 : options.backoffMs;
    job.due = after(clock, backoffMs * 2 ** (job.failures - 1), at);
    return;
  }
  job.state = "failed";
  job.keptUntil = rules.keepFailedMs === undefined ? null : after(clock, rules.keepFailedMs, at);
  job.mayBeBare = !hasAmpleRoom(state);
  store.queue.jobs.set(job.id, job);
}

/** The writes of a handler, and the jobs that it adds, are committed with its completion. */
function complete(state: State, job: Job, endedAt: number): void {
  const { clock } = state;
  const { keys, queue } = state.store;
  const { keepIdMs = keepIdMsDefault } = job.rules;
  job.state = "completed";
  job.keptUntil = after(clock, keepIdMs, endedAt);
  job.mayBeBare = !hasAmpleRoom(state);
  if (keepIdMs === 0 || job.data.next === "same id") queue.jobs.delete(job.id);
  if (job.data.writes) increment(keys, doneKey, null);
  if (job.data.next === undefined) return;
  const { id, data } = successorOf(job.id, job.data);
  const due = after(clock, 0, endedAt);
  const times = { due, queuedAt: clock.real, added: [...job.lastRun] };
  addJob(queue, { id: id!, data, rules: {}, arrival: null, ...times });
}

/** The store no longer has a completed job. Without room, it need not keep one at all. */
export function onForgotten({ store, clock }: State, job: Job): void {
  const mayGo = job.mayBeBare || mayHavePassed(clock, job.keptUntil!);
  demand(mayGo, "results", `the completed job ${job.id} is deleted early`);
  store.queue.jobs.delete(job.id);
}
