/**
 * A model of the behavior that the manual guarantees, sharing no code with src/. This file covers
 * call dispatch, quotas, restores and liveness. The other files in this folder each model one
 * feature.
 */
import { type Call, stepsOf, type Transact, throwsIn } from "./calls.ts";
import { bytesOf, callKeys, expireKeys } from "./keys.ts";
import { expirePauses } from "./pauses.ts";
import {
  add,
  callQueue,
  exceedsGroupCap,
  expireJobs,
  groupBytesOf,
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
import { abandon, isLost, lowestCountOf, revoke, roomOf, situationOf } from "./workers.ts";

/** Placeholder for the reply to a call whose process died before receiving it. */
export const unseen = Symbol("unseen");

/** The parts of a reply that the manual leaves up to the library. */
type Chosen = { id: string; nextAt: number; ids: string[]; isMeanwhileFirst: boolean };

/**
 * Applies the changes that happen as time passes. After a clock change, the store adjusts the
 * wall-clock deadlines of keys, but those of jobs are adjusted only if a worker is active.
 */
export function expire(state: State): void {
  const { store, clock, workers } = state;
  followMoments(clock, keyDeadlines(state));
  if ([...workers.values()].some(({ isPaused }) => !isPaused))
    followMoments(clock, jobDeadlines(state));
  expireKeys(store.keys, clock);
  expireRates(store.rates, clock);
  expireJobs(store.queue, clock, "failed");
  if (state.expiresCompletedJobs) expireJobs(store.queue, clock, "completed");
  expirePauses(store.queue.pauses, clock);
}

/** Applies a call to the model, and throws if the manual does not allow the actual reply. */
export function onReply(state: State, call: Call, reply: unknown): void {
  const { store, clock, room } = state;
  if (isRefusedByGroupCap(state, call, reply)) return;
  const isRefused = matches(error("store-full"), reply);
  const before = { keyBytes: bytesOf(store.keys, namespace), jobs: [...store.queue.jobs.values()] };
  // A rejected write must have no effect, so it is applied to a copy.
  const changed = isRefused ? structuredClone(store) : store;
  const expected = apply(changed, clock, call, Object(reply));
  const growth = growthOf(call, before, changed);
  // The signal needs the jobs' part of the reserve, unless ending a pause frees more than that.
  const signalsWorkers =
    call.kind.startsWith("pause") ||
    (call.kind === "resumeGroup" && !store.queue.pauses.has(call.group));
  const mayBeRefused =
    growth.most > Math.max(0, room.least) ||
    (room.least === -Infinity && signalsWorkers) ||
    (store.isShareUsed && call.kind === "rateLimit");
  if (isRefused) return demand(mayBeRefused, "results", "a write is refused although it has room");
  demand(growth.least <= Math.max(0, room.most), "results", "a write exceeds the quota");
  if (reply !== unseen) demandReply(expected, reply);
  // Jobs that started under the old limits do not have to count toward the new limits.
  if (call.kind === "setLimits" || call.kind === "removeQueue")
    for (const start of state.starts.times) start.windows = [];
  // These calls can leave a group briefly empty, which resets its round-robin position.
  if (changesQueue(call)) state.starts.passedBy.clear();
}

const changesQueue = ({ kind }: Call): boolean =>
  ["cancel", "reschedule", "transact", "setLimits", "selected", "removeQueue"].includes(kind);

/**
 * Returns whether the call was rejected with `group-full`, and so had no effect. Checks that this
 * happens exactly when the call would exceed `waitingPerGroup` or `bytesPerGroup`.
 */
function isRefusedByGroupCap({ store, clock }: State, call: Call, reply: unknown): boolean {
  const isRefused = matches(error("group-full"), reply);
  const mayAdd = call.kind === "add" || call.kind === "transact";
  const { waitingPerGroup, bytesPerGroup = Infinity } = store.queue.limits;
  const hasCap = waitingPerGroup !== undefined || bytesPerGroup < Infinity;
  if (!isRefused && (!mayAdd || !hasCap)) return false;
  // The manual does not specify whether a job that is canceled in the same transaction counts
  // toward the limit.
  if (call.kind === "transact" && call.steps.some(({ kind }) => kind === "cancel"))
    return isRefused;
  const changed = structuredClone(store);
  apply(changed, clock, call, { id: "new", ...Object(reply) });
  const added = [...changed.queue.jobs.values()].filter(({ id }) => !store.queue.jobs.has(id));
  const sizes = added.flatMap(({ rules: { group } }) =>
    group === undefined ? [] : groupBytesOf(changed.queue, group),
  );
  // An accepted call must fit even with the lower bounds of the sizes, and a rejected call must be
  // too large at least with the upper bounds.
  const isExceeded =
    exceedsGroupCap(changed.queue, added) ||
    sizes.some(({ least, most }) => (isRefused ? most : least) > bytesPerGroup);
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
 * Applies a transaction and returns the expected replies. Its steps see one consistent state plus
 * their own writes, and take effect atomically, or not at all if it throws. A transaction that
 * writes must be ordered after the other client's write.
 */
function transact(store: Store, clock: Clock, call: Transact, chosen: Chosen): unknown {
  const { meanwhile, throws } = call;
  const steps = stepsOf(call);
  const isCancelled = (at: number, id?: string): boolean =>
    steps.slice(at).some((later) => matches({ kind: "cancel", id }, later));
  // Adding a job and then canceling it does not count as a write.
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
    // An add can be reported as a duplicate only if it is committed, so any reply is allowed
    // otherwise.
    if (step.kind === "add") return throws || isCancelled(at, step.id) ? anything : reply;
    return ["get", "list", "cancel"].includes(step.kind) ? reply : undefined;
  });
  if (meanwhile !== undefined && !isMeanwhileFirst) callKeys(store.keys, clock, meanwhile);
  return { replies };
}

