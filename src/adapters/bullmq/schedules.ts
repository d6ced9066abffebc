/**
 * Converts a job scheduler, or explains why it must stay in Redis.
 *
 * BullMQ adds the job for a scheduler's next run in advance, whereas our workers add it when the run
 * is due. That job is therefore deleted, and its due time becomes the schedule's next run.
 */
import type { RepeatOptions, ScheduleTiming } from "../../index.ts";
import type { ImportedSchedule, JobImport } from "../../library/queue/job-import.ts";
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
import type { Fields, RedisJob, RedisQueue, RedisSchedule } from "./redis-queue.ts";

type Context = { readonly target: Target; readonly redis: RedisQueue; readonly into: JobImport };

/** Marks a scheduler whose next job the earlier script may have moved. See earlier-script.ts. */
export const halfMovedField = "halfMoved";

const timingFields = ["pattern", "every", "tz", "offset", "limit", "startDate", "endDate"];
const knownFields = [...timingFields, "name", "data", "opts", "ic", halfMovedField];
const knownRepeatOptions = [...timingFields, "count", "immediately", "prevMillis", "utc"];

/** Workers take a run that is more than an interval and this margin away for a wrong clock. */
const earlyMsMax = 30_000;

const isHash = (id: string): boolean => /^[0-9a-f]{32,}$/.test(id);

const repeatOf = ({ fields }: RedisJob): Options =>
  (parseOptions(fields["opts"])["repeat"] ?? {}) as Options;

/**
 * Returns whether the schedule was created by `add(name, data, { repeat })`. Only schedulers start
 * with the run counter `ic` and with `data`, but BullMQ 5 adds both to the others at their first run.
 * From then on, only the ID tells them apart: it is a hash, unless the job has the option `key`.
 */
function isOldStyle({ id, fields, job }: RedisSchedule): boolean {
  if (fields["opts"] !== undefined) return false;
  if (!fields["ic"]) return fields["data"] === undefined;
  return isHash(id) || repeatOf(job)["key"] !== undefined;
}

/** In BullMQ 5, `utc` overrides `tz`. BullMQ 6 stores `utc`, but ignores it. */
function timingOf({ pattern, every, tz, utc }: Options, majorVersion: number): ScheduleTiming {
  if (!pattern) return { everyMs: toNumber("every", every) };
  const zone = utc && majorVersion === 5 ? "UTC" : tz;
  const ownZone = Intl.DateTimeFormat().resolvedOptions().timeZone;
  return { cron: `${pattern}`, timeZone: zone ? `${zone}` : ownZone };
}

function removalOf(id: string, { redis }: Context, isOld: boolean): string {
  const method = isOld && redis.majorVersion === 5 ? "removeRepeatableByKey" : "removeJobScheduler";
  return `await bullQueue.${method}(${JSON.stringify(id)})`;
}

/** The step for a schedule that has no equivalent. */
export const replaceByHand = (id: string, context: Context): string =>
  `replace it by hand, and remove it with: ${removalOf(id, context, false)}`;

/**
 * `nextJob` is the schedule's next job as found by reading all jobs. It is needed for the oldest
 * repeatable jobs, whose IDs cannot be derived from the schedule.
 */
