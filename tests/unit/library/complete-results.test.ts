/**
 * Tests that a result is complete, or visibly partial. Each public call that returns a collection or
 * a count meets more items, and more bytes, than one page holds.
 */
import { describe, expect, spyOn, test } from "bun:test";
import { inspect, promisify } from "node:util";
import { BoatStore } from "../../../src/adapters/express-session.ts";
import { KeyvBoat } from "../../../src/adapters/keyv.ts";
import { boatDriver } from "../../../src/adapters/unstorage.ts";
import { Boat, type Queue } from "../../../src/index.ts";
import { listCallsWithCollections } from "../../support/harness/public-results.ts";
import { gate, requestsOf, times, useBench } from "./recipe-support.ts";

const t = useBench();

/** The first page ends at its size of 1 MiB, and the second one at its 1,000 items. */
const count = 1010;
const nameOf = (at: number): string => `${at}`.padStart(5, "0");
const dataOf = (at: number): string => "x".repeat(at < 2 ? 600_000 : 1);
const names = times(count, nameOf);
const each = (call: (name: string, data: string) => Promise<unknown>) =>
  Promise.all(names.map((name, at) => call(name, dataOf(at))));
const fieldOf = (items: Iterable<object>, field: string) =>
  Array.from(items, (item) => item[field]).sort();

async function putKeys() {
  await each((name, data) => t.other.put(name, data));
  return t.boat;
}

/** One request counts up to 25,000 keys, and deletes up to 10,000. */
const manyKeys = 26_000;
async function putManyKeys() {
  for (let from = 0; from < manyKeys; from += 6500)
    await t.boat.txn({ do: times(6500, (at) => ({ put: nameOf(from + at), value: "" })) });
  return t.boat;
}

const failed = { failedWith: new Error("no") };

async function addJobs(options = {}): Promise<Queue> {
  const queue = t.boat.queue("q");
  await each((id, data) => queue.add(data, { id, keepIdMs: 3_600_000, ...options }));
  return queue;
}

async function runJobs(options: object, handler: () => unknown): Promise<Queue> {
  const queue = await addJobs(options);
  await queue.work(handler, { concurrency: count });
  await t.cluster.advance("1s");
  return queue;
}

const jobsIn = {
  waiting: (options) => addJobs(options),
  delayed: (options) => addJobs({ ...options, delayMs: 3_600_000 }),
  running: (options) => runJobs(options, () => gate().opened),
  completed: (options) => runJobs(options, () => 1),
  failed: (options) => addJobs({ ...options, ...failed }),
};

async function storeSessions() {
  const store = new BoatStore(t.boat);
  await each((id, data) => promisify(store.set).call(store, id, { data }));
  return store;
}

async function fillKeyv() {
  const store = new KeyvBoat(t.boat);
  await each((key, data) => store.set(key, data));
  return store;
}

async function changesOf(read: (watch) => AsyncIterable<object>) {
  const { revision: after } = await t.boat.put("start", "");
  const changes = [];
  for await (const change of read((await putKeys()).watch({ after })))
    if (changes.push(change) === count) break;
  return fieldOf(changes, "key");
}

