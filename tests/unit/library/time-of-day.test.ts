/**
 * Tests the cluster's wall-clock time as applications see it: after downtime, with wrong clocks,
 * and in tests that skip weeks.
 */

import { describe, expect, test } from "bun:test";
import { diagnoseCluster } from "../../../src/diagnostics/diagnosis.ts";
import { statusOf } from "../../../src/diagnostics/reports/cluster-activity.ts";
import {
  explainClockJump,
  latestClockJump,
} from "../../../src/diagnostics/reports/cluster-clocks.ts";
import type { Scheduled } from "../../../src/index.ts";
import type { SimServer } from "../../../src/simulator/server.ts";
import { sampled } from "../../support/harness/sweep.ts";
import { errorOf, requestsOf, useBench } from "./recipe-support.ts";

const bench = useBench();
const [hourMs, dayMs] = [3_600_000, 86_400_000];
const yearMs = 365 * dayMs;

let servers: SimServer[] = [];

async function start(nodes: number, skews: Record<number, number> = {}): Promise<void> {
  servers = [];
  const prepare = (server: SimServer): void => {
    server.skewMs = skews[server.id] ?? 0;
    servers[server.id] = server;
  };
  await bench.restart({ nodes, prepare });
}

const schedule = (when: { delayMs?: number; runAt?: Date | number }, prefix = "due/") =>
  bench.boat.txn({ do: [{ schedule: prefix, value: "", ...when }] });

/**
 * Returns when the next key under `prefix` is due, on the test's clock, so that the result does not
 * depend on when this is called.
 */
async function dueAt(prefix = "due/"): Promise<number> {
  const { results } = await bench.boat.txn({ do: [{ take: prefix, into: "taken/", limit: 0 }] });
  return bench.cluster.now + (results[0] as Scheduled).nextMs!;
}

/**
 * Expects `actual` to be between 2 ms before and `lateMs` after `expected`. The tolerance allows
 * for request latency.
 */
function expectNear(actual: number, expected: number, lateMs = 30): void {
  expect(actual - expected).toBeGreaterThanOrEqual(-2);
  expect(actual - expected).toBeLessThanOrEqual(lateMs);
}

async function delay(delayMs: number, prefix = "due/"): Promise<number> {
  await bench.boat.now();
  await bench.boat.put("session", "");
  const expected = bench.cluster.now + delayMs;
  await schedule({ delayMs }, prefix);
  return expected;
}

async function stopAll(ms: number): Promise<void> {
  for (const server of servers.filter((one) => one.isRunning)) bench.cluster.kill(server.id);
  await bench.cluster.advance(ms);
}

const expectRightTime = async (): Promise<void> =>
  expectNear(await bench.boat.now().then((now) => bench.cluster.timeOfDay - now), 0);

describe.each([1, 3])("with %d nodes", (nodes) => {
  test("downtime counts toward a delay, but not toward a lock's TTL", async () => {
    await start(nodes);
    const lock = await bench.other.lock("a", { ttlMs: 10_000 });
    const expected = await delay(60_000);
    await stopAll(0);
    await bench.cluster.skip(30_000);
    bench.cluster.restart();
    expectNear(await dueAt(), expected - 30_000);
    await expectRightTime();
    expect(await bench.boat.count({ prefix: "lock/" })).toBe(1);
    await lock.release();
  });

  test("a delay that starts right after a leader stall lasts its full length", async () => {
    await start(nodes);
    await bench.boat.put("session", "");
    const leader = await bench.cluster.leader();
    bench.cluster.pause(leader);
    await bench.cluster.advance(550);
    const scheduled = schedule({ delayMs: 60_000 });
    await bench.cluster.advance(10);
    const expected = bench.cluster.now + 60_000;
    bench.cluster.resume(leader);
    await scheduled;
    await bench.cluster.advance(2000);
    expectNear(await dueAt(), expected);
  });

  test("delays are unaffected when the clocks are set back and then corrected", async () => {
    await start(nodes);
    const first = await delay(hourMs);
    await bench.cluster.setTimeOfDay(bench.cluster.timeOfDay - yearMs);
    await expectRightTime();
    const second = await delay(hourMs, "second/");
    await stopAll(5000);
    bench.cluster.restart();
    expectNear(await dueAt(), first);
    await bench.cluster.skip(yearMs);
    await expectRightTime();
    expectNear(await dueAt(), first);
    expectNear(await dueAt("second/"), second);
  });

  test("an idle cluster writes nothing", async () => {
    await start(nodes);
    await bench.boat.now();
    await bench.cluster.advance(100);
    const { log } = servers[1]!.replica!.state;
    const before = log.lastIndex;
    await bench.cluster.advance(5000);
    expect(log.lastIndex).toBe(before);
  });
});

