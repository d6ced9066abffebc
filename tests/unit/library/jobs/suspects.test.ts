/** Tests that jobs that crash their workers, and handlers that hang, do not block other jobs. */
import { describe, expect, test } from "bun:test";
import { errorOf, gate, times, useBench } from "../recipe-support.ts";
import { atLevel, useWarnings } from "./support.ts";

const t = useBench();
useWarnings();

/** Simulates a worker that claims the waiting jobs and then crashes. */
async function crash(options = {}) {
  const dying = await t.cluster.connect();
  await dying
    .queue("q")
    .work(() => gate().opened, { concurrency: 9, ttlMs: 300, onError() {}, ...options });
  await t.cluster.advance(500);
  dying.close();
}

describe.each([4, 5])("at feature level %d", (level) => {
  test.each([
    ["each in its own group", (at: number) => ({ group: `g${at}` })],
    ["without a group", () => ({})],
  ])("a worker runs one suspect job at a time, alongside new jobs: %s", async (_, groupOf) => {
    await t.restart(atLevel(level));
    const queue = t.boat.queue("q");
    await queue.addMany(times(4, (at) => ({ data: "suspect", id: `${at}`, ...groupOf(at) })));
    await crash();
    await crash();
    const [started, reports] = [[], []];
    let [running, peak] = [0, 0];
    const handler = async ({ data }) => {
      started.push(data);
      if (data === "new") return;
      peak = Math.max(peak, ++running);
      await t.cluster.advance(2000);
      running -= 1;
    };
    await queue.work(handler, {
      concurrency: 9,
      onError: ({ code }, job) => reports.push([code, job.id]),
    });
    await t.cluster.advance(600);
    await queue.add("new", groupOf(3));
    await t.cluster.advance(100);
    expect([started, (await queue.get("3")).crashes]).toEqual([["suspect", "new"], 2]);
    await t.cluster.advance("12s");
    expect([peak, reports.sort()]).toEqual([1, times(4, (at) => ["job-suspect", `${at}`])]);
  });
});

test("with one slot per group, no job overtakes a suspect job in its group", async () => {
  const queue = t.boat.queue("q");
  await queue.setLimits({ runningPerGroup: 1 });
  await queue.addMany(["a1", "b1", "b2"].map((id) => ({ data: 0, id, group: id[0] })));
  await crash();
  await crash();
  const started = [];
  const handler = async ({ id }) => {
    started.push(id);
    await t.cluster.advance(500);
  };
  await queue.work(handler, { concurrency: 9, onError() {} });
  await t.cluster.advance("3s");
  expect(started.filter((id) => id[0] === "b")).toEqual(["b1", "b2"]);
});

test("with maxCrashes 2, the second crash fails the poison job but not the jobs that ran alongside it", async () => {
  const queue = t.boat.queue("q");
  await queue.addMany(["a", "poison", "b", "c"].map((id) => ({ data: 0, id })));
  let crashes = 0;
  for (let round = 0; round < 4; round++) {
    const boat = await t.cluster.connect();
    const handler = async ({ id }) => {
      await t.cluster.advance(id === "poison" ? 20 : 50);
      if (id !== "poison") return;
      crashes += 1;
      boat.close();
    };
    await boat
      .queue("q")
      .work(handler, { concurrency: 9, ttlMs: 300, maxCrashes: 2, onError() {} });
    await t.cluster.advance("2s");
  }
  expect([crashes, await queue.summary()]).toMatchObject([2, { completed: 3, failed: 1 }]);
  expect((await errorOf(queue.result("poison"))).message).toContain("lost the lease 2 times");
});

test.each([
  ["is cancelled", "job-cancelled", (queue) => queue.cancel("stuck")],
  ["loses its key", "job-lost", () => t.boat.delete({ prefix: "queue/q/:running/" })],
])("a handler that hangs after its job %s loses its slot and is reported", async (_, code, end) => {
  const queue = t.boat.queue("q");
  await queue.addMany(["stuck", "next"].map((id) => ({ data: 0, id })));
  const [started, reports] = [[], []];
  const handler = ({ id }) => started.push(id) === 1 && gate().opened;
  await queue.work(handler, {
    ttlMs: 600,
    onError: (error, job) => reports.push([error.code, job.id]),
  });
  await t.cluster.advance(100);
  await end(queue);
  await t.cluster.advance(900);
  expect(started).toEqual(["stuck"]);
  await t.cluster.advance(500);
  expect([started, reports]).toEqual([["stuck", "next"], [[code, "stuck"]]]);
});
