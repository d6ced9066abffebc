/** Messages larger than a datagram: sent only to leaders, and not requested twice. */
import { expect, test } from "bun:test";
import { type Operation, putOperation } from "../../../src/store/operations/command.ts";
import { FakeCluster } from "./fake-cluster.ts";
import { get, outcome, put } from "./support.ts";

const largePut = (key: string): Operation => {
  return putOperation(key, new Uint8Array(1 << 20));
};

test("1 MiB is written and read in datagrams of 1,200 bytes, also with packet loss", () => {
  for (const lost of [0, 5]) {
    const network = { lost, delayMsMax: 2 };
    const cluster = new FakeCluster({ size: 3, seed: 5, network, datagramBytesMax: 1_200 });
    cluster.elect(2);
    const large = new Uint8Array(1 << 20).fill(7);
    const operation: Operation = putOperation("k", large);
    const write = cluster.submit({ operation }, 60_000);
    cluster.advance(30_000);
    expect(outcome(cluster, write)).toBe("committed written");
    const reading = cluster.submit({ operation: get }, 60_000);
    cluster.advance(30_000);
    expect(outcome(cluster, reading)).toBe("committed found");
    // Sent once, to the leader: the client confirms the leader with a small request first.
    expect(cluster.bytesSent).toBeLessThan(lost === 0 ? 1_400_000 : 2_200_000);
  }
});

test("large writes in transfer to a replaced leader are cancelled and sent to the new one", () => {
  const cluster = new FakeCluster({ size: 3, datagramBytesMax: 1_200 });
  cluster.elect(1);
  cluster.submit({ operation: put("first") });
  cluster.advance(50);
  const handles = ["a", "b", "c", "d"].map((key) =>
    cluster.submit({ operation: largePut(key) }, 30_000),
  );
  cluster.advance(20);
  cluster.elect(2);
  cluster.advance(20_000);
  for (const handle of handles) expect(outcome(cluster, handle)).toBe("committed written");
  // At most one transfer to the old leader, four to the new one, and overhead.
  expect(cluster.bytesSent).toBeLessThan(6 * (1 << 20));
});

test("a request is not repeated while its large response is arriving", () => {
  const network = { lost: 0, delayMsMax: 40 };
  const cluster = new FakeCluster({ size: 1, datagramBytesMax: 1_200, network });
  cluster.elect(1);
  const write = cluster.submit({ operation: largePut("k") }, 60_000);
  cluster.advance(30_000);
  expect(outcome(cluster, write)).toBe("committed written");
  const asked = cluster.requestCounts.get(cluster.node(1).id) ?? 0;
  const reading = cluster.submit({ operation: get }, 60_000);
  cluster.advance(30_000);
  expect(outcome(cluster, reading)).toBe("committed found");
  expect((cluster.completedAt.get(reading) ?? 0) - 30_000).toBeGreaterThan(1_000);
  expect((cluster.requestCounts.get(cluster.node(1).id) ?? 0) - asked).toBe(1);
});

test("many large writes are sent a few at a time, and each of them once", () => {
  const cluster = new FakeCluster({ size: 1, datagramBytesMax: 60_000 });
  cluster.elect(1);
  cluster.submit({ operation: put("first") });
  cluster.advance(50);
  const value = new Uint8Array(200_000);
  const handles = Array.from({ length: 60 }, (_, at) =>
    cluster.submit({ operation: putOperation(`k${at}`, value) }, 30_000),
  );
  cluster.advance(20_000);
  for (const handle of handles) expect(outcome(cluster, handle)).toBe("committed written");
  expect(cluster.client.counters().retries).toBe(0);
});

test("a large write that needs a higher level is rejected only after a no-op has used up its id", () => {
  const cluster = new FakeCluster({ size: 1, datagramBytesMax: 1_200 });
  cluster.elect(1);
  cluster.node(1).behavior = { kind: "does-not-know", operation: "update" };
  const operation = { ...putOperation("k", new Uint8Array(5000)), kind: "update" } as const;
  const write = cluster.submit({ operation });
  cluster.advance(1000);
  expect(outcome(cluster, write)).toBe("rejected level-too-low");
  // A second copy arrives after the upgrade.
  cluster.node(1).behavior = { kind: "normal" };
  const copy = cluster.submit({ operation, retryOf: { session: 1, sequence: 1 } });
  cluster.advance(1000);
  expect(outcome(cluster, copy)).toBe("committed done");
});
