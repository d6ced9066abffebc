/**
 * Tests schedules, including a month-long online shop scenario that combines several queue
 * features.
 */
import { expect, test } from "bun:test";
import { keysOfQueue } from "../../../../src/library/queue/jobs.ts";
import { runTrigger } from "../../../../src/library/queue/schedules.ts";
import { gate, requestsOf, times, useBench } from "../recipe-support.ts";
import { useWarnings } from "./support.ts";

const t = useBench();
useWarnings();

test("a schedule stores its cron expression in normalized form", async () => {
  await t.boat.queue("q").repeat("s", 0, { cron: "5/10 * * * *" });
  expect(await t.boat.queue("q").schedules()).toMatchObject([{ cron: "5-59/10 * * * *" }]);
});

test("each scheduled run adds exactly one job, despite several workers, failed runs and a failover", async () => {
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

test("`repeat` writes only on a change, missed runs collapse into one, and a schedule can be removed", async () => {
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
      overlap: "wait",
      skipped: 0,
    },
  ]);
  await t.cluster.skip("12h");
  expect([
    seen.length,
    await queue.removeSchedule("digest"),
    await queue.removeSchedule("digest"),
  ]).toEqual([2, true, false]);
  await t.cluster.skip("2d");
  expect([seen.length, await t.boat.count({ prefix: "queue/q/:tick_grouped/" })]).toEqual([2, 0]);
});

test.each([
  ["cron", { cron: "0 7 * * *" }, { cron: "0 8 * * *" }],
  ["timeZone", { cron: "0 7 * * *" }, { cron: "0 7 * * *", timeZone: "Europe/Berlin" }],
  ["everyMs", { everyMs: 3_600_000 }, { everyMs: 7_200_000 }],
])("changing `%s` drops a missed run, but changing the job does not", async (_, before, after) => {
  const queue = t.boat.queue("q");
  await queue.repeat("new-timing", "old", before);
  await queue.repeat("new-job", "old", before);
  await t.cluster.skip("2d");
  await queue.repeat("new-timing", "old", after);
  await queue.repeat("new-job", "new", { ...before, name: "renamed" });
  const runs: unknown[] = [];
  await queue.work(({ data, name }) => void runs.push({ data, name }));
  await t.cluster.advance(1000);
  expect(runs).toEqual([{ data: "new", name: "renamed" }]);
});

const defaultSchedules = [
  ["a plain schedule", "s", {}, {}],
  ["a schedule with a group", "s", { group: "g" }, {}],
  ["a schedule with a default group", "s", {}, { group: "g" }],
  ["a schedule with a long name", "s".repeat(247), {}, {}],
];

test.each(defaultSchedules)(
  "by default, %s gathers one job in a paused queue, and continues afterwards",
  async (_, name, options, defaults) => {
    const queue = t.boat.queue("q", { defaults });
    const groups = [];
    for (const boat of [t.boat, t.other])
      await boat.queue("q").work(({ group }) => void groups.push(group));
    await queue.pause();
    await queue.repeat(name, 0, { everyMs: 1000, ...options });
    await t.cluster.advance(5500);
    expect([await queue.counts(), await queue.schedules()]).toMatchObject([
      { waiting: 1 },
      [{ overlap: "wait", skipped: 4 }],
    ]);
    await queue.resume();
    await t.cluster.advance(2000);
    expect(groups).toEqual(times(3, () => options.group ?? defaults.group));
  },
);

test("a schedule with a group adds a job while the previous one runs, but not during its backoff", async () => {
  const queue = t.boat.queue("q");
  await queue.repeat("s", 0, { everyMs: 1000, group: "g" });
  const { opened, open } = gate();
  const fail = () => opened.then(() => Promise.reject(new Error("no")));
  await queue.work(fail, { concurrency: 1, prefetch: 0, backoffMs: 60_000 });
  await t.cluster.advance(3500);
  expect(await queue.counts()).toMatchObject({ running: 1, waiting: 1 });
  open();
  await t.cluster.advance(3000);
  expect([await queue.counts(), await queue.schedules()]).toMatchObject([
    { waiting: 0, running: 0, delayed: 2 },
    [{ skipped: 4 }],
  ]);
});

