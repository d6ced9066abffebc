/**
 * Tests how the leader sets the quota. It must fit in the memory of every member and on the disks
 * of a majority.
 */
import { expect, test } from "bun:test";
import { must } from "../../../src/base/assert.ts";
import { featureLevel } from "../../../src/base/ids.ts";
import { parseNodeStatus } from "../../../src/client/status/node-status.ts";
import { clusterSpace } from "../../../src/diagnostics/reports/cluster-space.ts";
import { SimCluster } from "../../../src/simulator/cluster.ts";
import { type SimServer, storeOf } from "../../../src/simulator/server.ts";
import { diskSilenceMsMax } from "../../../src/store/facts/capacity.ts";

const capacity = (memoryBytes: number, diskBytes = memoryBytes, historyBytes = 5000) => ({
  ...{ memoryBytes, diskBytes, historyBytes },
});

function startCluster(prepare: (cluster: SimCluster) => void = () => {}) {
  const cluster = new SimCluster({ seed: 1, servers: 3 });
  for (const server of cluster.servers.values()) server.capacity = capacity(9000);
  prepare(cluster);
  cluster.start();
  cluster.clock.advance(4000);
  const leader = (): SimServer => must(cluster.leaders()[0], "there is a leader");
  const followers = [...cluster.servers.values()].filter((server) => server !== leader());
  const quotaAfter = (ms: number) => {
    cluster.clock.advance(ms);
    return storeOf(leader().replica!).quota;
  };
  const statuses = () =>
    [...cluster.servers.values()].map(({ replica }) => parseNodeStatus(replica!.describe())!);
  return { cluster, leader, follower: followers[0]!, other: followers[1]!, quotaAfter, statuses };
}

test("the quota shrinks and grows with the memory of the smallest member, and the status names that member", () => {
  const { follower, quotaAfter, statuses } = startCluster();
  follower.capacity = capacity(4000, 3000, 4500);
  expect(quotaAfter(2500)).toEqual(capacity(4000, 4000, 4500));
  expect(clusterSpace(statuses())).toMatchObject({ resource: "memory", limitedBy: [follower.id] });
  follower.capacity = capacity(20_000);
  expect(quotaAfter(2500)).toEqual(capacity(9000));
});

test("the disk quota is the space that a majority has available, not counting silent members", () => {
  const { follower, other, quotaAfter } = startCluster();
  follower.capacity = capacity(9000, 1000);
  expect(quotaAfter(2500)).toEqual(capacity(9000));
  other.capacity = capacity(9000, 3000);
  expect(quotaAfter(2500)).toEqual(capacity(9000, 3000));
  other.kill();
  expect(quotaAfter(diskSilenceMsMax + 2000)).toEqual(capacity(9000, 1000));
});

test("small changes in free space are not written to the log", () => {
  const { leader, follower, other, quotaAfter } = startCluster();
  other.capacity = capacity(9000, 0);
  follower.capacity = capacity(9000, 3000);
  quotaAfter(2500);
  const { lastIndex } = leader().replica!.state.log;
  follower.capacity = capacity(9000, 2950);
  quotaAfter(2500);
  expect(leader().replica!.state.log.lastIndex).toBe(lastIndex);
});

test("a stopped member's memory still limits the quota, even after the others restart, but its disk does not", () => {
  const { cluster, follower, other, quotaAfter } = startCluster();
  follower.capacity = capacity(4000, 0);
  other.capacity = capacity(9000, 0);
  expect(quotaAfter(2500)).toEqual(capacity(4000, 0));
  follower.kill();
  other.capacity = capacity(9000);
  for (const server of cluster.servers.values()) {
    if (server === follower) continue;
    server.kill();
    server.start();
  }
  expect(quotaAfter(4000)).toEqual(capacity(4000));
  expect(quotaAfter(diskSilenceMsMax)).toEqual(capacity(4000));
});

test("a node warns once when the store is near its quota", () => {
  const { follower, other, quotaAfter } = startCluster();
  const warnings = () => follower.events.filter(({ code }) => code === "quota-near").length;
  expect(warnings()).toBe(0);
  for (const server of [follower, other]) server.capacity = capacity(9000, 0);
  quotaAfter(5000);
  expect(warnings()).toBe(1);
});

test("the quota of a new feature level follows that level without waiting for the next round", () => {
  const { cluster, leader, quotaAfter } = startCluster(({ servers }) => {
    for (const server of servers.values()) {
      server.changeRelease(featureLevel(5));
      const get = () => capacity(server.replica?.applier.level === 6 ? 12_000 : 9000);
      Object.defineProperty(server, "capacity", { get });
    }
  });
  for (const server of cluster.servers.values()) {
    server.kill();
    server.changeRelease(featureLevel(6));
    server.start();
  }
  expect(quotaAfter(4000)).toEqual(capacity(9000));
  const { applier, adminHandler } = leader().replica!;
  for (let tries = 0; applier.level < 6 && tries < 100; tries++) {
    adminHandler.handle(cluster.clock.now(), { kind: "upgrade", level: featureLevel(6) });
    cluster.clock.advance(20);
  }
  expect(quotaAfter(150)).toEqual(capacity(12_000));
});

test("a member whose key table is running out of addresses stops the store from growing", () => {
  const { follower, quotaAfter } = startCluster();
  const { keys } = storeOf(follower.replica!);
  Object.defineProperty(keys, "isNearlyExhausted", { value: true, configurable: true });
  // The store's size is rounded down to whole GiB.
  expect(quotaAfter(2500)).toEqual(capacity(0));
  Reflect.deleteProperty(keys, "isNearlyExhausted");
  expect(quotaAfter(2500)).toEqual(capacity(9000));
});
