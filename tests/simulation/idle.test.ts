/**
 * Checks that an idle cluster sends fewer heartbeats, and that a single-node cluster runs no
 * replica turns while nothing is due.
 */
import { describe, expect, test } from "bun:test";
import { encodeUtf8 } from "../../src/base/bytes.ts";
import { firstLevel } from "../../src/machine/feature-level.ts";
import { getOperation, putOperation } from "../../src/operations/command.ts";
import { defaultRaftTiming } from "../../src/raft/state.ts";
import { SimCluster } from "../../src/simulator/cluster.ts";
import { storeOf } from "../../src/simulator/server.ts";

const { heartbeatMs, electionMsMin } = defaultRaftTiming;
const hourMs = 3_600_000;
const put = (key = "k", expiry = null) => putOperation(key, encodeUtf8("v"), { expiry });

function start(servers: number, before = (_: SimCluster) => {}) {
  const cluster = new SimCluster({ seed: 1, servers, settings: { idles: true } });
  cluster.network.reportsClosedPorts = true;
  before(cluster);
  cluster.start();
  const client = cluster.client();
  const call = (operation) => {
    const request = client.submit(operation);
    cluster.runUntil(() => request.result !== null, 10_000);
    expect(request.result?.kind).toBe("committed");
    return { ...request.result.reply, ms: request.completedAt - request.startedAt };
  };
  call(put());
  const [leader] = cluster.leaders();
  const counts = { turns: 0 };
  leader.hooks.push({ afterStep: () => void counts.turns++ });
  /**
   * Lets the leader become idle, and then counts its turns, heartbeat rounds and new log entries
   * over `ms`.
   */
  const idleFor = (ms: number) => {
    cluster.clock.advance(4000);
    const { state } = leader.replica;
    const [turns, round, index] = [counts.turns, state.role.round, state.log.lastIndex];
    cluster.clock.advance(ms);
    const entries = state.log.lastIndex - index;
    return { turns: counts.turns - turns, rounds: state.role.round - round, entries };
  };
  return { cluster, leader, call, idleFor };
}

describe("a single-node cluster", () => {
  test("does not wake up while nothing is due, and serves a later read without a log entry", () => {
    const { leader, call, idleFor } = start(1);
    expect(idleFor(hourMs).turns).toBe(0);
    const { lastIndex } = leader.replica.state.log;
    call(getOperation("k"));
    expect(leader.replica.state.log.lastIndex).toBe(lastIndex);
  });

  test("sleeps until a TTL expires, and deletes the key on time", () => {
    const { cluster, leader, call, idleFor } = start(1);
    call(put("short", { kind: "ttl", ttlMs: hourMs }));
    expect(idleFor(hourMs - 4100).turns).toBe(0);
    expect(storeOf(leader.replica).keys.has("short")).toBe(true);
    cluster.clock.advance(200);
    expect(storeOf(leader.replica).keys.has("short")).toBe(false);
  });

  test.each([
    [
      "a jump of its monotonic clock does not expire a TTL",
      true,
      (server) => server.changeClock((time) => time.jump(2 * hourMs)),
    ],
    [
      "time during which its machine is suspended counts toward a TTL",
      false,
      (server) => (server.skewMs = 2 * hourMs),
    ],
  ])("while it sleeps, %s", (_, isKept, disturb) => {
    const { leader, call, idleFor } = start(1);
    call(put("short", { kind: "ttl", ttlMs: hourMs }));
    idleFor(1000);
    disturb(leader);
    call(getOperation("short"));
    expect(storeOf(leader.replica).keys.has("short")).toBe(isKept);
  });

  test("stays awake while a lease exists, so that a pause does not expire the lease", () => {
    const { cluster, leader, call, idleFor } = start(1);
    call({ kind: "lease-grant", ttlMs: 8000, lease: 0 });
    expect(idleFor(600).rounds).toBe(600 / heartbeatMs);
    leader.pause();
    cluster.clock.advance(20_000);
    leader.resume();
    cluster.clock.advance(100);
    expect(storeOf(leader.replica).leases.byId.size).toBe(1);
  });

  test("lets the first write use disk space that was freed while it slept", () => {
    const capacity = (diskBytes) => ({ memoryBytes: 1e6, diskBytes, historyBytes: 1e6 });
    const { leader, call, idleFor } = start(1);
    leader.capacity = capacity(0);
    call(getOperation("k"));
    idleFor(1000);
    call(put("refused"));
    idleFor(1000);
    leader.capacity = capacity(1e6);
    call(put("accepted"));
    const { keys } = storeOf(leader.replica);
    expect([keys.has("refused"), keys.has("accepted")]).toEqual([false, true]);
  });
});

describe("an idle cluster", () => {
  test("sends a third as many heartbeats, writes nothing, and probes no ports", () => {
    const { cluster, idleFor } = start(3);
    cluster.clock.advance(100);
    cluster.network.forgeries.add(() => true);
    expect(idleFor(9000)).toMatchObject({ rounds: 9000 / (3 * heartbeatMs), entries: 0 });
    expect(cluster.network.counts["refusals-forged"]).toBe(0);
  });

  test("keeps the normal heartbeat interval if a node runs an earlier release", () => {
    const { idleFor } = start(3, (cluster) => cluster.server(3).changeRelease(firstLevel));
    expect(idleFor(600).rounds).toBe(600 / heartbeatMs);
  });

  test("survives the same stall as a busy cluster, even just before a heartbeat", () => {
    const { cluster, leader, idleFor } = start(3);
    const { state } = leader.replica;
    const { term } = state;
    for (let stall = 0; stall < 5; stall++) {
      idleFor(0);
      cluster.clock.advance(state.role.nextHeartbeatAt - cluster.clock.now() - 1);
      leader.pause();
      cluster.clock.advance(electionMsMin - heartbeatMs - 5);
      leader.resume();
      for (const { replica } of cluster.servers.values())
        expect(replica.state.role.kind).not.toBe("pre-candidate");
      cluster.clock.advance(10);
      expect([state.role.kind, state.term]).toEqual(["leader", term]);
    }
  });

  test("replaces a killed leader long before the election timeout", () => {
    const { leader, call, idleFor } = start(3);
    idleFor(0);
    leader.kill();
    expect(call(put()).ms).toBeLessThan(5 * heartbeatMs);
  });
});
