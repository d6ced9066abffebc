/**
 * Tests that a test cluster's `skip` returns only after the cluster and its clients have reacted to
 * the time jump.
 */
import { describe, expect, test } from "bun:test";
import { type TestCluster, testCluster } from "../../../src/testing.ts";
import { sampled } from "../../support/harness/sweep.ts";
import { times } from "./recipe-support.ts";

const others = (id: number): number[] => [1, 2, 3].filter((other) => other !== id);

async function msOfSkip(cluster: TestCluster): Promise<number> {
  const startedAt = cluster.now;
  await cluster.skip("1d");
  return Math.round(cluster.now - startedAt);
}

const faults: Record<string, (cluster: TestCluster, leader: number) => void> = {
  nothing: () => undefined,
  "the leader crashes": (cluster, leader) => cluster.kill(leader),
  "a follower crashes": (cluster, leader) => cluster.kill(others(leader)[0]!),
  "the leader is paused": (cluster, leader) => cluster.pause(leader),
  "the leader is partitioned": (cluster, leader) => cluster.partition([leader], others(leader)),
  "all nodes restart": (cluster) => times(3, (at) => cluster.restart(at + 1)),
};

describe.each(Object.entries(faults))("with the injected fault: %s", (_, fault) => {
  test.each(sampled([1, 2], 2))(
    "each skip runs the nightly job and delivers that day's key expiry (seed %d)",
    async (seed) => {
      await using cluster = await testCluster({ seed });
      const [worker, reader] = [await cluster.connect(), await cluster.connect()];
      for (const day of [1, 2, 3])
        await reader.put(`day/${day}`, "", { ttlMs: (day - 0.5) * 864e5 });
      const mirror = await reader.mirror({ prefix: "day/" });
      let runs = 0;
      await worker.queue("q").repeat("nightly", {}, { cron: "0 3 * * *" });
      await worker.queue("q").work(() => void runs++);
      for (const day of [1, 2, 3]) {
        if (day === 2) fault(cluster, await cluster.leader());
        await cluster.skip("1d");
        expect([runs, mirror.size]).toEqual([day, 3 - day]);
      }
    },
  );
});

test("a skip waits for a leader election, even if no client is waiting", async () => {
  await using cluster = await testCluster();
  await cluster.killLeader();
  await cluster.skip("1d");
  const { now } = cluster;
  await cluster.leader();
  expect(cluster.now).toBe(now);
});

test("a skip waits for jobs that take more than 100 ms", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const boat = await cluster.connect();
  await Promise.all(times(50, (at) => boat.queue("q").add(at, { delayMs: 3_600_000 })));
  await boat.queue("q").work(() => boat.increment("runs"));
  expect(await msOfSkip(cluster)).toBeWithin(101, 1000);
  expect((await boat.get("runs"))?.text()).toBe("50");
});

test("a skip does not wait for clients or nodes that cannot respond", async () => {
  await using cluster = await testCluster();
  const leader = await cluster.leader();
  const [first, second] = others(leader) as [number, number];
  cluster.kill(first);
  const [paused, cutOff, closed] = await Promise.all(times(4, () => cluster.connect()));
  for (const boat of [paused, cutOff, closed]) boat!.get("k").catch(() => undefined);
  cluster.pause(paused!);
  cluster.partition([cutOff!], [1, 2, 3]);
  closed!.close();
  expect(await msOfSkip(cluster)).toBe(100);
  cluster.partition([leader], [second]);
  await cluster.advance("3s");
  expect(await msOfSkip(cluster)).toBe(100);
  cluster.heal();
  expect(await msOfSkip(cluster)).toBeGreaterThan(100);
});

test("a skip returns even if a client is never idle", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const boat = await cluster.connect();
  const poll = (): unknown => boat.get("k").then(poll, () => undefined);
  poll();
  expect(await msOfSkip(cluster)).toBe(5000);
});
