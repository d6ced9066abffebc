/** Tests the work that a store does for the questions about a queue, and the keys that delay them. */
import { expect, spyOn, test } from "bun:test";
import { footprintOf, roleOf } from "../../../src/client/window/footprint.ts";
import { listJobs } from "../../../src/library/queue/job-list.ts";
import { findJob, readJobs } from "../../../src/library/queue/questions.ts";
import { keysReadBy } from "../../../src/operations/declarations.ts";
import { levelOfOperation } from "../../../src/operations/levels.ts";
import { timedNameKey, waitingKey } from "../../../src/operations/queues/queue-keys.ts";
import { questionTopics } from "../../../src/operations/queues/queue-operations.ts";
import { validateOperation } from "../../../src/operations/validation.ts";
import { createMemoryStore } from "../library/memory-store.ts";
import { job, keys, runningKey, stamp } from "../library/queue/scripted-host.ts";
import { times } from "../library/recipe-support.ts";

const idOf = (at: number): string => at.toString(16).padStart(24, "0");

const query = (topic: string, fields = {}) => ({
  ...{ kind: "queue-query", topic, prefix: keys.all, group: "", after: "", limit: 9, revision: 0 },
  ...(topic === "job" ? { id: "a" } : {}),
  ...fields,
});

/** Creates a store in which the job `idOf(at)` has the key `keyOf(at)`. */
async function storeWith(count: number, keyOf = (at) => runningKey(at, at, 2 ** 40), fields = {}) {
  const store = createMemoryStore();
  const steps = times(count, (at) => ({
    put: keyOf(at),
    value: { ...job, id: idOf(at), ...fields },
  }));
  for (let at = 0; at < count; at += 500) await store.calls.txn({ do: steps.slice(at, at + 500) });
  const { machine } = store;
  /** Returns the reply, and the microseconds that the store has charged for it. */
  function ask(topic: string, more = {}) {
    const before = machine.work.spentUs;
    const reply = machine.query(query(topic, more), null);
    return { ...reply, us: machine.work.spentUs - before };
  }
  return { ...store, ask, running: machine.store.queues.running };
}

/** Returns calls that run `change` after each query. */
const changingAfterQueries = (calls, change) => ({
  ...calls,
  queryQueue: (...given) => calls.queryQueue(...given).finally(() => calls.txn({ do: change })),
});

const allOf = (state: string) => ({ state, group: undefined, limit: Infinity, after: "" });

test("the work for a lookup or a count does not depend on the number of running jobs", async () => {
  const costs = [];
  for (const count of [5, 1500]) {
    const { ask } = await storeWith(count);
    expect(ask("job", { id: idOf(count - 1) }).items).toHaveLength(1);
    const replies = [idOf(count - 1), idOf(count)].map((id) => ask("job", { id }));
    costs.push([...replies, ask("counts"), ask("summary")].map(({ us }) => Math.round(us)));
  }
  expect(costs[1]).toEqual(costs[0]);
  expect(Math.min(...costs[0])).toBeGreaterThan(0);
});

test("the index follows a renewed job, and is freed with the last running job", async () => {
  const { calls, ask, running } = await storeWith(2);
  expect(running.bytes).toBe(0);
  const [first, second] = [0, 1].map((at) => ask("job", { id: idOf(at) }).items[0]);
  const renewed = runningKey(900, 0, 2 ** 40);
  await calls.txn({ do: [{ put: renewed, value: first.value }, { delete: first.key }] });
  expect(ask("job", { id: idOf(0) }).items[0].key).toBe(renewed);
  await calls.txn({ do: [{ delete: renewed }, { delete: second.key }] });
  await calls.txn({ do: [{ put: renewed, value: first.value }] });
  expect(running.bytes).toBe(0);
});

test.each([
  ["running jobs", undefined],
  ["waiting jobs from level 2", (at) => keys.waiting + stamp(at)],
])("a search among 8,000 %s is split into pages of limited work [slow]", async (_, keyOf) => {
  const { calls, ask } = await storeWith(8000, keyOf);
  const first = ask("job", { id: idOf(7999) });
  expect([first.items, first.continueAfter === null]).toEqual([[], false]);
  expect(first.us).toBeWithin(10_000, 15_000);
  for (const at of [7999, 5000, 4999, 0])
    expect((await findJob(calls, keys, idOf(at), {})).job?.record.id).toBe(idOf(at));
  expect((await findJob(calls, keys, idOf(8000), {})).job).toBeNull();
});

test("jobs are still found if their index would need too much memory [slow]", async () => {
  const { calls, running } = await storeWith(3000, (at) => runningKey(at, at) + "w".repeat(4000));
  for (const at of [2999, 0, 1999, 2999]) {
    expect((await findJob(calls, keys, idOf(at), {})).job?.record.id).toBe(idOf(at));
    expect(running.bytes).toBeLessThanOrEqual(4 << 20);
  }
});

test("the jobs that a list leaves out limit its page, and are charged", async () => {
  const { ask } = await storeWith(3, undefined, { data: "x".repeat(400_000) });
  const page = ask("running-jobs", { group: "g" });
  expect([page.items, page.continueAfter === null]).toEqual([[], false]);
  expect(page.us).toBeGreaterThan(8000);
});

test("all pages of a list show the revision of the first page", async () => {
  const { calls } = await storeWith(3, undefined, { data: "x".repeat(400_000) });
  const changing = changingAfterQueries(calls, [{ delete: runningKey(2, 2, 2 ** 40) }]);
  expect((await readJobs(changing, keys, allOf("running"), {})).jobs).toHaveLength(3);
});

