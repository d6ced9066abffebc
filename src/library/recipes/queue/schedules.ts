/**
 * Schedules. `repeat/NAME` has the definition and the next moment, and `tick/TIME-NAME` orders these moments. Any worker adds the job of a
 * moment that has come (scheduler.ts), in a transaction that also moves the schedule on. So each moment has one job.
 * That changes `repeat/NAME`, perhaps faster than a distant client can read and write it. So `repeat` reserves it (reservations.ts).
 */

import { describeValue } from "../../../base/describe-value.ts";
import { groupOf } from "../../../store/operations/job-record.ts";
import {
  groupOfSchedule,
  parseTrigger,
  placePrefix,
  readyPrefix,
  timedNameKey,
} from "../../../store/operations/queue-keys.ts";
import { checkArgument, checkOptions, fieldError } from "../../arguments.ts";
import { type CallOptions, callOptions } from "../../calls.ts";
import { type Entry, encodeKey } from "../../entry.ts";
import { racesLostError } from "../../errors.ts";
import type { KeyCalls } from "../../key-calls.ts";
import type { JobTrace } from "../../tracing.ts";
import type { AnyTxnResult, AnyTxnStep, TxnCondition } from "../../transaction.ts";
import type { Host } from "../host.ts";
import { notReserved, type Reservable, reserve } from "../reservations.ts";
import { warn } from "../warnings.ts";
import { signalStep } from "./job-changes.ts";
import { completedJob, findJob } from "./job-lookup.ts";
import { traceAdd, withTrace } from "./job-tracing.ts";
import {
  attemptLimit,
  checkGroup,
  checkJobData,
  checkJobId,
  checkJobRules,
  checkRoom,
  encodeJob,
  type JobRecord,
  type JobRules,
  limitsIn,
  needsLevel3,
  needsLevel4,
  type Producer,
  type QueueCalls,
  type QueueKeys,
  ruleOptions,
  scheduleStep,
  withDefaults,
} from "./jobs.ts";
import {
  checkTiming,
  nextRun,
  rewoundRun,
  type ScheduleTiming,
  setBackMsMax,
} from "./schedule-times.ts";

/**
 * What a moment does while an earlier run of its schedule is open: waiting, delayed or running. "allow" adds a job all the same. "skip"
 * adds none. "wait" adds one that starts after that run, unless one waits already.
 */
export type Overlap = "allow" | "skip" | "wait";

/** Options of `repeat`. */
export type RepeatOptions = ScheduleTiming &
  JobRules &
  CallOptions & {
    /** Default: "allow". The others exclude `group`. Needs feature level 4. */
    readonly overlap?: Overlap;
  };

/** A schedule of a queue. Times are milliseconds since 1970. */
export type Schedule<Data = unknown> = ScheduleTiming & {
  readonly name: string;
  readonly data: Data;
  /** null: `cron` has no further moment. */
  readonly nextAt: number | null;
  /** The last moment that has got its job. */
  readonly lastAt?: number;
  readonly group?: string;
  /** Missing for "allow". */
  readonly overlap?: Exclude<Overlap, "allow">;
  /** With `overlap`: the moments that got no job because of it. */
  readonly skipped?: number;
};

/** The value of `repeat/NAME`. */
type ScheduleRecord = {
  readonly timing: ScheduleTiming;
  readonly rules: Partial<JobRecord>;
  readonly nextAt: number | null;
  readonly lastAt?: number | undefined;
  readonly skipped?: number | undefined;
  /** What `nextAt` was before clocks were set back. The next trigger clears it. */
  readonly rewoundFrom?: number | undefined;
  /** The trace of the last `repeat` that changed the schedule. The schedule's jobs link to it. */
  readonly trace?: JobTrace | undefined;
  readonly data: unknown;
};

/** The checked arguments of `repeat`. `json`: the data. */
type Definition = Pick<ScheduleRecord, "timing" | "rules" | "trace"> & {
  readonly name: string;
  readonly json: string;
};

/** Processes that start together with the same new schedule lose once, and need no reservation. */
const lossesBeforeReservation = 2;

/** The id of the job of a moment. */
const jobIdOf = (name: string, at: number): string => `${name}@${new Date(at).toISOString()}`;
/** Workers of earlier releases would add the job without its group, so they do not get its trigger. */
const triggerPrefix = (keys: QueueKeys, { rules }: ScheduleRecord): string =>
  groupOf(rules) === undefined ? keys.trigger : keys.groupedTrigger;
/** The reservation's key is inside the queue, so the rights for the queue cover it. */
const reservableOf = (keys: QueueKeys, name: string): Reservable => ({
  key: keys.reserved + name,
  name,
});
const isSame = (a: unknown, b: unknown): boolean => JSON.stringify(a) === JSON.stringify(b);

function parseSchedule(entry: Entry | null): ScheduleRecord | null {
  try {
    const record = entry?.json<ScheduleRecord>();
    return typeof record?.timing === "object" && typeof record.rules === "object" ? record : null;
  } catch {
    return null;
  }
}

