/** Tests the timestamp parser, and the other values that `restore --at` accepts. */
import { expect, test } from "bun:test";
import { parseTimestamp } from "../../../src/base/timestamp.ts";
import { parseRestorePoint } from "../../../src/cli/commands/cluster/restore.ts";

const unixMs = Date.parse("2026-12-26T21:10:00Z");

function read(word: string, timeZone = "Europe/Berlin"): string {
  const moment = parseTimestamp(word, timeZone === "file" ? null : { unixMs, timeZone });
  if (moment.kind === "invalid") return `refused: ${moment.problem}`;
  return new Date(moment.timeMs).toISOString();
}

test.each([
  "2026-12-26T18:50:39Z",
  "2026-12-26t18:50:39z",
  " 2026-12-26 18:50:39 UTC\n",
  "2026-12-26 18:50:39 utc",
  "2026-12-26 18:50:39+00",
  "2026-12-26 19:50:39+01:00",
  "2026-12-26 19:50:39 +0100",
  "2026-12-27 00:20:39 +05:30",
  "2026-12-26 15:20:39 -0330",
  "2026-12-27 08:50:39 +14",
  "2026-12-26 19:50:39",
  "2026/12/26 19:50:39",
  "2026-12-26_19:50:39",
  "2026-12-26 19:50:39 +0100 CET",
  "2026-12-26 13:50:39 America/New_York",
  "2026-12-26 20:50:39 UTC+2",
  "20261226T185039.000Z",
  "@1798311039",
  "@1798311039000",
  "Sat Dec 26 18:50:39 UTC 2026",
  "Sat Dec 26 19:50:39 CET 2026",
  "Sat Dec 26 19:50:39 2026",
  "Sat Dec 26 15:50:39 -03 2026",
  "Sat Dec 26 01:50:39 PM EST 2026",
  "Sat 26 Dec 2026 06:50:39 PM UTC",
  "Sat 26 Dec 18:50:39 GMT 2026",
  "Sun Dec 27 12:20:39 AM +0530 2026",
  "Sat Dec 26 12:50:39 PM -06 2026",
  "Sat, 26 Dec 2026 18:50:39 +0000",
  "Sat 2026-12-26 18:50:39 UTC",
  "Saturday, December 26, 2026 6:50:39pm GMT",
  "Sat Dec 26 2026 19:50:39 GMT+0100 (Central European Standard Time)",
  "2026-12-26 18:50:39 (UTC)",
  "2026-12-26 18:50:39( utc )",
  "2026-12-26 13:50:39 (America/New_York)",
  "2026-12-26 20:50:39 (UTC+2)",
  "Sat, 26 Dec 2026 13:50:39 -0500 (EST)",
  "2026-12-26T12:50:39-06:00 (CST)",
  "2026-12-26T13:50:39-05:00[America/New_York]",
  "Dec 26, 2026, 6:50:39\u202fPM UTC",
  "2h19m21s ago",
  "2 hours 19 minutes 21 seconds ago",
  "-8361s",
])("%j is parsed as 2026-12-26T18:50:39Z", (word) => {
  expect(read(word)).toBe("2026-12-26T18:50:39.000Z");
});

test.each([
  ["2026-03-01T12:00Z", "2026-03-01T12:00:00.000Z"],
  ["2026-03-01T12:00:00.5Z", "2026-03-01T12:00:00.500Z"],
  ["2026-03-01T23:59:59,987654321+00:00", "2026-03-01T23:59:59.987Z"],
  ["@1798311039.25", "2026-12-26T18:50:39.250Z"],
  ["10m ago", "2026-12-26T21:00:00.000Z"],
  ["Sun Mar  1 12:00:00 UTC 2026", "2026-03-01T12:00:00.000Z"],
  ["2026-07-01 12:00", "2026-07-01T10:00:00.000Z"],
  ["2026-10-25 02:30 CEST", "2026-10-25T00:30:00.000Z"],
  ["2026-10-25 03:00", "2026-10-25T02:00:00.000Z"],
  ["2026-03-01T24:00Z", "2026-03-02T00:00:00.000Z"],
  ["2026-10-25T02:30+01:00[Europe/Berlin]", "2026-10-25T01:30:00.000Z"],
])("%j is parsed as %s", (word, expected) => {
  expect(read(word)).toBe(expected);
});

