/**
 * The moment of a restore, from the text that a person types or pastes. `Date.parse` and the libraries for natural language guess
 * where a text is ambiguous, and a wrong guess deletes keys. So this reads a fixed set of forms, and refuses the rest with a reason.
 */
import { parseDuration } from "../base/duration.ts";
import type { Revision } from "../base/ids.ts";
import { formatTime, parseBackupFileName } from "./backup-file.ts";

export type Moment =
  | { readonly kind: "latest" }
  | { readonly kind: "revision"; readonly revision: Revision }
  | { readonly kind: "time"; readonly timeMs: number };

/** `problem` null: the text is no moment at all. */
export type NoMoment = { readonly kind: "invalid"; readonly problem: string | null };

/** `timeZone`: that of a time without one, as an IANA name. Default: that of the process. */
export type Present = { readonly unixMs: number; readonly timeZone?: string };

const invalid = (problem: string | null = null): NoMoment => ({ kind: "invalid", problem });

/** The last millisecond of the year 9999. */
const timeMsMax = 253_402_300_799_999;

const atTime = (timeMs: number): Moment | NoMoment =>
  timeMs >= 0 && timeMs <= timeMsMax ? { kind: "time", timeMs } : invalid();

/** Reads a time, or the name of a backup file, which stands for its last revision. */
export function parseMoment(text: string, present: Present): Moment | NoMoment {
  const word = text.trim();
  const file = parseBackupFileName(word.split(/[/\\]/).at(-1)!);
  if (file !== null) return { kind: "revision", revision: file.to };
  if (/^@\d{13}$/.test(word)) return atTime(Number(word.slice(1)));
  const [, seconds, fraction] = /^@(\d{1,11})(?:\.(\d+))?$/.exec(word) ?? [];
  if (seconds !== undefined) return atTime(1000 * Number(seconds) + millisOf(fraction));
  const ago = /^-(.+)$|^(.+?)[ .]?ago$/i.exec(word);
  const agoMs = ago === null ? null : parseDuration(ago[1] ?? ago[2]!);
  if (agoMs !== null) return atTime(Math.floor(present.unixMs) - agoMs);
  if (/^now$/i.test(word)) return invalid("for the latest moment of the backup, leave out --at");
  if (parseDuration(word)) return invalid(`a duration needs a direction: '${word} ago'`);
  return parseDateAndTime(word, present);
}

const millisOf = (fraction = ""): number => Number(fraction.padEnd(3, "0").slice(0, 3));

/** `20260301T120000`, as in the names of backup files. */
const compactPattern = /^(\d{4})(\d\d)(\d\d)T(\d\d)(\d\d)(\d\d)/;
const clockPattern = /(?:^|[\sT_])(\d\d?):(\d\d)(?::(\d\d)(?:[.,](\d+))?)?(?: ?([ap])m\b)?/i;

