/**
 * What the manual promises a program, in code that shares nothing with src/. This file has the
 * calls, quotas, restores, and what must happen next. The files beside it have one feature each.
 */
import { type Call, stepsOf, type Transact } from "./calls.ts";
import { bytesOf, callKeys, expireKeys } from "./keys.ts";
import {
  add,
  callQueue,
  exceedsGroupCap,
  expireFailed,
  isOpen,
  type Job,
  jobsIn,
  reachesAge,
  resultOf,
} from "./queue.ts";
import { callRates, expireRates } from "./rates.ts";
import { anything, demand, demandReply, error, matches, oneOf } from "./replies.ts";
import { callSchedules, isAdrift, isDue } from "./schedules.ts";
import { limitReached, readyJobs } from "./starts.ts";
import { type Bytes, hasAmpleRoom, namespace, type State, type Store } from "./state.ts";
import { at, type Clock, type Deadline, followMoments, mayHavePassed } from "./time.ts";
import { abandon, isLost, revoke, roomOf, situationOf } from "./workers.ts";

/** The reply of a call whose process has died. */
export const unseen = Symbol("unseen");

/** The parts of a reply that the library is free to choose. */
type Chosen = { id: string; nextAt: number; ids: string[]; isMeanwhileFirst: boolean };

/** What happens without a call. The store moves the moments of keys, and a worker those of jobs. */
export function expire(state: State): void {
  const { store, clock, workers } = state;
  followMoments(clock, keyDeadlines(state));
  if ([...workers.values()].some(({ isPaused }) => !isPaused))
    followMoments(clock, jobDeadlines(state));
  expireKeys(store.keys, clock);
  expireRates(store.rates, clock);
  expireFailed(store.queue, clock);
}

/** Applies a call, and throws if the manual does not allow its reply. */
export function onReply(state: State, call: Call, reply: unknown): void {
  const { store, clock, room } = state;
  if (isRefusedByGroupCap(state, call, reply)) return;
  const isRefused = matches(error("store-full"), reply);
  const before = { keyBytes: bytesOf(store.keys, namespace), jobs: [...store.queue.jobs.values()] };
  // A refused write has no effect.
  const changed = isRefused ? structuredClone(store) : store;
  const expected = apply(changed, clock, call, Object(reply));
  const growth = growthOf(call, before, changed);
  const mayBeRefused =
    growth.most > Math.max(0, room.least) || (store.isShareUsed && call.kind === "rateLimit");
  if (isRefused) return demand(mayBeRefused, "results", "a write is refused although it has room");
  demand(growth.least <= Math.max(0, room.most), "results", "a write exceeds the quota");
  if (reply !== unseen) demandReply(expected, reply);
  // Jobs that have started under other limits need not count for the new ones.
  if (call.kind === "setLimits" || call.kind === "removeQueue")
    for (const start of state.starts.times) start.windows = [];
  // A group that has had no job for a moment has lost its turn.
  if (changesQueue(call)) state.starts.passedBy.clear();
}

const changesQueue = ({ kind }: Call): boolean =>
  ["cancel", "reschedule", "transact", "setLimits", "selected", "removeQueue"].includes(kind);

/** A call that would exceed `waitingPerGroup` has no effect. */
function isRefusedByGroupCap({ store, clock }: State, call: Call, reply: unknown): boolean {
  const isRefused = matches(error("group-full"), reply);
  const mayAdd = call.kind === "add" || call.kind === "transact";
  if (!isRefused && (!mayAdd || store.queue.limits.waitingPerGroup === undefined)) return false;
  // The manual does not say whether a job that the same transaction cancels still counts.
  if (call.kind === "transact" && call.steps.some(({ kind }) => kind === "cancel"))
    return isRefused;
  const changed = structuredClone(store);
  apply(changed, clock, call, { id: "new", ...Object(reply) });
  const added = [...changed.queue.jobs.values()].filter(({ id }) => !store.queue.jobs.has(id));
  const isExceeded = exceedsGroupCap(changed.queue, added);
  demand(isRefused === isExceeded, "results", `the group is ${isExceeded ? "" : "not "}full`);
  return isRefused;
}

