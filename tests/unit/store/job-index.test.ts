/**
 * Tests the in-memory index of job groups (feature level 5): the order in which jobs start, the
 * cost of starting them, snapshots, and the upgrade from level 4.
 */
import { expect, test } from "bun:test";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { putOperation } from "../../../src/operations/command.ts";
import {
  groupOfSchedule,
  placePrefix,
  returnedKey,
} from "../../../src/operations/queues/queue-keys.ts";
import { workLimits } from "../../../src/replica/admission/limits.ts";
import { usedBytes } from "../../../src/store/space/usage.ts";
import { StoreWork } from "../../../src/store/work.ts";
import { sampled } from "../../support/harness/sweep.ts";
import { keys, plainRank, Queue, times } from "./queue-store.ts";

const always = { kind: "and", operands: [] };
const remove = ({ key }) => ({ kind: "delete", key });

/**
 * A reference model that applies the scheduling rules by searching all jobs. A group's place in the
 * round robin is the time of its last start or the time when its next job became due, whichever is
 * later.
 */
class Model {
  waiting = [];
  running = [];
  paused = new Set();
  runningPerGroup = Infinity;
  #lastStarts = new Map();
  #starts = 0;

  candidates(now: number) {
    const hasRoom = (group) =>
      !group || this.running.filter((job) => job.group === group).length < this.runningPerGroup;
    const due = this.waiting
      .filter((job) => job.dueAt <= now && hasRoom(job.group) && !this.paused.has(job.group))
      .sort((a, b) => a.priority - b.priority || a.order - b.order);
    const turnOf = ({ group, order }) => Math.max(order, this.#lastStarts.get(group) ?? 0);
    return due
      .filter((job) => job === due.find(({ group }) => group === job.group))
      .sort((a, b) => a.priority - b.priority || turnOf(a) - turnOf(b));
  }

  start(now: number) {
    const [job] = this.candidates(now);
    if (job === undefined) return undefined;
    this.#lastStarts.set(job.group, now * 1e4 + 5000 + ++this.#starts);
    this.waiting.splice(this.waiting.indexOf(job), 1);
    this.running.push(job);
    return job;
  }
}

test.each(
  sampled(
    times(6, (seed) => seed),
    5,
  ),
)("jobs start in the same order as in the model, even across restarts (seed %d)", (seed) => {
  const random = seededRandom(seed);
  const pick = (...choices) => choices[random.below(choices.length || 1)];
  const draw = (list) => list.splice(random.below(list.length || 1), 1)[0];
  const [queue, model] = [new Queue(), new Model()];
  const groups = ["a", "a/b", "b", "c".repeat(256)];
  // A group without any keys forgets its last start, so each group gets a job that never becomes
  // due.
  queue.add(groups.map((group) => ({ id: 0, group, delayMs: 1e9 })));
  let id = 0;
  const actions = {
    add() {
      const jobs = times(pick(1, 4), () => ({
        id: ++id,
        group: pick(undefined, ...groups),
        priority: pick(0, 0, 0, -1, 1),
        delayMs: pick(0, 0, 2, 20),
      }));
      for (const [at, key] of queue.add(jobs).entries()) {
        const dueAt = queue.store.time + jobs[at].delayMs;
        model.waiting.push({ ...jobs[at], key, dueAt, order: dueAt * 1e4 + jobs[at].id });
      }
    },
    take() {
      const limit = pick(1, 2, 9);
      const { ids, items, nextMs, blockedBy } = queue.take(limit);
      const now = queue.store.time;
      const started = times(limit, () => model.start(now)).filter(Boolean);
      expect(ids).toEqual(started.map((job) => job.id));
      for (const [at, job] of started.entries()) job.key = items[at].key;
      const delays = model.waiting.map(({ dueAt }) => dueAt - now).filter((ms) => ms > 0);
      if (model.candidates(now).length > 0) expect(nextMs).toBe(0);
      else expect(Math.min(nextMs, 1e6)).toBe(Math.min(...delays, 1e6));
      if (nextMs === 0) return;
      const blocked = model.waiting.filter(
        (job) => job.dueAt <= now && !model.paused.has(job.group),
      );
      // If the take itself fills a group's slots, it does not look at that group's delayed jobs.
      if (blocked.length === 0) expect(blockedBy).toBeUndefined();
      else if (ids.length === 0 || blocked.every((job) => job.delayMs === 0))
        expect(blockedBy).toBe("running");
    },
    end() {
      actions.take();
      const now = queue.store.time;
      const wasBlocked = model.candidates(now).length === 0;
      const before = queue.store.keys.revisionOf(keys.wake);
      const job = draw(model.running);
      if (job === undefined) return;
      queue.write(remove(job));
      if (wasBlocked && model.candidates(now).length > 0)
        expect(queue.store.keys.revisionOf(keys.wake)).toBeGreaterThan(before);
    },
    giveBack() {
      const job = draw(model.running);
      if (job === undefined) return;
      const key = returnedKey(keys, job.key, job.priority ? plainRank + job.priority : undefined);
      queue.run(remove(job), putOperation(key, encodeUtf8(String(job.id))));
      model.waiting.push({ ...job, key });
    },
    cancel() {
      const job = draw(model.waiting);
      if (job !== undefined) queue.run(remove(job));
    },
    togglePause() {
      const group = pick("a", "b");
      const key = keys.pausedGroup + group;
      if (model.paused.delete(group)) queue.write(remove({ key }));
      else if (model.paused.add(group)) queue.write(putOperation(key, new Uint8Array()));
    },
    setLimits() {
      model.runningPerGroup = pick(Infinity, 1, 1, 3);
      queue.setLimits({ runningPerGroup: model.runningPerGroup });
    },
  };
  for (let step = 0; step < 400; step++) {
    pick(...Object.values(actions), actions.add, actions.end, actions.end)();
    if (step % 40 === 39) queue.restart();
  }
  queue.write({ kind: "delete-range", prefix: keys.all, from: "", to: "" });
  expect([queue.keysBelow("queue/"), queue.store.queues.byName.size]).toEqual([[], 0]);
});

test.each([
  ["a group", { group: "large" }],
  ["no group", { priority: 1 }],
])(
  "when many delayed jobs with %s become due, the first take does not move them all and still serves other groups",
  (_, fields) => {
    const queue = new Queue();
    queue.add(times(3000, (id) => ({ id, delayMs: 3, priority: 1, ...fields })));
    queue.add([{ id: -1, group: "small", priority: 1, delayMs: 2 }]);
    for (const _ of times(3, String)) queue.write({ kind: "noop" });
    const before = queue.store.keys.changesEnd;
    expect(queue.take(2).ids).toEqual([0, -1]);
    // Each of the two jobs deletes one key and creates another, and the clock key is written once.
    expect(queue.store.keys.changesEnd - before).toBe(5);
  },
);

test("the highest-priority job starts first even if more lanes become due than one step can handle, across a restart", () => {
  const queue = new Queue();
  queue.add(times(4100, (id) => ({ id, group: "a", priority: -id, delayMs: 3 })));
  for (const _ of times(3, String)) queue.write({ kind: "noop" });
  expect(queue.take(1)).toMatchObject({ ids: [], nextMs: 0 });
  queue.restart();
  expect(queue.take(1).ids).toEqual([4099]);
});

test("a take that only marks lanes as due fills a turn, and leaves no work to the next take", () => {
  const queue = new Queue();
  queue.add(times(4100, (id) => ({ id, group: `g${id}`, delayMs: 3 })));
  for (const _ of times(3, String)) queue.write({ kind: "noop" });
  const work = new StoreWork(queue.store);
  const beforeUs = work.spentUs;
  expect(queue.take(1)).toMatchObject({ ids: [], nextMs: 0 });
  expect(work.spentUs - beforeUs).toBeGreaterThan(workLimits.turnUs);
  expect(queue.store.queues.indexOf(keys.name).staleCount).toBe(0);
  expect(queue.take(2).ids).toEqual([0, 1]);
});

test("a rejected take does not use up a group's turn, and two takes in one transaction share the limit", () => {
  const queue = new Queue();
  queue.setLimits({ runningPerGroup: 1 });
  queue.add(["a", "b", "a"].map((group, id) => ({ id, group })));
  const refused = {
    kind: "txn",
    compare: always,
    success: [queue.takeStep(1), { kind: "abort" }],
    failure: [],
  };
  expect(queue.write(refused).kind).toBe("txn-refused");
  const replies = queue.run(queue.takeStep(1), queue.takeStep(9));
  expect(replies.map(({ items }) => items.map(({ value }) => `${Buffer.from(value)}`))).toEqual([
    ["0"],
    ["1"],
  ]);
});

test("groups use no space beyond their waiting and running jobs", () => {
  const queue = new Queue();
  queue.setLimits({ runningPerGroup: 1 });
  queue.add(times(200, (id) => ({ id, group: `g${id % 100}`, delayMs: id % 2 })));
  queue.write({ kind: "noop" });
  expect(queue.take(500).ids).toHaveLength(100);
  expect(queue.keysBelow("queue/").length).toBe(200 + ["clock", "limits"].length);
  const { open, other } = queue.store.queues.byName.get("q");
  expect(open + other).toBe(usedBytes(queue.store));
});

test("after an upgrade from level 4, limits still apply to all jobs and the stored index is deleted", () => {
  const queue = new Queue(4);
  const schedule = groupOfSchedule("s");
  queue.setLimits({ runningPerGroup: 1 });
  queue.add([1, 2].map((id) => ({ id, group: "a" })));
  const [running] = queue.take(9).items;
  queue.add([
    { id: 3, group: "b" },
    { id: 4, group: "c", delayMs: 2 },
    { id: 5, priority: 1, delayMs: 2 },
    { id: 6, group: schedule, delayMs: 9 },
    { id: 7, group: schedule },
  ]);
  const holdsSlot = () => {
    const compare = {
      kind: "exists",
      keys: { prefix: placePrefix(keys, schedule), from: "", to: "" },
    };
    return queue.write({ kind: "txn", compare, success: [], failure: [] }).branch === "then";
  };
  expect(holdsSlot()).toBe(true);
  queue.restart();
  queue.setLevel(5);
  expect(queue.take(9).ids).toEqual([3, 4, 5]);
  expect(queue.keysBelow("queue/").filter((key) => /:(turn|group|place)/.test(key))).toEqual([]);
  expect(holdsSlot()).toBe(true);
  queue.run(remove(running));
  expect(queue.take(9).ids).toEqual([2]);
  for (const _ of times(5, String)) queue.write({ kind: "noop" });
  const { ids, items } = queue.take(9);
  queue.run(remove(items[0]));
  expect([ids, holdsSlot(), queue.take(9).ids]).toEqual([[6], false, [7]]);
});

test("a group stops counting as open when its last job is removed", () => {
  const queue = new Queue();
  const [key] = queue.add(["a", "b"].map((group, id) => ({ id, group })));
  const query = { kind: "queue-query", topic: "groups", prefix: keys.all, group: "", after: "" };
  const countOpen = () => queue.machine.query({ ...query, limit: 1 }, null).open;
  const before = countOpen();
  queue.run(remove({ key }));
  expect([before, countOpen()]).toEqual([2, 1]);
});

test("deleting the delayed run of a schedule wakes the workers for the run behind it", () => {
  const queue = new Queue();
  const group = groupOfSchedule("s");
  const [key] = queue.add([
    { id: 1, group, delayMs: 1e6 },
    { id: 2, group },
  ]);
  expect([queue.take(9).ids, queue.store.keys.has(keys.wake)]).toEqual([[], false]);
  queue.run(remove({ key }));
  expect([queue.store.keys.has(keys.wake), queue.take(9).ids]).toEqual([true, [2]]);
});

test.each([
  ["another group", "b"],
  ["ungrouped jobs", undefined],
])("requeuing a group's only job does not change its turn relative to %s", (_name, other) => {
  const queue = new Queue();
  queue.add([{ id: 1, group: "a" }, ...times(5, (at) => ({ id: at + 2, group: other }))]);
  const requeue = ({ ids, items }) => {
    const key = returnedKey(keys, items[0].key, undefined);
    queue.run(remove(items[0]), putOperation(key, encodeUtf8(String(ids[0]))));
  };

  // The group has just had its turn, so the others go first.
  requeue(queue.take(1));
  expect(queue.take(1).ids).toEqual([2]);

  // This time the others have had a turn in the meantime, so the group goes first.
  const taken = queue.take(1);
  expect([...taken.ids, ...queue.take(1).ids]).toEqual([1, 3]);
  requeue(taken);
  expect(queue.take(2).ids).toEqual([1, 4]);
});