/** The steps that replace a schedule, with its key below `tick/`. */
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

function checkOverlap(
  name: string,
  { overlap = "allow", group }: RepeatOptions,
): JobRecord["overlap"] {
  const call = "repeat";
  if (overlap === "allow") return undefined;
  if (overlap !== "skip" && overlap !== "wait")
    throw fieldError(
      { call, name: "overlap" },
      `"allow", "skip" or "wait", not ${describeValue(overlap)}`,
    );
  const reason = "the runs of such a schedule are a group of their own";
  checkArgument(group === undefined, `give \`group\` or \`overlap\`, not both: ${reason}`, call);
  checkGroup(name, { call, name: "name" }, groupOfSchedule);
  return overlap;
}

/** @internal Writes nothing if the queue has this schedule. */
export async function setSchedule(
  { host, keys, defaults }: Producer,
  { name, data }: { readonly name: string; readonly data: unknown },
  options: RepeatOptions,
): Promise<{ changed: boolean; nextAt: number | null }> {
  const call = "repeat";
  const { unixMs } = host;
  checkJobId(keys, name, call, "name");
  checkRoom({ call, name: "name" }, name, encodeKey(keys.failed).length + jobIdOf("", 0).length);
  checkOptions(
    options,
    ["cron", "timeZone", "everyMs", "overlap", ...ruleOptions, ...callOptions],
    call,
  );
  const limits = limitsIn(options);
  const timing = checkTiming(options, unixMs());
  const overlap = checkOverlap(name, options);
  const { group: _group, ...withoutGroup } = defaults;
  const all = withDefaults(options, overlap === undefined ? defaults : withoutGroup);
  const rules = { ...checkJobRules(all, { call, hasId: false }), overlap };
  const json = checkJobData(keys, data, call);
  encodeJob(
    { id: jobIdOf(name, 0), failures: 0, expiries: 0, ...rules, schedule: name, addedAt: unixMs() },
    json,
    call,
  );
  return await traceAdd({ keys, operation: "create" }, (trace) =>
    writeWithRetries(host, keys, { name, timing, rules, json, trace }, limits),
  );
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
    const cause = `the schedule ${JSON.stringify(name)} changes between each read and the write`;
    throw racesLostError("repeat", attempt, {
      cause,
      advice: "allow more time, or remove the schedule first",
    });
  }
}

/** One attempt. Returns null if the schedule has changed since its read. */
async function writeSchedule(
  root: KeyCalls,
  keys: QueueKeys,
  { name, timing, rules, json, trace }: Definition,
  limits: CallOptions,
): Promise<{ changed: boolean; nextAt: number | null } | null> {
  const key = keys.repeat + name;
  const entry = await root.get(key, limits);
  const before = parseSchedule(entry);
  const keepsTiming = before !== null && isSame(before.timing, timing);
  if (keepsTiming && isSame(before.rules, rules) && JSON.stringify(before.data) === json)
    return { changed: false, nextAt: before.nextAt };
  const { unixMs: now } = await root.readTime(limits);
  const { lastAt, skipped } = before ?? {};
  // After a small step back of the clocks, `cron` would name moments again that have had their jobs.
  const last = timing.cron === undefined ? now : (lastAt ?? now);
  const chosen = keepsTiming ? before.nextAt : nextRun(timing, { last, now });
  const nextAt = rewoundRun({ timing, nextAt: chosen, lastAt }, now) ?? chosen;
  const after = { timing, rules, nextAt, lastAt, skipped, data: JSON.parse(json) };
  const steps = replaceSteps(keys, name, { before, after });
  const change = {
    if: [{ key, revision: entry?.revision ?? 0 }],
    do: [
      ...steps.with(-1, withTrace(keys, steps.at(-1)!, trace)),
      // The signal wakes the workers, which must then find no reservation.
      { delete: reservableOf(keys, name).key },
      signalStep(keys, {}),
    ],
    else: [groupOf(rules) === undefined ? needsLevel3(keys) : needsLevel4(keys)],
  };
  return (await root.txn(change, limits)).succeeded ? { changed: true, nextAt } : null;
}

/** @internal Sorted by name. */
export async function listSchedules(
  { root }: QueueCalls,
  keys: QueueKeys,
  options: CallOptions,
  { from = "", ...page }: { readonly from?: string; readonly limit?: number } = {},
): Promise<Schedule[]> {
  checkOptions(options, callOptions, "schedules");
  return (
    await root.list({ prefix: keys.repeat, from: keys.repeat + from }, { ...options, ...page })
  ).flatMap((entry) => {
    const record = parseSchedule(entry);
    if (record === null) return [];
    const { timing, rules, data, nextAt, lastAt, skipped = 0 } = record;
    const { group, overlap } = rules ?? {};
    const name = entry.key.slice(keys.repeat.length);
    return {
      name,
      data,
      ...timing,
      nextAt,
      ...(lastAt === undefined ? {} : { lastAt }),
      ...(group === undefined ? {} : { group }),
      ...(overlap === undefined ? {} : { overlap, skipped }),
    };
  });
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
  // If a worker has moved the schedule on meanwhile, `runTrigger` deletes the new key below `tick/`, and adds no job.
  return (await root.txn({ if: [{ key: entry.key, exists: true }], do: steps }, options)).succeeded;
}

