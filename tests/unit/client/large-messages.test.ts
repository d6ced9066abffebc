/**
 * Tests messages that are larger than a datagram. The client sends large requests only to a leader.
 * replica/network.test.ts tests them on real streams.
 */
import { expect, test } from "bun:test";
import { type Operation, putOperation } from "../../../src/operations/command.ts";
import { FakeCluster } from "./fake-cluster.ts";
import { get, outcome, put } from "./support.ts";

const largePut = (key: string): Operation => {
  return putOperation(key, new Uint8Array(1 << 20));
};

test("a 1 MiB value can be written and read, and is sent only once", () => {
  const network = { lost: 0, delayMsMax: 2 };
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
  // The value is sent only once, because the client first confirms the leader with a small
  // request.
  expect(cluster.bytesSent).toBeLessThan(1_400_000);
});

test("when the leader changes, large writes in transit are canceled and sent to the new leader [slow]", () => {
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
  // This allows for at most one transfer to the old leader, four to the new leader, and some
  // overhead.
  expect(cluster.bytesSent).toBeLessThan(6 * (1 << 20));
});

test("many large writes are sent a few at a time, without any retries", () => {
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
