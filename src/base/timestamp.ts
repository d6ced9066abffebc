/**
 * The project's only parser for dates and times that a user types or pastes. `Date.parse` and
 * natural-language date libraries guess when the input is ambiguous. A wrong guess could cause keys
 * to be deleted. This parser therefore accepts a fixed set of formats and rejects everything else
 * with a reason.
 */
import { parseDuration } from "./duration.ts";

type Time = { readonly kind: "time"; readonly timeMs: number };

/** A parse failure. `problem` is null if the text does not look like a time at all. */
type Refusal = { readonly kind: "invalid"; readonly problem: string | null };

/**
 * The current time and the local time zone, used when parsing a timestamp. `timeZone` is the IANA
 * zone to assume if the timestamp does not specify one. It defaults to the process's zone.
 */
export type TimeContext = { readonly unixMs: number; readonly timeZone?: string };

const invalid = (problem: string | null = null): Refusal => ({ kind: "invalid", problem });

/** The last millisecond of the year 9999. */
const timeMsMax = 253_402_300_799_999;

const atTime = (timeMs: number): Time | Refusal =>
  timeMs >= 0 && timeMs <= timeMsMax ? { kind: "time", timeMs } : invalid();

/**
 * Parses an absolute or relative time into Unix milliseconds. `present` supplies the current time
 * and the local time zone. Pass null for text from a file, because a file's meaning must not depend
 * on when or where the file is read.
 */
export function parseTimestamp(text: string, present: TimeContext | null): Time | Refusal {
  const word = text.trim();
  if (/^@\d{13}$/.test(word)) return atTime(Number(word.slice(1)));
  const [, seconds, fraction] = /^@(\d{1,11})(?:\.(\d+))?$/.exec(word) ?? [];
  if (seconds !== undefined) return atTime(1000 * Number(seconds) + millisOf(fraction));
  if (/^(\d{10}|\d{13})$/.test(word))
    return invalid(`a Unix timestamp must start with @: @${word}`);
  const ago = /^-(.+)$|^(.+?)[ .]?ago$/i.exec(word);
  const agoMs = ago === null ? null : parseDuration(ago[1] ?? ago[2]!);
  if (agoMs === null) return parseDateAndTime(word, present);
  if (present === null) return invalid("its meaning depends on when it is read");
  return atTime(Math.floor(present.unixMs) - agoMs);
}

const millisOf = (fraction = ""): number => Number(fraction.padEnd(3, "0").slice(0, 3));

/** Matches the compact format used in backup file names, such as `20260301T120000`. */
const compactPattern = /^(\d{4})(\d\d)(\d\d)T(\d\d)(\d\d)(\d\d)/;
const clockPattern = /(?:^|[\sT_])(\d\d?):(\d\d)(?::(\d\d)(?:[.,](\d+))?)?(?:\s?([ap])m\b)?/i;
/**
 * Matches a trailing time zone name. JavaScript and email clients put the name in parentheses,
 * whereas Java uses brackets.
 */
const notePattern = /\(([^()]*)\)$|\[([^[\]]*)\]$/;

function parseDateAndTime(text: string, present: TimeContext | null): Time | Refusal {
  const note = notePattern.exec(text)?.slice(1).join("").trim() ?? "";
  const plain = text.replace(compactPattern, "$1-$2-$3T$4:$5:$6").replace(notePattern, "");
  const clock = clockPattern.exec(plain);
  const words = (clock === null ? plain : plain.replace(clock[0], " ")).split(/[\s,]+/);
  const date = parseDate(words.filter((word) => word !== ""));
  if (date.kind === "invalid") return date;
  if (clock === null) return invalid("it has no time of day");
  const [, hourText, minute, second = 0, fraction, half] = clock;
  let hour = Number(hourText);
  if (half !== undefined && (hour < 1 || hour > 12)) return invalid("there is no such hour");
  if (half !== undefined) hour = (hour % 12) + (half.toLowerCase() === "p" ? 12 : 0);
  const clockMs = ((hour * 60 + Number(minute)) * 60 + Number(second)) * 1000;
  // In ISO 8601, 24:00 is the end of the day.
  if (clockMs + millisOf(fraction) > 24 * hourMs || Number(minute) > 59 || Number(second) > 59)
    return invalid("there is no such time of day");
  const timeMs = toUtc(date.dayMs + clockMs, { zone: date.zone, note }, present);
  return typeof timeMs === "number" ? atTime(timeMs + millisOf(fraction)) : timeMs;
}

