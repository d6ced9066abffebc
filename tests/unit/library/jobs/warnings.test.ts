/** Tests the warnings for queue calls and options that are probably mistakes. */
import { expect, spyOn, test } from "bun:test";
import { gate, useBench } from "../recipe-support.ts";
import { useWarnings } from "./support.ts";

const t = useBench();
const warnings = useWarnings();

test("each call that is probably a mistake emits a specific warning", async () => {
  const q = t.boat.queue("mistakes", { attempts: 2 });
  await q.add("send", { id: "a" }, {});
  await q.add(Buffer.from("a"));
  expect(await t.boat.get("absent", AbortSignal.abort())).toBeNull();
  await t.boat.transact((tx) => tx.add(q, 1, { id: "a" }));
  for (const cron of ["7 3 * *", "7 3 1-31 * 2", "*/61 3 * * *"]) await q.repeat("s", 1, { cron });
  await q.repeat("s", 1, { cron: "7 3 * * *", timeZone: "est" });
  expect(warnings.map(({ code, text }) => `${code}: ${text}`)).toEqual([
    'queue-options: queue("mistakes", options) ignores all options except `defaults`; pass them in `defaults`, or to `work` or `add`',
    'job-name: add(string, object) on queue "mistakes": the string is treated as the job\'s data and the object as its options. To name a job, call add(data, { name })',
    'buffer-in-job: a job in queue "mistakes" contains a Buffer. Jobs are stored as JSON, so the handler will receive { type: "Buffer", data: [numbers] }; pass buffer.toString("base64") instead',
    expect.stringMatching(
      /^ignored-argument: get: the AbortSignal is ignored: the options must be/,
    ),
    'job-not-added: tx.add did not add a job, because queue "mistakes" already has one with this id. If that is intended, pass `onDuplicate`',
    'cron-fields: repeat: in `cron`, "7 3 * *" means "* 7 3 * *", because it has fewer than five fields',
    'cron-days: repeat: in `cron`, "7 3 1-31 * 2" means "7 3 * * *", because a day matches if either day field matches, unless one of them is "*". To restrict the days by one field only, use "*" in the other',
    'cron-step: repeat: in `cron`, "*/61" means "0", because a step restarts at the end of its field\'s range. For a fixed interval, pass `everyMs`',
    expect.stringMatching(
      /^ambiguous-time-zone: repeat: `timeZone` "est" is ambiguous and is interpreted as (America\/Panama|EST without daylight saving time)\. Use the full zone name, such as "America\/New_York"$/,
    ),
  ]);
});

test.each([
  [{}, "is still running"],
  [{ isPaused: true }, "is still waiting"],
])("a schedule whose jobs pile up warns once: %j", async ({ isPaused }, state) => {
  const [q, done] = [t.boat.queue("q"), gate()];
  if (isPaused) await q.pause();
  await q.repeat("s", 1, { everyMs: 200 });
  await q.work(() => done.opened);
  await t.cluster.advance(900);
  expect(warnings.map(({ code, text }) => [code, text])).toEqual([
    [
      "schedule-overlap",
      `schedule "s" in queue "q" added a job while its previous job ${state}, so its jobs may pile up or run concurrently. To prevent that, pass \`overlap: "skip"\` or \`"wait"\` to \`repeat\``,
    ],
  ]);
  done.open();
});

test("an invalid return value from `backoffMs` causes a warning, and the default backoff applies", async () => {
  const q = t.boat.queue("q");
  await q.add(1, { id: "a" });
  const handler = spyOn({ run: () => Promise.reject(new Error("no")) }, "run");
  await q.work(handler, { backoffMs: () => "1" });
  await t.cluster.advance(950);
  expect(handler).toHaveBeenCalledTimes(1);
  expect(warnings.map(({ code, text }) => [code, text])).toEqual([
    [
      "worker-error",
      'a worker for queue "q" is continuing after an error: work: `backoffMs()` must be a duration in milliseconds of at most 100 years, not "1"',
    ],
  ]);
  await t.cluster.advance(200);
  expect(handler).toHaveBeenCalledTimes(2);
});
