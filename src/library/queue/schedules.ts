/**
 * Schedules for recurring jobs.
 *
 * `repeat/NAME` holds a schedule's definition and the time of its next run. The trigger keys
 * `tick/TIME-NAME` sort schedules by that time. When a run is due, any worker can add the job for
 * that run (worker/scheduler.ts). The transaction that adds the job also advances the schedule, so
 * each run produces only one job.
 *
 * Workers rewrite `repeat/NAME` every time they advance the schedule. A client with high latency
 * might never manage to read and update the key between two rewrites. After repeated conflicts,
 * `repeat` therefore reserves the schedule (reservations.ts).
 */

import { describeValue } from "../../base/describe-value.ts";
import { groupOf } from "../../operations/queues/job-record.ts";
import {
  groupOfSchedule,
  parseTrigger,
  placePrefix,
  readyPrefix,
  timedNameKey,
} from "../../operations/queues/queue-keys.ts";
import { groupBytesMax } from "../../operations/queues/timed-steps.ts";
import { checkArgument, checkOptions, fieldError } from "../arguments.ts";
import { type CallOptions, callOptions, limitsIn } from "../calls.ts";
import { type Entry, encodeKey, isLongerThan } from "../entry.ts";
import { hasCode, racesLostError } from "../errors.ts";
import type { Host } from "../host/host.ts";
import type { KeyCalls } from "../key-calls.ts";
import { notReserved, type Reservable, reserve } from "../recipes/reservations.ts";
import type { JobTrace } from "../tracing.ts";
import type { AnyTxnResult, AnyTxnStep, TxnCondition } from "../transaction.ts";
import { bullmqJobOptions } from "./bullmq-options.ts";
import { signalStep } from "./job-changes.ts";
import { traceAdd, withTrace } from "./job-tracing.ts";
import {
  attemptLimit,
  checkGroup,
  checkJobData,
  checkJobId,
  checkJobRules,
  checkKeyLength,
  encodeJob,
  type JobRecord,
  type JobRules,
  nameOf,
  type Producer,
  type QueueCalls,
  type QueueKeys,
  ruleOptions,
  scheduleStep,
  withDefaults,
} from "./jobs.ts";
import { findJob } from "./questions.ts";
import {
  checkTiming,
  nextRun,
  rewoundRun,
  type ScheduleTiming,
  setBackMsMax,
} from "./schedule-times.ts";

/**
 * What to do when a scheduled run is due while an earlier job of the same schedule is still
 * waiting, delayed or running:
 *
 * - "wait": add a job that starts after the earlier one finishes, unless a job is already waiting.
 * - "skip": do not add a job.
 * - "allow": add a job anyway.
 */
export type Overlap = "allow" | "skip" | "wait";

/** Options for `repeat`. */
export type RepeatOptions = ScheduleTiming &
  JobRules &
  CallOptions & {
    /** The `name` of the jobs that the schedule adds. Default: the jobs have no name. */
    readonly name?: string;
    /**
     * How to handle overlapping runs. Default: "wait". With a `group`, or a schedule name above 246
     * bytes, "wait" adds no job while the previous one is waiting or delayed, but the next job can
     * start while the previous one runs, and "skip" is not available.
     */
    readonly overlap?: Overlap;
  };

/** A queue's schedule, as returned by `schedules`. Times are in Unix milliseconds. */
export type Schedule<Data = unknown> = ScheduleTiming & {
  readonly name: string;
  /** The name of the jobs that the schedule adds, if they have one. */
  readonly jobName?: string;
  readonly data: Data;
  /** The time of the next run, or null if the `cron` expression matches no future time. */
  readonly nextAt: number | null;
  /** The scheduled time of the last run for which a job was added. */
  readonly lastAt?: number;
  readonly group?: string;
  /** The schedule's `overlap` option. Absent if it is "allow". */
  readonly overlap?: Exclude<Overlap, "allow">;
  /**
   * The number of runs that were skipped because of the `overlap` option. Absent if that option is
   * "allow".
   */
  readonly skipped?: number;
};

