/** The transactions that create, trigger and remove schedules. */
import { beforeEach, expect, test } from "bun:test";
import { needsLevel3, needsLevel4 } from "../../../../src/library/recipes/queue/jobs.ts";
import {
  listSchedules,
  removeSchedule,
  rewindSchedules,
  runTrigger,
  setSchedule,
} from "../../../../src/library/recipes/queue/schedules.ts";
import { timedNameKey } from "../../../../src/store/operations/queue-keys.ts";
import { useWarnings } from "../jobs/support.ts";
import {
  committed,
  entry,
  epoch,
  job,
  keys,
  observe,
  page,
  refused,
  settle,
  stamp,
  useScriptedHost,
} from "./scripted-host.ts";

const s = useScriptedHost();
const warnings = useWarnings();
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
    { everyMs: 1000, ...options },
  );
const trigger = (lateMs = 0, ofQueue = keys) =>
  observe(runTrigger(s.root, ofQueue, { key: tick(), now: epoch + lateMs }));
beforeEach(() => {
  s.replies.readTime = () => ({ unixMs: s.host.unixMs(), realTime: s.host.clock.now() });
});

test.each([
  [{}, keys.trigger, needsLevel3],
  [{ group: "g" }, keys.groupedTrigger, needsLevel4],
])(
  "a new schedule with %j gets its trigger, and wakes the workers",
  async (options, prefix, guard) => {
    const result = repeat({ ...options, timeoutMs: 7 });
    await s.answer("get", null);
    const value = { ...schedule, rules: { ...rules, ...options }, nextAt: epoch + 1000 };
    expect(await s.answer("txn", committed())).toEqual([
      {
        if: [{ key, revision: 0 }],
        do: [
          { put: tick(1000, prefix), value: "" },
          { put: key, value },
          { delete: reserved },
          { put: keys.signal, value: {} },
        ],
        else: [guard(keys)],
      },
      { timeoutMs: 7 },
    ]);
    expect(await result).toEqual({ changed: true, nextAt: epoch + 1000 });
  },
);

test.each([
  [{}, false, epoch],
  [{ data: 2 }, true, epoch],
  [{ rules: {} }, true, epoch],
  [{ data: 2, nextAt: null }, true, null],
  [{ data: 2, nextAt: epoch + 1e6 }, true, epoch + 1000],
  [{ timing: {}, lastAt: epoch - 50 }, true, epoch + 1000],
  [{ timing: {}, lastAt: epoch + 50 }, true, epoch + 1000],
])("`repeat` of a schedule that had %j", async (fields, changed, nextAt) => {
  Object.assign(s.replies, { get: () => stored(fields), txn: committed });
  expect(await repeat()).toEqual({ changed, nextAt });
  expect(s.sent("txn").map(([change]) => change.do.length)).toEqual(
    changed ? [nextAt === null ? 3 : 5] : [],
  );
});

test("after a small step back of the clocks, a new `cron` begins after the last job", async () => {
  Object.assign(s.replies, { get: () => stored({ lastAt: epoch + 5000 }), txn: committed });
  expect((await repeat({ everyMs: undefined, cron: "* * * * * *" })).nextAt).toBe(epoch + 6000);
});

test("after two losses, `repeat` reserves the schedule for its longest attempt, until its time ends", async () => {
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
    'repeat: the schedule "s" changes between each read and the write (attempts: 3): allow more time, or remove the schedule first',
  );
});

test("with `overlap`, the name must fit into a group", async () => {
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
])("a schedule with %j shows %j", async (fields, shown) => {
  const listed = listSchedules(s.host, keys, {});
  expect(await s.answer("list", [stored(fields)])).toEqual([
    { prefix: keys.repeat, from: keys.repeat },
    {},
  ]);
  expect(await listed).toStrictEqual([
    { name: "s", data: 1, everyMs: 1000, nextAt: epoch, ...shown },
  ]);
});

test.each([
  [{ nextAt: epoch + 1e6 }, epoch + 1e6],
  [{ nextAt: epoch + 1e6, rewoundFrom: 3 }, 3],
  [{ nextAt: null, lastAt: epoch + 1e6 }, undefined],
])("a schedule with %j is moved back, and remembers %p", async (fields, rewoundFrom) => {
  const isMoved = observe(rewindSchedules(s.root, keys));
  expect(await s.answer("list", [entry(key, "text"), stored(), stored(fields)])).toEqual([
    { prefix: keys.repeat },
  ]);
  const [change] = await s.answer("txn", committed());
  const value = { ...schedule, ...fields, nextAt: epoch + 1000, rewoundFrom };
  expect([isMoved, change.if, change.do.slice(-3)]).toEqual([
    { value: true },
    [{ key, revision: 5 }],
    [
      { put: tick(1000), value: "" },
      { put: key, value },
      { put: keys.signal, value: {} },
    ],
  ]);
});