const months =
  "january february march april may june july august september october november december".split(
    " ",
  );
const weekdays = "sunday monday tuesday wednesday thursday friday saturday".split(" ");

const indexOfName = (names: readonly string[], word: string): number =>
  word.length < 3 ? -1 : names.findIndex((name) => name.startsWith(word.toLowerCase()));

type ParsedDate = { readonly kind: "date"; readonly dayMs: number; readonly zone: string };

/**
 * Parses a date whose words may appear in any order, since the `date` command orders them
 * differently in each locale. Any leftover words are returned as the time zone.
 */
function parseDate(words: readonly string[]): ParsedDate | Refusal {
  if (words.some((word) => /^\d\d?[./-]\d\d?[./-]\d{2,4}$/.test(word)))
    return invalid("the order of day and month is ambiguous; put the year first");
  const found = { year: [], month: [], day: [], weekday: [] } as Record<string, number[]>;
  const add = (field: string, value: number): number => found[field]!.push(value);
  const zone: string[] = [];
  for (const word of words) {
    const numeric = /^(\d{4})([-/.])(\d\d?)\2(\d\d?)$/.exec(word);
    if (numeric !== null) {
      add("year", Number(numeric[1]));
      add("month", Number(numeric[3]) - 1);
      add("day", Number(numeric[4]));
    } else if (/^\d{4}$/.test(word)) add("year", Number(word));
    else if (/^\d\d?$/.test(word)) add("day", Number(word));
    else if (indexOfName(months, word) >= 0) add("month", indexOfName(months, word));
    else if (indexOfName(weekdays, word) >= 0) add("weekday", indexOfName(weekdays, word));
    else zone.push(word);
  }
  if (Object.values(found).some(({ length }) => length > 1)) return invalid();
  const [year, month, day, weekday] = Object.values(found).map(([value]) => value);
  if (year === undefined || month === undefined || day === undefined)
    return invalid(zone.length === 0 ? "it needs a day, a month and a year" : null);
  const dayMs = Date.UTC(year, month, day);
  const isInMonth = day >= 1 && dayMs < Date.UTC(year, month + 1, 1);
  // Years below 100 are rejected because `Date.UTC` would read the year 26 as 1926.
  if (year < 100 || !(month in months) || !isInMonth) return invalid("there is no such day");
  // January 1, 1970 was a Thursday (weekday 4).
  if (weekday !== undefined && weekday !== (dayMs / (24 * hourMs) + 4) % 7)
    return invalid("that date falls on a different day of the week");
  return { kind: "date", dayMs, zone: zone.join(" ") };
}

/**
 * Time zone abbreviations by UTC offset. An ambiguous abbreviation is accepted only if one of its
 * offsets matches the local time zone.
 */
const abbreviationsByOffset: readonly (readonly [hours: number, names: readonly string[]])[] = [
  [-10, ["HST"]],
  [-9, ["AKST", "HDT"]],
  [-8, ["AKDT", "PST"]],
  [-7, ["MST", "PDT"]],
  [-6, ["CST", "MDT"]],
  [-5, ["CDT", "CST", "EST"]],
  [-4, ["AST", "CDT", "EDT"]],
  [-3.5, ["NST"]],
  [-3, ["ADT"]],
  [-2.5, ["NDT"]],
  [0, ["GMT", "UT", "UTC", "WET", "Z"]],
  [1, ["BST", "CET", "IST", "WAT", "WEST"]],
  [2, ["CAT", "CEST", "EET", "IST", "SAST"]],
  [3, ["AST", "EAT", "EEST", "IDT", "MSK"]],
  [5, ["PKT"]],
  [5.5, ["IST"]],
  [6, ["BST"]],
  [7, ["WIB"]],
  [8, ["AWST", "CST", "HKT", "PST", "SGT", "WITA"]],
  [9, ["JST", "KST", "WIT"]],
  [9.5, ["ACST"]],
  [10, ["AEST"]],
  [10.5, ["ACDT"]],
  [11, ["AEDT"]],
  [12, ["NZST"]],
  [13, ["NZDT"]],
];