/**
 * Returns bounds on how much the call grew the store. The manual gives the exact size of keys, but
 * says only that everything else is stored in keys.
 */
function growthOf(call: Call, before: { keyBytes: number; jobs: Job[] }, after: Store): Bytes {
  const keyBytes = bytesOf(after.keys, namespace) - before.keyBytes;
  const known = new Set(before.jobs.map(({ id }) => id));
  const added = [...after.queue.jobs.keys()].filter((id) => !known.has(id)).length;
  const mayFree = call.kind === "transact" && call.steps.some(({ kind }) => kind === "cancel");
  const ttlBytes = isKeyCall(call) || call.kind === "transact" ? 80 * 4 : 0;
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

/** Returns the reply that `result` must give for this job, or undefined if it must keep waiting. */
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
 * Returns whether the model can predict the result of restoring this backup. The manual does not
 * specify what happens to durations if the clocks were set back after the backup.
 */
export const canRestore = ({ clock }: State, { leadMs }: Backup): boolean =>
  Math.abs(clock.real - clock.timeOfDay - leadMs) < 1;

/**
 * Restores the model from a backup. Deadlines keep their wall-clock times. Jobs that were running
 * at the time of the backup are requeued, and handlers that are running now lose their jobs.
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

/** Returns the times at which jobs become old enough to match the call's `olderThanMs` selector. */
export function ageDeadlines({ store, clock }: State, call: Call): Deadline[] {
  const ms = call.kind === "selected" ? call.selector.olderThanMs : undefined;
  if (ms === undefined) return [];
  return [...store.queue.jobs.values()].map((job) => reachesAge(job, clock, ms));
}

/** Returns every deadline at which the passage of time alone can change a reply. */
export function deadlinesOf(state: State): Deadline[] {
  const { store, clock, starts, workers } = state;
  const rates = [store.queue.limits.rate, ...[...workers.values()].map((one) => one.options.limit)];
  const windows = jobsIn(store.queue, "queued").length > 0 ? rates.flatMap((one) => one ?? []) : [];
  return [
    ...keyDeadlines(state),
    ...jobDeadlines(state),
    ...[...store.queue.pauses.values()].flatMap((end) => end ?? []),
    ...[...store.schedules.values()].map(({ nextAt }) => at(clock, nextAt)),
    ...windows.flatMap(({ windowMs }) =>
      starts.times.map((start) => at(clock, clock.timeOfDay - clock.real + start.at + windowMs)),
    ),
  ];
}

/**
 * Something that the library must do within `withinMs`. `withinMs` is null if the store is so full
 * that it may never happen.
 */
export type Duty = { readonly text: string; readonly withinMs: number | null };

/** How quickly a worker must react. This is short because workers are notified and do not poll. */
const reactionMs = 900;

export function dutiesOf(state: State, leaseMs: number): Duty[] {
  const { store, clock, room, workers, runs } = state;
  const { queue } = store;
  const duties: Duty[] = [];
  const owe = (text: string, withinMs: number | null) => void duties.push({ text, withinMs });
  const awake = [...workers].filter(([, { isPaused }]) => !isPaused);
  for (const [run, { job, worker }] of runs)
    if (isLost(state, run) && !workers.get(worker)?.isPaused)
      owe(`the handler of job ${job.id} is not aborted`, reactionMs);
  for (const job of jobsIn(queue, "ending")) {
    const { id, data } = job;
    const isSnoozed = state.endings.get(job)?.snoozeMs !== undefined;
    // However full the store is, only a handler's own writes can keep its job from ending.
    const isDiscarded = isSnoozed || throwsIn(job.failures + 1, data);
    const fits = hasAmpleRoom(state) || isDiscarded || (!data.next && !data.writes);
    owe(`the end of job ${id} is not stored`, fits ? reactionMs : null);
  }
  if (awake.length === 0) return duties;
  for (const [worker, { options }] of awake) {
    const situation = situationOf(state, options, clock.real);
    if (roomOf(state, worker) <= 0 || limitReached(situation) !== null) continue;
    const [job] = readyJobs(situation);
    if (job !== undefined) owe(`job ${job.id} does not start`, reactionMs);
  }
  for (const { id } of jobsIn(queue, "abandoned")) owe(`job ${id} does not return`, 2 * leaseMs);
  for (const { id, keptUntil } of jobsIn(queue, "completed"))
    if (mayHavePassed(clock, keptUntil!)) owe(`job ${id} is kept too long`, 2 * leaseMs);
  // Track a separate deadline for each job, because more jobs can complete right after a round.
  const completedAt = jobsIn(queue, "completed").map(({ completion }) => completion!.to);
  const jobsMax = lowestCountOf(awake.map(([, worker]) => worker));
  for (const at of completedAt.sort((a, b) => a - b).slice(jobsMax))
    owe(`too many of the jobs that completed until ${at} are kept`, 2000 + 2 * reactionMs);
  for (const [name, schedule] of store.schedules) {
    const needsTick = isDue(schedule, clock) || isAdrift(schedule, clock);
    if (needsTick)
      owe(`the schedule ${name} does not tick`, room.least > 4000 ? 2 * reactionMs : null);
  }
  return duties;
}