/** @internal Moves the schedules back that clocks which were ahead have moved on. Returns whether one was. */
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

/**
 * @internal Adds the job of a moment that has come, unless another worker does. Moments between it and `now` get no job.
 * Returns false if the schedule is reserved.
 */
export async function runTrigger(
  root: KeyCalls,
  keys: QueueKeys,
  { key, now }: { readonly key: string; readonly now: number },
): Promise<boolean> {
  const { at, name } = parseTrigger(keys, key);
  const entry = await root.get(keys.repeat + name);
  const before = parseSchedule(entry);
  const isUnchanged = { key: keys.repeat + name, revision: entry?.revision ?? 0 };
  const reservable = reservableOf(keys, name);
  const commit = (steps: AnyTxnStep[], conditions: TxnCondition[] = []) =>
    root.txn({
      if: [isUnchanged, notReserved(reservable), ...conditions],
      do: [{ delete: key }, ...steps],
      else: [{ get: reservable.key }],
    });
  const isSettled = ({ succeeded, results }: AnyTxnResult): boolean =>
    succeeded || results[0] === null;
  if (before?.nextAt !== at) return isSettled(await commit([]));
  const { rewoundFrom, ...record } = before;
  // Clocks that were behind have been corrected. The moments in between have had their jobs.
  if (rewoundFrom !== undefined && now > at + setBackMsMax) {
    const after = { ...record, nextAt: rewoundFrom };
    if (rewoundRun(after, now) === null)
      return isSettled(await commit(replaceSteps(keys, name, { before, after })));
  }
  const nextAt = nextRun(before.timing, { last: at, now });
  const job = {
    id: jobIdOf(name, at),
    failures: 0,
    expiries: 0,
    ...before.rules,
    schedule: name,
    addedAt: now,
    trace: before.trace,
    data: before.data,
  };
  const previousId = jobIdOf(name, before.lastAt ?? 0);
  const added = await commit(
    [
      ...replaceSteps(keys, name, { before, after: { ...record, nextAt, lastAt: at } }),
      scheduleStep(keys, job, { value: job, delayMs: 0 }),
      { get: keys.id + previousId },
    ],
    overlapConditions(keys, job),
  );
  if (job.overlap === undefined) {
    const previous = added.succeeded ? (added.results.at(-1) as Entry | null) : null;
    if (previous !== null && completedJob(previous) === null)
      await warnOfPileUp(root, keys, { name, previousId, now, periodMs: (nextAt ?? at) - at });
    return isSettled(added);
  }
  if (added.succeeded || !isSettled(added)) return added.succeeded;
  // The first transaction has failed because a run was open, or because another worker has moved
  // the schedule on. In the second case, this transaction fails too.
  const after = { ...record, nextAt, skipped: (before.skipped ?? 0) + 1 };
  return isSettled(await commit(replaceSteps(keys, name, { before, after })));
}

/** The conditions for adding a scheduled job. A run that is delayed or running holds the place of its group. */
function overlapConditions(keys: QueueKeys, job: JobRecord): TxnCondition[] {
  if (job.overlap === undefined) return [];
  const group = groupOf(job)!;
  const noneWaits = { prefix: readyPrefix(keys, group), exists: false };
  const noneRuns = { prefix: placePrefix(keys, group), exists: false };
  return job.overlap === "wait" ? [noneWaits] : [noneWaits, noneRuns];
}

/** By the keys of a `Queue`: the schedules that have had their warning. */
const warnedSchedules = new WeakMap<QueueKeys, Set<string>>();

type AddedMoment = Readonly<Record<"now" | "periodMs", number>> & {
  readonly name: string;
  readonly previousId: string;
};

/** Warns once if the job of the previous moment is still open. */
async function warnOfPileUp(
  root: KeyCalls,
  keys: QueueKeys,
  { name, previousId, now, periodMs }: AddedMoment,
): Promise<void> {
  const warned = warnedSchedules.get(keys) ?? new Set<string>();
  warnedSchedules.set(keys, warned);
  if (warned.has(name)) return;
  const { job } = await findJob(root, keys, previousId, {});
  if (job?.place !== "queued" && job?.place !== "running") return;
  // After downtime, the job of a missed moment can be added just before the next moment.
  const ageMs = now - (job.record.addedAt ?? 0);
  if (ageMs < periodMs / 2 || warned.has(name)) return;
  warned.add(name);
  warn(
    "schedule-overlap",
    `the schedule ${JSON.stringify(name)} of the queue ${JSON.stringify(keys.name)} has added a job while its previous one ` +
      `${job.place === "running" ? "is still running" : "still waits"}, so its jobs can pile up or run beside each other. ` +
      'To prevent that, pass `overlap: "skip"` or `"wait"` to `repeat`',
  );
}