/** The value stored in `repeat/NAME`. */
type ScheduleRecord = {
  readonly timing: ScheduleTiming;
  readonly rules: Partial<JobRecord> & { readonly overlap?: Schedule["overlap"] };
  /**
   * Replaces `rules.overlap` if the schedule's jobs cannot form a group of their own. The store
   * then does not keep them apart, so `runTrigger` looks up the previous job before it adds one.
   */
  readonly checksPrevious?: true | undefined;
  readonly nextAt: number | null;
  readonly lastAt?: number | undefined;
  readonly skipped?: number | undefined;
  /**
   * The value that `nextAt` had before clocks were set back. It is cleared when the schedule next
   * fires.
   */
  readonly rewoundFrom?: number | undefined;
  /**
   * The trace context of the last `repeat` call that changed the schedule. The schedule's jobs link
   * to it.
   */
  readonly trace?: JobTrace | undefined;
  readonly data: unknown;
};

/** The validated arguments of `repeat`. `json` is the job data. */
type Definition = Pick<ScheduleRecord, "timing" | "rules" | "checksPrevious" | "trace"> & {
  readonly name: string;
  readonly json: string;
  readonly hasDefaultOverlap: boolean;
};

/**
 * The number of write conflicts after which `repeat` reserves the schedule. Processes that create
 * the same schedule simultaneously conflict only once, so they never need a reservation.
 */
const lossesBeforeReservation = 2;
/** Workers treat all runs that are at least this far away alike (worker/scheduler.ts). */
const signaledMsMax = 120_000;

/** @internal Returns the job ID for the run of a schedule at time `at`. */
export const jobIdOf = (name: string, at: number): string =>
  `${name}@${new Date(at).toISOString()}`;
/**
 * Returns the prefix for a schedule's trigger key. Schedules with a group use a separate prefix
 * that workers from earlier releases do not read. If such a worker saw the trigger key, it would
 * add the job without the group.
 */
const triggerPrefix = (keys: QueueKeys, { rules }: ScheduleRecord): string =>
  groupOf(rules) === undefined ? keys.trigger : keys.groupedTrigger;
/**
 * Returns the key and name used to reserve a schedule. The key is under the queue's prefix, so any
 * client with write access to the queue can reserve the schedule.
 */
const reservableOf = (keys: QueueKeys, name: string): Reservable => ({
  key: keys.reserved + name,
  name,
});
const isSame = (a: unknown, b: unknown): boolean => JSON.stringify(a) === JSON.stringify(b);

/** @internal */
export function parseSchedule(entry: Entry | null): ScheduleRecord | null {
  try {
    const record = entry?.json<ScheduleRecord>();
    return typeof record?.timing === "object" && typeof record.rules === "object" ? record : null;
  } catch {
    return null;
  }
}

/** Returns the steps that create, replace or delete a schedule together with its trigger key. */
function replaceSteps(
  keys: QueueKeys,
  name: string,
  { before, after }: Readonly<Record<"before" | "after", ScheduleRecord | null>>,
): AnyTxnStep[] {
  const triggerOf = (record: ScheduleRecord | null): string[] =>
    typeof record?.nextAt === "number"
      ? [timedNameKey(triggerPrefix(keys, record), record.nextAt, name)]
      : [];
  return [
    ...triggerOf(before).map((key) => ({ delete: key })),
    ...triggerOf(after).map((key) => ({ put: key, value: "" })),
    after === null ? { delete: keys.repeat + name } : { put: keys.repeat + name, value: after },
  ];
}

/** @internal Returns whether a schedule's jobs can form a group that runs one job at a time. */
export const canFormGroup = (name: string, group: string | undefined): boolean =>
  group === undefined && !isLongerThan(groupOfSchedule(name), groupBytesMax);

