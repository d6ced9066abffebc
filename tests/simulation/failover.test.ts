/**
 * Tests how long writes wait when the leader is stopped gracefully or killed, and what harm a
 * forged "port closed" refusal can do.
 */
import { describe, expect, spyOn, test } from "bun:test";
import { encodeUtf8 } from "../../src/base/bytes.ts";
import { defaultRaftTiming } from "../../src/raft/state.ts";
import { ReplicaTransport } from "../../src/replica/transport.ts";
import { SimCluster } from "../../src/simulator/cluster.ts";

const { heartbeatMs, electionMsMin } = defaultRaftTiming;
const get = { kind: "get", key: "k", revision: 0 };
const put = {
  ...{ kind: "put", key: "k", value: encodeUtf8("v"), condition: { kind: "always" } },
  expiry: null,
};

/** Starts a cluster with a leader, and a client that has already written to it. */
function start({ seed = 1, servers = 3, reportsClosedPorts = true, before = () => {}, host } = {}) {
  const cluster = new SimCluster({ seed, servers, host });
  cluster.network.reportsClosedPorts = reportsClosedPorts;
  before(cluster);
  cluster.start();
  const client = cluster.client();
  /** Performs one write and returns its latency. */
  const write = (): number => {
    const request = client.submit(put);
    cluster.runUntil(() => request.result !== null, 10_000);
    expect(request.result?.kind).toBe("committed");
    return request.completedAt - request.startedAt;
  };
  /** Writes back to back for `ms`, and returns the highest latency. */
  const longestWrite = (ms: number): number => {
    let longest = 0;
    for (const end = cluster.clock.now() + ms; cluster.clock.now() < end;)
      longest = Math.max(longest, write());
    return longest;
  };
  write();
  cluster.clock.advance(200 + seed);
  const leader = () => cluster.leadersByTerm()[0];
  const term = () => leader().replica.state.term;
  const followers = () => [...cluster.servers.values()].filter((server) => server !== leader());
  return { cluster, client, write, longestWrite, leader, term, followers };
}

describe("a planned stop", () => {
  test("no write waits for a timeout during a rolling restart, even at a node that has lost the client's channel [slow]", () => {
    const { cluster, longestWrite, leader, term } = start({ reportsClosedPorts: false });
    for (let round = 0; round < 4; round++) {
      const [stopping, termBefore] = [leader(), term()];
      stopping.shutDown();
      expect(longestWrite(80)).toBeLessThan(40);
      expect([stopping.isRunning, term()]).toEqual([false, termBefore + 1]);
      stopping.start();
      cluster.clock.advance(2500);
    }
  });

  test.each([
    [3, "together with its vote, which decides the election", ["vote-response", "stop-notice"]],
    [5, "only after the successor has become leader", ["vote-response"]],
  ])("with %i servers, the leader announces its successor %s", (servers, _, withVote) => {
    const { cluster, leader, write } = start({ servers });
    const { replica } = leader();
    const handle = replica.handle.bind(replica);
    const turns = [];
    replica.handle = (...inputs) => {
      const effects = handle(...inputs);
      turns.push(effects.datagrams.map(({ kind }) => kind));
      return effects;
    };
    leader().shutDown();
    expect(write()).toBeLessThan(40);
    cluster.clock.advance(100);
    const isRelevant = (kind) => kind === "vote-response" || kind === "stop-notice";
    const sent = turns.map((kinds) => kinds.filter(isRelevant)).filter(({ length }) => length > 0);
    expect(sent).toEqual([withVote, ["stop-notice"]]);
  });

  test("a leadership transfer without a stop sends no stop notice", () => {
    const { cluster, leader } = start();
    const first = leader();
    using sendStopNotice = spyOn(ReplicaTransport.prototype, "sendStopNotice");
    first.push({ kind: "transfer-leadership", target: null });
    cluster.clock.advance(100);
    expect(leader()).not.toBe(first);
    expect(sendStopNotice).not.toHaveBeenCalled();
  });

  test("a client that was idle during the stop goes straight to the successor", () => {
    const { cluster, write, leader } = start({ reportsClosedPorts: false });
    leader().shutDown();
    cluster.clock.advance(1000);
    expect(write()).toBeLessThan(20);
  });

  test("if the first successor is dead, the leader chooses another and keeps serving in the meantime", () => {
    const { cluster, client, leader, followers } = start();
    const [stopping, [dead, other]] = [leader(), followers()];
    dead.kill();
    stopping.shutDown();
    cluster.clock.advance(5);
    expect(stopping.replica.state.role.transfer.target).toBe(dead.id);
    const read = client.submit(get);
    expect(cluster.runUntil(() => read.result?.kind === "committed", 100)).toBe(true);
    expect(cluster.runUntil(() => !stopping.isRunning, electionMsMin + 100)).toBe(true);
    expect(leader()).toBe(other);
  });

  test("a leader without a quorum stops when it steps down", () => {
    const { cluster, leader, followers } = start();
    const stopping = leader();
    for (const server of followers()) server.kill();
    stopping.shutDown();
    expect(cluster.runUntil(() => !stopping.isRunning, electionMsMin + 100)).toBe(true);
  });
});

