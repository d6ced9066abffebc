/** Tests a cluster on simulated links with realistic latency, bandwidth and MTU. */
import { expect, onTestFinished, spyOn, test } from "bun:test";
import { revision } from "../../../src/base/ids.ts";
import { LeaderFinder } from "../../../src/client/nodes.ts";
import { getOperation, putOperation } from "../../../src/operations/command.ts";
import { kindOfDatagram } from "../../../src/protocol/datagram.ts";
import { SimCluster } from "../../../src/simulator/cluster.ts";
import { LinkQueues } from "../../support/simulator/bottleneck.ts";

const mebibyte = 1 << 20;
const large = new Uint8Array(mebibyte).fill(7);
const small = Uint8Array.of(1);
const clientPort = /:2\d{4}\b/;

function start({
  roundTripMs = 20,
  bytesPerMs = 125_000,
  snapshots = {},
  isOnlyClientSlow = false,
} = {}) {
  const settings = { datagramBytesMax: 1200, snapshots };
  const cluster = new SimCluster({ seed: 3, servers: 3, host: "10.0.0.1", settings });
  const queues = new LinkQueues({ bytesPerMs, queueBytes: mebibyte, datagramBytesMax: 1472 });
  const link = { roundTripMs, bytes: 0, kinds: new Set(), isLost: (_sent) => false };
  cluster.network.deliveryModel = {
    planDeliveries: (sent, now) => {
      const isFast = isOnlyClientSlow && !clientPort.test(`${sent.from} ${sent.to}`);
      const queuedMs = link.isLost(sent) ? null : isFast ? 0 : queues.pass(sent, now);
      if (queuedMs === null) return [];
      link.bytes += sent.bytes.length + 28;
      link.kinds.add(kindOfDatagram(sent.bytes));
      const delayMs = Math.ceil(queuedMs + link.roundTripMs / 2);
      return [{ delayMs, bytes: sent.bytes, isDuplicate: false }];
    },
  };
  cluster.start();
  /** Runs an operation, checks that it commits, and returns its latency in milliseconds. */
  const run = (client, operation, timeoutMs = 5000): number => {
    const request = client.submit(operation, { timeoutMs });
    cluster.runUntil(() => request.result !== null, timeoutMs + 1);
    expect(request.result?.kind).toBe("committed");
    return request.completedAt - request.startedAt;
  };
  const connect = () => {
    const client = cluster.client();
    run(client, putOperation("ready", small), 10_000);
    return client;
  };
  return { cluster, link, run, connect };
}

test("at 20 ms RTT, a 1 MiB put crosses the network only three times and delays small writes by at most two round trips [slow]", () => {
  const { cluster, link, run, connect } = start();
  const [client, other] = [connect(), connect()];
  const usualMs = run(other, putOperation("small", small));
  for (let count = 0; count < 2; count++) {
    link.bytes = 0;
    const put = client.submit(putOperation("large", large));
    const others = [];
    while (put.result === null) {
      others.push(other.submit(putOperation("small", small)));
      cluster.clock.advance(5);
    }
    cluster.clock.advance(300);
    expect(put.result.kind).toBe("committed");
    expect(put.completedAt - put.startedAt).toBeLessThan(200);
    expect(link.bytes / mebibyte).toBeLessThan(3.3);
    const slowestMs = Math.max(...others.map((one) => one.completedAt - one.startedAt));
    expect(slowestMs).toBeLessThanOrEqual(usualMs + 40);
  }
});

test("on a slow link, neither the client nor Raft resends a put that is still in transit", () => {
  const { cluster, link, run, connect } = start({ bytesPerMs: 250 });
  const client = connect();
  const value = large.subarray(0, 140_000);
  for (let count = 0; count < 2; count++) {
    link.bytes = 0;
    run(client, putOperation("large", value));
    cluster.clock.advance(1000);
    expect(link.bytes / value.length).toBeLessThan(3.5);
  }
});

test.each([
  [1, 1_000_000, 1],
  [1, 1_000_000, 200],
  [30, 100_000, 1],
  [100, 100_000, 150],
])(
  "%d puts of %d bytes survive if the leader goes silent after %d ms [slow]",
  (count, bytes, afterMs) => {
    const { cluster, connect } = start();
    const client = connect();
    const [leader] = cluster.leaders();
    leader.nextSyncMs = () => (count === 1 ? 400 : 0);
    const value = large.subarray(0, bytes);
    const puts = Array.from({ length: count }, (_, at) =>
      client.submit(putOperation(`k${at}`, value), { timeoutMs: 5000 }),
    );
    cluster.clock.advance(afterMs);
    leader.pause();
    cluster.runUntil(() => puts.every(({ result }) => result !== null), 5001);
    expect(puts.map(({ result }) => result.kind)).toEqual(Array(count).fill("committed"));
  },
);

test("a write does not wait behind a silent leader's stream that expired writes have filled [slow]", () => {
  const { cluster, run, connect } = start();
  const client = connect();
  cluster.leaders()[0].pause();
  for (const key of "abcd") client.submit(putOperation(key, large), { timeoutMs: 50 });
  run(client, putOperation("last", large));
});

test.each([40, 250, 1250])(
  "a client does not suspect the leader during an upload at %d bytes per ms [slow]",
  (bytesPerMs) => {
    const { cluster, link, run, connect } = start({ bytesPerMs, isOnlyClientSlow: true });
    const client = connect();
    link.bytes = 0;
    const onTimeout = spyOn(LeaderFinder.prototype, "onTimeout");
    onTestFinished(() => onTimeout.mockRestore());
    run(client, putOperation("large", large.subarray(0, 300_000)), 20_000);
    cluster.clock.advance(1000);
    expect(onTimeout).not.toHaveBeenCalled();
    expect(link.bytes / 300_000).toBeLessThan(3.5);
  },
);

