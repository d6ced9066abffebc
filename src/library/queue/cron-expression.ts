/**
 * Interprets cron expressions the same way as cron(8) and BullMQ 6. `croner` does the parsing and
 * handles time zones, but its timers are not used.
 *
 * Some valid expressions are rejected or interpreted differently by `croner`. The library rewrites
 * such an expression before storing it, so that workers from earlier releases also understand the
 * expression.
 */
import { Cron, CronPattern } from "croner";
import { quote } from "../errors.ts";

/**
 * The value range of each cron field, from seconds to day of the week. Both 0 and 7 mean Sunday.
 */
const cronFields = [
  { first: 0, last: 59, stepMax: 60 },
  { first: 0, last: 59, stepMax: 60 },
  { first: 0, last: 23, stepMax: 24 },
  { first: 1, last: 31, stepMax: 31 },
  { first: 1, last: 12, stepMax: 12 },
  { first: 0, last: 7, stepMax: 7 },
] as const;

/**
 * The `croner` bit mask for a weekday that matches in every week. The mask has one bit for each of
 * the five weeks of a month, and one bit for "the last week of the month".
 */
const everyWeek = 0b11_1111;

/** @internal Something in an expression that makes it run at other times than it suggests. */
export type CronMistake = { readonly kind: "fields" | "step" | "days"; readonly text: string };

/** @internal `standard` matches the times at which BullMQ 6 would run, and has no mistakes. */
export type CronReading = { readonly standard: string; readonly mistakes: readonly CronMistake[] };

/**
 * @internal Rewrites a cron expression in standard syntax, or returns it unchanged if it is already
 * standard. Throws if the expression is invalid.
 */
export function readCron(cron: string): CronReading {
  const given = cron.trim().split(/\s+/);
  const mistakes: CronMistake[] = [];
  if (given.length > 6 || given[0] === "" || given[0]!.startsWith("@"))
    return { standard: cron, mistakes };
  // BullMQ aligns the fields to the right, so missing fields are added on the left.
  const padding = Array.from({ length: Math.max(0, 5 - given.length) }, () => "*");
  if (padding.length > 0) {
    const text = `${quote(cron)} has too few fields. Write five: minute, hour, day of the month, month and day of the week`;
    mistakes.push({ kind: "fields", text });
  }
  let fields = [...padding, ...given].map((text, at, { length }) =>
    withStandardSteps(text, cronFields.at(at - length)!, mistakes),
  );
  if (hasIneffectiveDayField(fields.join(" "))) {
    fields = fields.with(-3, "*").with(-1, "*");
    const text = `${quote(cron)} would run every day, because a day matches if either day field matches. Write "*" in the day field that should not restrict the days, or in both to run every day`;
    mistakes.push({ kind: "days", text });
  }
  const standard = fields.join(" ");
  return { standard: standard === given.join(" ") ? cron : standard, mistakes };
}

/**
 * Normalizes the steps in one cron field. For example, "5/10" becomes "5-59/10". If a step is
 * larger than the field's range, the step is dropped and only the start value remains. Such
 * a step is added to `mistakes`.
 */
function withStandardSteps(
  text: string,
  { first, last, stepMax }: (typeof cronFields)[number],
  mistakes: CronMistake[],
): string {
  const rewrite = (item: string): string => {
    const [, start, end, step] = /^([*?]|\w+)(-\w+)?\/(\d+)$/.exec(item) ?? [];
    if (start === undefined) return item;
    const isWildcard = start === "*" || start === "?";
    if (Number(step) <= stepMax)
      return isWildcard || end !== undefined ? item : `${start}-${last}/${step}`;
    mistakes.push({
      kind: "step",
      text: `the step in ${quote(item)} is above ${stepMax}, but a step restarts at the end of its field's range. For a fixed interval, pass \`everyMs\``,
    });
    return isWildcard ? `${first}` : start;
  };
  return text.split(",").map(rewrite).join(",");
}

/**
 * Returns whether one day field restricts the days, but the expression matches every day. If neither
 * the day of the month nor the day of the week is "*", cron runs on days that match either field. A
 * full range in one field, such as "1-31" or "1-7", therefore makes the other field irrelevant.
 * Users who write such an expression rarely want a daily run, and BullMQ 5 interprets the
 * expression differently.
 */
function hasIneffectiveDayField(cron: string): boolean {
  const { day, dayOfWeek, starDOM, starDOW, useAndLogic } = new CronPattern(cron);
  if (starDOM || starDOW || useAndLogic) return false;
  return day.every(Boolean) !== dayOfWeek.every((weeks) => weeks === everyWeek);
}

/**
 * @internal Returns the first time later than `after` that matches the expression, or null if no
 * later time matches.
 *
 * When daylight saving time ends, one hour occurs twice. An expression that covers all 24 hours is
 * treated as an interval and matches in both occurrences of that hour. Any other expression matches
 * each of its times only once that day.
 */
export function nextCronTime(cron: string, timezone: string, after: number): number | null {
  const { second, minute, hour, pattern } = new CronPattern(cron);
  const listOf = (flags: readonly number[]): string =>
    [...flags.keys()].filter((value) => flags[value] === 1).join(",");
  const texts = pattern.trim().split(/\s+/);
  const days = texts.slice(texts.length === 5 ? 2 : 3);
  const hours = hour.every(Boolean) ? "*" : listOf(hour);
  const listed = [listOf(second), listOf(minute), hours, ...days].join(" ");
  const next = new Cron(listed, { timezone, fixedTimeRule: "no-wildcard" }).nextRun(
    new Date(after),
  );
  return next?.getTime() ?? null;
}
