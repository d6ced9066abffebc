/**
 * Tests that a slow node does no more harm than a dead one. tests/long/simulation/severity.test.ts
 * sweeps the severity of each fault.
 */
import { describe, expect, test } from "bun:test";
import { findSlowLeader } from "../../src/diagnostics/slow-leader.ts";
import { getOperation, putOperation } from "../../src/operations/command.ts";
import { SickCluster, unharmed } from "../support/harness/sick-cluster.ts";

const put = (bytes = 1) => putOperation("key", new Uint8Array(bytes));
const get = getOperation("key");

describe("a slow disk", () => {
  test.each([1, 3])("blocking syncs on the leader of %d fail no call", (servers) => {
    const sick = new SickCluster({ servers });
    sick.blockingSyncs(sick.leader, 250);
    expect(sick.measure(3000)).toEqual(unharmed);
    expect(sick.count("is leader")).toBe(1);
  });

  test("a blocking sync causes one more entry, and a key still expires on time", () => {
    const sick = new SickCluster({ servers: 1 });
    const { clock } = sick.cluster;
    const { log } = sick.leader.replica.state;
    const [startedAt, lastIndex] = [clock.now(), log.lastIndex];
    sick.blockingSyncs(sick.leader, 1000);
    sick.request({ ...put(), expiry: { kind: "ttl", ttlMs: 6000 } });
    clock.advance(startedAt + 5950 - clock.now());
    expect(log.lastIndex).toBe(lastIndex + 2);
    expect(sick.request(get).reply.kind).toBe("found");
    clock.advance(60);
    expect(sick.request(get).reply.kind).toBe("absent");
  });

  test.each([
    [[2000], 0],
    [[300, 2000], 2000],
    [[300, 5000], 0],
  ])("of consecutive stalls of %j ms, about %d ms count against leases", (stalls, countedMs) => {
    const { cluster, leader } = new SickCluster({ servers: 1, settings: { syncMs: 5 } });
    const { role } = leader.replica.state;
    for (let round = 0; round < 2; round++) {
      const before = role.clusterTime;
      for (const ms of stalls) {
        leader.pause();
        cluster.clock.advance(ms);
        leader.resume();
        cluster.clock.advance(1);
      }
      expect(role.clusterTime - before).toBeWithin(countedMs, countedMs + 300);
      cluster.clock.advance(100);
    }
  });

  test("a repeated stall that the wall clock does not confirm is not counted", () => {
    const { cluster, leader } = new SickCluster({ servers: 1, settings: { syncMs: 5 } });
    const { role } = leader.replica.state;
    const before = role.clusterTime;
    for (const skewMs of [0, -1000]) {
      leader.pause();
      cluster.clock.advance(1000);
      leader.skewMs = skewMs;
      leader.resume();
      cluster.clock.advance(1);
    }
    expect(role.clusterTime - before).toBeLessThan(300);
  });

  test.each([
    [100, null],
    [2000, { step: 1 }],
  ])("if one follower's syncs take %d ms, the other one gets the throttling %j", (ms, slowdown) => {
    const sick = new SickCluster();
    const { backlog } = sick.leader.replica.snapshots;
    sick.slowSyncs(sick.followers[0], ms);
    sick.offer(1000);
    backlog.onRequest(sick.followers[1].id, 1);
    expect({ slowdown: backlog.slowdown }).toMatchObject({ slowdown });
  });

  test("a client that keeps writing also keeps its lock if syncs take a second", () => {
    const sick = new SickCluster({ servers: 1 });
    sick.load.intervalMs = 125;
    sick.slowSyncs(sick.leader, 1000);
    expect(sick.measure(7000)).toEqual(unharmed);
  });

  test("a rotation fails no call if a single node's syncs take a second", () => {
    const sick = new SickCluster({ servers: 1, settings: { segmentBytesMax: 20_000 } });
    sick.load.intervalMs = 500;
    sick.slowSyncs(sick.leader, 1000);
    expect(sick.measure(26_000).failedCalls).toBe(0);
    expect(sick.leader.disk.list().filter((name) => name.endsWith(".log"))).toHaveLength(3);
  });

  test("a single node keeps leading with syncs of 2 s, and reports a disk that then hangs", () => {
    const sick = new SickCluster({ servers: 1 });
    sick.embeddedSyncs(sick.leader, 2000);
    for (let at = 0; at < 5; at++) expect(sick.request(put()).kind).toBe("committed");
    expect(sick.count("steps down")).toBe(0);
    sick.slowSyncs(sick.leader, 60_000);
    sick.request(put(), 11_000);
    expect(sick.count("steps down")).toBe(0);
    expect(sick.leader.replica.describe()).toContain("stalled");
  });

  test.each([
    ["a single node whose disk was fast", 1, 1],
    ["the leader of three whose disk was slow", 3, 300],
  ])("%s steps down as soon as it hangs", (_, servers, syncMs) => {
    const sick = new SickCluster({ servers });
    sick.slowSyncs(sick.leader, syncMs);
    sick.offer(500);
    sick.slowSyncs(sick.leader, 60_000);
    sick.offer(1700);
    expect(sick.count("its disk does not respond")).toBe(1);
  });
});

