/**
 * Schedules. `repeat/NAME` has the definition and the next moment, and `tick/TIME-NAME` orders these moments. Any worker adds the job of a
 * moment that has come (ticker.ts), in a transaction that also moves the schedule on. So each moment has one job.
 * That changes `repeat/NAME`, perhaps faster than a distant client can read and write it. So `repeat` reserves it (reservations.ts).
 */
import { digits, formatDue } from "../../../store/operations/timed-command.ts";
import { checkOptions } from "../../arguments.ts";
import { type CallOptions, callOptions } from "../../calls.ts";
import type { Entry } from "../../entry.ts";
import { racesLostError } from "../../errors.ts";
import type { KeyCalls } from "../../key-calls.ts";
import type { AnyTxnStep } from "../../transaction.ts";
import type { Host } from "../host.ts";
import { notReserved, type Reservable, reserve } from "../reservations.ts";
import { signalStep } from "./job-changes.ts";
import {
  attemptLimit,
  checkJobData,
  checkJobId,
  checkJobRules,
  encodeJob,
  type JobRecord,
  type JobRules,
  limitsIn,
  needsLevel3,
  type QueueCalls,
  type QueueKeys,
  ruleOptions,
  scheduleStep,
  timeOfStamp,
} from "./jobs.ts";
import { checkTiming, nextRun, type ScheduleTiming } from "./schedule-times.ts";

/** Options of `repeat`. */
export type RepeatOptions = ScheduleTiming & JobRules & CallOptions;

/** A schedule of a queue. Times are milliseconds since 1970. */
export type Schedule<Data = unknown> = ScheduleTiming & {
  readonly name: string;
  readonly data: Data;
  /** null: `cron` has no further moment. */
  readonly nextAt: number | null;
  /** The last moment that has got its job. */
  readonly lastAt?: number;
};

/** The value of `repeat/NAME`. */
type ScheduleRecord = {
  readonly timing: ScheduleTiming;
  readonly rules: Partial<JobRecord>;
  readonly nextAt: number | null;
  readonly lastAt?: number | undefined;
  readonly data: unknown;
};

/** The checked arguments of `repeat`. `json`: the data. */
type Definition = Pick<ScheduleRecord, "timing" | "rules"> & {
  readonly name: string;
  readonly json: string;
};

/** Processes that start together with the same new schedule lose once, and need no reservation. */
const lossesBeforeReservation = 2;

/** The id of the job of a moment. */
const jobIdOf = (name: string, at: number): string => `${name}@${new Date(at).toISOString()}`;
const tickKey = (keys: QueueKeys, name: string, at: number): string =>
  `${keys.tick}${formatDue(at)}-${name}`;
/** Its key is in the queue, so the rights for the queue cover it. */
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
  const tickOf = (record: ScheduleRecord | null): string[] =>
    typeof record?.nextAt === "number" ? [tickKey(keys, name, record.nextAt)] : [];
  return [
    ...tickOf(before).map((key) => ({ delete: key })),
    ...tickOf(after).map((key) => ({ put: key, value: "" })),
    after === null ? { delete: keys.repeat + name } : { put: keys.repeat + name, value: after },
  ];
}

/** @internal Writes nothing if the queue has this schedule. */
export async function setSchedule(
  host: Host,
  keys: QueueKeys,
  { name, data }: { readonly name: string; readonly data: unknown },
  options: RepeatOptions,
): Promise<{ changed: boolean; nextAt: number | null }> {
  const call = "repeat";
  const { unixMs } = host;
  checkJobId(keys, name, call, "name");
  checkJobId(keys, jobIdOf(name, 0), call, "name");
  checkOptions(options, ["cron", "timeZone", "everyMs", ...ruleOptions, ...callOptions], call);
  const limits = limitsIn(options);
  const [timing, rules] = [
    checkTiming(options, unixMs()),
    checkJobRules(options, { call, hasId: false }),
  ];
  const json = checkJobData(keys, data, call);
  encodeJob(
    { id: jobIdOf(name, 0), failures: 0, expiries: 0, ...rules, schedule: name, addedAt: unixMs() },
    json,
    call,
  );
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
      const outcome = await writeSchedule(host.root, keys, { name, timing, rules, json }, limits);
      if (outcome !== null) return outcome;
      runMs = Math.max(runMs, host.clock.now() - startedAt);
    } finally {
      await release?.();
    }
    if (mayRepeat(attempt)) continue;
    const cause = `the schedule ${JSON.stringify(name)} changes between each read and the write`;
    throw racesLostError(call, attempt, {
      cause,
      advice: "allow more time, or remove the schedule first",
    });
  }
}