test.each([
  [null, committed(1), true],
  [stored({ nextAt: 1 }), refused(null), true],
  [null, refused({}), false],
])(
  "an outdated trigger is deleted, unless its schedule is reserved (%#)",
  async (found, reply, value) => {
    const result = trigger();
    await s.answer("get", found);
    expect(await s.answer("txn", reply)).toEqual([
      {
        if: [
          { key, revision: found ? 5 : 0 },
          { key: reserved, revision: 0 },
        ],
        do: [{ delete: tick() }],
        else: [{ get: reserved }],
      },
    ]);
    expect(result).toEqual({ value });
  },
);

test.each([
  [60_001, undefined, { nextAt: epoch + 61_000, lastAt: epoch }],
  [60_000, epoch + 70_000, { nextAt: epoch + 61_000, lastAt: epoch }],
  [60_001, epoch + 70_000, { nextAt: epoch + 70_000 }],
  [60_001, epoch + 1e6, { nextAt: epoch + 61_000, lastAt: epoch }],
])(
  "a trigger that is %d ms late, and was moved back from %p, leaves %j",
  async (lateMs, rewoundFrom, fields) => {
    const result = trigger(lateMs);
    await s.answer("get", stored({ rewoundFrom }));
    expect([written(await s.answer("txn", committed(null))), result]).toEqual([
      { ...schedule, ...fields },
      { value: true },
    ]);
  },
);

test.each([
  [undefined, [refused({})], false, 0],
  [undefined, [refused(null)], true, 0],
  ["wait", [committed(1)], true, 1],
  ["wait", [refused({})], false, 1],
  ["skip", [refused(null), committed(1)], true, 2],
  ["skip", [refused(null), refused({})], false, 2],
])(
  "with the overlap %p, a moment is skipped only because of an open run (%#)",
  async (overlap, replies, value, count) => {
    const result = trigger();
    await s.answer("get", stored({ rules: { overlap }, skipped: 4 }));
    for (const [at, reply] of replies.entries())
      expect(written(await s.answer("txn", reply)).skipped).toBe(4 + at);
    const conditions = [`${keys.grouped}ready/`, keys.place].map((prefix) => ({
      prefix: `${prefix}%schedule:s~`,
      exists: false,
    }));
    expect([result, s.sent("txn")[0][0].if.slice(2)]).toEqual([
      { value },
      conditions.slice(0, count),
    ]);
  },
);

test.each([
  ["waiting", 500, 1, 2],
  ["waiting", 499, 0, 3],
  ["failed", 500, 0, 3],
  ["gone", 500, 0, 3],
  ["completed", 500, 0, 0],
])(
  "a previous job that is %s and %d ms old gives three moments %d warnings and %d lookups",
  async (state, ageMs, count, lookups) => {
    const previous = { ...job, id: "s@2029-12-31T23:59:59.000Z", addedAt: epoch - ageMs };
    const pointer = entry(keys.id + previous.id, state === "completed" ? previous : stamp(1));
    Object.assign(s.replies, {
      get: (name) =>
        name === key
          ? stored({ lastAt: epoch - 1000 })
          : name.includes(state)
            ? entry(name, previous)
            : null,
      txn: (change) => committed(1, 1, change.do.at(-1).get === pointer.key ? pointer : null),
      list: () => page(state === "gone" ? [] : [pointer]),
    });
    const ofQueue = { ...keys };
    const results = [trigger(0, ofQueue), trigger(0, ofQueue)];
    await settle();
    results.push(trigger(0, ofQueue));
    await settle();
    expect([results, warnings.length, s.sent("list").length]).toEqual([
      Array(3).fill({ value: true }),
      count,
      lookups,
    ]);
  },
);

test("`removeSchedule` deletes a schedule with its trigger, at any revision", async () => {
  s.store(stored());
  const results = Promise.all(
    ["s", "unknown"].map((name) => removeSchedule(s.host, keys, name, {})),
  );
  expect((await s.answer("txn", committed()))[0]).toEqual({
    if: [{ key, exists: true }],
    do: [{ delete: tick() }, { delete: key }],
  });
  expect(await results).toEqual([true, false]);
});