function apply(store: Store, clock: Clock, call: Call, chosen: Chosen): unknown {
  switch (call.kind) {
    case "transact":
      return transact(store, clock, call, chosen);
    case "rateLimit":
    case "refund":
    case "resetRate":
      return callRates(store.rates, clock, call);
    case "add":
      return add(store.queue, clock, call, chosen.id);
    case "removeQueue":
      store.schedules.clear();
      return callQueue(store.queue, clock, call);
    case "repeat":
    case "removeSchedule":
    case "schedules":
      return callSchedules(store.schedules, clock, call, chosen.nextAt);
    default:
      return isKeyCall(call)
        ? callKeys(store.keys, clock, call as never)
        : callQueue(store.queue, clock, call as never);
  }
}

export const isKeyCall = (call: Call): boolean =>
  call.kind === "transact"
    ? call.steps.every(isKeyCall)
    : "key" in call || "prefix" in call || call.kind === "txn";

/**
 * A transaction is serializable: its steps see one state and their own writes, and take effect
 * together, or not at all if it throws. One that writes comes after the write of the other client.
 */
function transact(store: Store, clock: Clock, call: Transact, chosen: Chosen): unknown {
  const { meanwhile, throws } = call;
  const steps = stepsOf(call);
  const isCancelled = (at: number, id?: string): boolean =>
    steps.slice(at).some((later) => matches({ kind: "cancel", id }, later));
  // A job that is added and then cancelled is no write.
  const isWrite = (step: (typeof steps)[number], at: number): boolean =>
    step.kind === "add"
      ? !isCancelled(at, step.id)
      : !["get", "list", "cancel"].includes(step.kind);
  const writes = !throws && steps.some(isWrite);
  const isMeanwhileFirst = writes || chosen.isMeanwhileFirst;
  if (meanwhile !== undefined && isMeanwhileFirst) callKeys(store.keys, clock, meanwhile);
  const changed = throws ? structuredClone(store) : store;
  const replies = steps.map((step, at) => {
    const reply = apply(changed, clock, step, { ...chosen, id: chosen.ids?.[at] ?? `${at}` });
    // Only a job that is committed can be reported as a duplicate.
    if (step.kind === "add") return throws || isCancelled(at, step.id) ? anything : reply;
    return ["get", "list", "cancel"].includes(step.kind) ? reply : undefined;
  });
  if (meanwhile !== undefined && !isMeanwhileFirst) callKeys(store.keys, clock, meanwhile);
  return { replies };
}

/**
 * The manual gives the size of keys exactly, and says of the rest only that it is stored in keys.
 */
function growthOf(call: Call, before: { keyBytes: number; jobs: Job[] }, after: Store): Bytes {
  const keyBytes = bytesOf(after.keys, namespace) - before.keyBytes;
  const known = new Set(before.jobs.map(({ id }) => id));
  const added = [...after.queue.jobs.keys()].filter((id) => !known.has(id)).length;
  const mayFree = call.kind === "transact" && call.steps.some(({ kind }) => kind === "cancel");
  const ttlBytes = isKeyCall(call) || call.kind === "transact" ? 40 * 4 : 0;
  const storesMore = [
    "rateLimit",
    "refund",
    "repeat",
    "setLimits",
    "reschedule",
    "retry",
    "selected",
  ].includes(call.kind);
  const hasExpiry = /"(expiry|ttlMs)"/.test(JSON.stringify(call));
  return {
    least: mayFree ? 0 : keyBytes - ttlBytes + 400 * added,
    most: keyBytes + (hasExpiry ? ttlBytes : 0) + 4000 * (added + Number(storesMore || mayFree)),
  };
}

/** The answer that `result` must give for this job. undefined: it must go on waiting. */
export function outcomeOf({ store }: State, job: Job | undefined): unknown {
  if (job === undefined) return error("job-unknown");
  const isKept = store.queue.jobs.get(job.id) === job;
  if (isOpen(job)) return isKept ? undefined : error("job-cancelled");
  if (job.state === "failed") return error("job-failed");
  return job.mayBeBare ? oneOf(resultOf(job), { error: anything }) : resultOf(job);
}

export type Backup = { readonly store: Store; readonly leadMs: number };

export const backUp = ({ store, clock }: State): Backup => ({
  store: structuredClone(store),
  leadMs: clock.real - clock.timeOfDay,
});

/**
 * The manual does not say what a restore does with a duration if the clocks were set back since the
 * backup.
 */
