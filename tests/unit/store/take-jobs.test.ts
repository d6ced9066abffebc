/**
 * Tests the `take` step on a queue with limits and groups: how it enforces the limits, what it
 * costs, and the order of jobs at feature level 4. The order at level 5 is tested in
 * job-index.test.ts.
 */

import { expect, spyOn, test } from "bun:test";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { formatSexp, parseSexp } from "../../../src/base/sexpr.ts";
import { putOperation } from "../../../src/operations/command.ts";
import { operationSchema } from "../../../src/operations/encoding.ts";
import { levelOfOperation } from "../../../src/operations/levels.ts";
import {
  groupOfSchedule,
  rateKey,
  renewalOf,
  returnedKey,
} from "../../../src/operations/queues/queue-keys.ts";
import { admit } from "../../../src/operations/rate-window.ts";
import { operationToSexp, parseOperation } from "../../../src/operations/sexpr.ts";
import { validateOperation } from "../../../src/operations/validation.ts";
import { KeyTable } from "../../../src/store/keys/key-table.ts";
import { usedBytes } from "../../../src/store/space/usage.ts";
import { sampled, sweep } from "../../support/harness/sweep.ts";
import { type Job, keys, plainRank, Queue, times } from "./queue-store.ts";

/**
 * A reference model that applies the scheduling rules by searching all jobs. A group moves to the
 * back of the round robin when it begins to wait, and whenever it starts a job.
 */
class Model {
  waiting: (Job & { key: string })[] = [];
  running: (Job & { key: string })[] = [];
  limits: { running?: number; runningPerGroup?: number } = {};
  #turns = new Map<string | undefined, number>([[undefined, 0]]);
  #last = 0;

