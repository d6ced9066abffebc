/** Tests how a worker claims jobs at each feature level. */

import { expect, test } from "bun:test";
import { readQueueTime } from "../../../../src/library/queue/older-levels.ts";
import { Queue } from "../../../../src/library/queue/queue.ts";
import {
  keepingLabels,
  takeAtAnyLevel,
} from "../../../../src/library/queue/worker/older-levels.ts";
import {
  committed,
  epoch,
  failure,
  keys,
  observe,
  untilAnswered,
  useScriptedHost,
} from "./scripted-host.ts";

const s = useScriptedHost();
const tooLow = failure("level-too-low");
const rate = { jobs: 4, windowMs: 100 };
const take = (hasBacklog, rate?) =>
  takeAtAnyLevel(
    { host: s.host, keys, count: 6, ttlMs: 900, rate, suspects: { crashes: 2, jobs: 1 } },
    { hasBacklog, onError: s.onError },
  );

const queue = () => new Queue(s.host, "q", undefined);
const addJobs = (count: number) =>
  queue().addMany(Array.from({ length: count }, (_, data) => ({ data, id: `${data}` })));
const dataOf = ({ entries }) => entries.map((entry) => entry.json().data);

test.each([2, 3, 4, 5])(
  "at level %d, a take leases the oldest jobs, up to the requested count",
  async (level) => {
    const store = s.useStore({ level });
    await addJobs(7);
    const taken = await take(true);
    expect([dataOf(taken), taken.admittedCount, taken.nextMs]).toEqual([[0, 1, 2, 3, 4, 5], 6, 0]);
    expect(taken.revision).toBe(taken.entries[0].revision);
    const expired = { take: keys.running, clock: keys.clock, into: "expired/", limit: 9 };
    for (const [ms, count] of [
      [899, 0],
      [1, 6],
    ]) {
      s.block(ms);
      expect((await store.calls.txn({ do: [expired] })).results[0].entries).toHaveLength(count);
    }
  },
);

test.each([
  [2, 60_000],
  [3, 60_000],
  [4, null],
  [5, null],
])("at level %d, the polling interval for an empty queue is %p ms", async (level, nextMs) => {
  s.useStore({ level });
  expect((await take(false)).nextMs).toBe(nextMs);
  for (const [, options] of s.sent("txn")) expect(options).toEqual(untilAnswered);
});

test.each([
  [2, true, ["plain"]],
  [3, true, ["ranked", "plain"]],
  [2, false, ["ranked", "grouped", "plain"]],
])(
  "after an upgrade, a worker that still assumes level %d (backlog: %p) claims the jobs %j",
  async (known, hasBacklog, expected) => {
    s.useStore();
    await queue().add("plain");
    await queue().add("ranked", { priority: -1 });
    await queue().add("grouped", { group: "g" });
    s.host.supports = (feature) => known === 3 && feature === "ranked-jobs";
    expect(dataOf(await take(hasBacklog))).toEqual(expected);
  },
);

test.each([2, 3, 4, 5])(
  "at level %d, each take from a backlog needs only one request",
  async (level) => {
    s.useStore({ level });
    await take(true);
    expect(s.sent("txn")).toHaveLength(1);
  },
);

test.each([2, 3, 4, 5])(
  "at level %d, a worker starts only as many jobs as its rate limit admits",
  async (level) => {
    s.useStore({ level });
    await addJobs(20);
    const admitted = [];
    for (const ms of [0, 0, 200]) {
      s.block(ms);
      const { admittedCount, entries, blockedBy } = await take(true, rate);
      expect(entries.length).toBeLessThanOrEqual(rate.jobs);
      if (admittedCount === 0) expect(blockedBy).toBe("rate");
      admitted.push(admittedCount);
    }
    expect(admitted).toEqual([4, 0, 4]);
  },
);

test("a running job records its worker's name in printable ASCII, truncated to fit in the key", async () => {
  s.useStore();
  s.host.holder = `é ~\n${"h".repeat(200)}`;
  await addJobs(1);
  await take(true);
  const { worker, times } = await queue().get("0");
  expect(worker).toMatch(/^\? ~\?h{150,199}$/);
  expect(times.startedAt).toBe(epoch);
});

test("a take still works in a full store, and does not make it grow", async () => {
  const store = s.useStore();
  await addJobs(1);
  const size = async () =>
    (await store.calls.list({})).reduce(
      (sum, { key, bytes }) => sum + key.length + bytes.length,
      0,
    );
  const before = await size();
  // The label and both paddings would make this job's key longer.
  s.beforeTxn(() => failure("store-full"), 3);
  expect(dataOf(await take(true))).toEqual([0]);
  expect(await queue().get("0")).toMatchObject({ state: "running" });
  expect(await size()).toBeLessThanOrEqual(before);
});

const admission = (allowed, remaining, retryAfterMs = 0) =>
  committed({ allowed, remaining, retryAfterMs });

test.each([
  [4, 7, [[4, admission(true, 0)]]],
  [
    2,
    30,
    [
      [4, admission(false, 2)],
      [2, admission(true, 0)],
      [1, admission(false, 0, 30)],
    ],
  ],
  [
    4,
    7,
    [
      [4, admission(false, 1)],
      [1, admission(true, 4)],
      [3, admission(true, 1)],
    ],
  ],
  [
    0,
    1,
    [
      [4, admission(false, 0)],
      [1, admission(false, 0)],
    ],
  ],
  [0, 1000, [[4, failure("store-full")]]],
])(
  "below level 4, `limit` admits %d jobs and schedules the next take in %d ms (case %#)",
  async (admittedCount, nextMs, exchanges) => {
    s.host.supports = () => false;
    const [taken, entries] = [observe(take(true, rate)), [1, 2, 3, 4]];
    expect((await s.answer("txn", committed({ entries, nextMs: 7 })))[0].do[0].limit).toBe(4);
    for (const [cost, reply] of exchanges)
      expect(await s.answer("txn", reply)).toMatchObject([{ do: [{ cost }] }, untilAnswered]);
    const blockedBy = admittedCount < 4 ? "rate" : undefined;
    expect(taken).toEqual({ value: { entries, revision: 9, admittedCount, nextMs, blockedBy } });
    expect(s.errors).toEqual(exchanges.flat().filter((one) => one instanceof Error));
  },
);

test.each([
  [true, ["", undefined]],
  [false, [undefined]],
])(
  "a take tries to keep labels only if the cluster may support them: %p",
  async (isKnown, expected) => {
    const labels = [];
    const send = async (label) => (labels.push(label) && label === "" ? Promise.reject(tooLow) : 1);
    expect([await keepingLabels({ supports: () => isKnown }, send), labels]).toStrictEqual([
      1,
      expected,
    ]);
  },
);

test("below level 3, the wall-clock time comes from the client", async () => {
  Object.assign(s.replies, { readClock: () => 3, readTime: () => tooLow });
  expect(await readQueueTime(s.host, keys, {})).toEqual({
    cluster: 3,
    realTime: 2 ** 40,
    unixMs: epoch,
  });
});