test.each([
  ["2026-03-01", "it has no time of day"],
  ["12:00", "it needs a day, a month and a year"],
  ["Dec 26 18:50:39", "it needs a day, a month and a year"],
  ["03/01/2026 12:00", "the order of day and month"],
  ["01.03.26 12:00", "the order of day and month"],
  ["2026-02-30 12:00", "there is no such day"],
  ["2026-02-29 12:00", "there is no such day"],
  ["2026-02-00 12:00", "there is no such day"],
  ["2026-13-01 12:00", "there is no such day"],
  ["2026-00-01 12:00", "there is no such day"],
  ["0026-02-03 12:00", "there is no such day"],
  ["2026-03-01 24:00:00.001", "there is no such time of day"],
  ["2026-03-01 12:60", "there is no such time of day"],
  ["2026-03-01 12:00:60", "there is no such time of day"],
  ["2026-03-01 13:00 PM", "there is no such hour"],
  ["2026-03-01 0:10 AM", "there is no such hour"],
  ["Fri Dec 26 18:50:39 UTC 2026", "that date falls on a different day of the week"],
  ["2026-10-25 02:30", "that time occurred twice"],
  ["2026-03-29 02:30", "that time was skipped"],
  ["2026-03-01 12:00 CST", "several zones are called CST"],
  ["2026-03-01 12:00 XYZ", '"XYZ" is not a time zone'],
  ["2026-03-01 12:00 Mars/Olympus", '"Mars/Olympus" is not a time zone'],
  ["2026-03-01 12:00 +15", "there is no such offset"],
  ["2026-03-01 12:00 (Eastern Time)", '"Eastern Time" is not a time zone'],
  ["2026-03-01 12:00 (CST)", "several zones are called CST"],
  ["2026-03-01 12:00 +01:00 (UTC)", "its offset does not match UTC"],
  ["2026-03-01 12:00 EST (UTC)", "its offset does not match UTC"],
  ["2026-03-01 12:00 +0100 EST", "its offset does not match EST"],
  ["2026-07-01T12:00+01:00[Europe/Berlin]", "its offset does not match Europe/Berlin"],
  ["1798311039", "a Unix timestamp must start with @: @1798311039"],
  ["1798311039000", "a Unix timestamp must start with @: @1798311039000"],
  ...["", "0", "noon", "@", "@-1", "10 ago", "1 month ago", "99999d ago", "2026-03-01 1 12:00"].map(
    (word) => [word, ""],
  ),
])("%j is rejected: %s", (word, problem) => {
  expect(read(word)).toStartWith(`refused: ${problem}`);
});

test.each([
  ["2026-12-26 18:50:39+00:00", "2026-12-26T18:50:39.000Z"],
  ["2026-12-26 19:50:39 Europe/Berlin", "2026-12-26T18:50:39.000Z"],
  ["2026-12-26 18:50:39", "refused: it has no time zone; specify the offset, like +01:00"],
  [
    "2026-12-26 18:50 IST",
    "refused: several zones are called IST; specify the offset, like +01:00",
  ],
  ["10m ago", "refused: its meaning depends on when it is read"],
])("in a file, the result for %j is %s", (word, expected) => {
  expect(read(word, "file")).toBe(expected);
});

test("--at also accepts the name of a backup file, and explains what is wrong with invalid values", () => {
  const changes = "s3://b/p/000000000000043-000000000000057.20260301T120001.000Z.changes";
  expect(parseRestorePoint(changes)).toEqual({ kind: "revision", revision: 57 });
  expect(parseRestorePoint("000000000000042.20260301T120000.000Z.full").revision).toBe(42);
  expect(parseRestorePoint("@1798311039")).toEqual({ kind: "time", timeMs: 1_798_311_039_000 });
  expect(() => parseRestorePoint("10m")).toThrow("a duration needs a direction: '10m ago'");
  expect(() => parseRestorePoint("now")).toThrow("to restore the latest state in");
  expect(() => parseRestorePoint("2026-03-01")).toThrow("it has no time of day");
  expect(() => parseRestorePoint("noon")).toThrow("expected a revision");
});

test("an ambiguous time zone abbreviation is interpreted in the local time zone", () => {
  expect(read("Sun Dec 27 00:20:39 IST 2026", "Asia/Kolkata")).toBe("2026-12-26T18:50:39.000Z");
  expect(read("Sat Dec 26 12:50:39 CST 2026", "America/Chicago")).toBe("2026-12-26T18:50:39.000Z");
  expect(read("Sun Dec 27 02:50:39 CST 2026", "Asia/Shanghai")).toBe("2026-12-26T18:50:39.000Z");
});

/** Time zones from the tz database, each followed by its abbreviations in January and July. */
const zones = `Europe/Lisbon WET WEST,Europe/Berlin CET CEST,Europe/Athens EET EEST,Europe/Moscow MSK,Europe/London GMT BST,
Africa/Lagos WAT,Africa/Maputo CAT,Africa/Nairobi EAT,Africa/Johannesburg SAST,Asia/Jerusalem IST IDT,Asia/Karachi PKT,
Asia/Jakarta WIB,Asia/Makassar WITA,Asia/Jayapura WIT,Asia/Hong_Kong HKT,Asia/Singapore SGT,Asia/Tokyo JST,Asia/Seoul KST,
Asia/Manila PST,Australia/Perth AWST,Australia/Adelaide ACDT ACST,Australia/Sydney AEDT AEST,Pacific/Auckland NZDT NZST,
America/St_Johns NST NDT,America/Halifax AST ADT,America/New_York EST EDT,America/Chicago CST CDT,America/Havana CST CDT,
America/Denver MST MDT,America/Los_Angeles PST PDT,America/Anchorage AKST AKDT,America/Adak HST HDT`;

test.each(zones.split(/,\s*/))(
  "the abbreviations have the same offsets as their time zone: %s",
  (line) => {
    const [zone, january, july = january] = line.split(" ");
    for (const [time, name] of [
      ["2025-01-15 12:00", january],
      ["2025-07-15 12:00", july],
    ])
      expect(read(`${time} ${name}`, zone)).toBe(read(`${time} ${zone}`, "UTC"));
  },
);

test("a time zone abbreviation with an offset, such as CET+1, is rejected", () => {
  expect(read("2026-03-01 12:00 CET+1")).toStartWith('refused: "CET+1" is not a time zone');
});
