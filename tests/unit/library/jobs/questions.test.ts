/** Tests how many requests a question about a queue takes, and what its answer guarantees. */
import { expect, test } from "bun:test";
import { QueueMetrics } from "../../../../src/library/monitoring/queue-metrics.ts";
import { QueueAdmin } from "../../../../src/library/queue/queue-admin.ts";
import { ManualClock } from "../calls/support.ts";
import { errorOf, gate, requestsOf, times, useBench } from "../recipe-support.ts";
import { atLevel, none } from "./support.ts";

const t = useBench();
const states = ["waiting", "delayed", "running", "failed", "completed"] as const;

/** Creates a queue with one job in each state, whose ID is the state. */
async function queueWithEveryState(boat = t.boat, data: unknown = 0) {
  const queue = boat.queue("q");
  const started = gate();
  await queue.add(data, { id: "failed", failedWith: { message: "no" } });
  for (const id of ["completed", "running", "waiting"]) await queue.add(data, { id, group: "g" });
  await queue.add(data, { id: "delayed", delayMs: 3_600_000 });
  const handler = ({ id }) => (id === "completed" ? 7 : (started.open() ?? gate().opened));
  await queue.work(handler, { concurrency: 1, prefetch: 0, ttlMs: 3_600_000 });
  await started.opened;
  await t.cluster.advance(100);
  return queue;
}

const one = ["queue-query"];

test("each question about a job or a queue takes one request, also in a namespace", async () => {
  const queue = await queueWithEveryState(t.boat.namespace("né/"));
  const ask = async (question: () => Promise<unknown>) => {
    let answer: unknown;
    expect(await requestsOf(async () => (answer = await question()))).toEqual(one);
    return answer;
  };
  for (const state of states) {
    expect(await ask(() => queue.get(state))).toMatchObject({ state });
    expect(await ask(() => queue.list({ state, limit: 9 }))).toMatchObject([{ id: state, state }]);
  }
  const counts = { waiting: 1, delayed: 1, running: 1, failed: 1 };
  expect(await ask(() => queue.counts())).toStrictEqual(counts);
  expect(await ask(() => queue.summary())).toMatchObject({ ...counts, completed: 1 });
  expect(await ask(() => queue.get("f".repeat(24)))).toBeNull();
  expect(await ask(() => queue.result("completed"))).toBe(7);
  await queue.pause({ group: "g" });
  await t.cluster.advance(100);
  expect(await ask(() => queue.counts({ group: "g" }))).toEqual({
    ...none,
    waiting: 1,
    running: 1,
  });
  expect(await t.boat.queue("q").counts()).toEqual(none);
  const change = [...one, "txn"];
  expect(await requestsOf(() => queue.reschedule("delayed", { delayMs: 9e6 }))).toEqual(change);
  expect(await requestsOf(() => queue.cancel("delayed"))).toEqual(change);
});

test("the names and the metrics of 100 queues take about one request for each queue [slow]", async () => {
  const jobs = times(30, (data) => ({ data }));
  await Promise.all(times(100, (at) => t.boat.queue(`q${at}`).addMany(jobs)));
  expect(await requestsOf(() => QueueAdmin.names(t.boat, ""))).toEqual(one);
  expect(await t.boat.queues()).toHaveLength(100);
  const metrics = new QueueMetrics(t.boat, new ManualClock());
  expect(await requestsOf(() => metrics.format())).toHaveLength(105);
});

test("`result` takes one request for each job", async () => {
  const queue = t.boat.queue("q");
  const added = await queue.addMany(times(50, (data) => ({ data })));
  const requests = await requestsOf(async () => {
    const results = Promise.all(added.map(({ id }) => queue.result(id)));
    await t.other.queue("q").work(({ data }) => data);
    expect(await results).toEqual(times(50, (at) => at));
  });
  expect(requests.filter((name) => name === "queue-query")).toHaveLength(50);
  expect(requests).not.toContain("get");
});

test("jobs with a megabyte of data are found and listed", async () => {
  const data = "x".repeat(999_000);
  const queue = await queueWithEveryState(t.boat, data);
  await queue.add(data, { id: "later", delayMs: 7_200_000 });
  for (const state of ["waiting", "delayed", "running", "failed"])
    expect((await queue.get(state))?.data === data).toBe(true);
  expect((await queue.list({ state: "delayed" })).map(({ id }) => id)).toEqual([
    "delayed",
    "later",
  ]);
});

test("at level 11, the client assembles the answers, and rarely asks the node first", async () => {
  await t.restart(atLevel(11));
  const queue = await queueWithEveryState();
  const requests = await requestsOf(async () => {
    for (const state of states) {
      expect(await queue.get(state)).toMatchObject({ state });
      expect(await queue.list({ state, group: "none" })).toEqual([]);
    }
    expect(await queue.result("completed")).toBe(7);
    expect(await queue.counts()).toEqual({ waiting: 1, delayed: 1, running: 1, failed: 1 });
  });
  // One query is refused, and three list a group from the node's index.
  expect(requests.filter((name) => name === "queue-query")).toHaveLength(4);
});

test("a named key can ask about its own queue only", async () => {
  await queueWithEveryState();
  await t.boat.queue("other").add(0, { id: "a" });
  const secret = await t.boat.createKey("reader", { read: "queue/q/" });
  const reader = await t.cluster.connect({ secret });
  expect(await reader.queue("q").get("running")).toMatchObject({ state: "running" });
  const other = reader.queue("other");
  const questions = [other.get("a"), other.counts(), other.summary(), reader.queues()];
  for (const error of await Promise.all(questions.map(errorOf)))
    expect(error.code).toBe("not-permitted");
});
