/**
 * Tests handlers that block the event loop for longer than their lease. Pausing the client
 * simulates the blocked loop.
 */
import { expect, test } from "bun:test";
import type { Boat, JobContext } from "../../../../src/index.ts";
import { sampled } from "../../../support/harness/sweep.ts";
import { gate, times, useBench } from "../recipe-support.ts";
import { collect, none, useWarnings } from "./support.ts";

const t = useBench();
const warnings = useWarnings();
const ttlMs = 1000;

/**
 * Simulates blocking the event loop for `ms`. The caller resumes before the client's timers fire,
 * as it would after a long computation.
 */
async function block(boat: Boat, ms: number): Promise<void> {
  t.cluster.pause(boat);
  await t.cluster.advance(ms);
  void t.cluster.advance(0).then(() => t.cluster.resume(boat));
}

const commits = async (): Promise<string | undefined> => (await t.other.get("commits"))?.text();

/**
 * Starts a worker whose handler blocks and then calls `after`. Returns an array that collects the
 * job ID of each run.
 */
async function workBlocking(boat: Boat, after = (_: JobContext): unknown => null, options = {}) {
  const runs: string[] = [];
  await boat.queue("q").work(
    async ({ id }, context) => {
      runs.push(id);
      await block(boat, 2500);
      await after(context);
      context.tx.increment("commits");
    },
    { ttlMs, ...options },
  );
  return runs;
}

/** Starts a worker that requeues jobs whose lease has expired, but has no free slot to run them. */
async function startBusyWorker(): Promise<void> {
  await t.other.queue("q").work(() => gate().opened, { ttlMs });
  await t.other.queue("q").add(0);
  await t.cluster.advance(50);
}

const wait = () => t.cluster.advance(100);
const read = ({ tx }: JobContext) => tx.get("a");
const endings = [
  ["returns", undefined],
  ["waits", wait],
  ["reads", read],
] as const;

test.each(
  sampled(
    endings.flatMap((ending) => [1, 4].map((concurrency) => [...ending, concurrency])),
    3,
  ),
)(
  "with a single worker, a handler that blocks and then %s runs only once (%p, concurrency %d)",
  async (_, after, concurrency) => {
    const runs = await workBlocking(t.boat, after, { concurrency });
    for (const id of "ab") {
      await t.other.queue("q").add(0, { id });
      await t.cluster.advance("4s");
    }
    expect([runs, await commits(), warnings]).toEqual([["a", "b"], "2", []]);
  },
);

test.each(
  sampled(
    [
      ["returns", undefined, {}, 4],
      ["returns", undefined, { group: "g", priority: 3 }, 1],
      ["waits", wait, {}, 1],
    ],
    3,
  ),
)(
  "a handler that blocks and then %s still commits if its job was requeued but not claimed (case %#)",
  async (_, after, rules, concurrency) => {
    await startBusyWorker();
    const runs = await workBlocking(t.boat, after, { concurrency });
    const queue = t.other.queue("q");
    await queue.add(0, { id: "a", ...rules });
    await t.cluster.advance(2000);
    expect(await queue.get("a")).toMatchObject({ state: "waiting" });
    await t.cluster.advance("6s");
    expect([runs, await commits(), warnings]).toEqual([["a"], "1", []]);
    expect(await queue.get("a")).toMatchObject({ state: "completed" });
    expect(await queue.counts()).toEqual({ ...none, running: 1 });
  },
);

test("a handler that has seen its signal aborted cannot complete a requeued job", async () => {
  await startBusyWorker();
  const aborted: boolean[] = [];
  await workBlocking(t.boat, ({ signal }) => wait().then(() => aborted.push(signal.aborted)));
  await t.other.queue("q").add(0);
  await t.cluster.advance("8s");
  expect([aborted, await commits()]).toEqual([[true, false], "1"]);
});

test.each(["a read has changed", "it is cancelled"])(
  "a blocked handler cannot complete its requeued job if %s",
  async (change) => {
    await startBusyWorker();
    const queue = t.other.queue("q");
    await t.boat.queue("q").work(
      async (_, { tx }) => {
        const seen = await tx.get("a");
        if (seen === null) await block(t.boat, 2500);
        tx.put("commits", seen?.text() ?? "stale");
      },
      { ttlMs },
    );
    await queue.add(0, { id: "a" });
    await t.cluster.advance(2000);
    await (change === "it is cancelled" ? queue.cancel("a") : t.other.put("a", "fresh"));
    await t.cluster.advance("2s");
    expect(await commits()).toBe(change === "it is cancelled" ? undefined : "fresh");
  },
);

const cause =
  /may be running elsewhere: its lease of 1000 ms expired while the event loop was blocked or the process was suspended for at least 21\d\d ms\. Raise `ttlMs`, or move the computation to a worker thread$/;

test("if another worker has claimed the job, the warning names the blocked event loop as the cause", async () => {
  await workBlocking(t.boat);
  await t.other.queue("q").add(0, { id: "a" });
  await t.cluster.advance(50);
  const seen = await collect(t.other.queue("q"), { ttlMs });
  await t.cluster.advance("4s");
  expect([seen, await commits()]).toEqual([[0], undefined]);
  expect(warnings.map(({ code }) => code)).toEqual(["job-lost"]);
  expect(warnings[0].text).toMatch(cause);
  expect(warnings[0].text).toStartWith('job "a" in queue "q" ran, but was not marked as completed');
});

test("a blocked handler that honors its signal causes a warning, and its next run gets a longer lease", async () => {
  const obey = ({ signal }: JobContext) => wait().then(() => signal.throwIfAborted());
  const runs = await workBlocking(t.boat, obey, { attempts: 1 });
  await t.other.queue("q").add(0, { id: "a" });
  await t.cluster.advance("9s");
  expect([runs, await commits()]).toEqual([["a", "a"], "1"]);
  expect(warnings.map(({ code }) => code)).toEqual(["job-lost"]);
  expect(warnings[0].text).toMatch(cause);
  expect(warnings[0].text).toStartWith('job "a" in queue "q" was aborted and will run again');
});

test("two workers do not steal a blocking job from each other forever", async () => {
  const boats = await Promise.all(times(2, () => t.cluster.connect()));
  const runs = await Promise.all(boats.map((boat) => workBlocking(boat)));
  await t.other.queue("q").add(0, { id: "a" });
  await t.cluster.advance("12s");
  expect([runs.flat().length, await commits()]).toEqual([3, "1"]);
});