describe.each([yearMs, -yearMs, 5000, -5000])(
  "when one of three clocks is off by %d ms",
  (skewMs) => {
    test.each(sampled([1, 2, 3], 3))(
      "the time and delays are correct if node %d is off from the start",
      async (id) => {
        await start(3, { [id]: skewMs });
        const expected = await delay(hourMs);
        await expectRightTime();
        await stopAll(10_000);
        bench.cluster.restart();
        expectNear(await dueAt(), expected);
      },
    );

    test.each([0, 1])(
      "the time and delays are correct if the clock goes wrong later, on the leader + %d",
      async (distance) => {
        await start(3);
        const expected = await delay(hourMs);
        servers[1 + (((await bench.cluster.leader()) - 1 + distance) % 3)]!.skewMs = skewMs;
        await bench.cluster.advance(1000);
        await expectRightTime();
        await bench.cluster.killLeader();
        expectNear(await dueAt(), expected, 5000);
      },
    );

    test("no delay ends early while another node is down, or when that node returns", async () => {
      await start(3);
      const first = await delay(hourMs);
      await stopAll(20_000);
      servers[1]!.skewMs = skewMs;
      for (const id of [1, 2]) bench.cluster.restart(id);
      const second = await delay(hourMs, "second/");
      bench.cluster.restart(3);
      await bench.cluster.advance(2000);
      await expectRightTime();
      // If the wrong clock is behind, two clocks are not enough to tell how long the cluster was
      // down.
      expectNear(await dueAt(), first, skewMs > 0 ? 30 : 25_000);
      expectNear(await dueAt("second/"), second);
    });
  },
);

test("a single node trusts its own machine's clock", async () => {
  await start(1);
  const expected = await delay(2 * dayMs);
  servers[1]!.skewMs = dayMs;
  expectNear(await dueAt(), expected - dayMs);
});

test("a schedule step accepts `runAt`, and writes no clock key", async () => {
  const { cluster, boat } = bench;
  const expected = cluster.now + dayMs;
  await schedule({ runAt: new Date(cluster.timeOfDay + dayMs) });
  expectNear(await dueAt(), expected);
  expect(await boat.count({ prefix: "" })).toBe(1);
  const inSeconds = await errorOf(schedule({ runAt: cluster.timeOfDay / 1000 }));
  expect(inSeconds.message).toContain("a Unix timestamp in milliseconds");
});

test("locks and watches keep working when a test skips weeks ahead", async () => {
  await start(3);
  const { cluster, boat, other } = bench;
  const lock = await boat.lock("a", { ttlMs: 5000 });
  const watch = other.watch({ key: "k", after: (await boat.put("k", "1")).revision });
  const [startedAt, timeOfDay] = [cluster.now, cluster.timeOfDay];
  await cluster.skip("6w");
  expect(cluster.now - startedAt).toBe(100);
  expectNear(await boat.now(), timeOfDay + 42 * dayMs + 100);
  await boat.put("k", "2");
  expect((await watch[Symbol.asyncIterator]().next()).value.text()).toBe("2");
  expect(lock.signal.aborted).toBe(false);
});

test("doctor names the nodes whose clocks are wrong", async () => {
  await start(3, { 1: yearMs, 2: 300 });
  const diagnose = async () => {
    await bench.cluster.advance(3000);
    const request = { id: 1, after: 0, entriesAfter: 0 };
    return diagnoseCluster(
      servers
        .slice(1)
        .map(({ id, replica }) => ({ node: id, activity: replica!.activity(request) })),
    );
  };
  const ahead = await diagnose();
  expect(ahead.state).toBe("degraded");
  expect(ahead.text).toEndWith(
    "but the clock of node 1 is 365 days ahead; synchronize the clocks with NTP.",
  );
  servers[1]!.skewMs = -3500;
  expect((await diagnose()).text).toContain("but the clock of node 1 is 3.5 s behind;");
  servers[1]!.skewMs = 0;
  expect((await diagnose()).state).toBe("well");
});

