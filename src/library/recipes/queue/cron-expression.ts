/**
 * Cron expressions as cron(8) and BullMQ 6 read them. `croner` parses them and knows the time zones; it runs no
 * timer here. Syntax that `croner` would refuse or read differently is rewritten before it is stored, so workers
 * of earlier releases can read the result too.
 */
import { Cron, CronPattern } from "croner";
import { quote } from "../../errors.ts";
import { warnOnce } from "../warnings.ts";

/** From the second to the day of the week, which has Sunday as 0 and as 7. */
const cronFields = [
  { first: 0, last: 59, stepMax: 60 },
  { first: 0, last: 59, stepMax: 60 },
  { first: 0, last: 23, stepMax: 24 },
  { first: 1, last: 31, stepMax: 31 },
  { first: 1, last: 12, stepMax: 12 },
  { first: 0, last: 7, stepMax: 7 },
] as const;

/** `croner` has a bit for each of the five weeks of a month, and one for the last. */
const everyWeek = 0b11_1111;

/** @internal Returns the same text if nothing must change. Throws if the expression is invalid. */
export function toStandardCron(cron: string): string {
  const given = cron.trim().split(/\s+/);
  if (given.length > 6 || given[0] === "" || given[0]!.startsWith("@")) return cron;
  // BullMQ counts the fields from the right.
  const padding = Array.from({ length: Math.max(0, 5 - given.length) }, () => "*");
  const stepped = [...padding, ...given].map((text, at, { length }) =>
    withStandardSteps(text, cronFields.at(at - length)!),
  );
  const standard = stepped.join(" ");
  const isEveryDay = matchesEveryDayByEitherField(standard);
  if (padding.length > 0)
    warnOfMeaning(
      "cron-fields",
      { text: cron, meaning: standard },
      "it has fewer than five fields",
    );
  if (isEveryDay)
    warnOfMeaning(
      "cron-days",
      { text: cron, meaning: stepped.with(-3, "*").with(-1, "*").join(" ") },
      'a day matches if either day field does, unless one is "*". To restrict the days by one field, write "*" in the other',
    );
  return standard === given.join(" ") ? cron : standard;
}

function warnOfMeaning(
  code: string,
  { text, meaning }: { readonly text: string; readonly meaning: string },
  reason: string,
): void {
  warnOnce(code, `repeat: in \`cron\`, ${quote(text)} means ${quote(meaning)}, because ${reason}`);
}

/** "5/10" is "5-59/10", and a step beyond its field leaves the first value. */
function withStandardSteps(
  text: string,
  { first, last, stepMax }: (typeof cronFields)[number],
): string {
  const rewrite = (item: string): string => {
    const [, start, end, step] = /^([*?]|\w+)(-\w+)?\/(\d+)$/.exec(item) ?? [];
    if (start === undefined) return item;
    const isWildcard = start === "*" || start === "?";
    if (Number(step) <= stepMax)
      return isWildcard || end !== undefined ? item : `${start}-${last}/${step}`;
    const meaning = isWildcard ? `${first}` : start;
    const reason = "a step ends with its field. For such an interval, pass `everyMs`";
    warnOfMeaning("cron-step", { text: item, meaning }, reason);
    return meaning;
  };
  return text.split(",").map(rewrite).join(",");
}

/**
 * If neither day field is "*", either one matches. So "1-31" or "1-7" overrides the other field,
 * which is rarely the intention, and which BullMQ 5 reads differently.
 */
function matchesEveryDayByEitherField(cron: string): boolean {
  const { day, dayOfWeek, starDOM, starDOW, useAndLogic } = new CronPattern(cron);
  if (starDOM || starDOW || useAndLogic) return false;
  return day.every(Boolean) || dayOfWeek.every((weeks) => weeks === everyWeek);
}

/**
 * @internal When the clocks change, an expression with all 24 hours is an interval: it runs in both
 * passes of a repeated hour. Any other expression runs at each of its times once a day.
 */
export function nextMoment(cron: string, timezone: string, after: number): number | null {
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
