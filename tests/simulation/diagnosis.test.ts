/**
 * Tests the one-sentence diagnosis of a cluster's state, on simulated clusters with one fault each.
 */
import { expect, test } from "bun:test";
import { formatAddress } from "../../src/base/address.ts";
import { must } from "../../src/base/assert.ts";
import { type NodeId, nodeId, noIndex } from "../../src/base/ids.ts";
import { parseNodeStatus } from "../../src/client/status/node-status.ts";
import { diagnoseCluster } from "../../src/diagnostics/diagnosis.ts";
import type { FeedMessage } from "../../src/diagnostics/reports/cluster-activity.ts";
import { putOperation } from "../../src/operations/command.ts";
import { SimCluster } from "../../src/simulator/cluster.ts";
import { dropOneWay } from "../../src/simulator/network.ts";

const ask = { id: 1, after: 0, entriesAfter: noIndex };

function observe(cluster: SimCluster): readonly FeedMessage[] {
  return [...cluster.servers.values()].map(({ id, replica }) => ({
    ...{ at: cluster.clock.now(), node: id, address: formatAddress(cluster.addressOf(id)) },
    activity: replica?.activity(ask) ?? null,
    error: replica === null ? "connection refused" : null,
  }));
}

const diagnose = (cluster: SimCluster) => diagnoseCluster(observe(cluster));

/** Starts a cluster whose first leader is node 1, so that the expected sentences are fixed. */
function startCluster(servers: number): SimCluster {
  for (let seed = 1; ; seed++) {
    const cluster = new SimCluster({ seed, servers });
    cluster.start();
    expect(cluster.runUntil(() => cluster.leaders().length === 1, 10_000)).toBe(true);
    cluster.clock.advance(4000);
    if (cluster.leaders()[0]?.id === 1) return cluster;
  }
}

const crash = (cluster: SimCluster, ...ids: readonly number[]): void => {
  for (const id of ids) cluster.server(id).crash(cluster.random);
};

const cut = (cluster: SimCluster, from: number, to: number): void => {
  const name = (id: number) => formatAddress(cluster.addressOf(nodeId(id)));
  cluster.network.rules.add(dropOneWay([name(from)], [name(to)]));
};

test("reports a healthy cluster when all nodes follow the leader [slow]", () => {
  expect(diagnose(startCluster(3))).toEqual({
    ...{ state: "well", text: "Node 1 is the leader, and nodes 2 and 3 follow." },
  });
  expect(diagnose(startCluster(1)).text).toBe("Node 1 is the leader.");
});

test("reports a node that does not respond", () => {
  const cluster = startCluster(3);
  crash(cluster, 2);
  cluster.clock.advance(3000);
  expect(diagnose(cluster)).toEqual({
    ...{
      state: "degraded",
      text: "Node 1 is the leader, but node 2 does not respond (connection refused).",
    },
  });
});

test("reports a follower whose disk hangs", () => {
  const cluster = startCluster(3);
  cluster.server(3).nextSyncMs = () => 60_000;
  const operation = { kind: "noop" } as const;
  cluster.client().submit(operation, { timeoutMs: 5000, onResult: () => {} });
  cluster.clock.advance(4000);
  expect(diagnose(cluster)).toEqual({
    state: "degraded",
    text: "Node 1 is the leader, but node 3 is not ready (disk: a write to the journal does not complete).",
  });
});

test.each([
  [1250, "Node 1 is the leader, but the store uses 1000 bytes of its quota of 1.2 KiB (80 %)."],
  [1251, "Node 1 is the leader."],
])("warns only from 80% of the quota: a store of 1,000 bytes with a quota of %d", (bytes, text) => {
  const cluster = startCluster(1);
  cluster.server(1).capacity = { memoryBytes: bytes, diskBytes: bytes, historyBytes: 5000 };
  const operation = putOperation("k", new Uint8Array(1000 - 73));
  cluster.client().submit(operation, { timeoutMs: 5000, onResult: () => {} });
  cluster.clock.advance(3000);
  expect(diagnose(cluster).text).toBe(text);
});

test("reports that a majority does not respond", () => {
  const cluster = startCluster(5);
  crash(cluster, 1, 2, 3);
  cluster.clock.advance(3000);
  expect(diagnose(cluster)).toEqual({
    state: "broken",
    text: "No leader: nodes 1, 2 and 3 do not respond (connection refused), and a majority is 3 of 5 voters.",
  });
  crash(cluster, 4, 5);
  expect(diagnose(cluster).text).toBe("No node responds: connection refused.");
});

test("reports an election in progress", () => {
  const cluster = startCluster(3);
  crash(cluster, 1);
  cluster.clock.advance(400);
  // The followers still consider node 1 the leader until their election timeouts expire.
  expect(cluster.runUntil(() => leaderKnownTo(cluster, 2) === null, 3000)).toBe(true);
  expect(diagnose(cluster)).toMatchObject({
    state: "broken",
    text: "No leader at the moment: node 1 does not respond, and the others are electing one, which usually takes a second or two.",
  });
});

