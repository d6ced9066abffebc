/** Tests how cron expressions and time zones are parsed, and when a schedule runs. */
import { expect, test } from "bun:test";
import {
  checkTiming,
  nextRun,
  rewoundRun,
  translateTiming,
} from "../../../../src/library/queue/schedule-times.ts";
import { errorOf } from "../recipe-support.ts";
import { epoch } from "./scripted-host.ts";

test.each([
  ["30 2 * * *", "2030-03-30T12:00Z", ["03-31T01:00", "04-01T00:30"]],
  ["30 2 * * *", "2030-10-26T12:00Z", ["10-27T00:30", "10-28T01:30"]],
  ["30 2,14 * * *", "2030-03-30T20:00Z", ["03-31T01:00", "03-31T12:30"]],
  ["30 2,14 * * *", "2030-10-26T20:00Z", ["10-27T00:30", "10-27T13:30"]],
  ["30 1-3 * * *", "2030-10-26T20:00Z", ["10-26T23:30", "10-27T00:30", "10-27T02:30"]],
  ["30 * * * *", "2030-10-27T00:00Z", ["10-27T00:30", "10-27T01:30", "10-27T02:30"]],
  ["0 0-23 * * *", "2030-10-26T23:30Z", ["10-27T00:00", "10-27T01:00", "10-27T02:00"]],
  ["0 */2 * * *", "2030-03-30T23:30Z", ["03-31T01:00", "03-31T02:00"]],
  ["0 */2 * * *", "2030-10-26T23:30Z", ["10-27T00:00", "10-27T03:00"]],
  ["*/30 2 * * *", "2030-10-26T23:30Z", ["10-27T00:00", "10-27T00:30", "10-28T01:00"]],
  ["0 5 7 1 2 * 2031", "2030-10-26T23:30Z", ["02-01T06:05"]],
  [" 0  7 28 * * ", "2030-10-26T12:00Z", ["10-28T06:00"]],
  ["@weekly", "2030-10-26T12:00Z", ["10-26T22:00", "11-02T23:00"]],
  ["0 7 * * *", "2030-03-30T00:00Z", ["03-30T06:00", "03-31T05:00"]],
])(
  "%s in Berlin neither skips nor repeats a run around a daylight saving change, starting at %s",
  (cron, start, expected) => {
    let last = Date.parse(start);
    const next = () => (last = nextRun({ cron, timeZone: "Europe/Berlin" }, { last, now: last })!);
    expect(expected.map(() => new Date(next()).toISOString().slice(5, 16))).toEqual(expected);
  },
);

test.each([
  ["5/10 * * * *", "5-59/10 * * * *"],
  ["0 0/5 3,4/6 2/9 FEB/3 ?", "0 0-59/5 3,4-23/6 2-31/9 FEB-12/3 ?"],
  ["0 0 * * 1/2", "0 0 * * 1-7/2"],
  ["*/60  */24 1-9/31 */12 */7", "*/60  */24 1-9/31 */12 */7"],
])("the cron steps in %p are stored as %p", (cron, stored) => {
  expect(checkTiming({ cron }, epoch)).toEqual({ cron: stored, timeZone: "UTC" });
  expect(translateTiming({ cron })).toEqual({ cron });
});

test.each([
  ["0 7 * *", "has too few fields", "* 0 7 * *"],
  ["MON", "has too few fields", "* * * * MON"],
  [" 10/20  10-20/61 * * * * ", '"10-20/61" is above 60', "10-59/20 10 * * * *"],
  ["*/90 2-5/25 */32 * *", "pass `everyMs`", "0 2 1 * *"],
  ["0 0 ?/40 * *", '"?/40" is above 31', "0 0 1 * *"],
  ["0 0 1-31 * MON", "would run every day", "0 0 * * *"],
  ["0 0 0 */1 * 5", "would run every day", "0 0 0 * * *"],
  ["0 0 13 * 0-6", "would run every day", "0 0 * * *"],
  ["0 0 13 * 1-7", "would run every day", "0 0 * * *"],
  ["0 0 13 * */1", "would run every day", "0 0 * * *"],
  ["0 0 13 * MON-SUN", "would run every day", "0 0 * * *"],
])("%p is rejected (%s), and a move from BullMQ translates it to %p", (cron, message, stored) => {
  expect(() => checkTiming({ cron }, epoch)).toThrow(message);
  expect(checkTiming(translateTiming({ cron }), epoch).cron).toBe(stored);
});

