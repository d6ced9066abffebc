/**
 * Converts a job scheduler or an old-style repeatable job, or explains why it must stay in Redis.
 *
 * BullMQ adds the job for a scheduler's next run in advance, whereas our workers add it when the run
 * is due. That job is therefore deleted, and its due time becomes the schedule's next run.
 */
import { createHash } from "node:crypto";
import { formatJson } from "../../base/safe-message.ts";
import type { JobDefaults, Overlap, RepeatOptions, ScheduleTiming } from "../../index.ts";
import type { ImportedSchedule, JobImport } from "../../library/queue/job-import.ts";
import { type Bounds, describeBounds } from "./bounds.ts";
import { type Conversion, dataOf, type Target } from "./jobs.ts";
import {
  checkKnown,
  type Options,
  parseOptions,
  Stays,
  toNumber,
  translateOptions,
  withoutUndefined,
} from "./options.ts";
import type { RedisJob, RedisQueue, RedisSchedule } from "./redis-queue.ts";

export type Context = {
  readonly target: Target;
  readonly redis: RedisQueue;
  readonly into: JobImport;
  /** See `MoveOptions`. */
  readonly options: {
    readonly repeatables?: boolean;
    readonly stalled?: boolean;
    readonly overlap?: Overlap;
  };
};

export type ScheduleConversion = Conversion & { readonly item: ImportedSchedule };

const timingFields = ["pattern", "every", "tz", "offset", "limit", "startDate", "endDate"];
const knownFields = [...timingFields, "name", "data", "opts", "ic"];
const knownRepeatOptions = [...timingFields, "count", "immediately", "prevMillis", "utc"];
const knownOldStyleOptions = [...knownRepeatOptions, "key", "jobId"];

/** Workers take a run that is more than an interval and this margin away for a wrong clock. */
const earlyMsMax = 30_000;

const isHash = (id: string): boolean => /^[0-9a-f]{32,}$/.test(id);

const repeatOf = ({ fields }: RedisJob): Options =>
  (parseOptions(fields["opts"])["repeat"] ?? {}) as Options;

/**
 * Returns whether the schedule was created by `add(name, data, { repeat })`. Only schedulers start
 * with the run counter `ic` and with `data`, but BullMQ 5 adds both to the others at their first run.
 * From then on, only the ID tells them apart: it is a hash, unless the job has the option `key`.
 *
 * Earlier releases, such as 5.34, add only `data`, so such a job then moves as a scheduler. With
 * `repeatables`, it must remain old-style, or a run after the preview would change its name.
 */
export function isOldStyle(schedule: RedisSchedule, { options }: Context): boolean {
  const { id, fields, job } = schedule;
  try {
    const hasKey = repeatOf(job)["key"] !== undefined;
    if (fields["opts"] !== undefined) return false;
    if (options.repeatables && (hasKey || hasGeneratedId(schedule))) return true;
    if (!fields["ic"]) return fields["data"] === undefined;
    return isHash(id) || hasKey;
  } catch {
    // The conversion reports the invalid options.
    return false;
  }
}

/**
 * Returns the schedule name for an old-style repeatable job. An ID that the application chose is
 * kept, even if it looks like a hash. Several repeatable jobs can have the same job name.
 */
function nameOfOldStyle(schedule: RedisSchedule): string {
  const { id, job } = schedule;
  return hasGeneratedId(schedule) ? `${job.fields["name"]}/${id.slice(0, 8)}` : id;
}

/** Returns the note that gives the new name of an old-style repeatable job, unless it keeps its key. */
export function describeRenaming(schedule: RedisSchedule): string | undefined {
  if (!hasGeneratedId(schedule)) return undefined;
  const { fields, job } = schedule;
  const { jobId, pattern, every, tz } = { ...fields, ...repeatOf(job) };
  const identity = formatJson({ name: job.fields["name"], jobId, pattern, every, tz });
  return `The repeatable job ${identity} becomes schedule ${formatJson(nameOfOldStyle(schedule))}. Use that name to edit or remove it.`;
}

/** The usual values of BullMQ's `repeatKeyHashAlgorithm`, by the length of their hashes. */
const hashAlgorithms: Readonly<Record<number, string>> = {
  32: "md5",
  40: "sha1",
  64: "sha256",
  96: "sha384",
  128: "sha512",
};

/** Returns whether the ID is the hash that BullMQ computes for an old-style repeatable job. */
function hasGeneratedId({ id, fields, job }: RedisSchedule): boolean {
  const algorithm = hashAlgorithms[id.length];
  if (algorithm === undefined) return false;
  const { jobId, endDate, tz, pattern, every } = { ...repeatOf(job), ...fields };
  const definition = [job.fields["name"], jobId, endDate, tz, pattern || every].join(":");
  return createHash(algorithm).update(definition).digest("hex") === id;
}

/** Returns whether a schedule's name may have come from a key that BullMQ generated. */
export const isGeneratedName = (name: string): boolean => /\/[0-9a-f]{8}$|(:[^:]*){4}$/.test(name);

