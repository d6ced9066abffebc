/**
 * Checks that on a slow or dead link to the cluster, a library call waits exactly as long as its
 * caller allows.
 */
import { expect, spyOn, test } from "bun:test";
import { SimCluster } from "../../src/simulator/cluster.ts";
import { testCluster } from "../../src/testing.ts";

/** Starts a cluster in which only the clients' links are slow. */
async function clusterBehindLink(roundTripMs: number) {
  using start = spyOn(SimCluster.prototype, "start");
  const cluster = await testCluster();
  const link = { roundTripMs };
  const { network } = start.mock.contexts[0];
  const isClient = ({ from, to }) => `${from} ${to}`.includes("127.0.1.");
  network.deliveryModel = {
    planDeliveries: (sent) => [
      { bytes: sent.bytes, isDuplicate: false, delayMs: isClient(sent) ? link.roundTripMs / 2 : 1 },
    ],
  };
  return Object.assign(cluster, { link });
}

/** Returns the simulated time that the call takes to settle. */
async function durationOf(cluster, call: Promise<unknown>): Promise<number> {
  const startedAt = cluster.now;
  await call.catch(() => undefined);
  return cluster.now - startedAt;
}

test.each([450, 700, 3000])(
  "a watch works with a round-trip time of %d ms",
  async (roundTripMs) => {
    await using cluster = await clusterBehindLink(roundTripMs);
    const boat = await cluster.connect({ timeoutMs: 20 * roundTripMs });
    const watch = boat.watch({ key: "a" });
    await watch.ready;
    await boat.put("a", "1");
    expect((await watch.next()).value.text()).toBe("1");
    expect(watch.connected).toBe(true);
  },
);

test("a mirror's timeout overrides its client's shorter timeout", async () => {
  await using cluster = await clusterBehindLink(700);
  const boat = await cluster.connect({ timeoutMs: 300 });
  expect((await boat.mirror({ timeoutMs: 30_000 })).isCurrent).toBe(true);
});

test("if its watch does not start within the timeout, a mirror opens with the listed keys and catches up later", async () => {
  await using cluster = await clusterBehindLink(2);
  const boat = await cluster.connect({ timeoutMs: 30_000 });
  await boat.put("a", "1");
  cluster.link.roundTripMs = 200;
  const mirror = await boat.mirror({ timeoutMs: 300 });
  expect([mirror.size, mirror.isCurrent]).toEqual([1, false]);
  await cluster.advance("2s");
  expect(mirror.isCurrent).toBe(true);
});

test("metrics wait for the queues as long as the caller allows", async () => {
  await using cluster = await clusterBehindLink(700);
  const boat = await cluster.connect();
  expect(await boat.metrics({ timeoutMs: 30_000 })).toContain("queue_metrics_complete 1");
});

test.each([
  ["metrics", (boat, options) => boat.metrics(options)],
  ["mirror", (boat, options) => boat.mirror(options)],
  ["transact", (boat, options) => boat.transact((tx) => tx.put("app/a", "1"), options)],
])("with a named key, %s returns at its timeout if no response arrives", async (_, call) => {
  await using cluster = await clusterBehindLink(2);
  const secret = await (await cluster.connect()).createKey("app", { write: "" });
  const boat = await cluster.connect({ secret, timeoutMs: 30_000 });
  cluster.link.roundTripMs = 1e7;
  expect(await durationOf(cluster, call(boat, { timeoutMs: 300 }))).toBeWithin(300, 400);
});
