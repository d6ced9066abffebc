/** Tests the transactions that create, trigger and remove schedules. */

import { beforeEach, expect, test } from "bun:test";
import { Queue } from "../../../../src/library/queue/queue.ts";
import {
  listSchedules,
  removeSchedule,
  rewindSchedules,
  runTrigger,
  setSchedule,
} from "../../../../src/library/queue/schedules.ts";
import { takeJobs } from "../../../../src/library/queue/worker/job-source.ts";
import { timedNameKey } from "../../../../src/operations/queues/queue-keys.ts";
import {
  committed,
  entry,
  epoch,
  keys,
  observe,
  refused,
  useScriptedHost,
} from "./scripted-host.ts";

const s = useScriptedHost();
const [key, reserved] = [`${keys.repeat}s`, `${keys.reserved}s`];
const rules = { keepIdMs: 0, isRecent: true };
const schedule = { timing: { everyMs: 1000 }, rules, nextAt: epoch, data: 1 };
const tick = (ms = 0, prefix = keys.trigger) => timedNameKey(prefix, epoch + ms, "s");
const stored = (fields = {}) => entry(key, { ...schedule, ...fields });
const written = ([change]) => change.do.find(({ put }) => put === key)?.value;
const repeat = (options = {}, name = "s") =>
  setSchedule(
    { host: s.host, keys, defaults: {} },
    { name, data: 1 },
    { everyMs: 1000, overlap: "allow", ...options },
  );
const trigger = (lateMs = 0) =>
  observe(runTrigger(s.root, keys, { key: tick(), now: epoch + lateMs }));
beforeEach(() => {
  s.replies.readTime = () => ({ unixMs: s.host.unixMs(), realTime: s.host.clock.now() });
});

/** Returns a real store that contains the schedule, overridden with `fields`, and its trigger. */
async function storeWith(fields = {}) {
  const store = s.useStore();
  const value = { ...schedule, ...fields };
  await store.put(key, value);
  if (value.nextAt !== null) await store.put(tick(value.nextAt - epoch));
  return store;
}
const triggersIn = async (store, prefix = keys.trigger) =>
  (await store.calls.list({ prefix })).map((one) => one.key);
const wasSignalled = async (store) => (await store.calls.get(keys.signal)) !== null;

test.each([
  [{}, keys.trigger],
  [{ group: "g" }, keys.groupedTrigger],
])("a new schedule with %j gets a trigger, and wakes the workers", async (options, prefix) => {
  const store = s.useStore();
  await store.put(reserved);
  expect(await repeat({ ...options, timeoutMs: 7 })).toEqual({
    changed: true,
    nextAt: epoch + 1000,
  });
  expect(await store.values(key)).toEqual([
    { ...schedule, rules: { ...rules, ...options }, nextAt: epoch + 1000 },
  ]);
  expect(await triggersIn(store, prefix)).toEqual([tick(1000, prefix)]);
  expect([await wasSignalled(store), await store.names(reserved)]).toEqual([true, []]);
  expect(s.sent("txn").at(-1)[1].timeoutMs).toBe(7);
});

test("`repeat` keeps the next run of a schedule that another client creates during the call", async () => {
  const store = s.useStore();
  s.beforeTxn(() => store.put(key, schedule));
  expect(await repeat()).toEqual({ changed: false, nextAt: epoch });
});

test.each([
  [{}, false, epoch],
  [{ data: 2 }, true, epoch],
  [{ rules: {} }, true, epoch],
  [{ data: 2, nextAt: null }, true, null],
  [{ data: 2, nextAt: epoch + 1e6 }, true, epoch + 1000],
  [{ timing: {}, lastAt: epoch - 50 }, true, epoch + 1000],
  [{ timing: {}, lastAt: epoch + 50 }, true, epoch + 1000],
])(
  "`repeat` picks the next run, and signals only on a change, for an existing schedule with %j",
  async (fields, changed, nextAt) => {
    const store = await storeWith(fields);
    expect(await repeat()).toEqual({ changed, nextAt });
    expect(await triggersIn(store)).toEqual(nextAt === null ? [] : [tick(nextAt - epoch)]);
    expect(await wasSignalled(store)).toBe(changed);
  },
);