function parseDateAndTime(text: string, present: Present): Moment | NoMoment {
  // JavaScript and mail programs add the name of the zone in parentheses.
  const plain = text.replace(compactPattern, "$1-$2-$3T$4:$5:$6").replace(/ \([^()]*\)$/, "");
  const clock = clockPattern.exec(plain);
  const words = (clock === null ? plain : plain.replace(clock[0], " ")).split(/[\s,]+/);
  const date = parseDate(words.filter((word) => word !== ""));
  if (date.kind === "invalid") return date;
  if (clock === null) return invalid("it has no time of day");
  const [, hourText, minute, second = 0, fraction, half] = clock;
  let hour = Number(hourText);
  if (half !== undefined && (hour < 1 || hour > 12)) return invalid("there is no such hour");
  if (half !== undefined) hour = (hour % 12) + (half.toLowerCase() === "p" ? 12 : 0);
  if (hour > 23 || Number(minute) > 59 || Number(second) > 59)
    return invalid("there is no such time of day");
  const wallMs = date.dayMs + ((hour * 60 + Number(minute)) * 60 + Number(second)) * 1000;
  const timeMs = toUtc(wallMs, date.zone, present);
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

/** The words may have any order, as `date` changes it with the locale. What is not part of the date is the zone. */
function parseDate(words: readonly string[]): ParsedDate | NoMoment {
  if (words.some((word) => /^\d\d?[./-]\d\d?[./-]\d{2,4}$/.test(word)))
    return invalid("the order of day and month is not certain; write the year first");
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
  const date = new Date(Date.UTC(year, month, day));
  if (date.getUTCFullYear() !== year || date.getUTCMonth() !== month)
    return invalid("there is no such day");
  if (weekday !== undefined && weekday !== date.getUTCDay())
    return invalid("that date is another day of the week");
  return { kind: "date", dayMs: date.getTime(), zone: zone.join(" ") };
}

/** Hours ahead of UTC. An abbreviation with several meanings counts only if the local zone has one of them. */
const abbreviations: Readonly<Record<string, readonly number[]>> = {
  ...{ Z: [0], UT: [0], UTC: [0], GMT: [0], WET: [0], WEST: [1], CET: [1], CEST: [2] },
  ...{ EET: [2], EEST: [3], MSK: [3], WAT: [1], CAT: [2], EAT: [3], SAST: [2], IDT: [3] },
  ...{ PKT: [5], WIB: [7], WITA: [8], WIT: [9], HKT: [8], SGT: [8], JST: [9], KST: [9] },
  ...{ AWST: [8], ACST: [9.5], ACDT: [10.5], AEST: [10], AEDT: [11], NZST: [12], NZDT: [13] },
  ...{ NST: [-3.5], NDT: [-2.5], ADT: [-3], EST: [-5], EDT: [-4], MST: [-7], MDT: [-6] },
  ...{ PDT: [-7], AKST: [-9], AKDT: [-8], HST: [-10], HDT: [-9] },
  ...{ AST: [-4, 3], BST: [1, 6], CDT: [-5, -4], CST: [-6, -5, 8], IST: [1, 2, 5.5], PST: [-8, 8] },
};

const hourMs = 3_600_000;
/** Go prints the abbreviation after the offset. */
const offsetPattern = /^(?:UTC|GMT)?([+-])(\d\d?)(?::?([0-5]\d))?(?: [A-Z]{3,5})?$/;

/** `wallMs`: what the clocks of the zone show, read as UTC. */
function toUtc(wallMs: number, zone: string, { timeZone }: Present): number | NoMoment {
  const [, sign, hours, minutes = 0] = offsetPattern.exec(zone.toUpperCase()) ?? [];
  if (sign !== undefined) {
    const offsetMs = (Number(hours) + Number(minutes) / 60) * hourMs;
    if (offsetMs > 14 * hourMs) return invalid("there is no such offset");
    return wallMs - Math.round(sign === "-" ? -offsetMs : offsetMs);
  }
  const meanings = abbreviations[zone.toUpperCase()]?.map((offset) => wallMs - offset * hourMs);
  if (meanings?.length === 1) return meanings[0]!;
  if (meanings !== undefined) {
    const local = timesShownAs(wallMs, timeZone)?.find((timeMs) => meanings.includes(timeMs));
    return local ?? invalid(`several zones are called ${zone}; write the offset, like +01:00`);
  }
  const isKnown = zone === "" || /^\w+\/[\w/-]+$/.test(zone);
  const times = isKnown ? timesShownAs(wallMs, zone === "" ? timeZone : zone) : null;
  if (times === null) return invalid(`"${zone}" is no time zone; write the offset, like +01:00`);
  if (times.length === 1) return times[0]!;
  return invalid(
    times.length === 0
      ? "the clocks have skipped that time; add an offset, like +01:00"
      : `the clocks have shown that time twice, at ${times.map(formatTime).join(" and at ")}`,
  );
}

/** The times at which the clocks of a zone show this: two or none where they change. null: the zone is unknown. */
function timesShownAs(wallMs: number, timeZone: string | undefined): readonly number[] | null {
  let format: Intl.DateTimeFormat;
  try {
    format = new Intl.DateTimeFormat("en-US", { timeZone, timeZoneName: "longOffset" });
  } catch {
    return null;
  }
  const offsetAt = (timeMs: number): number => {
    const [, sign, hours = 0, minutes = 0] =
      /([+-])(\d\d):(\d\d)/.exec(format.format(timeMs)) ?? [];
    return (sign === "-" ? -60_000 : 60_000) * (60 * Number(hours) + Number(minutes));
  };
  const offsets = new Set([offsetAt(wallMs - 24 * hourMs), offsetAt(wallMs + 24 * hourMs)]);
  return [...offsets]
    .map((offset) => wallMs - offset)
    .filter((timeMs) => timeMs + offsetAt(timeMs) === wallMs);
}