test.each([1, 3])("a jump of %d clock(s) is logged and reported by doctor", async (nodes) => {
  await start(nodes);
  const { cluster, boat } = bench;
  const lines = () =>
    servers.slice(1).flatMap(({ events }) => events.filter(({ code }) => code === "clock-jumped"));
  const jump = () =>
    latestClockJump(
      servers.slice(1).map(({ id, replica }) => {
        const activity = replica!.activity({ id: 1, after: 0, entriesAfter: 0 });
        return statusOf({ node: id, activity })!;
      }),
    );
  await stopAll(hourMs);
  cluster.restart();
  await boat.now();
  await cluster.skip(500);
  expect([lines(), jump()]).toEqual([[], null]);
  for (const stepMs of [yearMs, -yearMs]) {
    await cluster.setTimeOfDay(cluster.timeOfDay + stepMs);
    await boat.now();
    await cluster.advance("3s");
  }
  expect(lines().map(({ text }) => text.split(",")[0])).toEqual([
    "the wall clock jumped 365 days ahead",
    "the wall clock jumped 365 days back",
  ]);
  expect(explainClockJump(jump()!)).toMatch(/^3.\d s ago, the wall clock jumped 365 days back/);
  await stopAll(yearMs);
  cluster.restart();
  await boat.now();
  expect(explainClockJump(jump()!)).toContain("ahead, which is treated as correcting");
  expect(latestClockJump([{ clockJump: { stepMs: yearMs, agoMs: dayMs + 1 } }])).toBeNull();
});

test.each([
  ["behind", -yearMs, hourMs],
  ["ahead", yearMs, yearMs + hourMs],
])("`expiresAt` is honored after clocks that were %s are corrected", async (_, errorMs, leftMs) => {
  const { cluster, boat } = bench;
  const expiresAt = cluster.timeOfDay + leftMs;
  await boat.put("before", "", { expiresAt });
  await cluster.setTimeOfDay(cluster.timeOfDay + errorMs);
  await boat.put("during", "", { expiresAt });
  await boat.transact((tx) => tx.put("in-transaction", "", { expiresAt }));
  await cluster.setTimeOfDay(cluster.timeOfDay - errorMs);
  await cluster.setTimeOfDay(expiresAt - 5000);
  expect(await boat.count({ prefix: "" })).toBe(3);
  await cluster.advance("6s");
  expect(await boat.count({ prefix: "" })).toBe(0);
});

test("entries, versions and changes report `changedAt`, even after a restart", async () => {
  const { cluster, boat } = bench;
  const { revision: after } = await boat.put("other", "");
  const moments: number[] = [];
  for (const write of [
    () => boat.put("k", "1"),
    () => boat.delete("k"),
    () => boat.put("k", "2"),
  ]) {
    await cluster.skip("1d");
    moments.push(cluster.timeOfDay);
    await write();
  }
  cluster.restart(1);
  const changes = [];
  for await (const change of boat.watch({ key: "k", after })) if (changes.push(change) === 3) break;
  const versions = (await boat.history("k")).reverse();
  for (const items of [versions, changes])
    for (const [at, moment] of moments.entries()) expectNear(items[at]!.changedAt!, moment);
  const range = { prefix: "k" };
  for (const entry of [
    await boat.get("k"),
    (await boat.mirror(range)).get("k"),
    (await boat.list(range))[0],
    (await boat.list(range, { keysOnly: true }))[0],
  ])
    expect(entry!.changedAt).toBe(versions[2]!.changedAt!);
});

test("after a skip, a worker runs the jobs that became due, and otherwise stays idle", async () => {
  const { cluster, boat } = bench;
  const seen: unknown[] = [];
  await boat.queue("q").add("later", { delayMs: 3 * dayMs });
  await boat.queue("q").work(({ data }) => void seen.push(data));
  await cluster.skip("2d");
  expect(seen).toEqual([]);
  expect(await requestsOf(() => cluster.advance("1s"))).toEqual([]);
  await cluster.skip("1d");
  expect(seen).toEqual(["later"]);
});
