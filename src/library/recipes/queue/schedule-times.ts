/** The moments of a schedule. The library `croner` parses cron expressions and knows the time zones; it runs no timer here. */
import { Cron } from "croner";
import { argumentError, checkArgument, checkTtl } from "../../arguments.ts";
import { quote, shorten } from "../../errors.ts";

/** When a schedule adds its jobs. Give `cron` or `everyMs`. */
export type ScheduleTiming = {
  /** Five fields, from minute to day of the week, or six with seconds first: "0 7 * * MON-FRI". */
  readonly cron?: string;
  /** Of `cron`, such as "Europe/Berlin". Default: "UTC". */
  readonly timeZone?: string;
  /** The time between runs, at least 100. The first one is this long after the schedule is created. */
  readonly everyMs?: number;
};

/** An expression that lists every value of every field has about 600. */
const cronLengthMax = 10_000;
const timeZoneLengthMax = 100;

/** @internal Returns only the fields that are given, and the time zone of `cron`. */
export function checkTiming(
  { cron, timeZone, everyMs }: ScheduleTiming,
  now: number,
): ScheduleTiming {
  const call = "repeat";
  checkArgument(
    (cron === undefined) !== (everyMs === undefined),
    "give either `cron` or `everyMs`",
    call,
  );
  if (cron === undefined) {
    checkArgument(timeZone === undefined, "`timeZone` needs `cron`", call);
    return { everyMs: checkTtl(everyMs, { call, name: "everyMs" })! };
  }
  checkArgument(
    typeof cron !== "string" || cron.length <= cronLengthMax,
    `\`cron\` must have at most ${cronLengthMax} characters`,
    call,
  );
  // With a colon, the library would take the text for a date.
  checkArgument(
    typeof cron === "string" && !cron.includes(":"),
    '`cron` must be an expression such as "0 7 * * *"',
    call,
  );
  const timing = { cron, timeZone: timeZone === undefined ? "UTC" : timeZone };
  checkArgument(
    isTimeZone(timing.timeZone),
    `\`timeZone\` must be a name such as "Europe/Berlin", of at most ${timeZoneLengthMax} characters`,
    call,
  );
  let next: number | null;
  try {
    next = nextRun(timing, { last: now, now });
  } catch (error) {
    throw argumentError(
      `\`cron\` is invalid: ${shorten((error as Error).message.replace(/^\w+: /, ""))}`,
      call,
    );
  }
  checkArgument(next !== null, `\`cron\` ${quote(cron)} matches no day in the future`, call);
  return timing;
}

function isTimeZone(timeZone: string): boolean {
  if (typeof timeZone !== "string" || timeZone.length > timeZoneLengthMax) return false;
  try {
    return new Intl.DateTimeFormat("en", { timeZone }) !== null;
  } catch {
    return false;
  }
}

/** @internal The first moment after both `last` and `now`; null: there is none. With `everyMs`, the moments keep their distance from `last`. */
export function nextRun(
  { cron, timeZone = "UTC", everyMs = 0 }: ScheduleTiming,
  { last, now }: { readonly last: number; readonly now: number },
): number | null {
  const after = Math.max(last, now);
  if (cron === undefined) return last + everyMs * (Math.floor((after - last) / everyMs) + 1);
  const next = new Cron(cron, { timezone: timeZone }).nextRun(new Date(after));
  return next?.getTime() ?? null;
}

/** @internal After a smaller step back, a schedule waits, so that no moment gets a second job. */
export const setBackMsMax = 60_000;

type ScheduleTimes = {
  readonly timing: ScheduleTiming;
  readonly nextAt: number | null;
  readonly lastAt?: number | undefined;
};

/** @internal The next moment if clocks were set back since `nextAt` was chosen; otherwise null. */
export function rewoundRun({ timing, nextAt, lastAt }: ScheduleTimes, now: number): number | null {
  const firstAfter = (time: number): number | null => {
    const at = nextRun(timing, { last: time, now: time });
    return at === lastAt ? nextRun(timing, { last: at, now: at }) : at;
  };
  const passedOver = firstAfter(now + setBackMsMax);
  const isSetBack = passedOver !== null && passedOver < (nextAt ?? lastAt ?? 0);
  return isSetBack ? firstAfter(now) : null;
}