/** One attempt. Returns null if the schedule has changed since its read. */
async function writeSchedule(
  root: KeyCalls,
  keys: QueueKeys,
  { name, timing, rules, json }: Definition,
  limits: CallOptions,
): Promise<{ changed: boolean; nextAt: number | null } | null> {
  const key = keys.repeat + name;
  const entry = await root.get(key, limits);
  const before = parseSchedule(entry);
  const keepsTiming = before !== null && isSame(before.timing, timing);
  if (keepsTiming && isSame(before.rules, rules) && JSON.stringify(before.data) === json)
    return { changed: false, nextAt: before.nextAt };
  const { unixMs: now } = await root.readTime(limits);
  const nextAt = keepsTiming
    ? before.nextAt
    : nextRun(timing, { last: Math.max(now, before?.lastAt ?? 0), now });
  const after = { timing, rules, nextAt, lastAt: before?.lastAt, data: JSON.parse(json) };
  const change = {
    if: [{ key, revision: entry?.revision ?? 0 }],
    do: [
      ...replaceSteps(keys, name, { before, after }),
      // The signal wakes the workers, which must then find no reservation.
      { delete: reservableOf(keys, name).key },
      signalStep(keys, {}),
    ],
    else: [needsLevel3(keys)],
  };
  return (await root.txn(change, limits)).succeeded ? { changed: true, nextAt } : null;
}

/** @internal In the order of their names. */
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
    const { timing, data, nextAt, lastAt } = record;
    const name = entry.key.slice(keys.repeat.length);
    return { name, data, ...timing, nextAt, ...(lastAt === undefined ? {} : { lastAt }) };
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
  // If a worker has moved the schedule on meanwhile, `runTick` deletes the new key below `tick/`, and adds no job.
  return (await root.txn({ if: [{ key: entry.key, exists: true }], do: steps }, options)).succeeded;
}

/**
 * @internal Adds the job of a moment that has come, unless another worker does. Moments between it and `now` get no job.
 * Returns false if the schedule is reserved.
 */
export async function runTick(
  root: KeyCalls,
  keys: QueueKeys,
  { key, now }: { readonly key: string; readonly now: number },
): Promise<boolean> {
  const stamp = key.slice(keys.tick.length);
  const [at, name] = [timeOfStamp(stamp), stamp.slice(digits + 1)];
  const entry = await root.get(keys.repeat + name);
  const before = parseSchedule(entry);
  const isUnchanged = { key: keys.repeat + name, revision: entry?.revision ?? 0 };
  let steps: AnyTxnStep[] = [{ delete: key }];
  if (before?.nextAt === at) {
    const after = { ...before, nextAt: nextRun(before.timing, { last: at, now }), lastAt: at };
    const job = {
      id: jobIdOf(name, at),
      failures: 0,
      expiries: 0,
      ...before.rules,
      schedule: name,
      addedAt: now,
      data: before.data,
    };
    steps = [
      ...replaceSteps(keys, name, { before, after }),
      scheduleStep(keys, job, { value: job, delayMs: 0 }),
    ];
  }
  const reservable = reservableOf(keys, name);
  const { succeeded, results } = await root.txn({
    if: [isUnchanged, notReserved(reservable)],
    do: steps,
    else: [{ get: reservable.key }],
  });
  return succeeded || results[0] === null;
}