const offsetsOf = (abbreviation: string): readonly number[] =>
  abbreviationsByOffset.filter(([, names]) => names.includes(abbreviation)).map(([hours]) => hours);

const hourMs = 3_600_000;
/**
 * Matches a UTC offset such as `+01:00`. A zone abbreviation may follow, as in Go's `+0100 CET`.
 */
const offsetPattern = /^(?:UTC|GMT)?([+-])(\d\d?)(?::?([0-5]\d))?(?: ([A-Z]{3,5}))?$/;
const offsetAdvice = "specify the offset, like +01:00";

/**
 * Converts a local time to Unix milliseconds. `wallMs` is the local date and time, interpreted as
 * if it were UTC. `note` is any text in parentheses or brackets at the end of the input. If `zone`
 * is empty, `note` is used as the time zone.
 */
function toUtc(
  wallMs: number,
  { zone, note }: { readonly zone: string; readonly note: string },
  present: TimeContext | null,
): number | Refusal {
  if (zone === "" && note !== "") return toUtc(wallMs, { zone: note, note: "" }, present);
  const [, sign, hours, minutes = 0, name = note] = offsetPattern.exec(zone.toUpperCase()) ?? [];
  const offsetMs = Math.round((Number(hours) + Number(minutes) / 60) * hourMs);
  if (offsetMs > 14 * hourMs) return invalid("there is no such offset");
  const timeMs =
    sign === undefined
      ? inNamedZone(wallMs, zone, present)
      : wallMs - (sign === "-" ? -offsetMs : offsetMs);
  const isContradicted =
    typeof timeMs === "number" && meaningsOf(wallMs, name)?.includes(timeMs) === false;
  return isContradicted ? invalid(`its offset does not match ${name}`) : timeMs;
}

/**
 * Returns all Unix times that a local time could correspond to in the given zone. `name` is a zone
 * abbreviation or an IANA name. Returns null if the zone is unknown.
 */
function meaningsOf(wallMs: number, name: string): readonly number[] | null {
  if (/^\w+\/[\w/-]+$/.test(name)) return timesShownAs(wallMs, name);
  const times = offsetsOf(name.toUpperCase()).map((hours) => wallMs - hours * hourMs);
  return times.length === 0 ? null : times;
}

function inNamedZone(wallMs: number, zone: string, present: TimeContext | null): number | Refusal {
  const localTimes = () => present && timesShownAs(wallMs, present.timeZone);
  const times = zone === "" ? localTimes() : meaningsOf(wallMs, zone);
  if (times === null) {
    const problem = zone === "" ? "it has no time zone" : `"${zone}" is not a time zone`;
    return invalid(`${problem}; ${offsetAdvice}`);
  }
  if (times.length === 1) return times[0]!;
  if (times.length === 0)
    return invalid(`that time was skipped by a clock change; ${offsetAdvice}`);
  if (offsetsOf(zone.toUpperCase()).length > 0) {
    const local = localTimes()?.find((timeMs) => times.includes(timeMs));
    return local ?? invalid(`several zones are called ${zone}; ${offsetAdvice}`);
  }
  return invalid(`that time occurred twice because of a clock change; ${offsetAdvice}`);
}

/**
 * Returns the Unix times at which clocks in the zone show the local time `wallMs`. There is
 * normally exactly one result, but there can be zero or two around a daylight saving change.
 * Returns null if the zone is unknown.
 */
function timesShownAs(wallMs: number, timeZone: string | undefined): readonly number[] | null {
  const shown = Temporal.Instant.fromEpochMilliseconds(wallMs)
    .toZonedDateTimeISO("UTC")
    .toPlainDateTime();
  try {
    const zone = timeZone ?? Temporal.Now.timeZoneId();
    const times = (["earlier", "later"] as const)
      .map((disambiguation) => shown.toZonedDateTime(zone, { disambiguation }))
      .filter((time) => time.toPlainDateTime().equals(shown));
    return [...new Set(times.map((time) => time.epochMilliseconds))];
  } catch {
    return null;
  }
}