function checkOverlap(name: string, { overlap = "wait", group }: RepeatOptions): Overlap {
  const call = "repeat";
  if (overlap === "wait" || overlap === "allow") return overlap;
  if (overlap !== "skip")
    throw fieldError(
      { call, name: "overlap" },
      `"allow", "skip" or "wait", not ${describeValue(overlap)}`,
    );
  const reason = "the runs of such a schedule form their own group";
  checkArgument(
    group === undefined,
    `pass either \`group\` or \`overlap: "skip"\`, not both: ${reason}`,
    call,
  );
  checkGroup(name, { call, name: "name" }, groupOfSchedule);
  return overlap;
}

/**
 * @internal Creates or updates a schedule. Writes nothing if the queue already has an identical
 * one.
 */
export async function setSchedule(
  producer: Producer,
  schedule: { readonly name: string; readonly data: unknown },
  options: RepeatOptions,
): Promise<{ changed: boolean; nextAt: number | null }> {
  const { host, keys } = producer;
  const definition = checkSchedule(producer, schedule, options);
  return await traceAdd({ keys, operation: "create", name: options.name }, (trace) =>
    writeWithRetries(host, keys, { ...definition, trace }, limitsIn(options)),
  );
}

type NewSchedule = Pick<ScheduleRecord, "data" | "nextAt" | "lastAt"> & {
  readonly id: string;
  readonly options: RepeatOptions;
};

/** @internal Returns the steps that create a schedule whose next run is already known. */
export function newScheduleSteps(
  producer: Producer,
  { id: name, data, options, nextAt, lastAt }: NewSchedule,
): AnyTxnStep[] {
  const { keys } = producer;
  const { timing, rules, checksPrevious } = checkSchedule(producer, { name, data }, options);
  const after = { timing, rules, checksPrevious, nextAt, lastAt, data };
  return [...replaceSteps(keys, name, { before: null, after }), signalStep(keys, {})];
}

function checkSchedule(
  { host, keys, defaults }: Producer,
  { name, data }: { readonly name: string; readonly data: unknown },
  options: RepeatOptions,
): Definition {
  const call = "repeat";
  const { unixMs } = host;
  checkJobId(keys, name, call, "name");
  checkKeyLength(
    { call, name: "name" },
    name,
    encodeKey(keys.failed).length + jobIdOf("", 0).length,
  );
  checkOptions(
    options,
    ["cron", "timeZone", "everyMs", "overlap", "name", ...ruleOptions, ...callOptions],
    call,
    bullmqJobOptions,
  );
  const timing = checkTiming(options, unixMs());
  const overlap = checkOverlap(name, options);
  const { group: _group, ...withoutGroup } = defaults;
  // An `overlap` that the call itself passes takes precedence over the queue's default group.
  const dropsGroup = options.overlap !== undefined && overlap !== "allow";
  const all = withDefaults(options, dropsGroup ? withoutGroup : defaults);
  const checksPrevious = (overlap === "wait" && !canFormGroup(name, all.group)) || undefined;
  const rules = {
    ...checkJobRules(all, { call, hasId: false }),
    overlap: overlap === "allow" || checksPrevious ? undefined : overlap,
  };
  const json = checkJobData(data, call);
  encodeJob(
    { id: jobIdOf(name, 0), failures: 0, expiries: 0, ...rules, schedule: name, addedAt: unixMs() },
    json,
    call,
  );
  return {
    name,
    timing,
    rules,
    checksPrevious,
    json,
    hasDefaultOverlap: options.overlap === undefined,
  };
}

async function writeWithRetries(
  host: Host,
  keys: QueueKeys,
  definition: Definition,
  limits: CallOptions,
): Promise<{ changed: boolean; nextAt: number | null }> {
  const { name } = definition;
  const reservables = [reservableOf(keys, name)];
  const patience = { options: () => limits, onWait: () => undefined };
  const mayRepeat = attemptLimit(host, limits);
  for (let attempt = 1, runMs = 0; ; attempt++) {
    const release =
      attempt > lossesBeforeReservation
        ? await reserve(host, { reservables, runMs }, patience)
        : null;
    const startedAt = host.clock.now();
    try {
      const outcome = await writeSchedule(host.root, keys, definition, limits);
      if (outcome !== null) return outcome;
      runMs = Math.max(runMs, host.clock.now() - startedAt);
    } finally {
      await release?.();
    }
    if (mayRepeat(attempt)) continue;
    const cause = `schedule ${JSON.stringify(name)} changed between each read and the write`;
    throw racesLostError("repeat", attempt, {
      cause,
      advice: "allow more time, or remove the schedule first",
    });
  }
}

