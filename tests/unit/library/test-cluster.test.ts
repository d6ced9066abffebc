/**
 * Tests `testCluster`: when simulated time advances, what the seed determines, and the faults that
 * a test can inject.
 */
import { expect, test } from "bun:test";
import type { Boat } from "../../../src/index.ts";
import { testCluster } from "../../../src/testing.ts";

/** Runs all pending work that does not need simulated time to pass. */
const settle = async (): Promise<void> => {
  for (let turn = 0; turn < 20; turn++) await new Promise((resolve) => setImmediate(resolve));
};

test("a client's first request is not lost while its handshake is in progress", async () => {
  for (let seed = 1; seed <= 12; seed++) {
    await using cluster = await testCluster({ nodes: 1, seed });
    const boat = await cluster.connect();
    const startedAt = cluster.now;
    await boat.get("a");
    expect(cluster.now - startedAt).toBeLessThan(20);
  }
});

test("the same seed produces the same run", async () => {
  const run = async (seed: number): Promise<readonly number[]> => {
    await using cluster = await testCluster({ seed });
    const clients = [await cluster.connect(), await cluster.connect()];
    const times: number[] = [];
    const work = async (boat: Boat): Promise<void> => {
      for (let round = 0; round < 5; round++) times.push(await boat.increment("n"), cluster.now);
    };
    const working = clients.map(work);
    times.push(await cluster.killLeader());
    await Promise.all(working);
    return times;
  };
  expect(await run(3)).toEqual(await run(3));
  expect(await run(3)).not.toEqual(await run(4));
});

test("simulated time stands still while the test awaits something outside the cluster", async () => {
  await using cluster = await testCluster();
  const boat = await cluster.connect();
  await boat.put("k", "v", { ttlMs: 1000 });
  const lock = await boat.lock("held");
  const changes = boat.watch()[Symbol.asyncIterator]();
  const change = changes.next();
  await boat.get("k");
  await settle();
  const before = cluster.now;
  await settle();
  expect(cluster.now).toBe(before);
  expect(await boat.get("k")).not.toBeNull();
  expect(lock.signal.aborted).toBe(false);
  // Advancing the time expires the key, which the watch reports.
  expect(await Promise.all([change, cluster.advance("2s")])).toMatchObject([
    { value: { type: "delete", key: "k" } },
    undefined,
  ]);
});

test("a change reaches a watch even while the test awaits something outside the cluster", async () => {
  await using cluster = await testCluster();
  const boat = await cluster.connect();
  let seen = "";
  const watch = async (): Promise<void> => {
    for await (const change of boat.watch()) seen += change.key;
  };
  const watching = watch();
  await boat.put("k", "v");
  while (seen === "") await settle();
  cluster.close();
  await watching;
  expect(seen).toBe("k");
});

test("calls complete even if the test has replaced the global timers", async () => {
  const { setImmediate, setTimeout } = globalThis;
  const never = (() => undefined) as unknown;
  Object.assign(globalThis, { setImmediate: never, setTimeout: never });
  try {
    await using cluster = await testCluster();
    const boat = await cluster.connect();
    expect(await boat.lock("k", () => boat.increment("n"))).toBe(1);
  } finally {
    Object.assign(globalThis, { setImmediate, setTimeout });
  }
});

test("`advance` accepts duration strings and milliseconds, and calls can overlap", async () => {
  await using cluster = await testCluster();
  const began = cluster.now;
  const ends: number[] = [];
  const sleep = async (duration: "2s" | "500ms" | 1000): Promise<void> => {
    await cluster.advance(duration);
    ends.push(cluster.now - began);
  };
  await Promise.all([sleep("2s"), sleep("500ms"), sleep(1000)]);
  expect(ends).toEqual([500, 1000, 2000]);
  await expect(cluster.advance("soon" as "1s")).rejects.toThrow("soon");
});

test("simulated time continues after a restart and after `resume`", async () => {
  await using cluster = await testCluster();
  const boat = await cluster.connect();
  const { revision } = await boat.put("k", "v");
  const change = boat.watch({ after: revision - 1 }).next();
  for (const node of [1, 2, 3]) cluster.kill(node);
  await settle();
  cluster.restart();
  expect((await change).value).toMatchObject({ key: "k" });
  const entry = boat.get("k");
  cluster.pause(boat);
  await settle();
  cluster.resume(boat);
  expect((await entry)?.text()).toBe("v");
});

test("killed nodes keep their data", async () => {
  await using cluster = await testCluster();
  const boat = await cluster.connect();
  await boat.put("k", "v");
  for (const node of [1, 2, 3]) cluster.kill(node);
  await expect(boat.get("k", { timeoutMs: 1000 })).rejects.toMatchObject({ name: "TimeoutError" });
  cluster.restart();
  expect((await boat.get("k"))?.text()).toBe("v");
});

test("a partition isolates nodes and clients until it is healed", async () => {
  await using cluster = await testCluster({ nodes: 5 });
  const [inside, outside] = [await cluster.connect(), await cluster.connect()];
  cluster.partition([1, 2, inside], [3, 4, 5]);
  const write = inside.put("k", "inside", { timeoutMs: 5000 });
  const failure = write.then(
    () => null,
    (error) => error,
  );
  await outside.put("k", "outside", { timeoutMs: 20_000 });
  expect(await failure).toMatchObject({ name: "TimeoutError" });
  cluster.heal();
  expect((await inside.get("k"))?.text()).toBe("outside");
});

test("a paused leader is replaced, and becomes a follower when it is resumed", async () => {
  await using cluster = await testCluster();
  const boat = await cluster.connect();
  const old = await cluster.leader();
  cluster.pause(old);
  await boat.put("k", "v", { timeoutMs: 20_000 });
  const leader = await cluster.leader();
  expect(leader).not.toBe(old);
  cluster.resume(old);
  await cluster.advance("1s");
  const { nodes } = await boat.status();
  expect(nodes.find(({ id }) => id === old)).toMatchObject({ role: "follower" });
});

test("a paused client can be disposed of, and its lock stays held", async () => {
  await using cluster = await testCluster();
  const [paused, other] = [await cluster.connect(), await cluster.connect()];
  await paused.lock("job");
  cluster.pause(paused);
  await paused[Symbol.asyncDispose]();
  await expect(other.lock("job", { waitMs: 0 })).rejects.toMatchObject({ code: "not-acquired" });
});

test("clients see whole milliseconds, so a job that fails between two of them is listed", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const queue = (await cluster.connect()).queue("q");
  await queue.work(() => Promise.reject(new Error("no")), { attempts: 1, onError() {} });
  await cluster.advance(0.3);
  await queue.add(1);
  await cluster.advance("1s");
  const jobs = await queue.list({ state: "failed" });
  expect(jobs.map(({ times }) => [times.addedAt % 1, times.finishedAt % 1])).toEqual([[0, 0]]);
});