test.each([
  ["job", `${keys.id}a`],
  ["job", `${keys.failed}a`],
  ["counts", `${keys.failed}a`],
  ["failed-jobs", `${keys.failed}a`],
  ["completed-jobs", `${keys.id}a`],
  ["summary", `${keys.id}a`],
  ["summary", keys.paused],
  ["first-keys", keys.paused],
])("%s waits until the expired key %s is deleted", async (topic, key) => {
  const { calls, machine } = createMemoryStore();
  await calls.txn({ do: [{ put: key, value: job, ttlMs: 1000 }] });
  const isDelayed = (time: number) => machine.expiry.delaysQuery(query(topic), time);
  expect([isDelayed(900), isDelayed(1100)]).toEqual([false, true]);
});

test("a lookup at an earlier revision waits for no expired key", () => {
  expect(keysReadBy(query("job", { revision: 3 }))).toEqual([]);
});

test.each(questionTopics)(
  "%s needs level 12, and stays ahead of the client's later writes",
  (topic) => {
    const operation = query(topic);
    const isTooNew = (level) => createMemoryStore({ level }).machine.isQueryTooNew(operation);
    expect([levelOfOperation(operation), isTooNew(11), isTooNew(12)]).toEqual([12, true, false]);
    const call = { operation, kind: "read", settings: {}, isUrgent: false, followsWrites: null };
    expect(roleOf(call)).toBe("scan");
    const [read] = footprintOf(operation).read;
    expect(read.prefix ?? read).toBe(topic === "job" ? `${keys.id}a` : keys.all);
  },
);

test.each([
  ["job", { id: undefined }],
  ["job", { group: "g" }],
  ["counts", { id: "a" }],
  ["counts", { revision: 3 }],
  ["summary", { group: "g" }],
  ["summary", { prefix: "queue/" }],
  ["waiting-jobs", { revision: 3 }],
  ["failed-jobs", { revision: 3, group: "g" }],
  ["groups", { revision: 0 }],
])("a query for %s with %j is invalid", (topic, fields) => {
  expect(validateOperation(query(topic, fields))).toBe("invalid-queue-step");
});

test("a search finds a job that moves behind its cursor between two pages [slow]", async () => {
  const keyOf = (at) => keys.waiting + stamp(at);
  const { calls } = await storeWith(5100, keyOf);
  const moved = { put: keys.waiting + stamp(0, 9), value: { ...job, id: idOf(5099) } };
  const changing = changingAfterQueries(calls, [{ delete: keyOf(5099) }, moved]);
  expect((await findJob(changing, keys, idOf(5099), {})).job?.entry.key).toBe(keyOf(5099));
});

test("the waiting jobs come from the current revision, and a requeued job is listed once", async () => {
  const keyOf = (at) => keys.waiting + stamp(0, at);
  const { calls } = await storeWith(3, keyOf, { data: "x".repeat(400_000) });
  const requeue = [{ delete: keyOf(0) }, { put: keyOf(9), value: { ...job, id: idOf(0) } }];
  const root = changingAfterQueries(calls, requeue);
  const query = spyOn(root, "queryQueue");
  const jobs = await listJobs({ root }, keys, { state: "waiting" });
  expect(jobs.map(({ id }) => id)).toEqual([0, 1, 2].map(idOf));
  expect(query.mock.calls.map(([{ revision }]) => revision)).toEqual([0, 0]);
});

test("a failed job is not listed under a time that was indexed only at a later revision", async () => {
  const { calls, ask } = await storeWith(1, () => `${keys.failed}a`, { end: { finishedAt: 5 } });
  const { revision } = ask("failed-jobs");
  await calls.txn({ do: [{ put: timedNameKey(keys.failure, 5, "a"), value: "" }] });
  const counts = [{ revision }, {}].map((at) => ask("failed-jobs", at).items.length);
  expect(counts).toEqual([0, 1]);
});

test.each([
  ["one note with 6,000 IDs", [times(6000, idOf)]],
  ["three large notes", times(3, () => ["x".repeat(400_000)])],
])("a page ends early at %s of jobs that are gone", async (_, notes) => {
  const { calls, ask } = await storeWith(0);
  await calls.txn({ do: notes.map((value, at) => ({ put: keys.recent + stamp(at), value })) });
  expect(ask("completed-jobs").continueAfter).toBeString();
  expect(await readJobs(calls, keys, allOf("completed"), {})).toEqual({ jobs: [], next: null });
});

test("a summary considers the lowest priority, and jobs that no worker has sorted yet", async () => {
  const { calls, ask } = await storeWith(0);
  const { realTime } = await calls.readTime();
  const add = (ageMs, rank, part) => {
    const key = waitingKey(keys, { stamp: stamp(realTime - ageMs), rank }, part);
    return calls.txn({ do: [{ put: key, value: job }] });
  };
  await add(5, 1, "later");
  expect(ask("summary")).toMatchObject({ oldestWaitingMs: 5, cause: "no-worker" });
  await add(1, 1, "ready");
  await add(70, 2, "ready");
  expect(ask("summary").oldestWaitingMs).toBe(70);
});

test("a client asks the node again soon after the level has been raised", async () => {
  const { calls, machine } = createMemoryStore({ level: 11 });
  await findJob(calls, keys, "a", {});
  machine.setLevel(12);
  for (let count = 0; count < 100; count++) await findJob(calls, keys, "a", {});
  const query = spyOn(calls, "queryQueue");
  await findJob(calls, keys, "a", {});
  expect(query).toHaveBeenCalledTimes(1);
});