const leaderKnownTo = (cluster: SimCluster, id: number): NodeId | null => {
  const { role } = must(cluster.server(id).replica, "it runs").state;
  return role.kind === "follower" ? role.leader : null;
};

test("reports followers that cannot reach each other, in one direction or both", () => {
  const cluster = startCluster(3);
  cut(cluster, 2, 3);
  cluster.clock.advance(4000);
  expect(diagnose(cluster)).toEqual({
    ...{
      state: "degraded",
      text: "Node 1 is the leader, but node 3 receives nothing from node 2.",
    },
  });
  cut(cluster, 3, 2);
  cluster.clock.advance(4000);
  expect(diagnose(cluster).text).toBe(
    "Node 1 is the leader, but nodes 2 and 3 cannot reach each other.",
  );
});

test("reports a node that is cut off", () => {
  const cluster = startCluster(5);
  cluster.partition([3], [1, 2, 4, 5]);
  cluster.clock.advance(5000);
  expect(diagnose(cluster).text).toBe(
    "Node 1 is the leader, but node 3 cannot reach any other node.",
  );
});

test("reports several nodes that are cut off from the leader", () => {
  const cluster = startCluster(5);
  cluster.partition([3, 4], [1, 2, 5]);
  cluster.clock.advance(5000);
  expect(diagnose(cluster).text).toBe("Node 1 is the leader, but nodes 3 and 4 cannot reach it.");
});

test("does not report a node that has just restarted as cut off", () => {
  const cluster = startCluster(3);
  crash(cluster, 3);
  cluster.clock.advance(5000);
  cluster.server(3).start();
  cluster.clock.advance(300);
  expect(diagnose(cluster).text).toBe("Node 1 is the leader, and nodes 2 and 3 follow.");
});

test("reports that no node can reach a majority", () => {
  const cluster = startCluster(3);
  cluster.partition([1], [2, 3]);
  cluster.partition([2], [3]);
  cluster.clock.advance(5000);
  expect(diagnose(cluster).text).toStartWith(
    "No leader: no node can reach a majority; nodes 1 and 2 cannot reach each other",
  );
});

test("reports a new cluster that is waiting for a node that was never started", () => {
  const cluster = new SimCluster({ seed: 1, servers: 3 });
  cluster.server(1).start();
  cluster.server(2).start();
  cluster.clock.advance(5000);
  expect(diagnose(cluster).text).toBe(
    "No leader yet: all nodes must be running the first time a cluster starts, and node 1 is waiting for node 3.",
  );
});

test("reports a slow disk and a lossy link", () => {
  const cluster = startCluster(3);
  const messages = observe(cluster);
  const changed = (
    id: number,
    change: (activity: NonNullable<FeedMessage["activity"]>) => object,
  ) =>
    messages.map((message) =>
      message.node === id && message.activity !== null
        ? { ...message, activity: { ...message.activity, ...change(message.activity) } }
        : message,
    );
  const slow = changed(3, ({ durations }) => ({
    durations: { ...durations, sync: { counts: [10], sumMs: 1200 } },
  }));
  expect(diagnoseCluster(slow).text).toBe(
    "Node 1 is the leader, but the disk of node 3 is slow: a sync takes 120 ms.",
  );
  // The disk was slow but has recovered.
  const recovered = changed(3, ({ durations }) => ({
    durations: { ...durations, sync: { counts: [20], sumMs: 1210 } },
  }));
  expect(diagnoseCluster(recovered, slow).state).toBe("well");
  const lossy = changed(2, ({ links }) => ({
    links: links.map((link) => (link.from === 3 ? { ...link, probes: 20, lostProbes: 8 } : link)),
  }));
  expect(diagnoseCluster(lossy).text).toBe(
    "Node 1 is the leader, but 40 % of the recent messages from node 3 to node 2 were lost.",
  );
});

test("a leader reports a follower that it has not heard from for an election timeout [slow]", () => {
  const cluster = startCluster(3);
  const silentFollowers = () =>
    parseNodeStatus(cluster.server(1).replica.describe()).silentFollowers;
  cluster.clock.advance(30_000);
  expect(silentFollowers()).toEqual([]);
  cut(cluster, 3, 1);
  cluster.clock.advance(1500);
  expect(silentFollowers()).toEqual([3]);
  expect(diagnose(cluster).state).toBe("degraded");
  cluster.network.rules.clear();
  cluster.clock.advance(1000);
  expect(silentFollowers()).toEqual([]);
});

test("reports a node that has lost its files", () => {
  const cluster = startCluster(3);
  const server = cluster.server(3);
  server.kill();
  for (const name of server.disk.list()) server.disk.remove(name);
  server.start();
  cluster.clock.advance(4000);
  expect(diagnose(cluster).text).toBe(
    "Node 1 is the leader, but node 3 cannot vote, because nodes 1 and 2 know it by a different data folder.",
  );
});
