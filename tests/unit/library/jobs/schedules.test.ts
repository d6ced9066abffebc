/** Schedules, and a month of a shop that uses all of a queue. */
import { expect, test } from "bun:test";
import { checkTiming, nextRun } from "../../../../src/library/recipes/queue/schedule-times.ts";
import { requestsOf, times, useBench } from "../recipe-support.ts";
import { useWarnings } from "./support.ts";

const t = useBench();
const warnings = useWarnings();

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
  ["@weekly", "2030-10-26T12:00Z", ["10-26T22:00", "11-02T23:00"]],
  ["0 7 * * *", "2030-03-30T00:00Z", ["03-30T06:00", "03-31T05:00"]],
])("%s in Berlin has each moment once when the clocks change after %s", (cron, start, expected) => {
  let last = Date.parse(start);
  const next = () => (last = nextRun({ cron, timeZone: "Europe/Berlin" }, { last, now: last })!);
  expect(expected.map(() => new Date(next()).toISOString().slice(5, 16))).toEqual(expected);
});

test.each([
  ["5/10 * * * *", "5-59/10 * * * *", 0],
  ["0 0/5 3,4/6 2/9 FEB/3 ?", "0 0-59/5 3,4-23/6 2-31/9 FEB-12/3 ?", 0],
  ["0 0 * * 1/2", "0 0 * * 1-7/2", 0],
  ["*/90 2-5/25 */32 * *", "0 2 1 * *", 3],
  ["*/60  */24 1-9/31 */12 */7", "*/60  */24 1-9/31 */12 */7", 0],
])("the steps of %p are stored as %p", async (cron, stored, warningCount) => {
  await t.boat.queue("q").repeat("s", 0, { cron });
  expect(await t.boat.queue("q").schedules()).toMatchObject([{ cron: stored }]);
  expect(warnings.map(({ code }) => code)).toEqual(times(warningCount, () => "cron-step"));
});

test.each([
  ["0 7 * *", "* 0 7 * *", "cron-fields"],
  ["MON", "* * * * MON", "cron-fields"],
  ["0 0 1-31 * MON", "0 0 * * MON", "cron-days"],
  ["0 0 0 */1 * 5", "0 0 0 * * 5", "cron-days"],
  ["0 0 13 * 0-7", "0 0 13 * *", "cron-days"],
  ["0 0 13 * 1-7", "0 0 13 * *", "cron-days"],
  ["0 0 13 * */1", "0 0 13 * *", "cron-days"],
  ["0 0 ?/40 * *", "0 0 1 * *", "cron-step"],
])("%p is read as BullMQ reads it, %p, with a warning", async (cron, stored, code) => {
  await t.boat.queue("q").repeat("s", 0, { cron });
  expect(await t.boat.queue("q").schedules()).toMatchObject([{ cron: stored }]);
  expect(warnings.map((warning) => warning.code)).toEqual([code]);
});

test.each([
  "0 0 13 * 0-6",
  "0 0 13 * MON-SUN",
  "0 0 13 * 2-7",
  "0 0 2-31 * MON",
  "0 0 1-31 * *",
  "0 0 * * 1-7",
  "0 0 1-31 * +MON",
  "0 0 13 * 0L,1-6,7L",
  "@daily",
  "0 0 0 1 1 * 2040",
])("%p is stored as it is", (cron) => {
  expect([checkTiming({ cron }, t.cluster.timeOfDay).cron, warnings]).toEqual([cron, []]);
});

test("an empty expression is refused", () => {
  expect(() => checkTiming({ cron: " " }, 0)).toThrow("`cron` is invalid");
});

test("an ambiguous abbreviation of a time zone gets a warning", async () => {
  for (const timeZone of ["UTC", "CET", "Europe/London", "est"])
    await t.boat.queue("q").repeat("s", 0, { cron: "0 9 * * *", timeZone });
  expect(warnings.map(({ text }) => text)).toEqual([
    expect.stringMatching(
      /"est" is ambiguous, .* (America\/Panama|EST without).*"America\/New_York"$/,
    ),
  ]);
});

test("each moment adds one job, with several workers, failed runs and a failover", async () => {
  await t.restart({ nodes: 3 });
  const ids: string[] = [];
  for (const boat of [t.boat, t.other]) {
    await boat
      .queue("q")
      .work(({ id }) => ids.push(id) && Promise.reject(new Error("no")), { attempts: 1 });
    await boat.queue("q").repeat("beat", 0, { everyMs: 2000 });
  }
  const [{ nextAt }] = await t.boat.queue("q").schedules();
  await t.cluster.advance(3990);
  t.cluster.kill(await t.cluster.leader());
  await t.cluster.advance(4500);
  expect(ids).toEqual(times(4, (at) => `beat@${new Date(nextAt + 2000 * at).toISOString()}`));
});