test("a write to a restarted node waits only for a handshake, not for a timeout", () => {
  const { cluster, write } = start({ servers: 1 });
  cluster.server(1).kill();
  cluster.server(1).start();
  cluster.clock.advance(3 * electionMsMin);
  expect(write()).toBeLessThan(20);
});

describe("a killed leader", () => {
  test.each([3, 5])(
    "in a cluster of %i is replaced in one term, soon after a missed heartbeat",
    (servers) => {
      for (let seed = 1; seed <= 4; seed++) {
        const { client, cluster, write, leader, term } = start({ seed, servers });
        const [killed, termBefore] = [leader(), term()];
        // With even seeds, the follower that would campaign first lacks the last entry.
        const first = killed.id === 1 ? 2 : 1;
        if (seed % 2 === 0) cluster.partition([killed.id], [first]);
        client.submit(put);
        cluster.clock.advance(3);
        killed.kill();
        cluster.network.rules.clear();
        expect(write()).toBeLessThan(2.5 * heartbeatMs);
        expect(term()).toBe(termBefore + 1);
      }
    },
  );

  test("is replaced in one term even if two followers campaign at the same time", () => {
    const { cluster, leader, term, followers } = start();
    const [termBefore, both] = [term(), followers()];
    leader().kill();
    cluster.partition([both[0].id], [both[1].id]);
    cluster.clock.advance(2 * heartbeatMs);
    expect(both.map(({ replica }) => replica.state.role.kind)).toEqual([
      "pre-candidate",
      "pre-candidate",
    ]);
    cluster.network.rules.clear();
    for (const server of both) server.pause();
    cluster.clock.advance(heartbeatMs);
    for (const server of both) server.resume();
    expect(cluster.runUntil(() => cluster.leaders().length === 1, 20)).toBe(true);
    expect(term()).toBe(termBefore + 1);
  });

  test("is replaced only after the election timeout if its port does not refuse probes", () => {
    const { write, leader } = start({ reportsClosedPorts: false });
    leader().kill();
    expect(write()).toBeGreaterThan(electionMsMin - heartbeatMs);
  });
});

