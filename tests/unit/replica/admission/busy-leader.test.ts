/** Tests what happens to requests that have to wait for their turn. */
import { describe, expect, spyOn, test } from "bun:test";
import { emptyBytes } from "../../../../src/base/bytes.ts";
import { findHeldBackClients } from "../../../../src/diagnostics/held-back-clients.ts";
import {
  getOperation,
  listAllKeys,
  probeOperation,
  putOperation,
  storeLimits,
} from "../../../../src/operations/command.ts";
import { activitySchema } from "../../../../src/protocol/activity.ts";
import { SimCluster } from "../../../../src/simulator/cluster.ts";
import {
  drawGreedyPlan,
  GreedyScenario,
  greedyLoads,
  greedyWorkMs,
} from "../../../support/simulator/greedy-client.ts";

/** A cluster in which every write is large, so three of them fill the log's window. */
function busyCluster({ servers = 1, ...settings } = {}) {
  const cluster = new SimCluster({
    seed: 1,
    servers,
    settings: { workScale: 100_000, ...settings },
  });
  cluster.start();
  const [client, other] = [cluster.client(), cluster.client()];
  const send = (operation, from = client, options = {}) =>
    from.submit(operation, { timeoutMs: 60_000, ...options });
  const until = (isDone) => expect(cluster.runUntil(isDone, 60_000)).toBe(true);
  const resultOf = (request) => {
    until(() => request.result !== null);
    return request.result;
  };
  for (const from of [client, other]) resultOf(send(putOperation("first", emptyBytes), from));
  const [leader] = cluster.leaders();
  const { replica } = leader;
  const burst = (count, syncMs = 10, from = client) => {
    for (const server of cluster.servers.values()) server.nextSyncMs = () => syncMs;
    const puts = Array.from({ length: count }, (_, at) =>
      send(putOperation(`k${at}`, emptyBytes), from),
    );
    cluster.clock.advance(2);
    expect(replica.clientService.admission.writes.isEmpty).toBe(false);
    return puts;
  };
  return { cluster, leader, replica, other, send, until, resultOf, burst };
}

