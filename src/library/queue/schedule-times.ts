/** Validates a schedule's timing and computes its run times. */
import { storeLimits } from "../../operations/command.ts";
import { argumentError, checkArgument, checkTtl, checkValue } from "../arguments.ts";
import { quote, shorten } from "../errors.ts";
import { nextCronTime, readCron } from "./cron-expression.ts";

/** The times at which a schedule adds jobs. Set either `cron` or `everyMs`. */
export type ScheduleTiming = {
  /**
   * A cron expression such as "0 7 * * MON-FRI". It has five fields, from minute to day of the
   * week, or six with seconds first.
   */
  readonly cron?: string;
  /**
   * The time zone in which `cron` is evaluated, such as "Europe/Berlin". Ambiguous abbreviations,
   * such as "BST", are rejected. Default: "UTC".
   */
  readonly timeZone?: string;
  /**
   * The interval between runs in milliseconds, at least 100. The first run is one interval after
   * the schedule is created.
   */
  readonly everyMs?: number;
};

/** The maximum length of a cron expression. A longer one would not fit in the schedule's record. */
const cronLengthMax = storeLimits.valueBytesMax;
const timeZoneLengthMax = 100;

/**
 * @internal Validates a schedule's timing and returns it in normalized form: either `everyMs`
 * alone, or `cron` with its time zone.
 */
export function checkTiming(
  { cron, timeZone, everyMs }: ScheduleTiming,
  now: number,
): ScheduleTiming {
  const call = "repeat";
  checkArgument(
    (cron === undefined) !== (everyMs === undefined),
    "pass either `cron` or `everyMs`",
    call,
  );
  if (cron === undefined) {
    checkArgument(timeZone === undefined, "`timeZone` needs `cron`", call);
    return { everyMs: checkTtl(everyMs, { call, name: "everyMs" })! };
  }
  checkValue(
    cron,
    typeof cron !== "string" || cron.length <= cronLengthMax,
    `\`cron\` must be at most ${cronLengthMax} characters long`,
    call,
  );
  // `croner` would parse a string that contains a colon as a date.
  checkValue(
    cron,
    typeof cron === "string" && !cron.includes(":"),
    '`cron` must be an expression such as "0 7 * * *"',
    call,
  );
  const zone = timeZone === undefined ? "UTC" : timeZone;
  checkUnambiguous(zone);
  checkValue(
    zone,
    isTimeZone(zone),
    `\`timeZone\` must be a name such as "Europe/Berlin", of at most ${timeZoneLengthMax} characters`,
    call,
  );
  let next: number | null;
  let standard: string;
  let mistake: string | undefined;
  try {
    const reading = readCron(cron);
    mistake = reading.mistakes[0]?.text;
    standard = reading.standard;
    next = nextCronTime(standard, zone, now);
  } catch (error) {
    throw argumentError(
      `\`cron\` is invalid: ${shorten((error as Error).message.replace(/^\w+: /, ""))}`,
      call,
    );
  }
  checkArgument(mistake === undefined, `\`cron\` is invalid: ${mistake}`, call);
  checkArgument(next !== null, `\`cron\` ${quote(cron)} does not match any future day`, call);
  return { cron: standard, timeZone: zone };
}

/**
 * Maps misleading time zone abbreviations to the zones that the user probably means. Each
 * abbreviation is either ambiguous or resolved by `Intl` to an unexpected zone.
 */
const meantZones: Readonly<Record<string, readonly string[]>> = {
  ACT: ["Australia/Sydney", "America/Rio_Branco"],
  ART: ["America/Argentina/Buenos_Aires"],
  AST: ["America/Halifax", "Asia/Riyadh"],
  BST: ["Europe/London"],
  CST: ["America/Chicago", "Asia/Shanghai"],
  ECT: ["America/Guayaquil"],
  EST: ["America/New_York"],
  IST: ["Asia/Kolkata", "Europe/Dublin", "Asia/Jerusalem"],
  MST: ["America/Denver", "America/Phoenix"],
  NST: ["America/St_Johns"],
  PST: ["America/Los_Angeles", "Asia/Manila"],
  SST: ["Asia/Singapore", "Pacific/Pago_Pago"],
};

const isAmbiguous = (timeZone: string): boolean =>
  typeof timeZone === "string" && Object.hasOwn(meantZones, timeZone.toUpperCase());

function checkUnambiguous(timeZone: string): void {
  if (!isAmbiguous(timeZone)) return;
  const names = meantZones[timeZone.toUpperCase()]!.map(quote).join(" or ");
  const text = `\`timeZone\` ${quote(timeZone)} is ambiguous. Use the full zone name, such as ${names}`;
  throw argumentError(text, "repeat");
}

/** The abbreviations that some runtimes do not resolve to a region. They have a fixed offset. */
const fixedZones: Readonly<Record<string, string>> = { EST: "Etc/GMT+5", MST: "Etc/GMT+7" };

/**
 * @internal Returns a timing that `checkTiming` accepts, and that has the same runs as `timing` has
 * in BullMQ 6. A timing that BullMQ cannot run either is left for `checkTiming` to reject.
 */
export function translateTiming<Timing extends ScheduleTiming>(timing: Timing): Timing {
  const { cron, timeZone } = timing;
  if (cron === undefined) return timing;
  try {
    const { standard, mistakes } = readCron(cron);
    const translated = { ...timing, cron: mistakes.length === 0 ? cron : standard };
    if (timeZone === undefined || !isAmbiguous(timeZone)) return translated;
    const resolved = new Intl.DateTimeFormat("en", { timeZone }).resolvedOptions().timeZone;
    return { ...translated, timeZone: fixedZones[resolved] ?? resolved };
  } catch {
    return timing;
  }
}

function isTimeZone(timeZone: string): boolean {
  if (typeof timeZone !== "string" || timeZone.length > timeZoneLengthMax) return false;
  try {
    return new Intl.DateTimeFormat("en", { timeZone }) !== null;
  } catch {
    return false;
  }
}

/**
 * @internal Returns the first scheduled time after both `last` and `now`, or null if there is none.
 * With `everyMs`, the result is a whole number of intervals after `last`.
 */
export function nextRun(
  { cron, timeZone = "UTC", everyMs = 0 }: ScheduleTiming,
  { last, now }: { readonly last: number; readonly now: number },
): number | null {
  const after = Math.max(last, now);
  if (cron === undefined) return last + everyMs * (Math.floor((after - last) / everyMs) + 1);
  return nextCronTime(cron, timeZone, after);
}

/**
 * @internal The largest backward clock adjustment that schedules ignore. If the system clocks are
 * set back by less than this amount, a schedule keeps its next run time. Moving that time back
 * could make workers add the same scheduled job twice.
 */
export const setBackMsMax = 60_000;

type ScheduleTimes = {
  readonly timing: ScheduleTiming;
  readonly nextAt: number | null;
  readonly lastAt?: number | undefined;
};

/**
 * @internal If the clock was set back after `nextAt` was computed, returns the corrected time of
 * the next run. Otherwise returns null.
 */
export function rewoundRun({ timing, nextAt, lastAt }: ScheduleTimes, now: number): number | null {
  const firstAfter = (time: number): number | null => {
    const at = nextRun(timing, { last: time, now: time });
    return at === lastAt ? nextRun(timing, { last: at, now: at }) : at;
  };
  const passedOver = firstAfter(now + setBackMsMax);
  const isSetBack = passedOver !== null && passedOver < (nextAt ?? lastAt ?? 0);
  return isSetBack ? firstAfter(now) : null;
}