test("after the clocks step back slightly, a new `cron` expression starts after the last run", async () => {
  Object.assign(s.replies, { get: () => stored({ lastAt: epoch + 5000 }), txn: committed });
  expect((await repeat({ everyMs: undefined, cron: "* * * * * *" })).nextAt).toBe(epoch + 6000);
});

test("after two conflicts, `repeat` reserves the schedule based on its slowest attempt, then times out", async () => {
  s.replies.get = () => null;
  s.block(500);
  const result = observe(repeat({ timeoutMs: 60 }));
  for (const ms of [30, 20]) {
    await s.advance(ms);
    expect(written(await s.answer("txn", refused()))).toBeDefined();
  }
  expect(await s.answer("txn", committed())).toMatchObject([
    { do: [{ put: reserved, ttlMs: 1060 }] },
    { timeoutMs: 60 },
  ]);
  s.block(10);
  await s.answer("txn", refused());
  expect((await s.answer("txn", committed()))[0].do).toEqual([{ delete: reserved }]);
  expect(result.error.message).toBe(
    'repeat: schedule "s" changed between each read and the write (attempts: 3): allow more time, or remove the schedule first',
  );
});

test("with `skip`, the schedule's name must be short enough to use as a group name", async () => {
  await expect(repeat({ overlap: "skip" }, "s".repeat(247))).rejects.toThrow(
    "repeat: `name` must be at most 246 bytes",
  );
});

test.each([
  [{ rules: null }, {}],
  [
    { lastAt: 3, skipped: 2, rules: { group: "g" } },
    { lastAt: 3, group: "g" },
  ],
  [{ rules: { overlap: "skip" } }, { overlap: "skip", skipped: 0 }],
])("a schedule stored with %j is listed with %j", async (fields, shown) => {
  await storeWith(fields);
  expect(await listSchedules(s.host, keys, {})).toStrictEqual([
    { name: "s", data: 1, everyMs: 1000, nextAt: epoch, ...shown },
  ]);
});

test.each([
  [{ nextAt: epoch + 1e6 }, epoch + 1e6],
  [{ nextAt: epoch + 1e6, rewoundFrom: 3 }, 3],
  [{ nextAt: null, lastAt: epoch + 1e6 }, undefined],
])(
  "a schedule with %j is moved back, and records %p as `rewoundFrom`",
  async (fields, rewoundFrom) => {
    const store = await storeWith(fields);
    await store.put(`${keys.repeat}malformed`, "text");
    expect(await rewindSchedules(s.root, keys)).toBe(true);
    expect(await store.values(key)).toEqual([
      { ...schedule, ...fields, nextAt: epoch + 1000, rewoundFrom },
    ]);
    expect([await triggersIn(store), await wasSignalled(store)]).toEqual([[tick(1000)], true]);
    expect(await rewindSchedules(s.root, keys)).toBe(false);
  },
);

test("a schedule that is removed while it is being moved back stays removed", async () => {
  const store = await storeWith({ nextAt: epoch + 1e6 });
  s.beforeTxn(() => removeSchedule(s.host, keys, "s", {}));
  await rewindSchedules(s.root, keys);
  expect([await store.names(key), await triggersIn(store)]).toEqual([[], []]);
});

const runTick = (ms = 0, prefix = keys.trigger) =>
  runTrigger(s.root, keys, { key: tick(ms, prefix), now: epoch + ms });