export const canRestore = ({ clock }: State, { leadMs }: Backup): boolean =>
  Math.abs(clock.real - clock.timeOfDay - leadMs) < 1;

/**
 * Deadlines keep their time of day. The jobs that ran at the backup return, and those that run are
 * lost.
 */
export function restore(state: State, backup: Backup): void {
  for (const worker of state.workers.keys()) revoke(state, worker);
  const { clock, starts } = state;
  state.store = structuredClone(backup.store);
  clock.real = clock.timeOfDay + backup.leadMs;
  for (const job of jobsIn(state.store.queue, "running")) abandon(job);
  starts.times = starts.times.map(() => ({ at: clock.real, windows: [] }));
  starts.freedAt.clear();
  starts.passedBy.clear();
}

export const keyDeadlines = ({ store }: State): Deadline[] => [
  ...[...store.keys.values()].flatMap(({ expiry }) => expiry ?? []),
  ...[...store.rates].map(({ end }) => end),
];

const jobDeadlines = ({ store }: State): Deadline[] =>
  [...store.queue.jobs.values()].flatMap((job) =>
    job.state === "queued" ? job.due : (job.keptUntil ?? []),
  );

/** The times at which jobs become old enough for the selector of a call. */
export function ageDeadlines({ store, clock }: State, call: Call): Deadline[] {
  const ms = call.kind === "selected" ? call.selector.olderThanMs : undefined;
  if (ms === undefined) return [];
  return [...store.queue.jobs.values()].map((job) => reachesAge(job, clock, ms));
}

/** All times at which a reply can change without a call. */
export function deadlinesOf(state: State): Deadline[] {
  const { store, clock, starts, workers } = state;
  const rates = [store.queue.limits.rate, ...[...workers.values()].map((one) => one.options.limit)];
  const windows = jobsIn(store.queue, "queued").length > 0 ? rates.flatMap((one) => one ?? []) : [];
  return [
    ...keyDeadlines(state),
    ...jobDeadlines(state),
    ...[...store.schedules.values()].map(({ nextAt }) => at(clock, nextAt)),
    ...windows.flatMap(({ windowMs }) =>
      starts.times.map((start) => at(clock, clock.timeOfDay - clock.real + start.at + windowMs)),
    ),
  ];
}

/** Something that must happen within `withinMs`. Without room, it may never: then that is null. */
export type Duty = { readonly text: string; readonly withinMs: number | null };

/** A worker is woken, and does not poll. */
const reactionMs = 900;

export function dutiesOf(state: State, leaseMs: number): Duty[] {
  const { store, clock, room, workers, runs } = state;
  const { queue } = store;
  const duties: Duty[] = [];
  const owe = (text: string, withinMs: number | null) => void duties.push({ text, withinMs });
  const awake = [...workers].filter(([, { isPaused }]) => !isPaused);
  // A store or a named key without room still works on its jobs, until large results fill the
  // reserve.
  const hasReserve = room.least > -30_000;
  for (const [run, { job, worker }] of runs)
    if (isLost(state, run) && !workers.get(worker)?.isPaused)
      owe(`the handler of job ${job.id} is not aborted`, reactionMs);
  for (const { id, data } of jobsIn(queue, "ending")) {
    const fits = hasAmpleRoom(state) || (hasReserve && !data.next && !data.writes);
    owe(`the end of job ${id} is not stored`, fits ? reactionMs : null);
  }
  if (awake.length === 0) return duties;
  for (const [worker, { options }] of awake) {
    const situation = situationOf(state, options, clock.real);
    if (roomOf(state, worker) <= 0 || limitReached(situation) !== null) continue;
    const [job] = readyJobs(situation);
    if (job !== undefined) owe(`job ${job.id} does not start`, hasReserve ? reactionMs : null);
  }
  for (const { id } of jobsIn(queue, "abandoned"))
    owe(`job ${id} does not return`, hasReserve ? 2 * leaseMs : null);
  for (const { id, keptUntil } of jobsIn(queue, "completed"))
    if (mayHavePassed(clock, keptUntil!)) owe(`job ${id} is kept too long`, 2 * leaseMs);
  for (const [name, schedule] of store.schedules) {
    const needsTick = isDue(schedule, clock) || isAdrift(schedule, clock);
    if (needsTick)
      owe(`the schedule ${name} does not tick`, room.least > 4000 ? 2 * reactionMs : null);
  }
  return duties;
}