/** In BullMQ 5, `utc` overrides `tz`. BullMQ 6 stores `utc`, but ignores it. */
function timingOf(repeat: Options, majorVersion: number, into: JobImport): ScheduleTiming {
  const { pattern, every, tz, utc } = repeat;
  if (!pattern) return { everyMs: toNumber("every", every) };
  const zone = utc && majorVersion === 5 ? "UTC" : tz;
  const ownZone = Intl.DateTimeFormat().resolvedOptions().timeZone;
  const timing = { cron: `${pattern}`, timeZone: zone ? `${zone}` : ownZone };
  const translated = into.translate(timing);
  // BullMQ 5 takes some full ranges for "*", so such an expression may not run every day there.
  if (majorVersion === 5 && translated.cron !== timing.cron && into.hasIneffectiveDays(timing.cron))
    throw new Stays(
      `one day field of ${JSON.stringify(pattern)} matches every day but is not "*", which BullMQ 5 and 6 interpret differently`,
    );
  return translated;
}

export function removalOf(id: string, { redis }: Context, isOld: boolean): string {
  const method = isOld && redis.majorVersion === 5 ? "removeRepeatableByKey" : "removeJobScheduler";
  return `await bullQueue.${method}(${JSON.stringify(id)})`;
}

/** The step for a schedule that has no equivalent. */
export const replaceByHand = (id: string, context: Context, isOld: boolean): string =>
  `replace it by hand, and remove it with: ${removalOf(id, context, isOld)}`;

export function convertSchedule(schedule: RedisSchedule, context: Context): ScheduleConversion {
  const { id, fields, job } = schedule;
  const { target, redis, into } = context;
  const hasJob = job.fields["opts"] !== undefined;
  const isOld = isOldStyle(schedule, context);
  // An old-style repeatable job has its data only in its next job.
  const template = isOld ? job.fields : fields;
  const repeat = repeatOf(job);
  checkKnown(fields, knownFields);
  checkKnown(repeat, isOld ? knownOldStyleOptions : knownRepeatOptions, "repeat.");
  const all = { ...repeat, ...fields };
  const now = into.now();
  if (all["limit"] || all["endDate"])
    throw new Stays("it has a limit or an end date", stepForBounds(schedule, context));
  if (redis.hasRepeatStrategy && all["pattern"])
    throw new Stays("its queue has a `repeatStrategy`");
  if (!hasJob || job.fields["finishedOn"] !== undefined)
    throw new Stays("it has no next job, so BullMQ no longer runs it");
  if (job.fields["data"] !== (template["data"] ?? "{}"))
    throw new Stays("the data of its next job differs from its template");

  const timing = timingOf(all, isOld ? 5 : redis.majorVersion, into);
  const options = parseOptions((hasJob ? job.fields : fields)["opts"]);
  if (options["de"]) throw new Stays("it uses deduplication");
  const { rules, notes, backoff } = translateOptions(options, { ...target, isSchedule: true });
  const dueAt = dueTimeOf(schedule, options, timing);
  const hasRun = !hasJob || job.fields["processedOn"] !== undefined;
  if (!hasRun) checkNextRun({ dueAt, timing, repeat: all, schedule }, context);
  const item = withoutUndefined<ImportedSchedule>({
    kind: "schedule",
    id: isOld ? nameOfOldStyle(schedule) : id,
    data: dataOf(template, target),
    options: { name: template["name"] || undefined, ...timing, ...rules },
    nextAt: hasRun ? into.nextRun(timing, { last: dueAt, now }) : dueAt,
    lastAt: hasRun ? dueAt : undefined,
  });
  return { item, takenMs: 0, notes, backoff };
}

/** In some releases of BullMQ 5, the score of an `every` scheduler does not include its offset. */
function dueTimeOf(
  { nextAt, job }: RedisSchedule,
  options: Options,
  timing: ScheduleTiming,
): number {
  const delayMs = Number(options["delay"]);
  const isDelayed = timing.cron === undefined && delayMs > 0;
  return isDelayed ? Math.floor(Number(job.fields["timestamp"]) + delayMs) : nextAt!;
}

type NextRun = {
  readonly dueAt: number;
  readonly timing: ScheduleTiming;
  readonly repeat: Options;
  readonly schedule: RedisSchedule;
};

/** Throws unless our schedule would have chosen the same next run as BullMQ. */
function checkNextRun({ dueAt, timing, repeat, schedule }: NextRun, context: Context): void {
  const { into } = context;
  const now = into.now();
  const firstAfter = (time: number): number | null =>
    into.nextRun(timing, { last: time, now: time });
  const isNoneEarlier = (firstAfter(now + earlyMsMax) ?? 0) >= dueAt;
  if (!isNoneEarlier && repeat["startDate"]) {
    const steps = ["call `moveQueue` again after its first run", stepForBounds(schedule, context)];
    throw new Stays("its start date is in the future", steps.filter(Boolean).join("; or "));
  }
  // With `immediately`, the first run is at an arbitrary time.
  const isImmediate = Math.abs(dueAt - Number(schedule.job.fields["timestamp"])) < 1000;
  const isMatch = timing.cron === undefined || isImmediate || firstAfter(dueAt - 1) === dueAt;
  if (isNoneEarlier && isMatch) return;
  const text = `BullMQ runs it next at ${new Date(dueAt).toISOString()}, which does not match ${JSON.stringify(timing)}`;
  // This happens if the run before it was promoted.
  if (isMatch) throw new Stays(text, "call `moveQueue` again after that run");
  const isZoneGuessed = timing.cron !== undefined && !repeat["tz"];
  const step = "call `moveQueue` in the time zone of your BullMQ workers, or replace it by hand";
  throw new Stays(text, isZoneGuessed ? step : undefined);
}