test("`repeat` writes only a change; one missed run is made up; a schedule can be removed", async () => {
  const [queue, seen] = [t.boat.queue("q"), []];
  const options = { cron: "0 7 * * *", timeZone: "Europe/Berlin" };
  const nextAt = Date.parse("2030-01-01T06:00Z");
  expect(await queue.repeat("digest", 1, options)).toEqual({ changed: true, nextAt });
  await t.cluster.skip("5d");
  expect(await requestsOf(() => queue.repeat("digest", 1, options))).toEqual(["get"]);
  expect(await queue.repeat("digest", 2, options)).toEqual({ changed: true, nextAt });
  await queue.work(({ id, data }) => void seen.push([id, data]));
  await t.cluster.advance(100);
  expect([seen, (await queue.get(seen[0][0]))?.schedule]).toEqual([
    [["digest@2030-01-01T06:00:00.000Z", 2]],
    "digest",
  ]);
  await queue.repeat("digest", 2, { cron: "0 1 * * *" });
  expect(await t.other.queue("q").schedules()).toEqual([
    {
      name: "digest",
      data: 2,
      cron: "0 1 * * *",
      timeZone: "UTC",
      lastAt: nextAt,
      nextAt: Date.parse("2030-01-06T01:00Z"),
    },
  ]);
  await t.cluster.skip("12h");
  expect([
    seen.length,
    await queue.removeSchedule("digest"),
    await queue.removeSchedule("digest"),
  ]).toEqual([2, true, false]);
  await t.cluster.skip("2d");
  expect([seen.length, await t.boat.count({ prefix: "queue/q/:tick/" })]).toEqual([2, 0]);
});

test("a month of a shop: confirmations, reminders that payments cancel, nightly reports and exports", async () => {
  await t.restart({ nodes: 3 });
  const [web, mails] = [t.boat, []];
  const [mail, reports, exports] = ["mail", "reports", "exports"].map((name) => web.queue(name));
  await reports.repeat("nightly", null, { cron: "0 3 * * *", timeZone: "Europe/Berlin" });
  await t.other.queue("mail").work(({ data }, { tx }) => {
    mails.push(`${data.kind} ${data.order} on day ${new Date(t.cluster.timeOfDay).getUTCDate()}`);
    tx.increment("mails");
  });
  await t.other
    .queue("reports")
    .work(async ({ id }, { tx }) =>
      tx.put(`report/${id}`, (await tx.list({ prefix: "order/" })).length),
    );
  await t.other.queue("exports").work(async (_, { progress }) => {
    await progress(50);
    return { orders: await t.other.count({ prefix: "order/" }) };
  });
  for (let order = 1; order <= 30; order++) {
    await web.transact((tx) => {
      tx.put(`order/${order}`, "open");
      tx.add(mail, { kind: "confirmation", order });
      tx.add(
        mail,
        { kind: "reminder", order },
        { id: `reminder/${order}`, delayMs: 3 * 86_400_000 },
      );
    });
    await t.cluster.advance(50);
    await t.cluster.skip("12h");
    if (order % 10 !== 1)
      await web.transact(async (tx) => {
        tx.put(`order/${order}`, "paid");
        await tx.cancel(mail, `reminder/${order}`);
      });
    if (order === 15) {
      t.cluster.kill(await t.cluster.leader());
      await t.cluster.advance("3s");
    }
    await t.cluster.skip("12h");
  }
  expect(mails.filter((text) => text.startsWith("reminder"))).toEqual(
    [1, 11, 21].map((order) => `reminder ${order} on day ${order + 3}`),
  );
  expect((await web.list({ prefix: "report/" })).map((entry) => entry.json())).toEqual(
    times(30, (at) => at + 1),
  );
  const { id } = await exports.add(null);
  expect([
    await exports.result(id),
    (await exports.get(id))?.progress,
    (await web.get("mails"))?.json(),
  ]).toEqual([{ orders: 30 }, 50, 33]);
});

test("a change of only the options is written, and a new interval counts from now", async () => {
  const queue = t.boat.queue("q");
  await t.cluster.advance(1234);
  const { nextAt } = await queue.repeat("beat", 0, { everyMs: 60_000 });
  expect(nextAt - t.cluster.timeOfDay).toBeWithin(59_900, 60_001);
  expect(await queue.repeat("beat", 0, { everyMs: 60_000, priority: 1 })).toEqual({
    changed: true,
    nextAt,
  });
});

test("a worker that has lost a moment to another one adds the next one in time", async () => {
  await t.boat.queue("q").repeat("beat", 0, { everyMs: 200 });
  const [first] = await t.boat.queue("q").schedules();
  const boats = [t.other, await t.cluster.connect()];
  for (const boat of boats) await boat.queue("q").work(() => {});
  await t.cluster.advance(first.nextAt + 50 - t.cluster.timeOfDay);
  const requests = await requestsOf(() => t.cluster.advance(200));
  // Each of the two reads the schedule.
  expect(requests.filter((name) => name === "get").length).toBe(2);
});
