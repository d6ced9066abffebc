/** Tests how delayed jobs are moved after the wall-clock time has been corrected. */

import { expect, test } from "bun:test";
import { realignDelayedJobs } from "../../../../src/library/queue/moments.ts";
import { Queue } from "../../../../src/library/queue/queue.ts";
import { committed, entry, epoch, keys, page, stamp, useScriptedHost } from "./scripted-host.ts";

const s = useScriptedHost();

const realTime = 2 ** 41;
const time = (shiftedMs?: number) => ({ realTime, unixMs: epoch, shiftedMs });

test.each([
  ["the node reports no shift", time(), null, 2000, 0],
  ["the clocks drift", time(3000), null, 2000, 0],
  ["the clocks are changed", time(3001), null, 3001, 4],
  ["another worker has already checked", time(9000), "8000", 8000, 0],
  ["the last check is outdated", time(9000), "7999", 9000, 4],
])(
  "delayed jobs are scanned only after a clock shift that has not been handled yet: %s",
  async (_, reply, mark, checkedAt, reads) => {
    Object.assign(s.replies, {
      readTime: () => reply,
      get: (key) => mark && entry(key, mark),
      list: () => page(),
      txn: committed,
    });
    expect([
      await realignDelayedJobs(s.root, keys, 2000),
      s.sent("list").length,
      s.sent("txn"),
    ]).toEqual([checkedAt, reads, []]);
  },
);

const hourMs = 3_600_000;
const queue = () => new Queue(s.host, "q", undefined);
const runAt = epoch + hourMs;
const dueTimeOf = async (id: string) => (await queue().get(id)).times.runAt;

test("after the clocks are set back, jobs with `runAt` keep their wall-clock time, across all pages", async () => {
  const store = s.useStore();
  await queue().addMany(Array.from({ length: 201 }, (_, at) => ({ data: 1, id: `${at}`, runAt })));
  await queue().add(1, { id: "ranked", runAt, priority: 1 });
  await queue().add(1, { id: "delayed", delayMs: hourMs });
  await store.put(keys.waiting + stamp(epoch + hourMs, 1e6), "not a job");
  store.setTimeOfDay(epoch - 9000);
  expect(await realignDelayedJobs(s.root, keys, 0)).toBe(9000);
  expect(await Promise.all(["0", "199", "200", "ranked", "delayed"].map(dueTimeOf))).toEqual([
    ...Array(4).fill(runAt),
    runAt - 9000,
  ]);
  expect((await queue().counts()).delayed).toBe(204);

  // The long scan left a marker, so the next worker does not have to scan again.
  const reads = s.sent("list").length;
  expect([await realignDelayedJobs(s.root, keys, 0), s.sent("list").length]).toEqual([9000, reads]);
});

test.each([
  [1000, runAt - 1000],
  [1001, runAt],
])("a job is moved only if it is off by more than one second: %d ms", async (offMs, dueAt) => {
  const store = s.useStore();
  await queue().add(1, { id: "a", runAt });
  store.setTimeOfDay(epoch - offMs);
  await realignDelayedJobs(s.root, keys, -5000);
  expect(await dueTimeOf("a")).toBe(dueAt);
});

test("a job that is cancelled while it is being moved stays cancelled", async () => {
  const store = s.useStore();
  await queue().add(1, { id: "a", runAt });
  store.setTimeOfDay(epoch - 9000);
  s.beforeTxn(() => queue().cancel("a"));
  await realignDelayedJobs(s.root, keys, 0);
  expect(await store.names(keys.waiting)).toEqual([]);
});

test("a job that is already due stays due when the clocks are set back", async () => {
  const store = s.useStore();
  await queue().add(1, { id: "a", runAt: epoch + 50 });
  s.block(60);
  store.setTimeOfDay(epoch - 9000);
  await realignDelayedJobs(s.root, keys, 0);
  expect((await queue().get("a")).state).toBe("waiting");
});