test.each([{}, { group: "g" }])(
  "a schedule with %j that allows overlap piles up, until `repeat` gives it the default",
  async (options) => {
    const queue = t.boat.queue("q");
    await queue.work(() => {});
    await queue.pause();
    const timing = { everyMs: 1000, ...options };
    const { nextAt } = await queue.repeat("s", 0, { ...timing, overlap: "allow" });
    await t.cluster.advance(3500);
    expect((await queue.counts()).waiting).toBe(3);
    for (const changed of [true, false])
      expect(await queue.repeat("s", 0, timing)).toEqual({ changed, nextAt: nextAt + 3000 });
    await t.cluster.advance(4000);
    expect((await queue.counts()).waiting).toBeLessThanOrEqual(4);
  },
);

test.each(["wait", "skip"])(
  "an explicit overlap of %p overrides a default group",
  async (overlap) => {
    const queue = t.boat.queue("q", { defaults: { group: "g" } });
    await queue.repeat("s", 0, { everyMs: 1000, overlap });
    const [schedule] = await queue.schedules();
    expect([schedule.overlap, schedule.group]).toEqual([overlap, undefined]);
  },
);

test("an imported schedule gets the default overlap, and a timing that `repeat` accepts", async () => {
  const queue = t.boat.queue("q");
  const into = queue.startImport();
  const options = { cron: "*/90 * * * *", group: "g" };
  const items = [{ kind: "schedule", id: "s", data: 0, options, nextAt: t.cluster.timeOfDay }];
  await into.commit({ id: "batch", items }, await into.start("source", true));
  expect(await queue.schedules()).toMatchObject([{ cron: "0 * * * *", overlap: "wait" }]);
});

test("a stored schedule keeps running even if `repeat` would reject its timing", async () => {
  const [queue, key] = [t.boat.queue("q"), "queue/q/:repeat/s"];
  await queue.repeat("s", 0, { cron: "0 7 * * *" });
  const timing = { cron: "0 7 1-31 * MON", timeZone: "EST" };
  await t.boat.put(key, { ...(await t.boat.get(key)).json(), timing });
  await queue.work(() => {});
  await t.cluster.skip("8h");
  await t.cluster.advance(100);
  expect(await queue.schedules()).toMatchObject([
    { lastAt: Date.parse("2030-01-01T07:00Z"), nextAt: Date.parse("2030-01-01T12:00Z") },
  ]);
});

test("a shop runs for a month with confirmations, cancellable reminders, nightly reports and exports [slow]", async () => {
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

test("a new interval starts counting now, and changing only the job options keeps the next run time", async () => {
  const queue = t.boat.queue("q");
  await t.cluster.advance(1234);
  const { nextAt } = await queue.repeat("beat", 0, { everyMs: 60_000 });
  expect(nextAt - t.cluster.timeOfDay).toBeWithin(59_900, 60_001);
  expect(await queue.repeat("beat", 0, { everyMs: 60_000, priority: 1 })).toEqual({
    changed: true,
    nextAt,
  });
});

test("a worker that loses one scheduled run to another worker still competes for the next one on time", async () => {
  await t.boat.queue("q").repeat("beat", 0, { everyMs: 200 });
  const [first] = await t.boat.queue("q").schedules();
  const boats = [t.other, await t.cluster.connect()];
  for (const boat of boats) await boat.queue("q").work(() => {});
  await t.cluster.advance(first.nextAt + 50 - t.cluster.timeOfDay);
  const requests = await requestsOf(() => t.cluster.advance(200));
  // Both workers read the schedule.
  expect(requests.filter((name) => name === "get").length).toBe(2);
});

const keys = keysOfQueue("q");

test.each([
  ["another worker runs it", 1, 1],
  ["the schedule is removed", 0, 0],
])(
  "if %s after a worker has read its trigger, the queue ends up with %d job(s)",
  async (_, jobs, schedules) => {
    const queue = t.boat.queue("q");
    const { nextAt } = await queue.repeat("r", "", { everyMs: 1000 });
    const [{ key }] = await t.boat.list({ prefix: keys.groupedTrigger });
    const trigger = { key, now: nextAt };
    const get = async (name: string) => {
      const entry = await t.boat.get(name);
      await (jobs === 1 ? runTrigger(t.other, keys, trigger) : queue.removeSchedule("r"));
      return entry;
    };
    await runTrigger({ get, within: () => t.boat }, keys, trigger);
    expect(await queue.list({ state: "waiting" })).toHaveLength(jobs);
    expect(await queue.schedules()).toHaveLength(schedules);
  },
);