/**
 * Makes one attempt to write a schedule. Returns null if the schedule changed between the read and
 * the write.
 */
async function writeSchedule(
  root: KeyCalls,
  keys: QueueKeys,
  { name, timing, rules, checksPrevious, json, trace, hasDefaultOverlap }: Definition,
  limits: CallOptions,
): Promise<{ changed: boolean; nextAt: number | null } | null> {
  const key = keys.repeat + name;
  const entry = await root.get(key, limits);
  const before = parseSchedule(entry);
  const keepsTiming = before !== null && isSame(before.timing, timing);
  const isSameButOverlap =
    keepsTiming &&
    isSame({ ...before.rules, overlap: undefined }, { ...rules, overlap: undefined }) &&
    JSON.stringify(before.data) === json;
  const unchanged = { changed: false, nextAt: before?.nextAt ?? null };
  if (
    isSameButOverlap &&
    before.rules.overlap === rules.overlap &&
    before.checksPrevious === checksPrevious
  )
    return unchanged;
  const { unixMs: now } = await root.readTime(limits);
  const { lastAt, skipped } = before ?? {};
  // Compute a cron schedule's next run from its last run, not from the current time. The clocks may
  // have been set back slightly, and using the current time would then add jobs for the same runs
  // again.
  const last = timing.cron === undefined ? now : (lastAt ?? now);
  const chosen = keepsTiming ? before.nextAt : nextRun(timing, { last, now });
  const nextAt = rewoundRun({ timing, nextAt: chosen, lastAt }, now) ?? chosen;
  const after = { timing, rules, checksPrevious, nextAt, lastAt, skipped, data: JSON.parse(json) };
  const steps = replaceSteps(keys, name, { before, after });
  const change = {
    if: [{ key, revision: entry?.revision ?? 0 }],
    do: [
      ...steps.with(-1, withTrace(steps.at(-1)!, trace)),
      // Release the reservation in the same commit that signals the workers, so that they do not
      // wake up to find the schedule still reserved.
      { delete: reservableOf(keys, name).key },
    ],
  };
  const nextRunInMs = Math.min((nextAt ?? Infinity) - now, signaledMsMax);
  // While a queue has a trigger, its workers check the triggers every minute. They then find a
  // distant run in time without a signal.
  const hasTrigger = { prefix: triggerPrefix(keys, after), exists: true };
  const silent = { ...change, if: [...change.if, hasTrigger] };
  const signaled = { ...change, do: [...change.do, signalStep(keys, { nextRunInMs })] };
  try {
    const succeeded =
      (nextRunInMs === signaledMsMax && (await root.txn(silent, limits)).succeeded) ||
      (await root.txn(signaled, limits)).succeeded;
    return succeeded ? { changed: true, nextAt } : null;
  } catch (error) {
    // A schedule that 0.11.0 stored grows when it gets the default `overlap`. That can wait for a
    // later call, and must not keep an application from starting in a full store.
    if (isSameButOverlap && hasDefaultOverlap && hasCode(error, "store-full")) return unchanged;
    throw error;
  }
}

/** @internal Returns a queue's schedules, sorted by name. */
export async function listSchedules(
  { root }: Pick<QueueCalls, "root">,
  keys: QueueKeys,
  options: CallOptions,
  { from = "", ...page }: { readonly from?: string; readonly limit?: number } = {},
): Promise<Schedule[]> {
  checkOptions(options, callOptions, "schedules");
  return (
    await root.list({ prefix: keys.repeat, from: keys.repeat + from }, { ...options, ...page })
  ).flatMap((entry) => {
    const record = parseSchedule(entry);
    return record === null ? [] : toSchedule(entry.key.slice(keys.repeat.length), record);
  });
}

