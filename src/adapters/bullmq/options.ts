/**
 * Translates the options that BullMQ stores with a job. Every option and every form of its value
 * must be listed here. Anything else makes the job stay in Redis.
 */
import type { JobDefaults, JobRules } from "../../index.ts";

/** Thrown for a job or schedule that must stay in Redis. The message is the reason. */
export class Stays extends Error {
  /** What the user should do, if the usual step does not apply. */
  readonly step: string | undefined;

  constructor(reason: string, step?: string) {
    super(reason);
    this.step = step;
  }
}

export type Options = Readonly<Record<string, unknown>>;

export type Translation = {
  readonly rules: JobRules;
  /** How long BullMQ keeps the job after it has ended either way, or 0 if we cannot know. */
  readonly keptMs: number;
  /** Sentences about the options that have no exact equivalent. */
  readonly notes: readonly string[];
  /** The formula for `Backoffs`, unless the job has only one attempt. */
  readonly backoff: string | undefined;
};

const knownOptions = [
  ...["attempts", "backoff", "lifo", "priority", "removeOnComplete", "removeOnFail"],
  // BullMQ has already applied these when it added the job.
  ...["delay", "jobId", "prevMillis", "repeat", "repeatJobKey", "sizeLimit", "timestamp"],
  // These control logs, stack traces and telemetry.
  ...["keepLogs", "kl", "stackTraceLimit", "telemetry", "tm", "omc"],
  // Tracing libraries store their headers among the options.
  ...["traceparent", "tracestate", "baggage", "sentry-trace", "uber-trace-id", "x-amzn-trace-id"],
  ...["b3", "x-b3-traceid", "x-b3-spanid", "x-b3-parentspanid", "x-b3-sampled", "x-b3-flags"],
  // These matter only in a flow or with deduplication, which the job's fields reveal.
  ...["fpof", "cpof", "idof", "rdof", "de"],
];

/** The longest duration that `keepIdMs` accepts. */
const foreverMs = 100 * 365 * 86_400_000;
const keepFailedMsMin = 100;

const isObject = (value: unknown): value is Options =>
  typeof value === "object" && value !== null && !Array.isArray(value);

const unknownValue = (name: string, value: unknown): Stays =>
  new Stays(`it has the unknown option \`${name}: ${JSON.stringify(value).slice(0, 200)}\``);

/** Parses stored options, without those that are null. Lua may store an empty object as `[]`. */
export function parseOptions(json: string | undefined): Options {
  const entries = Object.entries(JSON.parse(json || "{}"));
  return Object.fromEntries(entries.filter(([, value]) => value !== null));
}

export function checkKnown(options: Options, known: readonly string[], path = ""): void {
  for (const [name, value] of Object.entries(options))
    if (value !== null && !known.includes(name)) throw unknownValue(path + name, value);
}

/** Accepts numeric strings, as BullMQ does, because they often come from environment variables. */
export function toNumber(name: string, value: unknown): number {
  const number = typeof value === "string" ? Number(value) : value;
  if (typeof number !== "number" || !Number.isFinite(number)) throw unknownValue(name, value);
  return number;
}

/** `ms` is undefined unless the option limits the age. `count` is set if it limits the number. */
type Retention = { readonly ms?: number; readonly count?: number };

function parseRetention(name: string, value: unknown): Retention {
  // Without the option, a setting of the worker applies, which we cannot see.
  if (value === undefined) return {};
  if (typeof value === "boolean") return { ms: value ? 0 : foreverMs };
  const keep = typeof value === "number" ? { count: value } : value;
  if (!isObject(keep)) throw unknownValue(name, value);
  checkKnown(keep, ["count", "age", "limit"], `${name}.`);
  const count = keep["count"] ?? -1;
  if (typeof count !== "number") throw unknownValue(name, value);
  if (count === 0) return { ms: 0 };
  const limit = count > 0 ? { count } : {};
  if ((keep["age"] ?? null) === null) return count > 0 ? limit : { ms: foreverMs };
  const ms = Math.ceil(1000 * toNumber(`${name}.age`, keep["age"]));
  return { ...limit, ms: Math.min(Math.max(0, ms), foreverMs) };
}