test("appends are not resent just because the followers' disks are slow", () => {
  const { cluster, link, run, connect } = start();
  const client = connect();
  for (const server of cluster.servers.values()) server.nextSyncMs = () => 400;
  link.bytes = 0;
  run(client, putOperation("large", large));
  cluster.clock.advance(1000);
  expect(link.bytes / mebibyte).toBeLessThan(3.3);
});

test("a follower that is not needed for the quorum receives fewer appends, but steps in if the other follower stalls [slow]", () => {
  const { cluster, run, connect } = start({ roundTripMs: 0 });
  const client = connect();
  const [leader] = cluster.leaders();
  const [fast, slow] = [...cluster.servers.values()].filter((server) => server !== leader);
  leader.nextSyncMs = () => 0;
  slow.nextSyncMs = () => 3;
  const appends = { [fast.id]: 0, [slow.id]: 0 };
  leader.hooks.push({
    onSend: (datagrams) => {
      for (const { kind, receiver } of datagrams)
        if (kind === "append-request") appends[receiver]++;
    },
  });
  for (let count = 0; count < 200; count++) {
    client.submit(putOperation("small", small));
    cluster.clock.advance(1);
  }
  expect(appends[fast.id]).toBeGreaterThan(180);
  expect(appends[slow.id]).toBeLessThan(60);
  fast.pause();
  expect(run(client, putOperation("small", small))).toBeLessThan(16);
});

test("a client does not retry a large response just because small responses have overtaken it", () => {
  const { cluster, link, run, connect } = start({ bytesPerMs: 1250 });
  run(connect(), putOperation("large", large.subarray(0, 600_000)));
  // Use a new client, which has only measured short round trips so far.
  const client = connect();
  cluster.clock.advance(1000);
  link.bytes = 0;
  // Pause the leader, so that it receives all the requests in one turn.
  cluster.leaders()[0].pause();
  const gets = ["large", ...Array(200).fill("ready")].map((key) =>
    client.submit(getOperation(key)),
  );
  cluster.clock.advance(40);
  cluster.leaders()[0].resume();
  cluster.clock.advance(2000);
  expect(gets.every(({ result }) => result?.kind === "committed")).toBe(true);
  expect(link.bytes / 600_000).toBeLessThan(1.5);
});

test("at 200 ms RTT, a 1 MiB get succeeds and its response is sent only once", () => {
  const { cluster, link, run, connect } = start({ roundTripMs: 200 });
  const client = connect();
  run(client, putOperation("large", large));
  cluster.clock.advance(1000);
  link.bytes = 0;
  expect(run(client, getOperation("large"))).toBeLessThan(2000);
  cluster.clock.advance(2000);
  expect(link.bytes / mebibyte).toBeLessThan(1.2);
});

test("small responses do not wait behind large ones", () => {
  const { cluster, run, connect } = start({ bytesPerMs: 2500 });
  const client = connect();
  run(client, putOperation("large", large));
  const get = client.submit(getOperation("large"));
  cluster.clock.advance(60);
  const gets = Array.from({ length: 200 }, () => client.submit(getOperation("ready")));
  cluster.runUntil(() => gets.every(({ result }) => result !== null), 5000);
  expect(get.result).toBeNull();
});

test("a lost request is retried even while large responses keep arriving", () => {
  const { cluster, link, run, connect } = start({ bytesPerMs: 2500 });
  const client = connect();
  run(client, putOperation("large", large.subarray(0, 50_000)));
  const getAgain = () => client.submit(getOperation("large"), { onResult: getAgain });
  for (let count = 0; count < 4; count++) getAgain();
  cluster.clock.advance(300);
  link.isLost = () => true;
  const lost = client.submit(getOperation("ready"));
  link.isLost = () => false;
  expect(cluster.runUntil(() => lost.result !== null, 1000)).toBe(true);
});

test("watch events are not resent while they are still in transit on a slow link", () => {
  const { cluster, run, connect } = start({ bytesPerMs: 250 });
  const client = connect();
  run(client, putOperation("large", large.subarray(0, 120_000)));
  cluster.clock.advance(1000);
  const keys = [];
  client.watch(
    { prefix: "large", from: revision(1) },
    { onEvents: (events) => keys.push(...events.map(({ key }) => key)), onEnded() {} },
  );
  cluster.clock.advance(3000);
  expect(keys).toEqual(["large"]);
  expect(client.watchCounters.duplicates).toBe(0);
});

test("a snapshot transfer uses most of a 100 Mbit/s link at 40 ms RTT without triggering an election [slow]", () => {
  const snapshots = { everyEntries: 10, keptEntriesMax: 0 };
  const { cluster, link, run, connect } = start({ bytesPerMs: 12_500, snapshots });
  const client = connect();
  const [leader] = cluster.leaders();
  const follower = [...cluster.servers.values()].find((server) => server !== leader);
  follower.kill();
  for (let at = 0; at < 30; at++) run(client, putOperation(`${at}`, large.subarray(0, 300_000)));
  cluster.clock.advance(2000);
  const { term } = leader.replica.state;
  link.roundTripMs = 40;
  follower.start();
  cluster.runUntil(() => follower.replica.snapshots.inProgress.receiving !== null, 5000);
  const { bytes } = follower.replica.snapshots.inProgress.receiving.id;
  const startedAt = cluster.clock.now();
  cluster.runUntil(() => follower.replica.snapshots.current !== null, 20_000);
  expect(bytes / (cluster.clock.now() - startedAt)).toBeGreaterThan(0.7 * 12_500);
  expect(leader.replica.state).toMatchObject({ term, role: { kind: "leader" } });
});
