/**
 * Tests rolling restarts: when a restarted node reports that it is ready, and how the leader warns
 * if the next node is stopped too early.
 */
import { expect, test } from "bun:test";
import { parseNodeStatus } from "../../../src/client/status/node-status.ts";
import { readinessProblem } from "../../../src/diagnostics/health-checks.ts";
import { putOperation } from "../../../src/operations/command.ts";
import { defaultRaftTiming } from "../../../src/raft/state.ts";
import { SimCluster } from "../../../src/simulator/cluster.ts";
import { sweep } from "../../support/harness/sweep.ts";

const { heartbeatMs, electionMsMin, electionMsMax } = defaultRaftTiming;

/**
 * Restarts a follower after it has missed 30 writes. Small chunks make its snapshot transfer slow.
 */
function restartFollower({ needsSnapshot = true, servers = 3, valueBytes = 20_000 } = {}) {
  const snapshots = needsSnapshot ? { everyEntries: 10, keptEntriesMax: 0, chunkBytes: 16 } : {};
  const cluster = new SimCluster({
    seed: 4,
    servers,
    settings: { snapshots, checksCatchUp: true },
  });
  cluster.start();
  const client = cluster.client();
  const submit = (key = "k") =>
    client.submit(putOperation(key, new Uint8Array(valueBytes)), { timeoutMs: 60_000 });
  const write = (key) => {
    const request = submit(key);
    expect(cluster.runUntil(() => request.result?.kind === "committed", 10_000)).toBe(true);
  };
  write();
  const [leader] = cluster.leaders();
  const [restarted, other] = [...cluster.servers.values()].filter((one) => one !== leader);
  restarted.kill();
  cluster.clock.advance(3 * electionMsMin);
  for (let at = 0; at < 30; at++) write(`k${at % 10}`);
  restarted.start();
  const warnings = () =>
    leader.events.filter(({ code }) => code === "writes-slowed").map(({ text }) => text);
  return { cluster, leader, restarted, other, submit, warnings };
}

const problemOf = ({ replica }, checks = ["leader", "applied"]) =>
  readinessProblem(parseNodeStatus(replica.describe()), checks);

test.each([false, true])(
  "a restarted node is not ready until it has caught up (needs a snapshot: %p)",
  (needsSnapshot) => {
    const valueBytes = needsSnapshot ? sweep({ sample: 1000, whole: 20_000 }) : 20_000;
    const { cluster, leader, restarted, other } = restartFollower({ needsSnapshot, valueBytes });
    expect([problemOf(restarted), problemOf(restarted, ["applied"])]).toEqual([
      "no leader is known",
      null,
    ]);
    cluster.runUntil(() => restarted.replica.state.role.leader !== null, 5000);
    expect(problemOf(restarted)).toBe("it is catching up with the leader");
    expect([leader, other].map((one) => problemOf(one))).toEqual([null, null]);
    for (let ms = 0; problemOf(restarted) !== null && ms < 10_000; ms += 5)
      cluster.clock.advance(5);
    expect([problemOf(restarted), restarted.replica.applied]).toEqual([
      null,
      leader.replica.applied,
    ]);
  },
);

test("a leader stays ready when it becomes a follower", () => {
  const { cluster, leader } = restartFollower({ needsSnapshot: false });
  cluster.clock.advance(1000);
  leader.push({ kind: "transfer-leadership", target: null });
  cluster.runUntil(() => leader.replica.state.role.leader > 0, 1000);
  expect(problemOf(leader)).toBeNull();
});

test("a leader warns once if writes are blocked until a follower has received a snapshot", () => {
  const { cluster, leader, restarted, other, submit, warnings } = restartFollower({
    valueBytes: 8000,
  });
  cluster.runUntil(() => restarted.replica.snapshots.inProgress.receiving !== null, 5000);
  submit();
  cluster.clock.advance(heartbeatMs);
  other.kill();
  cluster.clock.advance(electionMsMin + heartbeatMs);
  expect(warnings()).toEqual([]);
  const request = submit();
  cluster.clock.advance(heartbeatMs);
  expect(request.result).toBeNull();
  expect(cluster.runUntil(() => request.result?.kind === "committed", 30_000)).toBe(true);
  expect(warnings()).toEqual([
    expect.stringContaining(
      `n${leader.id}: writes are blocked until n${restarted.id} has received a snapshot`,
    ),
  ]);
});

test("a leader does not blame a snapshot transfer if it has a majority without that follower, or if the follower is down [slow]", () => {
  for (const servers of [5, 3]) {
    const { cluster, restarted, other, submit, warnings } = restartFollower({ servers });
    cluster.runUntil(() => restarted.replica.snapshots.inProgress.receiving !== null, 5000);
    if (servers === 3) restarted.kill();
    cluster.clock.advance(heartbeatMs);
    other.kill();
    for (let count = 0; count < 20; count++) {
      submit();
      cluster.clock.advance(heartbeatMs);
    }
    expect(warnings()).toEqual([]);
  }
});

test("a node that is slow to reach its read index is not ready until it has also applied the newer writes", () => {
  const { cluster, leader, restarted, submit } = restartFollower({ needsSnapshot: false });
  const { clientService } = restarted.replica;
  cluster.runUntil(() => restarted.replica.state.role.leader !== null, 5000);
  cluster.clock.advance(2);
  restarted.pause();
  for (let at = 0; at < 100; at++) {
    submit();
    cluster.clock.advance(electionMsMax / 25);
  }
  restarted.resume();
  cluster.runUntil(() => clientService.upToDateAt !== null, 5000);
  expect(restarted.replica.applied).toBeLessThan(leader.replica.applied);
  for (let ms = 0; problemOf(restarted) !== null && ms < 10_000; ms++) cluster.clock.advance(1);
  expect([problemOf(restarted), restarted.replica.applied]).toEqual([null, leader.replica.applied]);
});

test("leadership is not transferred to a follower that is receiving a snapshot", () => {
  const { cluster, leader, restarted } = restartFollower();
  cluster.runUntil(() => restarted.replica.snapshots.inProgress.receiving !== null, 5000);
  const { adminHandler, state } = leader.replica;
  const command = { kind: "transfer", target: restarted.id, expectedVersion: state.term } as const;
  expect(adminHandler.handle(cluster.clock.now(), command)).toEqual({
    kind: "pending",
    reason: "not-caught-up",
  });
});