test.each([
  "0 0 13 * 2-7",
  "0 0 2-31 * MON",
  "0 0 1-31 * *",
  "0 0 1-31 * 0-6",
  "0 0 * * 1-7",
  "0 0 1-31 * +MON",
  "0 0 13 * 0L,1-6,7L",
  "@daily",
  " 0  0 * * * ",
  "0 0 1-31 * ?",
  "0 0 0 1 1 * 2040",
])("%p is stored unchanged", (cron) => {
  expect(checkTiming({ cron }, epoch).cron).toBe(cron);
});

test("an empty cron expression is rejected", () => {
  expect(() => checkTiming({ cron: " " }, 0)).toThrow("`cron` is invalid");
});

const hourMs = 3_600_000;
const nightly = { cron: "0 3 * * *" };
const at = (text) => (text === null ? null : Date.parse(`2030-${text}Z`));

test.each([
  [nightly, "01-01T12:00", "01-01T03:00", "01-02T03:00", null],
  [nightly, "01-01T02:10", "01-01T03:00", "01-02T03:00", null],
  [nightly, "01-01T12:00", "06-01T03:00", "06-02T03:00", "01-02T03:00"],
  [nightly, "01-01T12:00", "01-02T03:00", "06-02T03:00", "01-03T03:00"],
  [{ cron: "30 0 12 1 1 * 2030" }, "01-01T12:00", null, "06-01T03:00", null],
  [{ everyMs: hourMs }, "01-01T12:00", null, "01-01T13:01", null],
  [{ everyMs: hourMs }, "01-01T12:00", null, "01-01T13:02", "01-01T13:00"],
])(
  "with %j at %s, last run %s and next run %s, the next run is moved back to %s",
  (timing, now, last, next, moved) => {
    const record = { timing, lastAt: at(last) ?? undefined, nextAt: at(next) };
    expect(rewoundRun(record, at(now))).toBe(at(moved));
  },
);

test.each(["5/10x * * * *", "-5/10 * * * *", "5/10 0 0 1 1 * 2040"])(
  "the invalid expression %p is rejected rather than rewritten",
  (cron) => {
    expect(() => checkTiming({ cron }, epoch)).toThrow("`cron` is invalid");
  },
);

test.each(["UTC", "CET", "Europe/London"])("the time zone %p is accepted", (timeZone) => {
  expect(checkTiming({ ...nightly, timeZone }, epoch).timeZone).toBe(timeZone);
  expect(translateTiming({ ...nightly, timeZone }).timeZone).toBe(timeZone);
});

test.each(["est", "MST"])(
  "a move translates the time zone %p without changing a run",
  (timeZone) => {
    const timing = { ...nightly, timeZone };
    const july = Date.UTC(2030, 6, 1);
    const times = { last: july, now: july };
    expect(nextRun(checkTiming(translateTiming(timing), epoch), times)).toBe(
      nextRun(timing, times),
    );
  },
);

test.each(
  Object.entries({
    ACT: ["+11", "-5"],
    ART: ["-3"],
    AST: ["-4", "+3"],
    BST: ["+0"],
    CST: ["-6", "+8"],
    ECT: ["-5"],
    EST: ["-5"],
    IST: ["+5:30", "+0", "+2"],
    MST: ["-7", "-7"],
    NST: ["-3:30"],
    PST: ["-8", "+8"],
    SST: ["+8", "-11"],
  }),
)(
  "the error for %s suggests time zones whose January offsets are %j",
  async (timeZone, offsets) => {
    const { message } = await errorOf(async () => checkTiming({ ...nightly, timeZone }, epoch));
    const [, names] = message.split("is ambiguous. Use the full zone name, such as ");
    const offsetOf = (name: string) =>
      new Intl.DateTimeFormat("en", { timeZone: JSON.parse(name), timeZoneName: "shortOffset" })
        .format(epoch)
        .split("GMT")[1] || "+0";
    expect(names.split(" or ").map(offsetOf)).toEqual(offsets);
  },
);