export function convertSchedule(
  schedule: RedisSchedule,
  nextJob: RedisJob | undefined,
  context: Context,
): Conversion {
  const { id, fields, job } = schedule;
  const { target, redis, into } = context;
  const hasJob = job.fields["opts"] !== undefined;
  if (isOldStyle(schedule)) throw explainOldStyle(schedule, hasJob ? job : nextJob, context);
  const repeat = repeatOf(job);
  checkKnown(fields, knownFields);
  checkKnown(repeat, knownRepeatOptions, "repeat.");
  const all = { ...repeat, ...fields };
  const now = into.now();
  if (all["limit"] || all["endDate"]) throw new Stays("it has a limit or an end date");
  if (redis.hasRepeatStrategy && all["pattern"])
    throw new Stays("its queue has a `repeatStrategy`");
  const isHalfMoved = halfMovedField in fields;
  if (!isHalfMoved && (!hasJob || job.fields["finishedOn"] !== undefined))
    throw new Stays("it has no next job, so BullMQ no longer runs it");
  if (hasJob && job.fields["data"] !== (fields["data"] ?? "{}"))
    throw new Stays("the data of its next job differs from its template");

  const timing = timingOf(all, redis.majorVersion);
  const options = parseOptions((hasJob ? job.fields : fields)["opts"]);
  if (options["de"]) throw new Stays("it uses deduplication");
  const { rules, notes, backoff } = translateOptions(options, { ...target, isSchedule: true });
  const dueAt = dueTimeOf(schedule, options, timing);
  const hasRun = !hasJob || job.fields["processedOn"] !== undefined;
  if (!hasRun) checkNextRun({ dueAt, timing, repeat: all, job }, into);
  const item = withoutUndefined<ImportedSchedule>({
    kind: "schedule",
    id,
    data: dataOf(fields, target),
    options: { ...timing, ...rules, name: fields["name"] || undefined },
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
  readonly job: RedisJob;
};

/** Throws unless our schedule would have chosen the same next run as BullMQ. */
function checkNextRun({ dueAt, timing, repeat, job }: NextRun, into: JobImport): void {
  const now = into.now();
  const firstAfter = (time: number): number | null =>
    into.nextRun(timing, { last: time, now: time });
  const isNoneEarlier = (firstAfter(now + earlyMsMax) ?? 0) >= dueAt;
  if (!isNoneEarlier && repeat["startDate"])
    throw new Stays(
      "its start date is in the future",
      "call `moveQueue` again after its first run",
    );
  // With `immediately`, the first run is at an arbitrary time.
  const isImmediate = Math.abs(dueAt - Number(job.fields["timestamp"])) < 1000;
  const isMatch = timing.cron === undefined || isImmediate || firstAfter(dueAt - 1) === dueAt;
  if (isNoneEarlier && isMatch) return;
  const text = `BullMQ runs it next at ${new Date(dueAt).toISOString()}, which does not match ${JSON.stringify(timing)}`;
  const isZoneGuessed = timing.cron !== undefined && !repeat["tz"];
  const step = "call `moveQueue` in the time zone of your BullMQ workers, or replace it by hand";
  throw new Stays(text, isZoneGuessed ? step : undefined);
}

function explainOldStyle(
  { id, fields }: RedisSchedule,
  job: RedisJob | undefined,
  context: Context,
): Stays {
  const reason = "it is an old-style repeatable job";
  const removal = removalOf(id, context, true);
  if (job === undefined)
    return new Stays(`${reason} without a next job`, `replace it by hand, and run: ${removal}`);
  const repeat = repeatOf(job);
  const hasEnd = repeat["limit"] || repeat["endDate"];
  const caveat = hasEnd ? ", and `repeat` has no equivalent of its limit or end date" : "";
  try {
    const call = replacementOf({ id, fields, job: job.fields, repeat }, context);
    return new Stays(reason + caveat, `${removal}; ${call}`);
  } catch (error) {
    const problem = (error as Error).message;
    return new Stays(`${reason}, and ${problem}`, `replace it by hand, and run: ${removal}`);
  }
}

type Repeatable = {
  readonly id: string;
  readonly fields: Fields;
  readonly job: Fields;
  readonly repeat: Options;
};

/** Returns the `repeat` call that replaces a repeatable job, whose next job has its data and options. */
function replacementOf({ id, fields, job, repeat }: Repeatable, { target, into }: Context): string {
  const { rules } = translateOptions(parseOptions(job["opts"]), { ...target, isSchedule: true });
  const name = job["name"] || undefined;
  const options = withoutUndefined<RepeatOptions>({
    name,
    // Only BullMQ 5 creates repeatable jobs.
    ...timingOf({ ...repeat, ...fields }, 5),
    ...rules,
    priority: rules.priority || undefined,
  });
  // Several repeatable jobs can have the same name.
  const scheduleName = isHash(id) ? `${name}/${id.slice(0, 8)}` : id;
  const data = dataOf(job, target);
  into.check({ kind: "schedule", id: scheduleName, data, options, nextAt: null });
  const args = [scheduleName, data, options].map((value) => JSON.stringify(value));
  return `await queue.repeat(${args.join(", ")})`;
}