/** Each function returns the names of all items, or their number. */
const calls: Record<string, () => Promise<string[] | number>> = {
  "Boat.list": async () => fieldOf(await (await putKeys()).list(), "key"),
  "Boat.pages": async () =>
    fieldOf((await Array.fromAsync((await putKeys()).pages())).flat(), "key"),
  "Boat.watch": () => changesOf((watch) => watch),
  "Watch.batches": () =>
    changesOf(async function* (watch) {
      for await (const { changes } of watch.batches()) yield* changes;
    }),
  "Tx.list": async () => fieldOf(await (await putKeys()).transact((tx) => tx.list()), "key"),
  "Mirror.list": async () => fieldOf((await (await putKeys()).mirror()).list(), "key"),
  async "Boat.history"() {
    await each((_, data) => t.boat.put("key", data));
    return (await t.boat.history("key")).length;
  },
  async "Boat.queues"() {
    await each((name) => t.boat.queue(name).add(0));
    return await t.boat.queues();
  },
  async "Boat.namedKeys"() {
    await each((name) => t.boat.createKey(`k${name}`, { write: "app/" }));
    return (await t.boat.namedKeys()).map(({ name }) => name.slice(1));
  },
  async "Boat.dispose"() {
    await jobsIn.running({});
    return fieldOf((await t.boat.dispose({ timeoutMs: 0 })).cutJobs, "id");
  },
  async "Queue.addMany"() {
    const jobs = names.map((id, at) => ({ id, data: dataOf(at) }));
    return fieldOf(await t.boat.queue("q").addMany(jobs), "id");
  },
  "Queue.failed": async () => fieldOf(await (await addJobs(failed)).failed(), "id"),
  "Queue.retry": async () => (await addJobs(failed)).retry({ all: true }),
  "Queue.discard": async () => (await addJobs(failed)).discard({ all: true }),
  "Queue.cancel": async () => (await addJobs()).cancel({ state: "waiting" }),
  "Queue.remove": async () => (await addJobs()).remove(),
  "Queue.counts": async () => (await (await addJobs(failed)).counts()).failed,
  "Queue.summary": async () => (await (await jobsIn.completed({})).summary()).completed,
  async "Queue.groups"() {
    const queue = t.boat.queue("q");
    await each((group, data) => queue.add(data, { group }));
    return fieldOf(await queue.groups(), "group");
  },
  async "Queue.schedules"() {
    const queue = t.boat.queue("q");
    await each((name, data) => queue.repeat(name, data, { everyMs: 60_000 }));
    return fieldOf(await queue.schedules(), "name");
  },
  async "BoatDriver.getKeys"() {
    const driver = boatDriver({ boat: t.boat });
    await each(driver.setItem);
    return await driver.getKeys();
  },
  async "BoatStore.all"() {
    const store = await storeSessions();
    return fieldOf(await promisify(store.all).call(store), "id");
  },
  async "BoatStore.length"() {
    const store = await storeSessions();
    return await promisify(store.length).call(store);
  },
  "KeyvBoat.getMany": async () => (await (await fillKeyv()).getMany(names)).filter(Boolean).length,
  "KeyvBoat.iterator": async () =>
    fieldOf(await Array.fromAsync((await fillKeyv()).iterator()), "0"),
};

/** The calls that need a test of another shape. */
const otherTests: Record<string, () => Promise<void>> = {
  async "Boat.count"() {
    const { revision: at } = await (await putManyKeys()).put(nameOf(0), "again");
    await t.boat.delete(nameOf(1));
    expect([await t.boat.count(), await t.boat.count({}, { at })]).toEqual([
      manyKeys - 1,
      manyKeys,
    ]);
  },
  async "Boat.delete"() {
    const boat = await putManyKeys();
    expect(await boat.delete({ prefix: "" }).catch(({ applied }) => applied)).toBe("no");
    expect(await boat.delete({ prefix: "" }, { inParts: true })).toBe(manyKeys);
  },
  async "Boat.txn"() {
    const boat = await putKeys();
    const isMarked = async (step) => {
      const [page] = (await boat.txn({ do: [step] })).results;
      return [page.length, page.hasMore, inspect(page, { depth: 0 }).includes("hasMore: true")];
    };
    expect(await isMarked({ list: {} })).toEqual([1, true, true]);
    expect(await isMarked({ list: {}, limit: 5 })).toEqual([1, true, true]);
    expect(await isMarked({ list: { from: nameOf(2) } })).toEqual([1000, true, true]);
    expect(await isMarked({ list: { from: nameOf(2) }, limit: 5 })).toEqual([5, true, false]);
    expect(await isMarked({ list: { from: nameOf(count - 5) } })).toEqual([5, false, false]);
  },
};

const noPages = "its result does not come in pages";

/** The reason why each of the remaining calls is not tested here. */
const exempt: Record<string, string> = {
  "Boat.identity": noPages,
  "Boat.increment": noPages,
  "Boat.now": noPages,
  "Boat.observe": noPages,
  "Boat.readClock": noPages,
  "Boat.status": noPages,
  "Boat.subscribe": "resume.test.ts replays several pages",
  "Boat.ttl": noPages,
  "Mirror.get": noPages,
  "Queue.get": noPages,
  "StoreTime.msUntil": noPages,
  "Subscription.@asyncIterator": "resume.test.ts replays several pages",
  "TestCluster.killLeader": noPages,
  "TestCluster.leader": noPages,
  "WorkOptions.backoffFor": "the application implements it",
  boatDriver: "its result is a `BoatDriver`",
  default: "it is `boatDriver`",
  moveQueue: "it needs Redis, so tests/long/package/bullmq.test.ts moves several batches",
};