describe("across machines, which rate-limit their port refusals", () => {
  /**
   * Starts a cluster in which each follower shares its machine with a client that writes every
   * `everyMs`.
   */
  function startBusy(everyMs: number, host = "10.0.0.1") {
    const world = start({ host });
    const { cluster } = world;
    const machines = new Map<string, string>();
    cluster.network.machineOf = (address) => machines.get(address) ?? address;
    for (const { id } of world.followers()) {
      const client = cluster.client();
      machines.set(`${host}:${client.address.port}`, cluster.addressName(id));
      const write = (): void => {
        client.submit(put);
        cluster.clock.after(everyMs, write);
      };
      cluster.clock.after(id, write);
    }
    cluster.clock.advance(Math.max(250, 20 * everyMs));
    return world;
  }

  /**
   * Stalls the leader and returns the times at which a follower probes it, in milliseconds since
   * the leader's last message.
   */
  function probeTimes({ cluster, leader, followers }): number[] {
    const [stalled, [{ id, replica, localClock }]] = [leader(), followers()];
    const times: number[] = [];
    cluster.network.forgeries.add(({ from }) => {
      const silentMs = localClock.now() - replica.state.lastLeaderContactAt;
      if (from === cluster.addressName(id)) times.push(Math.round(silentMs));
      return false;
    });
    stalled.pause();
    cluster.clock.advance(4 * heartbeatMs);
    return times.filter((ms) => ms < 4 * heartbeatMs);
  }

  test.each([5, 14])(
    "a killed leader is replaced just as quickly when clients write to it every %i ms",
    (everyMs) => {
      const { cluster, leader } = startBusy(everyMs);
      leader().kill();
      expect(cluster.runUntil(() => cluster.leaders().length > 0, 2.5 * heartbeatMs)).toBe(true);
    },
  );

  test("the simulated network refuses a burst of six datagrams, and then one per second", () => {
    const { clock, network } = new SimCluster({ seed: 1, servers: 1 });
    network.reportsClosedPorts = true;
    network.machineOf = (address) => address;
    const closed = { host: "10.0.0.2", port: 1 };
    const refusedAt: number[] = [];
    const startedAt = clock.now();
    const onRefused = () => refusedAt.push(clock.now() - startedAt);
    const socket = network.open({ host: "10.0.0.1", port: 1 }, () => {}, onRefused);
    socket.send([1, 2, 3, 4].map(() => ({ to: closed, bytes: new Uint8Array(1) })));
    for (let probe = 0; probe < 10; probe++) {
      socket.probePort(closed);
      clock.advance(250);
    }
    expect(refusedAt).toEqual([2, 252, 1002, 2002]);
  });

  test("a busy leader is probed at a rate that follows its traffic, until its heartbeat is overdue", () => {
    expect(probeTimes(startBusy(30))).toEqual([
      23, 29, 35, 41, 47, 53, 59, 65, 71, 77, 83, 89, 95, 155, 215,
    ]);
  });

  test("a leader that is not busy, or is on loopback, is probed only when its heartbeat is overdue [slow]", () => {
    expect(probeTimes(startBusy(200))).toEqual([90, 150, 210]);
    expect(probeTimes(startBusy(14, "127.0.0.1"))).toEqual([90, 150, 210]);
  });
});

describe("a live leader keeps its term through a stall", () => {
  function expectSameTerm({ cluster, leader, term }, stalls = 1): void {
    const [stalled, termBefore] = [leader(), term()];
    for (let stall = 0; stall < stalls; stall++) {
      stalled.pause();
      cluster.clock.advance(electionMsMin - 2 * heartbeatMs);
      stalled.resume();
      cluster.clock.advance(electionMsMin);
    }
    expect([leader().id, term()]).toEqual([stalled.id, termBefore]);
  }

  test("because its port is open", () => expectSameTerm(start()));

  test("if a minority receives forged refusals", () => {
    const world = start();
    const [victim] = world.followers();
    const name = world.cluster.addressName(victim.id);
    world.cluster.network.forgeries.add(({ from }) => from === name);
    expectSameTerm(world, 2);
    const counters = Object.fromEntries(victim.replica.counters.sorted());
    expect(counters).toMatchObject({ "leader-ports-closed": 1, "refusals-disproved": 1 });
  });

  test("if a firewall refuses all probes", () =>
    expectSameTerm(start({ before: ({ network }) => network.forgeries.add(() => true) })));
});

test("forged refusals sent to a majority depose a stalled leader, which then serves no stale read", () => {
  const { cluster, write, leader, term } = start();
  const [stalled, termBefore] = [leader(), term()];
  const reader = cluster.client();
  reader.submit(get);
  cluster.clock.advance(100);
  cluster.network.forgeries.add(({ from }) => from !== `127.0.0.1:${reader.address.port}`);
  stalled.pause();
  expect(write()).toBeLessThan(electionMsMin / 2);
  expect(term()).toBe(termBefore + 1);
  cluster.partition([stalled.id], [1, 2, 3]);
  stalled.resume();
  const read = reader.submit(get);
  cluster.runUntil(() => read.result !== null, 5000);
  expect(read.result).toMatchObject({ kind: "committed", term: termBefore + 1 });
});