function backoffFormula(backoff: unknown): string {
  // Without a backoff, BullMQ retries at once.
  if (!backoff) return "0";
  const given = typeof backoff === "number" ? { type: "fixed", delay: backoff } : backoff;
  if (!isObject(given) || typeof given["type"] !== "string") throw unknownValue("backoff", backoff);
  const { type, delay = 0, jitter } = given;
  if (type !== "fixed" && type !== "exponential")
    return `backoffStrategy(job.attempt, ${JSON.stringify(type.slice(0, 200))}, error, job)`;
  checkKnown(given, ["type", "delay", "jitter"], "backoff.");
  const ms = toNumber("backoff.delay", delay);
  const longest = type === "fixed" ? `${ms}` : `${ms} * 2 ** (job.attempt - 1)`;
  const factor = jitter ? ` * (1 - ${toNumber("backoff.jitter", jitter)} * Math.random())` : "";
  return longest + factor;
}

/** Returns the backoff formula in the options of a job that need not be movable, if there is one. */
export function findBackoff(json: string | undefined): string | undefined {
  try {
    const { attempts, backoff } = parseOptions(json);
    return Number(attempts) > 1 ? backoffFormula(backoff) : undefined;
  } catch {
    return undefined;
  }
}

/**
 * Returns the rules for a job, or for the jobs of a schedule. The queue's defaults apply only where
 * BullMQ's options have no equivalent.
 */
export function translateOptions(
  options: Options,
  { defaults, isSchedule }: { readonly defaults: JobDefaults; readonly isSchedule: boolean },
): Translation {
  checkKnown(options, knownOptions);
  const attempts = Math.max(1, Math.ceil(toNumber("attempts", options["attempts"] ?? 1)));
  const priority = toNumber("priority", options["priority"] ?? 0);
  // BullMQ runs such a job after the jobs without a priority, whereas we would run it before them.
  if (priority < 0) throw unknownValue("priority", priority);
  const completed = parseRetention("removeOnComplete", options["removeOnComplete"]);
  const failed = parseRetention("removeOnFail", options["removeOnFail"]);
  // A schedule whose jobs are all kept would eventually fill the store.
  const isEndless = isSchedule && completed.ms === foreverMs;
  const keepIdMs = (isEndless ? undefined : completed.ms) ?? defaults.keepIdMs;
  const failedMs = failed.ms === undefined ? undefined : Math.max(failed.ms, keepFailedMsMin);
  const keepFailedMs = failed.ms === foreverMs ? undefined : (failedMs ?? defaults.keepFailedMs);

  const idText = keepIdMs === undefined ? "five minutes at most" : `${keepIdMs} ms (\`keepIdMs\`)`;
  const failedText =
    keepFailedMs === undefined
      ? "the worker's `keepFailedMs`, by default forever"
      : `${keepFailedMs} ms (\`keepFailedMs\`)`;
  // Without an age, only the worker's count would bound the jobs, and we cannot see whether it has one.
  const ageText =
    completed.ms === undefined
      ? `Completed jobs with an \`id\` are also deleted after ${idText}, unless producers pass a longer \`keepIdMs\``
      : `For its age, producers need \`keepIdMs: ${completed.ms}\``;
  const notes = [
    options["removeOnComplete"] === undefined &&
      `Without \`removeOnComplete\`, completed jobs are now kept for ${idText}`,
    completed.count !== undefined &&
      `\`removeOnComplete\` by count (${completed.count}) is not moved, so pass \`keepCompletedCount: ${completed.count}\` to \`work\`. ${ageText}`,
    isEndless && `A schedule cannot keep its completed jobs forever. They are kept for ${idText}`,
    failed.count !== undefined &&
      `\`removeOnFail\` by count (${failed.count}) is not moved, so pass \`keepFailedCount: ${failed.count}\` to \`work\`. Otherwise, failed jobs are kept for ${failedText}`,
    Boolean(options["lifo"]) &&
      "Jobs with `lifo` keep their order, but go to the end of the queue if they are retried",
  ].filter((note) => note !== false);
  const isByAge = completed.count === undefined && failed.count === undefined;
  return {
    rules: withoutUndefined({ attempts, priority, keepIdMs, keepFailedMs, group: defaults.group }),
    keptMs: isByAge ? Math.min(completed.ms ?? 0, failed.ms ?? 0) : 0,
    notes,
    backoff: attempts > 1 ? backoffFormula(options["backoff"]) : undefined,
  };
}

export const withoutUndefined = <Fields extends object>(fields: object): Fields =>
  Object.fromEntries(Object.entries(fields).filter(([, value]) => value !== undefined)) as Fields;