test("every public call that returns a collection or a count is covered [slow]", async () => {
  const covered = ["Queue.list", ...Object.keys({ ...calls, ...otherTests, ...exempt })];
  expect((await listCallsWithCollections()).filter((call) => !covered.includes(call))).toEqual([]);
});

describe("with more items and bytes than a page holds", () => {
  for (const [call, run] of Object.entries(calls))
    test(`${call} is complete${call === "Queue.groups" ? "" : " [slow]"}`, async () => {
      const result = await run();
      expect(result).toEqual(typeof result === "number" ? count : names);
    });

  for (const [call, run] of Object.entries(otherTests))
    test(`${call} is complete or says that it is not${call === "Boat.txn" ? "" : " [slow]"}`, run);

  for (const [state, add] of Object.entries(jobsIn))
    for (const selector of [{}, { group: "g" }]) {
      const isSample = state === "failed";
      const title = `Queue.list returns all ${state} jobs of ${selector.group ? "a group" : "a queue"}`;
      test(`${title}${isSample ? "" : " [slow]"}`, async () => {
        const queue = await add(selector);
        const all = await queue.list({ state, ...selector });
        expect([fieldOf(all, "id"), all.next]).toEqual([names, undefined]);
        const { next: after } = await queue.list({ state, ...selector, limit: 3 });
        const rest = await queue.list({ state, ...selector, after });
        expect(rest.map(({ id }) => id)).toEqual(all.slice(3).map(({ id }) => id));
      });
    }
});

test("`list` returns a job only once if the job is requeued between two pages", async () => {
  const queue = await addJobs();
  const queryQueue = Boat.prototype.queryQueue;
  using spy = spyOn(Boat.prototype, "queryQueue");
  spy.mockImplementationOnce(async function (...args) {
    const page = await queryQueue.apply(this, args);
    await queue.reschedule(nameOf(0), { delayMs: 1 });
    await t.cluster.advance(10);
    return page;
  });
  expect(fieldOf(await queue.list({ state: "waiting" }), "id")).toEqual(names);
});

/** Runs `disturb` before each range of keys that a call reads page by page. */
function beforeEachScan(disturb: () => Promise<unknown>) {
  const { pages } = Boat.prototype;
  return spyOn(Boat.prototype, "pages").mockImplementation(async function* (...args) {
    await disturb();
    yield* pages.apply(this, args);
  });
}

test("`groups` describes one revision, unless the store keeps compacting it", async () => {
  const queue = t.boat.queue("q");
  await queue.addMany(names.map((group) => ({ data: 0, group })));
  {
    using _ = beforeEachScan(() => queue.add(0, { group: nameOf(0) }));
    expect((await queue.groups()).filter(({ waiting }) => waiting !== 1)).toEqual([]);
  }
  using _ = beforeEachScan(async () => t.other.compact((await t.other.put("key", "")).revision));
  expect(fieldOf(await queue.groups(), "group")).toEqual(names);
});

test.each([{}, { bytesPerGroup: 1 << 20 }])(
  "with the limits %j, `groups` describes many groups as it describes a few",
  async (limits) => {
    const queue = t.boat.namespace("é/").queue("q");
    const add = (group: string, options = {}) => queue.add(group, { group, ...options });
    await queue.setLimits(limits, { merge: false });
    await Promise.all(["done", "ü~%", "running"].map((group) => add(group, { keepIdMs: 60_000 })));
    const handler = ({ data }) => (data === "running" ? gate().opened : undefined);
    await queue.work(handler, { concurrency: 3 });
    await t.cluster.advance(100);
    await queue.pause();
    await queue.pause({ group: "paused", forMs: 60_000 });
    await queue.add(0, { priority: 1 });
    await queue.add(0, { coalesce: "key" });
    await Promise.all([add("ü~%", { delayMs: 60_000 }), add("ü~%", { delayMs: 1 }), add("ü~%")]);
    await Promise.all([add("b"), add("b", failed), add("a"), add("failed", failed)]);
    await t.cluster.advance(100);
    let few = [];
    expect((await requestsOf(async () => (few = await queue.groups()))).length).toBeLessThan(3);
    expect(few).toHaveLength("bytesPerGroup" in limits ? 7 : 6);
    await queue.addMany(names.map((group) => ({ data: 0, group })));
    let all = [];
    expect((await requestsOf(async () => (all = await queue.groups()))).length).toBeLessThan(20);
    expect(all.filter(({ group }) => !names.includes(group))).toEqual(few);
    expect(all.slice(0, 1000)).toEqual(await queue.groups({ limit: 1000 }));
  },
);
