/** Tests that jobs that crash their workers, and handlers that hang, do not block other jobs. */
import { describe, expect, test } from "bun:test";
import { sampled } from "../../../support/harness/sweep.ts";
import { errorOf, gate, times, useBench } from "../recipe-support.ts";
import { useWarnings } from "./support.ts";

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

describe("with several suspects", () => {
  test.each(
    sampled(
      [
        ["each in its own group", (at: number) => ({ group: `g${at}` })],
        ["without a group", () => ({})],
      ],
      2,
    ),
  )("a worker runs one suspect job at a time, alongside new jobs: %s", async (_, groupOf) => {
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

describe("a job's last run", () => {
  const isolating = {
    concurrency: 3,
    ttlMs: 300,
    maxCrashes: 2,
    isolateAfterCrashes: 1,
    onError() {},
  };

  /** Starts a worker whose jobs take `data` milliseconds. Returns the log of starts and ends. */
  async function logRuns(options = {}) {
    const log = [];
    const handler = async ({ id, data }) => {
      log.push(`+${id}`);
      await t.cluster.advance(data);
      log.push(`-${id}`);
    };
    const all = { ...isolating, ...options };
    return { log, worker: await t.boat.queue("q").work(handler, all) };
  }

  /** Leaves the job "last" with one crash, behind a job "long" that takes two seconds. */
  async function addLastBehindLong() {
    const queue = t.boat.queue("q");
    await queue.add(1000, { id: "last" });
    await crash();
    await queue.add(2000, { id: "long", priority: -1 });
    return queue;
  }

  test("has the worker to itself", async () => {
    const queue = await addLastBehindLong();
    const { log } = await logRuns();
    await t.cluster.advance(600);
    await queue.addMany(["a", "b"].map((id) => ({ data: 100, id })));
    await t.cluster.advance("4s");
    expect(log.join(" ")).toBe("+long -long +last -last +a +b -a -b");
  });

  test("is the only run that holds up other jobs, and no run is added", async () => {
    const queue = t.boat.queue("q");
    await queue.add(0, { id: "large" });
    await queue.addMany(times(60, () => ({ data: 0 })));
    const hadNeighbors = [];
    async function startProcess() {
      const boat = await t.cluster.connect();
      let running = 0;
      const handler = async ({ id }) => {
        running += 1;
        await t.cluster.advance(100);
        if (id === "large") {
          hadNeighbors.push(running > 1);
          boat.close();
          return startProcess();
        }
        await t.cluster.advance(200);
        running -= 1;
      };
      const options = { concurrency: 3, ttlMs: 300, maxCrashes: 5, onError() {} };
      await boat.queue("q").work(handler, options);
    }
    await startProcess();
    expect((await errorOf(queue.result("large"))).code).toBe("job-failed");
    expect(hadNeighbors).toEqual([true, true, true, true, false]);
  });

  test.each(
    sampled(
      [
        [1, { maxCrashes: 2, isolateAfterCrashes: undefined }, "+last +a -a -last"],
        [2, { maxCrashes: 3, isolateAfterCrashes: undefined }, "+last -last +a -a"],
        [2, { maxCrashes: 3, isolateAfterCrashes: Number.POSITIVE_INFINITY }, "+last +a -a -last"],
        [2, { maxCrashes: 4, isolateAfterCrashes: 1 }, "+last +a -a -last"],
      ],
      4,
    ),
  )("after %d crashes with %j, the order is %s", async (crashes, options, order) => {
    const queue = t.boat.queue("q");
    await queue.add(1000, { id: "last" });
    for (let count = 0; count < crashes; count++) await crash();
    const { log } = await logRuns(options);
    await t.cluster.advance(600);
    await queue.add(100, { id: "a" });
    await t.cluster.advance("2s");
    expect(log.join(" ")).toBe(order);
  });

  describe("with a handler that waits for a result", () => {
    /** Starts a worker whose job "parent" waits for a job "child", through a second client. */
    async function startParent({ afterMs = 0, ...options } = {}) {
      const queue = (await t.cluster.connect()).queue("q");
      const handler = async ({ id, data }) => {
        await t.cluster.advance(id === "parent" ? afterMs : data);
        if (id !== "parent") return id;
        await queue.add(0, { id: "child" });
        return await queue.result("child");
      };
      await t.boat.queue("q").work(handler, { ...isolating, ...options });
    }
    const stateOf = async (id) => (await t.boat.queue("q").get(id))?.state;

    test.each([
      ["a new job", ["parent"], 1],
      ["a job that crashed along with it", ["parent", "child"], 1],
      ["a suspect, even if neither runs alone", ["parent", "child"], 2],
    ])("the worker starts the awaited job if it is %s", async (_, ids, isolateAfterCrashes) => {
      await t.boat.queue("q").addMany(ids.map((id) => ({ data: 0, id })));
      await crash();
      await startParent({ isolateAfterCrashes });
      await t.cluster.advance("2s");
      expect(await stateOf("parent")).toBe("completed");
    });

    test("waiting for a healthy job lets no second suspect start", async () => {
      const queue = t.boat.queue("q");
      await queue.addMany(["parent", "other"].map((id) => ({ data: 0, id })));
      await crash();
      await queue.add(5000, { id: "child" });
      await startParent({ isolateAfterCrashes: 2 });
      await t.cluster.advance("2s");
      expect(await stateOf("other")).toBe("waiting");
    });

    test("the last run does not wait forever for such a handler [slow]", async () => {
      const queue = t.boat.queue("q");
      await queue.add(0, { id: "last" });
      await crash();
      await queue.add(0, { id: "parent", priority: -1 });
      await startParent({ afterMs: 1000 });
      await t.cluster.advance("32s");
      expect([await stateOf("parent"), await stateOf("last")]).toEqual(["completed", "completed"]);
    });

    test("other waits in the process do not end the isolation", async () => {
      const [queue, other] = [t.boat.queue("q"), t.boat.queue("other")];
      await queue.add(0, { id: "last" });
      await crash();
      await queue.add(0, { id: "long", priority: -1 });
      await queue.add(0, { id: "a", delayMs: 1000 });
      await other.add(0, { id: "never" });
      const [log, results] = [[], [queue.result("a")]];
      await t.cluster.advance(10);
      const handler = async ({ id }) => {
        log.push(`+${id}`);
        if (id === "last") await queue.result("long");
        await other.result("never", { timeoutMs: 40_000 }).catch(() => undefined);
        log.push(`-${id}`);
      };
      await queue.work(handler, { ...isolating, ttlMs: 10_000 });
      await t.cluster.advance("45s");
      await Promise.all([...results, queue.result("a")]);
      expect(log.join(" ")).toBe("+long -long +last -last +a -a");
    });
  });

  test.each(
    sampled(
      [
        [3, 45_000, ["no other job for 60 s, and the queue has 1 waiting job"]],
        [3, 200_000, []],
        [1, 45_000, []],
      ],
      3,
    ),
  )("with %d slots and a job due after %d ms, it warns %j", async (concurrency, delayMs, texts) => {
    const queue = t.boat.queue("q");
    await queue.add(130_000, { id: "last" });
    await crash();
    await queue.add(0, { delayMs });
    const messages = [];
    await logRuns({
      concurrency,
      ttlMs: 10_000,
      onError: ({ message }) => messages.push(message),
    });
    await t.cluster.advance("140s");
    expect(messages.slice(1)).toEqual(texts.map((text) => expect.stringContaining(text)));
  });

  test("shares the worker if it is also the first run", async () => {
    await t.boat.queue("q").addMany(["a", "b"].map((id) => ({ data: 100, id })));
    const { log } = await logRuns({ maxCrashes: 1 });
    await t.cluster.advance(500);
    expect(log.join(" ")).toBe("+a +b -a -b");
  });

  test.each([
    ["the queue is paused", (queue) => queue.pause(), "waiting"],
    ["the job is cancelled", (queue) => queue.cancel("last"), undefined],
    ["the worker stops", (_, worker) => void worker.stop(), "waiting"],
  ])("does not start if %s while it waits for the other jobs", async (_, interrupt, state) => {
    const queue = await addLastBehindLong();
    const { log, worker } = await logRuns();
    await t.cluster.advance(1000);
    expect((await queue.get("last")).state).toBe("running");
    await interrupt(queue, worker);
    await t.cluster.advance(100);
    expect((await queue.get("last"))?.state).toBe(state);
    await t.cluster.advance("3s");
    expect(log.join(" ")).toBe("+long -long");
  });

  test("counts toward a rate limit at the time when it starts", async () => {
    const queue = await addLastBehindLong();
    const { log } = await logRuns({ limit: { jobs: 2, windowMs: 1400 } });
    await t.cluster.advance(600);
    await queue.addMany(["a", "b"].map((id) => ({ data: 0, id })));
    await t.cluster.advance(2600);
    expect(log.join(" ")).toBe("+long -long +last -last +a -a");
  });
});

describe.each([
  ["is cancelled", "job-cancelled", (queue) => queue.cancel("slow")],
  ["loses its key", "job-lost", () => t.boat.delete({ prefix: "queue/q/:running/" })],
])("after its job %s", (_, code, end) => {
  async function startSlowJob(options, cleanUp = () => gate().opened) {
    const queue = t.boat.queue("q");
    await queue.addMany(["slow", "next"].map((id) => ({ data: 0, id })));
    const [started, reports] = [[], []];
    const handler = ({ id }) => started.push(id) === 1 && cleanUp();
    const onError = (error, job) => reports.push([error.code, job.id]);
    await queue.work(handler, { ttlMs: 600, onError, ...options });
    await t.cluster.advance(100);
    await end(queue);
    return { started, reports };
  }

  test.each([
    [undefined, 30_000],
    [1000, 1000],
    [0, 0],
  ])(
    "a hanging handler with abortGraceMs %p keeps its slot for %d ms",
    async (abortGraceMs, ms) => {
      const { started, reports } = await startSlowJob({ abortGraceMs });
      if (ms > 0) await t.cluster.advance(ms - 100);
      if (ms > 0) expect(started).toEqual(["slow"]);
      await t.cluster.advance(500);
      expect([started, reports]).toEqual([["slow", "next"], [[code, "slow"]]]);
    },
  );

  test("a slow handler is reported after a second, and can keep its slot forever", async () => {
    const cleanedUp = gate();
    const options = { abortGraceMs: Number.POSITIVE_INFINITY };
    const { started, reports } = await startSlowJob(options, () => cleanedUp.opened);
    await t.cluster.advance(900);
    expect(reports).toEqual([]);
    await t.cluster.advance(400);
    expect(reports).toEqual([[code, "slow"]]);
    await t.cluster.advance("1m");
    expect(started).toEqual(["slow"]);
    cleanedUp.open();
    await t.cluster.advance(100);
    expect(started).toEqual(["slow", "next"]);
  });
});