/** Explains how to replace an old-style repeatable job by hand. */
export function explainOldStyle(schedule: RedisSchedule, context: Context): Stays {
  const { id, job } = schedule;
  const reason = "it is an old-style repeatable job";
  const removal = removalOf(id, context, true);
  if (job.fields["opts"] === undefined)
    return new Stays(`${reason} without a next job`, `replace it by hand, and run: ${removal}`);
  const repeat = repeatOf(job);
  const hasEnd = repeat["limit"] || repeat["endDate"];
  const caveat = hasEnd ? ", and `repeat` has no equivalent of its limit or end date" : "";
  try {
    const { call, duties } = replacementOf(schedule, context);
    // Programs run this step as code.
    const comment = duties === "" ? "" : ` /* ${duties.replaceAll("*/", "*\\/")} */`;
    return new Stays(reason + caveat, `${removal}; ${call}${comment}`);
  } catch (error) {
    const problem = (error as Error).message;
    return new Stays(`${reason}, and ${problem}`, `replace it by hand, and run: ${removal}`);
  }
}

/** Returns the step for a schedule with a start date, an end date or a limit, if it can be replaced. */
function stepForBounds(schedule: RedisSchedule, context: Context): string | undefined {
  const { id, fields, job } = schedule;
  const removal = removalOf(id, context, isOldStyle(schedule, context));
  const ended = `BullMQ adds no more runs, so once its jobs have finished, remove it with: ${removal}`;
  if (job.fields["opts"] === undefined || job.fields["finishedOn"] !== undefined) return ended;
  if (context.redis.hasRepeatStrategy && fields["pattern"]) return undefined;
  try {
    const { call, duties, hasEnded } = replacementOf(schedule, context);
    if (hasEnded) return ended;
    return `replace it by hand${duties && ` (${duties})`}: ${removal}; ${call}`;
  } catch {
    // Its data or another option has no equivalent either.
    return undefined;
  }
}

type Replacement = Bounds & { readonly call: string };

/** Returns the `repeat` call that replaces a schedule, and what that call leaves to the application. */
function replacementOf(schedule: RedisSchedule, context: Context): Replacement {
  const { id, fields, job } = schedule;
  const { target, into, redis } = context;
  const isOld = isOldStyle(schedule, context);
  const template = isOld ? job.fields : fields;
  const jobOptions = parseOptions(job.fields["opts"]);
  const { rules } = translateOptions(jobOptions, { ...target, isSchedule: true });
  const repeat = { ...repeatOf(job), ...fields };
  // Only BullMQ 5 creates repeatable jobs.
  const timing = timingOf(repeat, isOld ? 5 : redis.majorVersion, into);
  const options = withoutUndefined<RepeatOptions>({
    name: template["name"] || undefined,
    ...timing,
    ...rules,
  });
  const data = dataOf(template, target);
  const item = {
    kind: "schedule",
    id: isOld ? nameOfOldStyle(schedule) : id,
    data,
    options,
    nextAt: null,
  } as const;
  into.check(item);
  const { overlap } = context.options;
  const call = formatRepeat((overlap && withOverlap(item, overlap, into)) ?? item, target.defaults);
  const next = {
    dueAt: dueTimeOf(schedule, jobOptions, timing),
    isDelayed: job.state === "delayed",
  };
  return { call, ...describeBounds({ name: item.id, repeat, timing, next }, into.now()) };
}

/** Returns the schedule with the given `overlap`, or null if its name or its group rules that out. */
export function withOverlap(
  item: ImportedSchedule,
  overlap: Overlap,
  into: JobImport,
): ImportedSchedule | null {
  const changed = { ...item, options: { ...item.options, overlap } };
  try {
    into.check(changed);
    return changed;
  } catch {
    return null;
  }
}

export const noOverlapNote =
  'A schedule with a `group` or a very long name cannot have `overlap: "skip"`, so it gets "wait"';

/** Returns the call that creates the schedule in a queue with these defaults. */
export function formatRepeat(
  { id, data, options }: ImportedSchedule,
  defaults: JobDefaults,
): string {
  const priority = options.priority || defaults.priority ? options.priority : undefined;
  const args = [id, data, { ...options, priority }].map(formatJson);
  // In an object literal, a plain `__proto__` would set the prototype.
  return `await queue.repeat(${args.join(", ")})`.replaceAll(
    /([{,])"__proto__":/g,
    '$1["__proto__"]:',
  );
}