test.each([
  ["has been removed", () => undefined, true, []],
  ["has a different next run", (store) => store.put(key, { ...schedule, nextAt: 1 }), true, []],
  ["is reserved", (store) => store.put(reserved), false, [tick()]],
  [
    "is created in the meantime",
    (store) => s.beforeTxn(() => store.put(key, schedule)),
    true,
    [tick()],
  ],
])(
  "a stale trigger whose schedule %s adds no job (settled: %p)",
  async (_, prepare, isSettled, triggers) => {
    const store = s.useStore();
    await store.put(tick());
    await prepare(store);
    expect(await runTick()).toBe(isSettled);
    expect([await triggersIn(store), await store.names(keys.waiting)]).toEqual([triggers, []]);
  },
);

test.each([
  [60_001, undefined, { nextAt: epoch + 61_000, lastAt: epoch }],
  [60_000, epoch + 70_000, { nextAt: epoch + 61_000, lastAt: epoch }],
  [60_001, epoch + 70_000, { nextAt: epoch + 70_000 }],
  [60_001, epoch + 1e6, { nextAt: epoch + 61_000, lastAt: epoch }],
])(
  "a trigger that is %d ms late and was moved back from %p updates the schedule to %j",
  async (lateMs, rewoundFrom, fields) => {
    const result = trigger(lateMs);
    await s.answer("get", stored({ rewoundFrom }));
    expect([written(await s.answer("txn", committed(null))), result]).toEqual([
      { ...schedule, ...fields },
      { value: true },
    ]);
  },
);

const queue = () => new Queue(s.host, "q", undefined);

test.each([
  ["allow", "waiting", 2, undefined],
  [undefined, "waiting", 1, 1],
  ["wait", "waiting", 1, 1],
  ["wait", "running", 2, 0],
  ["skip", "waiting", 1, 1],
  ["skip", "running", 1, 1],
])(
  "overlap %p with a previous job that is %s results in %d job(s) and %p skipped run(s)",
  async (overlap, state, jobs, skipped) => {
    s.useStore();
    await repeat({ overlap });
    const prefix = overlap === "allow" ? keys.trigger : keys.groupedTrigger;
    expect(await runTick(1000, prefix)).toBe(true);
    if (state === "running") await takeJobs({ host: s.host, keys, count: 1, ttlMs: 9000 });
    expect(await runTick(2000, prefix)).toBe(true);
    const { waiting, running } = await queue().counts();
    const [listed] = await listSchedules(s.host, keys, {});
    expect([waiting + running, listed.skipped, listed.nextAt]).toEqual([
      jobs,
      skipped,
      epoch + 3000,
    ]);
  },
);

test.each([undefined, "wait", "skip"])(
  "with overlap %p, losing to a reservation or to a faster worker does not count as a skipped run",
  async (overlap) => {
    const store = await storeWith({ rules: { overlap }, skipped: 4 });
    await store.put(reserved);
    expect(await runTick()).toBe(false);
    await store.calls.txn({ do: [{ delete: reserved }] });
    s.beforeTxn(() => runTick());
    expect(await runTick()).toBe(true);
    expect(await store.values(key)).toMatchObject([{ skipped: 4, nextAt: epoch + 1000 }]);
    expect((await queue().counts()).waiting).toBe(1);
  },
);

test("a skipped run is counted only once, even if a reservation delays recording it", async () => {
  const store = await storeWith({ rules: { overlap: "skip" }, skipped: 4 });
  await runTick();
  let count = 0;
  s.beforeTxn(() => ++count === 2 && store.put(reserved), 2);
  expect(await runTick(1000)).toBe(false);
  expect(await runTick(1000)).toBe(false);
  await store.calls.txn({ do: [{ delete: reserved }] });
  expect(await runTick(1000)).toBe(true);
  expect(await store.values(key)).toMatchObject([{ skipped: 5 }]);
});

test("`removeSchedule` deletes a schedule and its trigger, even if the schedule has just changed", async () => {
  const store = await storeWith();
  s.beforeTxn(() => store.put(key, { ...schedule, data: 2 }));
  const remove = () => removeSchedule(s.host, keys, "s", {});
  expect(await Promise.all([remove(), remove()])).toEqual([false, true]);
  expect([await store.names(""), await remove()]).toEqual([[], false]);
});
