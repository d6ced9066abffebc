/**
 * Checks that on a slow or dead link to the cluster, a library call waits exactly as long as its
 * caller allows, and that the short timeouts of the operator's commands apply to each round trip.
 */
import { expect, spyOn, test } from "bun:test";
import { Client } from "../../src/connection/client.ts";
import { ClusterObserver } from "../../src/connection/cluster-observer.ts";
import { queryCluster } from "../../src/connection/node-client.ts";
import { clusterBehindLink, durationOf } from "../support/harness/linked-cluster.ts";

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

test.each(["status", "health"])(
  "%s ends at its timeout even while a handshake makes progress",
  async (call) => {
    await using cluster = await clusterBehindLink(250);
    const boat = await cluster.connect();
    expect(await durationOf(cluster, boat[call]({ timeoutMs: 300 }))).toBeWithin(300, 310);
  },
);

/** Returns what a command needs to reach the cluster from a new process. */
async function commandTarget(cluster) {
  using open = spyOn(Client, "open");
  await cluster.connect();
  const [{ nodes, cluster: clusterId, keys, machine }] = open.mock.lastCall;
  return { nodes: nodes.map((node) => ({ ...node, pid: null })), clusterId, keys, machine };
}

test.each([2, 180, 480])(
  "with a timeout of 500 ms, status and doctor find the running nodes over a round trip of %d ms",
  async (roundTripMs) => {
    await using cluster = await clusterBehindLink(roundTripMs);
    const target = await commandTarget(cluster);
    const dead = ((await cluster.leader()) % 3) + 1;
    cluster.kill(dead);
    const expected = [1, 2, 3].map((id) => id !== dead);
    const querying = target.machine.wait(queryCluster(target, 500));
    // The dead node costs one timeout, however long the others take.
    expect(await durationOf(cluster, querying)).toBeCloseTo(Math.max(500, 3 * roundTripMs), -1);
    expect((await querying).nodes.map(({ status }) => status !== null)).toEqual(expected);
    const observer = new ClusterObserver({ ...target, timeoutMs: 500 });
    const messages = await target.machine.wait(observer.observe());
    observer.close();
    expect(messages.map(({ activity }) => activity !== null)).toEqual(expected);
  },
);