function toSchedule(name: string, record: ScheduleRecord): Schedule {
  const { timing, rules, data, nextAt, lastAt, skipped = 0 } = record;
  const { group, overlap = record.checksPrevious && "wait" } = rules ?? {};
  const jobName = nameOf(rules ?? {});
  return {
    name,
    ...(jobName === undefined ? {} : { jobName }),
    data,
    ...timing,
    nextAt,
    ...(lastAt === undefined ? {} : { lastAt }),
    ...(group === undefined ? {} : { group }),
    ...(overlap === undefined ? {} : { overlap, skipped }),
  };
}

/** @internal Returns the part of a schedule that its runs do not change. */
export const definitionOf = (schedule: Schedule): string =>
  JSON.stringify({ ...schedule, nextAt: undefined, lastAt: undefined, skipped: undefined });

/** How often a schedule is read again if one of its runs has just advanced it. */
const removalAttemptsMax = 5;

/** @internal Removes a schedule, unless it has been redefined since `shown` was read. */
export async function removeUnchangedSchedule(
  root: KeyCalls,
  keys: QueueKeys,
  shown: Schedule,
): Promise<"removed" | "missing" | "changed"> {
  const { name } = shown;
  for (let attempt = 0; attempt < removalAttemptsMax; attempt++) {
    const entry = await root.get(keys.repeat + name);
    if (entry === null) return "missing";
    const before = parseSchedule(entry);
    if (before === null || definitionOf(toSchedule(name, before)) !== definitionOf(shown)) break;
    const { succeeded } = await root.txn({
      if: [{ key: entry.key, revision: entry.revision }],
      do: replaceSteps(keys, name, { before, after: null }),
    });
    if (succeeded) return "removed";
  }
  return "changed";
}

/** @internal */
export async function removeSchedule(
  { root }: QueueCalls,
  keys: QueueKeys,
  name: string,
  options: CallOptions,
): Promise<boolean> {
  checkJobId(keys, name, "removeSchedule", "name");
  checkOptions(options, callOptions, "removeSchedule");
  const entry = await root.get(keys.repeat + name, options);
  if (entry === null) return false;
  const steps = replaceSteps(keys, name, { before: parseSchedule(entry), after: null });
  // Since our read, a worker may have advanced the schedule and written a new trigger key. This
  // transaction would not delete that key. That is harmless: `runTrigger` deletes it later without
  // adding a job.
  return (await root.txn({ if: [{ key: entry.key, exists: true }], do: steps }, options)).succeeded;
}

/**
 * @internal Corrects the queue's schedules after the clocks have been set back. If a schedule's
 * next run was computed while the clocks were ahead, that run is moved to an earlier time. Returns
 * true if any schedule needed this correction.
 */
export async function rewindSchedules(root: KeyCalls, keys: QueueKeys): Promise<boolean> {
  const entries = await root.list({ prefix: keys.repeat });
  const { unixMs: now } = await root.readTime();
  const changes = entries.flatMap((entry) => {
    const before = parseSchedule(entry);
    const nextAt = before && rewoundRun(before, now);
    if (before === null || nextAt === null) return [];
    const rewoundFrom = before.rewoundFrom ?? before.nextAt ?? undefined;
    const after = { ...before, nextAt, rewoundFrom };
    const name = entry.key.slice(keys.repeat.length);
    return {
      if: [{ key: entry.key, revision: entry.revision }],
      do: [...replaceSteps(keys, name, { before, after }), signalStep(keys, {})],
    };
  });
  await Promise.all(changes.map((change) => root.txn(change)));
  return changes.length > 0;
}

/** @internal The run at the time `at`, whose `job` was not added. */
export type SkippedRun = Pick<ScheduleRecord, "timing" | "lastAt"> & {
  readonly name: string;
  readonly at: number;
  readonly skipped: number;
  readonly job: JobRecord;
};

/**
 * @internal Adds the job for a due trigger key and advances the schedule, unless another worker has
 * already done so. Any further runs missed before `now` are skipped. Returns false if the schedule
 * is reserved.
 */
