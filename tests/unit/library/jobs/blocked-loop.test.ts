/** Handlers that block the event loop for longer than their lease. A paused client stands for that. */
import { expect, test } from "bun:test";
import type { Boat, JobContext } from "../../../../src/index.ts";
import { gate, times, useBench } from "../recipe-support.ts";
import { collect, none, useWarnings } from "./support.ts";

const t = useBench();
const warnings = useWarnings();
const ttlMs = 1000;

/** The caller goes on before the timers of the client, as after a computation. */
async function block(boat: Boat, ms: number): Promise<void> {
  t.cluster.pause(boat);
  await t.cluster.advance(ms);
  void t.cluster.advance(0).then(() => t.cluster.resume(boat));
}

const commits = async (): Promise<string | undefined> => (await t.other.get("commits"))?.text();

/** Returns the ids of the runs. `after` is what the handler does after its block. */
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

/** A worker that returns jobs after their lease, and has no room to take one. */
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

test.each(endings.flatMap((ending) => [1, 4].map((concurrency) => [...ending, concurrency])))(
  "with one worker, a handler that blocks and %s runs once (%p, concurrency %d)",
  async (_, after, concurrency) => {
    const runs = await workBlocking(t.boat, after, { concurrency });
    for (const id of "ab") {
      await t.other.queue("q").add(0, { id });
      await t.cluster.advance("4s");
    }
    expect([runs, await commits(), warnings]).toEqual([["a", "b"], "2", []]);
  },
);

test.each([
  ["returns", undefined, {}, 4],
  ["returns", undefined, { group: "g", priority: 3 }, 1],
  ["waits", wait, {}, 1],
])(
  "a handler that %s commits if its job was returned, but not taken (%#)",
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

test("a returned job is not completed by a handler that has seen its aborted signal", async () => {
  await startBusyWorker();
  const aborted: boolean[] = [];
  await workBlocking(t.boat, ({ signal }) => wait().then(() => aborted.push(signal.aborted)));
  await t.other.queue("q").add(0);
  await t.cluster.advance("8s");
  expect([aborted, await commits()]).toEqual([[true, false], "1"]);
});

test.each(["a read has changed", "it is cancelled"])(
  "a returned job is not completed if %s",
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
  /may run elsewhere: its lease of 1000 ms has ended while the event loop was blocked or the process was suspended, for at least 21\d\d ms\. Raise `ttlMs`, or compute in a worker thread$/;

test("if another worker has taken the job, the report names the cause", async () => {
  await workBlocking(t.boat);
  await t.other.queue("q").add(0, { id: "a" });
  await t.cluster.advance(50);
  const seen = await collect(t.other.queue("q"), { ttlMs });
  await t.cluster.advance("4s");
  expect([seen, await commits()]).toEqual([[0], undefined]);
  expect(warnings.map(({ code }) => code)).toEqual(["job-lost"]);
  expect(warnings[0].text).toMatch(cause);
  expect(warnings[0].text).toStartWith('job "a" of the queue "q" has run, but is not completed');
});

test("a handler that obeys its signal is reported, and its second run has a longer lease", async () => {
  const obey = ({ signal }: JobContext) => wait().then(() => signal.throwIfAborted());
  const runs = await workBlocking(t.boat, obey, { attempts: 1 });
  await t.other.queue("q").add(0, { id: "a" });
  await t.cluster.advance("9s");
  expect([runs, await commits()]).toEqual([["a", "a"], "1"]);
  expect(warnings.map(({ code }) => code)).toEqual(["job-lost"]);
  expect(warnings[0].text).toMatch(cause);
  expect(warnings[0].text).toStartWith('job "a" of the queue "q" is aborted, and runs again');
});

test("two workers do not take a blocking job from each other for ever", async () => {
  const boats = await Promise.all(times(2, () => t.cluster.connect()));
  const runs = await Promise.all(boats.map((boat) => workBlocking(boat)));
  await t.other.queue("q").add(0, { id: "a" });
  await t.cluster.advance("12s");
  expect([runs.flat().length, await commits()]).toEqual([3, "1"]);
});