  onChanged(): void {
    for (const group of this.#turns.keys())
      if (group && !this.waiting.some((job) => job.group === group)) this.#turns.delete(group);
    for (const { group } of this.waiting)
      if (!this.#turns.has(group)) this.#turns.set(group, ++this.#last);
  }

  candidates() {
    const { running = Infinity, runningPerGroup = Infinity } = this.limits;
    const hasRoom = ({ group }: Job) =>
      !group || this.running.filter((job) => job.group === group).length < runningPerGroup;
    const turnOf = ({ group }: Job) => this.#turns.get(group)!;
    return (this.running.length < running ? this.waiting.filter(hasRoom) : []).sort(
      (a, b) => a.priority! - b.priority! || turnOf(a) - turnOf(b) || a.id - b.id,
    );
  }

  start(): Job | undefined {
    const [job, ...others] = this.candidates();
    if (job === undefined) return undefined;
    if (job.group || others.some(({ group, priority }) => group && priority === job.priority))
      this.#turns.set(job.group, ++this.#last);
    this.waiting.splice(this.waiting.indexOf(job), 1);
    this.running.push(job);
    return job;
  }
}

test.each(
  sampled(
    times(sweep({ sample: 2, whole: 6 }), (seed) => seed),
    2,
  ),
)("at level 4, jobs start in the same order as in the model (seed %d)", (seed) => {
  const random = seededRandom(seed);
  const pick = <T>(...choices: T[]): T => choices[random.below(choices.length || 1)];
  const remove = <T>(list: T[]): T | undefined => list.splice(random.below(list.length || 1), 1)[0];
  const queue = new Queue(4);
  const model = new Model();
  const wakeRevision = () => queue.store.keys.revisionOf(keys.wake);
  let id = 0;
  const actions = {
    add() {
      const jobs = times(pick(1, 4), () => ({
        id: ++id,
        group: pick(undefined, "a", "a/b", "b", "c".repeat(256)),
        priority: pick(0, 0, 0, -1, 1),
      }));
      for (const [at, key] of queue.add(jobs).entries()) model.waiting.push({ ...jobs[at], key });
    },
    take() {
      const limit = pick(1, 2, 9);
      const { ids, items, nextMs, blockedBy } = queue.take(limit);
      const started = times(limit, () => model.start()).filter(Boolean);
      expect(ids).toEqual(started.map((job) => job.id));
      for (const [at, job] of started.entries()) job.key = items[at].key;
      if (model.candidates().length > 0) expect(nextMs).toBe(0);
      else if (ids.length < limit)
        expect([nextMs, blockedBy]).toEqual([null, model.waiting[0] && "running"]);
    },
    end() {
      actions.take();
      const wasBlocked = model.candidates().length === 0 && queue.take(1).nextMs === null;
      const before = wakeRevision();
      const job = remove(model.running);
      if (job === undefined) return;
      const step = pick(
        { kind: "delete", key: job.key },
        { kind: "delete-range", prefix: job.key, from: "", to: "" },
      );
      if (pick(true, false)) queue.run(step);
      else expect(queue.write(step).kind).toEndWith("deleted");
      if (wasBlocked && model.candidates().length > 0)
        expect(wakeRevision()).toBeGreaterThan(before);
    },
    renew() {
      const job = pick(...model.running);
      if (job === undefined) return;
      const { schedule: prefix, arrival } = renewalOf(keys, job.key);
      const value = encodeUtf8(String(job.id));
      const step = { kind: "schedule", prefix, arrival, clock: keys.clock, unique: "", value };
      const replies = queue.run({ kind: "delete", key: job.key }, { ...step, delayMs: 9e6 });
      job.key = replies[1].items[0].key;
    },
    giveBack() {
      const job = remove(model.running);
      if (job === undefined) return;
      const key = returnedKey(keys, job.key, job.priority ? plainRank + job.priority : undefined);
      queue.run({ kind: "delete", key: job.key }, putOperation(key, encodeUtf8(String(job.id))));
      model.waiting.push({ ...job, key });
    },
    cancel() {
      const job = remove(model.waiting);
      if (job !== undefined) queue.run({ kind: "delete", key: job.key });
    },
    setLimits() {
      model.limits = {
        running: pick(undefined, 2, 7),
        runningPerGroup: pick(undefined, 1, 1, 3),
      };
      queue.setLimits(model.limits);
    },
  };
  for (let step = 0; step < 400; step++) {
    pick(...Object.values(actions), actions.add, actions.end, actions.end)();
    model.onChanged();
    if (step % 150 === 149) queue.restart();
  }
  for (const { key } of [...model.waiting, ...model.running]) queue.run({ kind: "delete", key });
  const constant = [keys.clock, keys.limits, keys.lastTurns, keys.wake];
  expect(queue.keysBelow("queue/").filter((key) => !constant.includes(key))).toEqual([]);
});

/** Returns the number of keys that the store scans or looks up in order to take one job. */
function costOfTake(queue: Queue): number {
  const [free] = queue.add([{ id: -1, group: "free", priority: 2 ** 30 }]);
  const original = KeyTable.prototype.keysFrom;
  let passed = 0;
  const scans = spyOn(KeyTable.prototype, "keysFrom").mockImplementation(function* (from) {
    for (const key of original.call(this, from)) yield ++passed && key;
  });
  const lookups = ["peek", "headerOf", "valueRangeOf"].map((method) =>
    spyOn(KeyTable.prototype, method),
  );
  try {
    expect([queue.take(1).ids, queue.store.keys.has(free)]).toEqual([[-1], false]);
    return passed + lookups.flatMap((spy) => spy.mock.calls).length;
  } finally {
    scans.mockRestore();
    for (const spy of lookups) spy.mockRestore();
  }
}

// For a larger run, use `JOBS=1000000 bun test --timeout 600000`, which takes about a minute.
const many = Number(process.env.JOBS ?? 3000);

test.each([
  ["one group, each with its own priority", (id: number) => ({ id, group: "a", priority: id })],
  ["groups of ten", (id: number) => ({ id, group: `g${Math.floor(id / 10)}` })],
])(`a take costs the same with 20 as with ${many} blocked jobs in %s`, (_, jobOf) => {
  const [few, more] = [20, many].map((jobs) => {
    const queue = new Queue();
    queue.setLimits({ runningPerGroup: 1 });
    queue.add(times(jobs, jobOf));
    while (queue.take(500).nextMs === 0);
    return costOfTake(queue);
  });
  expect([more, few > 10]).toEqual([few, true]);
});

test("a job in a group at its limit costs one key scan, and its value is copied only once", () => {
  const queue = new Queue();
  queue.setLimits({ runningPerGroup: 1 });
  queue.add(times(150, (id) => ({ id, group: `g${id % 50}` })));
  const finish = ({ items }) => queue.run(...items.map(({ key }) => ({ kind: "delete", key })));
  finish(queue.take(50));
  const spies = ["keysFrom", "peek"].map((method) => spyOn(KeyTable.prototype, method));
  try {
    finish(queue.take(50));
    const [scans, copies] = spies.map(
      ({ mock }) =>
        mock.calls.filter(
          ([key], at) => key.includes("_grouped/") && mock.results[at].value !== undefined,
        ).length,
    );
    // The few extra scans look for delayed jobs, and for a job that can start in the freed slots.
    expect(scans).toBeLessThan(55);
    expect(copies).toBe(50);
  } finally {
    for (const spy of spies) spy.mockRestore();
  }
});

test("after the limit changes, the highest-priority job starts first even if there are more groups than one step can sort [slow]", () => {
  const queue = new Queue();
  const groups = times(1200, (at) => `g${at}`);
  const drain = (limit: number): number[] => {
    for (let steps = 0; steps < 5; steps++) {
      const { ids } = queue.take(limit);
      if (ids.length > 0) return ids;
    }
    return [];
  };
  queue.add(groups.map((group) => ({ id: 0, group })));
  while (queue.take(500).nextMs === 0);
  queue.add(groups.map((group, id) => ({ id, group, priority: -id })));
  queue.add([
    { id: -1, priority: 5 },
    { id: -2, group: "new", priority: 4 },
  ]);
  queue.setLimits({ runningPerGroup: 1 });
  expect(drain(9)).toEqual([-2, -1]);
  queue.setLimits({ runningPerGroup: 2 });
  expect(drain(2)).toEqual([1199, 1198]);
});

test("at level 4, the highest-priority job starts first even if there are more delayed jobs than one step can sort", () => {
  const queue = new Queue(4);
  queue.add(times(1200, (id) => ({ id, group: `g${id % 7}`, priority: -id, delayMs: 2 })));
  expect(queue.take(1)).toMatchObject({ ids: [], nextMs: 1 });
  expect([queue.take(1).ids, queue.take(1).ids]).toEqual([[], [1199]]);
});

test("a full store starts delayed jobs even if their groups are too many to index within the reserve [slow]", () => {
  const queue = new Queue();
  queue.add(times(1500, (id) => ({ id, group: `g${id}`, delayMs: 1 })));
  const quota = { memoryBytes: usedBytes(queue.store), diskBytes: 1e12, historyBytes: 1 << 20 };
  queue.apply({ kind: "quota", quota });
  const started: number[] = [];
  for (let steps = 0; steps < 200 && started.length < 1500; steps++) {
    const { ids, items } = queue.take(500);
    started.push(...ids);
    queue.run(...items.map(({ key }) => ({ kind: "delete", key })));
  }
  expect(started).toEqual(times(1500, (id) => id));
});

test.each([
  ["level 3", { ranked: keys.ranked, label: "0~w" }, null],
  ["level 2", {}, 1000],
])(
  "a %s worker obeys the limits, takes no grouped jobs, and gets a reply in its own format",
  (_, fields, nextMs) => {
    const queue = new Queue();
    queue.add([
      { id: 1, group: "a" },
      { id: 2, group: "a" },
      ...times(5, (at) => ({ id: 3 + at })),
    ]);
    queue.setLimits({ running: 3 });
    expect(queue.take(2).ids).toEqual([1, 3]);
    const { items: _items, revision: _revision, ...reply } = queue.take(9, fields);
    expect(reply).toStrictEqual({ kind: "scheduled", ids: [4], nextMs });
    queue.setLimits({ rate: { jobs: 2, windowMs: 5000 } });
    expect(queue.take(9, fields)).toMatchObject({ ids: [5, 6], nextMs: 5000 });
  },
);

test("the stricter of two rate limits applies, and each start counts toward both", () => {
  const queue = new Queue();
  const own = { ranked: keys.ranked, withGroups: true, rateJobs: 2, rateWindowMs: 1000 };
  queue.add(times(9, (id) => ({ id })));
  queue.setLimits({ rate: { jobs: 3, windowMs: 5000 } });
  expect(queue.take(1, own)).toMatchObject({ ids: [0], nextMs: 0, rateRoom: 1 });
  expect(queue.take(9, own)).toMatchObject({ ids: [1], nextMs: 999, blockedBy: "rate" });
  expect(queue.take(9)).toMatchObject({ ids: [2], nextMs: 4998, blockedBy: "rate", rateRoom: 0 });
});

test.each([
  [0, 5, "-100:5"],
  [4, 5, "-100:5"],
  [7, 7, "0:7"],
  [20, 10, "0:10"],
])(
  "with %d free slots, a rate of 10 gives a worker %d jobs, and counts them as %s",
  (freeSlots, count, admissions) => {
    const queue = new Queue(12);
    queue.add(times(20, (id) => ({ id })));
    queue.setLimits({ rate: { jobs: 10, windowMs: 5000 } });
    const fields = { ranked: keys.ranked, withGroups: true, freeSlots };
    expect(levelOfOperation(queue.takeStep(20, fields))).toBe(12);
    expect(queue.take(20, fields).ids).toHaveLength(count);
    const window = queue.store.keys.peek(rateKey(keys)).value;
    expect(Buffer.from(window).toString()).toBe(`limit=10 ${admissions}/5000`);
    expect(queue.take(20, { ...fields, freeSlots: 0 }).ids).toEqual([]);
  },
);

test.each([
  ["a claim is recorded before a prefetching one", 12, {}, "300:2 0:1 -60:3"],
  ["a refund skips prefetching claims", 12, { mode: "refund" }, "300:1 -60:3"],
  ["a prefetching claim is refunded", 12, { mode: "refund", claimAgeMs: 35 }, "300:2 -60:2"],
  ["an old one is refunded", 12, { mode: "refund", claimAgeMs: 390 }, "300:1 -60:3"],
  ["a sign is ignored at level 11", 11, {}, "300:2 140:3 0:1"],
])("in a queue's rate window, %s", (_, level, fields, admissions) => {
  const stored = { value: encodeUtf8("limit=9 260:2 -100:3/5000"), elapsedMs: 40 };
  const { value } = admit({ limit: 9, windowMs: 5000, cost: 1, ...fields }, stored, level, true);
  expect(Buffer.from(value).toString()).toBe(`limit=9 ${admissions}/5000`);
});

test("at level 4, a schedule's group has one slot regardless of the limit, and workers are not told to retry", () => {
  const queue = new Queue(4);
  queue.setLimits({ runningPerGroup: 2 });
  queue.add([1, 2].map((id) => ({ id, group: groupOfSchedule("s") })));
  queue.take(9);
  queue.setLimits({ runningPerGroup: 3 });
  expect(queue.take(9)).toMatchObject({ ids: [], nextMs: null, blockedBy: "running" });
});

test("at level 4, deleting all waiting jobs by prefix also deletes their index keys", () => {
  const queue = new Queue(4);
  queue.add([
    { id: 1, group: "a" },
    { id: 2, group: groupOfSchedule("s"), delayMs: 9000 },
  ]);
  expect(queue.keysBelow(keys.place).length).toBe(1);
  queue.write({ kind: "delete-range", prefix: keys.anyWaiting, from: "", to: "" });
  expect(queue.keysBelow("queue/")).toEqual([keys.clock, keys.lastTurns]);
});

test("below level 4, `limits` is an ordinary key", () => {
  const queue = new Queue();
  queue.store.level = 3;
  queue.setLimits({ running: 1 });
  queue.add([{ id: 1 }, { id: 2 }]);
  const { ids, items } = queue.take(9, { label: "" });
  queue.run(...items.map(({ key }) => ({ kind: "delete", key })));
  expect([ids, queue.keysBelow("queue/")]).toEqual([
    [1, 2],
    [keys.clock, keys.limits],
  ]);
});

test("at level 4, junk keys that another application writes into the index do not block any jobs", () => {
  const queue = new Queue(4);
  queue.add([
    { id: 1, group: "a" },
    { id: 2, group: "b" },
  ]);
  const turn = "00000000-000000000000";
  const junk = ["open/x", "full/!", `open/${turn}-a`, `open/${turn}-gone`, `full/${turn}-b`];
  const paths = [...junk.map((rest) => `turn/${rest}`), "turn", "limits", "group/b"];
  for (const path of [...paths, "waiting_grouped/ready/a~!"])
    queue.write(putOperation(keys.all + path, encodeUtf8("{")));
  const ids = times(3, () => queue.take(9).ids).flat();
  expect([ids.sort(), queue.take(9).nextMs, queue.keysBelow(keys.turns)]).toEqual([
    [1, 2],
    null,
    [],
  ]);
});

const parse = (text: string) => parseOperation(parseSexp(text)).operation;
const take =
  '(take "queue/q/:waiting/" "c" "queue/q/:running/" (ranked "queue/q/:waiting_ranked/")';

test.each([
  '(schedule "w/" "c" "v" (rank 1) (group "g"))',
  `(schedule "w/" "c" "v" (arrival "${"a".repeat(233)}"))`,
  `${take} (with-groups))`,
  `${take} (with-groups) (rate-jobs 5) (rate-window 1000))`,
])("step %# survives an encoding round trip and requires level 4", (text) => {
  const operation = operationSchema.decode(operationSchema.encode(parse(text)))!;
  expect([formatSexp(operationToSexp(operation)), levelOfOperation(operation)]).toEqual([text, 4]);
});

test.each([
  '(schedule "w/" "c" "v" (group "g"))',
  '(schedule "w/" "c" "v" (rank 1) (group "a~b"))',
  `(schedule "w/" "c" "v" (rank 1) (group "${"g".repeat(257)}"))`,
  '(take "w/" "c" "r/" (ranked "p/") (with-groups))',
  `${take} (with-groups) (rate-jobs 5))`,
  `${take} (rate-jobs 5) (rate-window 1000))`,
])("invalid step %# is rejected", (text) => {
  expect(validateOperation(parse(text))).toBe("invalid-queue-step");
});