export async function runTrigger(
  root: KeyCalls,
  keys: QueueKeys,
  { key, now }: { readonly key: string; readonly now: number },
  onSkipped?: (run: SkippedRun) => void,
): Promise<boolean> {
  const { at, name } = parseTrigger(keys, key);
  const entry = await root.get(keys.repeat + name);
  const before = parseSchedule(entry);
  const isUnchanged = { key: keys.repeat + name, revision: entry?.revision ?? 0 };
  const reservable = reservableOf(keys, name);
  const commit = (steps: AnyTxnStep[], conditions: TxnCondition[] = []) =>
    root.within({ isClaim: true }).txn({
      if: [isUnchanged, notReserved(reservable), ...conditions],
      do: [{ delete: key }, ...steps],
      else: [{ get: reservable.key }],
    });
  const isSettled = ({ succeeded, results }: AnyTxnResult): boolean =>
    succeeded || results[0] === null;
  if (before?.nextAt !== at) return isSettled(await commit([]));
  const { rewoundFrom, ...record } = before;
  // The clocks were set back, so the schedule's next run was moved earlier. The clocks have since
  // jumped forward again. Restore the original time of the next run, because the jobs for all
  // earlier runs have already been added.
  if (rewoundFrom !== undefined && now > at + setBackMsMax) {
    const after = { ...record, nextAt: rewoundFrom };
    if (rewoundRun(after, now) === null)
      return isSettled(await commit(replaceSteps(keys, name, { before, after })));
  }
  const nextAt = nextRun(before.timing, { last: at, now });
  const job = jobOfSchedule(before, { id: jobIdOf(name, at), name, now });
  if (!(await waitsForPrevious(root, keys, name, before))) {
    const added = await commit(
      [
        ...replaceSteps(keys, name, { before, after: { ...record, nextAt, lastAt: at } }),
        scheduleStep(keys, job, { value: job, delayMs: 0 }),
      ],
      overlapConditions(keys, job),
    );
    if (job.overlap === undefined || added.succeeded || !isSettled(added)) return isSettled(added);
  }
  // The job was not added, either because an earlier run is still unfinished or because another
  // worker has already advanced the schedule. In the first case, the transaction below records this
  // run as skipped. In the second case, it fails and records nothing.
  const after = { ...record, nextAt, skipped: (before.skipped ?? 0) + 1 };
  const recorded = await commit(replaceSteps(keys, name, { before, after }));
  const { timing, lastAt } = before;
  if (recorded.succeeded) onSkipped?.({ name, timing, at, lastAt, skipped: after.skipped, job });
  return isSettled(recorded);
}

/** Returns whether the schedule has `checksPrevious`, and its last job is waiting or delayed. */
async function waitsForPrevious(
  root: KeyCalls,
  keys: QueueKeys,
  name: string,
  { checksPrevious, lastAt }: ScheduleRecord,
): Promise<boolean> {
  if (checksPrevious !== true || lastAt === undefined) return false;
  const { job } = await findJob(root, keys, jobIdOf(name, lastAt), {});
  return job?.place === "queued";
}

/** @internal Returns the job for one run of the schedule `name`. */
export const jobOfSchedule = (
  { rules, trace, data }: ScheduleRecord,
  { id, name, now }: { readonly id: string; readonly name: string; readonly now: number },
): JobRecord => ({
  id,
  failures: 0,
  expiries: 0,
  ...rules,
  schedule: name,
  addedAt: now,
  trace,
  data,
});

/**
 * @internal Returns the conditions that enforce `overlap` when a scheduled job is added. All jobs
 * of a schedule belong to one group, and that group runs only one job at a time. An earlier job
 * occupies the group's only slot while it is running or delayed.
 */
export function overlapConditions(keys: QueueKeys, job: JobRecord): TxnCondition[] {
  if (job.overlap === undefined) return [];
  const group = groupOf(job)!;
  const noneWaits = { prefix: readyPrefix(keys, group), exists: false };
  const noneRuns = { prefix: placePrefix(keys, group), exists: false };
  return job.overlap === "wait" ? [noneWaits] : [noneWaits, noneRuns];
}