describe("a leader's report", () => {
  const activityOf = (replica) => replica.activity({ id: 1, after: 0, entriesAfter: 0 });
  const sum = (numbers) => numbers.reduce((total, one) => total + one, 0);

  test.each([0, 20_000])("has the wait of each write of %d bytes, despite retries", (bytes) => {
    const { cluster, leader, replica, send, until } = busyCluster();
    const before = activityOf(replica).durations.queue;
    expect(before.sumMs).toBe(0);
    const [count, syncMs] = [60, 50];
    leader.nextSyncMs = () => syncMs;
    const startedAt = cluster.clock.now();
    const latenciesMs = [];
    const onResult = () => latenciesMs.push(cluster.clock.now() - startedAt);
    for (let at = 0; at < count; at++)
      send(putOperation("k", new Uint8Array(bytes)), undefined, { onResult });
    until(() => latenciesMs.length === count);
    const { counts, sumMs } = activityOf(replica).durations.queue;
    expect(sum(counts) - sum(before.counts)).toBe(count);
    // After its wait, each write needs at least one sync.
    expect(sumMs).toBeWithin(sum(latenciesMs) / 2, sum(latenciesMs) - count * syncMs + 1);
  });

  test("is decoded with its waits, or rejected if they are malformed", () => {
    const { replica, burst, resultOf } = busyCluster();
    resultOf(burst(10).at(-1));
    const activity = activityOf(replica);
    expect(activitySchema.decode(activitySchema.encode(activity))).toEqual(activity);
    const durations = { ...activity.durations, queue: { counts: [1], sumMs: Number.NaN } };
    expect(activitySchema.decode(activitySchema.encode({ ...activity, durations }))).toBeNull();
  });

  test("shows how the log's window fills and grows, until its limit is lifted", () => {
    const { replica, burst, resultOf } = busyCluster({ workScale: 1000 });
    const window = () => {
      const [, size, used] = /\(log-window \(size-us (\d+)\) \(used-us (\d+)/.exec(
        replica.describe(),
      );
      return { sizeUs: Number(size), usedUs: Number(used) };
    };
    const { sizeUs } = window();
    const puts = burst(60, 400);
    expect(window().usedUs).toBeGreaterThanOrEqual(sizeUs);
    resultOf(puts.at(-1));
    expect(window().sizeUs).toBeGreaterThan(5 * sizeUs);
    expect(window().usedUs).toBe(0);
    replica.clientService.admission.lift();
    expect(replica.describe()).not.toContain("log-window");
  });
});

describe("queued writes", () => {
  test("are proposed once and in order, although their client retries them", () => {
    const { replica, burst, resultOf } = busyCluster();
    const indexes = burst(40, 100).map((put) => resultOf(put).index);
    expect(indexes).toEqual(indexes.toSorted((a, b) => a - b));
    expect(replica.state.log.lastIndex).toBe(indexes.at(-1));
    expect(replica.clientService.admission.writeCount).toBe(0);
  });

  test.each([1, 3])(
    "share a few syncs if the disks of %d servers suddenly become slow",
    (servers) => {
      const { cluster, burst, resultOf } = busyCluster({ servers, workScale: 1000 });
      const startedAt = cluster.clock.now();
      resultOf(burst(60, 400).at(-1));
      expect(cluster.clock.now() - startedAt).toBeLessThan(5 * 400);
    },
  );

  test("do not rush into the log if a flood has only made a sync seem slow", () => {
    const { cluster, leader, replica, burst, resultOf } = busyCluster({ workScale: 2000 });
    const [first] = burst(60, 10);
    leader.push({ kind: "flooded" });
    cluster.clock.advance(1);
    leader.pause();
    cluster.clock.advance(400);
    leader.resume();
    resultOf(first);
    expect(replica.clientService.writes.pending.count).toBeLessThan(10);
  });

  test("are seen by their client's later read, but delay neither its probe nor another client", () => {
    const { burst, send, other, resultOf, replica } = busyCluster();
    const last = burst(40).at(-1);
    const read = send(getOperation("k39"));
    resultOf(send(probeOperation));
    resultOf(send(putOperation("other", emptyBytes), other));
    expect(resultOf(send(getOperation("k39"), other)).reply.kind).toBe("absent");
    expect(last.result).toBeNull();
    expect(resultOf(read).reply.kind).toBe("found");
    expect(replica.clientService.pendingReadCount).toBe(0);
  });

  const smallCache = { ...storeLimits, replyBytesMax: 256 };
  test.each([
    ["are overtaken by a renewal in their session", storeLimits, true],
    ["are not overtaken in their session if its replies could be evicted", smallCache, false],
  ])("%s", (_, limits, overtakes) => {
    const { burst, send, other, resultOf } = busyCluster({ storeLimits: limits });
    const { lease } = resultOf(send({ kind: "lease-grant", ttlMs: 60_000, lease: 0 })).reply;
    burst(10, 10, other);
    const last = burst(3).at(-1);
    const renewal = resultOf(send({ kind: "lease-keep-alive", lease }));
    expect(renewal.requestId.session).toBe(resultOf(last).requestId.session);
    expect(renewal.index < last.result.index).toBe(overtakes);
  });

  test("survive an eviction of replies after a renewal has overtaken their burst", () => {
    const { burst, send, other, resultOf } = busyCluster({ storeLimits: smallCache });
    const { lease } = resultOf(send({ kind: "lease-grant", ttlMs: 60_000, lease: 0 })).reply;
    const puts = burst(24, 2);
    resultOf(send({ kind: "lease-keep-alive", lease }));
    resultOf(send(putOperation("evicts", emptyBytes), other));
    expect(puts.at(-1).result).toBeNull();
    for (const put of puts) expect(resultOf(put).reply.kind).toBe("written");
  });

  test("are checked for access when they are proposed", () => {
    const { burst, send, replica, resultOf } = busyCluster();
    const last = burst(10).at(-1);
    const read = send(getOperation("k9"));
    const denial = { kind: "role", name: "", action: "write", needs: "operator" };
    using _ = spyOn(replica.machine.access, "admit").mockReturnValue(denial);
    expect(resultOf(last).reason.kind).toBe("denied");
    expect(resultOf(read).reply.kind).toBe("absent");
  });

  test("move to the next leader, and leave nothing behind", () => {
    const { burst, leader, replica, resultOf, until } = busyCluster({ servers: 3 });
    const puts = burst(30);
    leader.push({ kind: "transfer-leadership", target: null });
    expect(new Set(puts.map((put) => resultOf(put).reply.revision)).size).toBe(30);
    expect(replica.state.role.kind).toBe("follower");
    until(() => replica.clientService.admission.writeCount === 0);
  });

  test("stay queued during a leadership transfer, and continue if it fails", () => {
    const { cluster, burst, leader, replica, resultOf } = busyCluster({ servers: 3 });
    const puts = burst(30);
    const target = [...cluster.servers.values()].find((server) => server !== leader);
    target.pause();
    leader.push({ kind: "transfer-leadership", target: target.id });
    cluster.clock.advance(80);
    const { admission, writes } = replica.clientService;
    expect([admission.writeCount, writes.pending.count]).toEqual([27, 0]);
    expect(new Set(puts.map((put) => resultOf(put).reply.revision)).size).toBe(30);
  });

  test("are refused, and then retried, if they would see too many expired keys", () => {
    const { burst, send, replica, resultOf } = busyCluster();
    burst(10);
    using _ = spyOn(replica.machine.expiry, "commandBefore").mockReturnValueOnce("wait");
    expect(resultOf(send({ kind: "delete", key: "first" })).reply.kind).toBe("deleted");
    expect(replica.counters.get("writes-failed")).toBe(1);
  });

  test("are completed by a single server that stops", () => {
    const { burst, leader, resultOf } = busyCluster();
    const puts = burst(60);
    leader.shutDown();
    expect(resultOf(puts.at(-1)).reply.kind).toBe("written");
  });
});

describe("large writes that have to wait", () => {
  const large = putOperation("large", new Uint8Array(20_000));
  const isLarge = (command) => command.length > large.value.length;

  test("are decoded once, however often they are retried, and keep their place", () => {
    const { burst, send, replica, resultOf } = busyCluster();
    const before = burst(30, 100).at(-1);
    using validate = spyOn(replica.machine, "validate");
    const [put, ...after] = [send(large), ...burst(9, 100)];
    expect(resultOf(put).index).toBeWithin(resultOf(before).index, resultOf(after[0]).index);
    expect(validate.mock.calls.flat().filter(isLarge)).toHaveLength(1);
  });

  test("do not stay decoded deep in a stretched window", () => {
    const { burst, send, replica, resultOf } = busyCluster({ workScale: 200 });
    const success = [large];
    const txn = { kind: "txn", compare: { kind: "and", operands: [] }, success, failure: [] };
    burst(80, 400);
    using apply = spyOn(replica.machine, "apply");
    resultOf(Array.from({ length: 30 }, () => send(txn)).at(-1));
    const calls = apply.mock.calls.filter(([command]) => isLarge(command));
    expect(calls).toHaveLength(30);
    expect(calls.filter(([, , decoded]) => decoded !== null).length).toBeWithin(1, 10);
  });

  test("are overtaken by their client's renewal, even if there are only two", () => {
    const { burst, send, other, resultOf } = busyCluster({
      storeLimits: { ...storeLimits, replyBytesMax: 1 << 20 },
    });
    const { lease } = resultOf(send({ kind: "lease-grant", ttlMs: 60_000, lease: 0 })).reply;
    burst(80, 10, other);
    const [first, second] = [send(large), send(large)];
    resultOf(first);
    const renewal = resultOf(send({ kind: "lease-keep-alive", lease }));
    expect(renewal.index).toBeLessThan(resultOf(second).index);
  });

  test("do not count against their client's next renewal", () => {
    const { cluster, burst, send, other, resultOf } = busyCluster();
    const grant = { kind: "lease-grant", ttlMs: 60_000, lease: 0 };
    const clients = [cluster.client(), cluster.client()];
    const leases = clients.map((client) => resultOf(send(grant, client)).reply.lease);
    burst(80, 10, other);
    resultOf(send(large, clients[0]));
    const [busy, idle] = leases
      .map((lease, at) => send({ kind: "lease-keep-alive", lease }, clients[at]))
      .map(resultOf);
    expect(busy.index).toBeLessThanOrEqual(idle.index + 1);
  });

  test("are still validated before they are proposed", () => {
    const { burst, send, replica, resultOf } = busyCluster();
    burst(10);
    const validate = replica.machine.validate.bind(replica.machine);
    replica.machine.validate = (command) => (isLarge(command) ? null : validate(command));
    expect(resultOf(send(large)).kind).toBe("rejected");
  });

  test("stay within the memory limit, without crowding out another client", () => {
    const { cluster, burst, send, replica, other, resultOf } = busyCluster({
      pendingBytesMax: 50_000,
    });
    burst(10, 50);
    const puts = Array.from({ length: 6 }, () => send(large));
    cluster.clock.advance(20);
    send(putOperation("other", emptyBytes), other);
    cluster.clock.advance(2);
    expect(replica.clientService.admission.writeCount).toBe(10 + 3 + 1);
    for (const put of puts) expect(resultOf(put).kind).toBe("committed");
  });

  test("regain their order after they were refused, so that evicted replies do not fail them", () => {
    const { cluster, burst, send, replica, resultOf } = busyCluster({ pendingBytesMax: 500_000 });
    const clients = Array.from({ length: 16 }, () => cluster.client());
    clients.map((client) => send(putOperation("first", emptyBytes), client)).map(resultOf);
    // Only queued writes can be put back in order, and slower syncs would stretch the window.
    burst(9, 100);
    const puts = clients.map((client) => [1, 2, 3].map(() => send(large, client)));
    for (const own of puts) {
      const indexes = own.map((put) => resultOf(put).index);
      expect(indexes).toEqual(indexes.toSorted((a, b) => a - b));
    }
    expect(replica.counters.get("writes-failed")).toBeGreaterThan(10);
    expect(replica.clientService.admission.writeCount).toBe(0);
  });

  test("are all proposed in the turn in which their server stops", () => {
    const { burst, send, replica, until } = busyCluster();
    const { admission } = replica.clientService;
    burst(4, 1000);
    for (let at = 0; at < 3; at++) send(putOperation("huge", new Uint8Array(600_000)));
    until(() => admission.writeCount === 7);
    replica.handle(replica.state.now, [{ kind: "prepare-stop" }]);
    expect(admission.writes.isEmpty).toBe(true);
  });

  test("obey a throttle that begins while they wait", () => {
    const { cluster, burst, send, replica, resultOf } = busyCluster();
    burst(10);
    const put = send(large, undefined, { timeoutMs: 500 });
    cluster.clock.advance(5);
    const value = { step: 3, cause: "snapshot", node: 1 };
    Object.defineProperty(replica.snapshots.backlog, "slowdown", { value });
    expect(resultOf(put).kind).toBe("rejected");
  });
});

test("a client that waits for seconds is named once, until a minute has passed", () => {
  const { cluster, leader, replica, burst, resultOf } = busyCluster();
  const named = (showsUsers = true) =>
    findHeldBackClients([
      { activity: replica.activity({ id: 1, after: 0, entriesAfter: 0 }, showsUsers) },
    ]);
  resultOf(burst(30, 100).at(-1));
  expect(named()).toEqual([]);
  resultOf(burst(150, 100).at(-1));
  expect(named()).toEqual([{ node: 1, client: "host 127.0.0.1" }]);
  expect(named(false)).toEqual([]);
  expect(leader.events.filter(({ code }) => code === "client-held-back")).toMatchObject([
    { text: expect.stringContaining("node 1 has held back requests from host 127.0.0.1") },
  ]);
  expect(replica.counters.get("clients-held-back")).toBe(1);
  expect(replica.describe()).not.toContain("slow");
  cluster.clock.advance(61_000);
  expect(named()).toEqual([]);
});

test("large reads share a query only if they are identical and come from the same client and user", () => {
  const { replica, send, other, resultOf } = busyCluster();
  using query = spyOn(replica.machine.access, "query");
  const reads = [
    ...[1, 2, 3].map(() => send(listAllKeys)),
    send({ ...listAllKeys, prefix: "none" }),
    send(listAllKeys, other),
    send(listAllKeys, undefined, { onBehalfOf: "/" }),
  ];
  expect(reads.map((read) => resultOf(read).reply.items.length)).toEqual([1, 1, 1, 0, 1, 1]);
  expect(query).toHaveBeenCalledTimes(4);
});

test.each([
  ["work", { workScale: 5000 }, 0],
  ["bytes", { workScale: 250, pendingBytesMax: 100_000 }, 4000],
])("slow followers limit their unapplied %s by accepting less [slow]", (_, settings, bytes) => {
  const { cluster, leader, replica, send, resultOf } = busyCluster({ servers: 3, ...settings });
  const { term } = replica.state;
  let lagMax = 0;
  for (const server of cluster.servers.values()) {
    const afterStep = () => {
      lagMax = Math.max(lagMax, server.replica.state.commitIndex - server.replica.applied);
      server.pause();
      cluster.clock.after(40, () => server.resume());
    };
    if (server !== leader) server.hooks.push({ afterStep });
  }
  for (let round = 0; round < 30; round++)
    Array.from({ length: 8 }, () => send(putOperation("k", new Uint8Array(bytes)))).map(resultOf);
  // A follower notices the lag after eight turns, in each of which it can accept a round.
  expect(lagMax).toBeWithin(8, bytes === 0 ? 64 : 25);
  expect(replica.state.term).toBe(term);
});

describe("where work takes time", () => {
  const plan = { ...drawGreedyPlan(1), servers: 3, misestimate: 1, followerSlowness: 1, syncMs: 0 };

  test("a burst harms no other client, and keeps its pace if all syncs suddenly take 90 ms [slow]", () => {
    const slowed = { ...plan, load: "transactions", connections: 1, delayMs: 1, syncMs: 90 };
    expect(new GreedyScenario(slowed).run()).toBeLessThan(1.25 * greedyWorkMs);
  });

  test("slow followers do not pause commits for so long that a lock is lost [slow]", () => {
    const slowed = { delayMs: 25, syncMs: 50, misestimate: 2, followerSlowness: 1.5 };
    const burst = { seed: 233540393, load: "range-deletes", connections: 4 };
    expect(() => new GreedyScenario({ ...plan, ...slowed, ...burst }).run()).not.toThrow();
  });

  test.each(greedyLoads)(
    "a burst of %s harms no other client, and gets the whole server despite a delay of 50 ms [slow]",
    (load) => {
      const scenario = new GreedyScenario({ ...plan, load, connections: 1, delayMs: 25 });
      expect(scenario.run()).toBeLessThan(1.15 * greedyWorkMs);
    },
  );
});
