/** How a worker takes jobs at each feature level. */
import { expect, test } from "bun:test";
import { readQueueTime } from "../../../../src/library/recipes/queue/older-levels.ts";
import {
  keepingLabels,
  takeAtAnyLevel,
} from "../../../../src/library/recipes/queue/worker/older-levels.ts";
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
const level2 = {
  take: keys.waiting,
  clock: keys.clock,
  into: keys.running,
  delayMs: 900,
  limit: 6,
};
const level3 = { ...level2, ranked: keys.ranked, label: `${epoch.toString(36)}~w` };
const level4 = { ...level3, withGroups: true };
const take = (hasBacklog, rate?) =>
  takeAtAnyLevel(
    { host: s.host, keys, count: 6, ttlMs: 900, rate },
    { hasBacklog, onError: s.onError },
  );

test.each([
  ["queue-limits", true, [level4], null],
  ["ranked-jobs", true, [level3], 60_000],
  ["nothing", true, [level2], 60_000],
  ["nothing", false, [level4, level3, level2], 60_000],
])(
  "a worker that knows of %s tries newer steps unless it has a backlog: %p",
  async (known, hasBacklog, steps, nextMs) => {
    s.host.supports = (feature) => feature === known;
    const taken = observe(take(hasBacklog));
    for (const step of steps) {
      const reply = step === steps.at(-1) ? committed({ entries: [1], nextMs: null }) : tooLow;
      expect(await s.answer("txn", reply)).toEqual([{ do: [step] }, untilAnswered]);
    }
    expect(taken).toEqual({ value: { entries: [1], revision: 9, admittedCount: 1, nextMs } });
  },
);

test("a label has 200 characters of ASCII, and is left out in a full store", async () => {
  s.host.holder = `é ~\n${"h".repeat(200)}`;
  void take(true, rate);
  const label = `${epoch.toString(36)}~? ~?`.padEnd(200, "h");
  expect((await s.answer("txn", failure("store-full")))[0].do).toEqual([
    { ...level4, rate, label },
  ]);
  expect(s.sent("txn")[1][0].do).toEqual([{ ...level4, rate, label: "", time: "cluster" }]);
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
  "below level 4, a `limit` admits %d jobs, and the next take is in %d ms (%#)",
  async (admittedCount, nextMs, exchanges) => {
    s.host.supports = () => false;
    const [taken, entries] = [observe(take(true, rate)), [1, 2, 3, 4]];
    expect((await s.answer("txn", committed({ entries, nextMs: 7 })))[0].do[0].limit).toBe(4);
    for (const [cost, reply] of exchanges)
      expect(await s.answer("txn", reply)).toEqual([
        { do: [{ admit: `${keys.limit}100`, limit: 4, windowMs: 100, cost }] },
        untilAnswered,
      ]);
    const blockedBy = admittedCount < 4 ? "rate" : undefined;
    expect(taken).toEqual({ value: { entries, revision: 9, admittedCount, nextMs, blockedBy } });
    expect(s.errors).toEqual(exchanges.flat().filter((one) => one instanceof Error));
  },
);

test.each([
  [true, ["", undefined]],
  [false, [undefined]],
])("a take keeps labels only if the cluster may have them: %p", async (isKnown, expected) => {
  const labels = [];
  const send = async (label) => (labels.push(label) && label === "" ? Promise.reject(tooLow) : 1);
  expect([await keepingLabels({ supports: () => isKnown }, send), labels]).toStrictEqual([
    1,
    expected,
  ]);
});

test("below level 3, the time of day is that of the client", async () => {
  Object.assign(s.replies, { readClock: () => 3, readTime: () => tooLow });
  expect(await readQueueTime(s.host, keys, {})).toEqual({
    cluster: 3,
    realTime: 2 ** 40,
    unixMs: epoch,
  });
});