describe("a slow link", () => {
  const stepDowns = (sick: SickCluster): number => sick.count("link is too slow");

  test.each([100, 250])("a leader with %d kbit/s is replaced within seconds", (kbit) => {
    const sick = new SickCluster();
    sick.bandwidth(sick.leader, kbit);
    for (let round = 0; round < 150 && stepDowns(sick) === 0; round++) sick.offer(100);
    expect(stepDowns(sick)).toBe(1);
    sick.offer(3000);
    expect(sick.followers).toContain(sick.cluster.leaders()[0]);
    expect(sick.measure(1000)).toEqual(unharmed);
  });

  test("a leader that has stepped down campaigns only if no other node takes over", () => {
    const sick = new SickCluster();
    sick.cluster.clock.advance(10);
    sick.leader.runRaftStep(sick.leader.replica.state, 0, { kind: "link-saturated" });
    sick.followers[0].kill();
    sick.followers[1].replica.state.electionDeadline = Infinity;
    const hasLeader = () => sick.cluster.leaders().length > 0;
    expect(sick.cluster.runUntil(hasLeader, 5000)).toBe(false);
    expect(sick.cluster.runUntil(hasLeader, 3000)).toBe(true);
  });

  test.each<[string, (sick: SickCluster) => void]>([
    [
      "the others could not elect a leader",
      (sick) => {
        sick.followers[0].kill();
        sick.bandwidth(sick.leader, 100);
      },
    ],
    [
      "it waits for the followers' disks",
      (sick) => {
        for (const follower of sick.followers) sick.slowSyncs(follower, 4000);
      },
    ],
    [
      "one follower has a slow link, and the other a slow disk",
      (sick) => {
        sick.bandwidth(sick.followers[0], 60);
        sick.slowSyncs(sick.followers[1], 4000);
      },
    ],
  ])("the leader stays if %s [slow]", (_, cause) => {
    const sick = new SickCluster();
    cause(sick);
    sick.offer(10_000);
    expect(stepDowns(sick)).toBe(0);
  });

  test("a bulk load that waits for slow followers causes no election", () => {
    const sick = new SickCluster();
    for (const follower of sick.followers) sick.bandwidth(follower, 500);
    let writes = [];
    for (let round = 0; round < 120; round++) {
      writes = writes.filter(({ result }) => result === null);
      while (writes.length < 9) writes.push(sick.client.submit(put(20_000), { timeoutMs: 60_000 }));
      sick.cluster.clock.advance(100);
    }
    expect(stepDowns(sick)).toBe(0);
  });

  test("a single large write may take as long as the links need", () => {
    const sick = new SickCluster();
    for (const follower of sick.followers) sick.bandwidth(follower, 200);
    expect(sick.request(put(200_000), 20_000).kind).toBe("committed");
    expect(stepDowns(sick)).toBe(0);
  });
});

describe("the advice about slow commits", () => {
  function observe(sick: SickCluster) {
    const poll = () =>
      [...sick.cluster.servers.values()].map(({ id, replica }) => ({
        node: id,
        activity: replica.activity({ id: 1, after: 0, entriesAfter: 0 }),
      }));
    sick.offer(2000);
    const earlier = poll();
    sick.offer(1000);
    return findSlowLeader(poll(), earlier);
  }

  test("names a distant leader, and the suggested transfer cures the problem [slow]", () => {
    const sick = new SickCluster();
    sick.delay(sick.leader, 75);
    const { node, commitMs, fasterNode } = observe(sick);
    expect(node).toBe(sick.leader.id);
    expect(commitMs).toBeWithin(150, 170);
    sick.leader.push({ kind: "transfer-leadership", target: fasterNode });
    expect(observe(sick)).toBeNull();
  });

  test.each([
    ["slowSyncs", 300],
    ["delay", 70],
  ])("suggests no transfer if all nodes have the fault %s", (fault, ms) => {
    const sick = new SickCluster();
    for (const server of sick.cluster.servers.values()) sick[fault](server, ms);
    expect(observe(sick)).toMatchObject({ node: sick.leader.id, fasterNode: null });
  });
});
