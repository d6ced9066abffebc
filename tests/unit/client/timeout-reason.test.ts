/** Tests that the reason given for a timeout reflects what the client has observed. */
import { expect, test } from "bun:test";
import { classifyResult, type RequestFailure } from "../../../src/client/failure.ts";
import type { RequestHandle } from "../../../src/client/request.ts";
import { idleRoute } from "../../../src/protocol/stream/status.ts";
import { FakeCluster } from "./fake-cluster.ts";
import { get, put } from "./support.ts";

function failureOf(cluster: FakeCluster, handle: RequestHandle): RequestFailure {
  const result = cluster.results.get(handle);
  if (result?.kind === "rejected" || result?.kind === "unknown") return classifyResult(result);
  throw new Error(`the result is ${result?.kind}`);
}

/**
 * Returns a cluster in which node 1 is the leader. If `first` is given, the client has already
 * completed that operation.
 */
function clusterOf(size: number, first?: typeof get, datagramBytesMax = 60_000): FakeCluster {
  const cluster = new FakeCluster({ size, datagramBytesMax });
  cluster.elect(1);
  if (first !== undefined) cluster.submit({ operation: first });
  cluster.advance(500);
  return cluster;
}

const stalled = { kind: "stalled" } as const;

test.each([1, 3, 5])(
  "in a cluster of size %d, a leader with a stalled disk is not reported as missing",
  (size) => {
    for (let timeoutMs = 1000; timeoutMs <= 5000; timeoutMs += 137) {
      const cluster = clusterOf(size);
      cluster.node(1).behavior = stalled;
      const handle = cluster.submit({ operation: put("v") }, timeoutMs);
      cluster.advance(timeoutMs + 10);
      expect(failureOf(cluster, handle), `${timeoutMs} ms`).toMatchObject({
        ...{ library: "no-answer", commandLine: "no-answer", exitCode: 4, applied: "no" },
        reason: expect.stringContaining("was waiting for its session"),
      });
    }
  },
);

test("a write that times out behind a full session window reports the size of the window", () => {
  const cluster = clusterOf(1, put("first"));
  cluster.node(1).behavior = stalled;
  for (let count = 0; count < 1024; count++) cluster.submit({ operation: put(`${count}`) }, 1000);
  const handle = cluster.submit({ operation: put("last") }, 1000);
  cluster.advance(1010);
  expect(failureOf(cluster, handle).reason).toBe(
    "node 1 is the leader, but the request timed out while it was waiting for earlier writes (a client can have at most 1024 in flight)",
  );
});

test("a timeout during a large transfer reports that the transfer was in progress", () => {
  const cluster = new FakeCluster({ size: 1 });
  cluster.elect(1);
  const arriving = () => ({
    ...idleRoute(1 << 22),
    receivedAt: cluster.now,
    mayBeReceiving: () => true,
  });
  cluster.newClient(undefined, undefined, arriving);
  cluster.submit({ operation: get });
  cluster.advance(50);
  cluster.node(1).behavior = { kind: "down", port: "silent" };
  const handle = cluster.submit({ operation: get }, 90);
  cluster.advance(160);
  expect(failureOf(cluster, handle).reason).toBe(
    "node 1 is the leader, but the request timed out while a large request or response was being transferred",
  );
});

test("a 1 ms timeout in a client that has only read is not blamed on unreachable nodes or a missing leader", () => {
  const cluster = clusterOf(3, get);
  cluster.network = { lost: 0, delayMsMax: 50 };
  const handle = cluster.submit({ operation: get }, 1);
  cluster.advance(10);
  expect(failureOf(cluster, handle)).toMatchObject({
    library: "no-answer",
    reason: "node 1 is the leader, but the request timed out before the response arrived",
  });
});

test("a 1 ms timeout in a new client is reported as too short", () => {
  const cluster = clusterOf(1);
  cluster.network = { lost: 0, delayMsMax: 50 };
  const handle = cluster.submit({ operation: get }, 1);
  cluster.advance(10);
  expect(failureOf(cluster, handle)).toMatchObject({
    ...{ library: "unreachable", commandLine: "no-cluster", exitCode: 3 },
    reason: "the timeout was too short to get a response (10.0.0.1:7101 may be running)",
  });
});

const down = { kind: "down", port: "silent" } as const;

test.each([
  ["there is no leader", [], null, "no-leader", "no-leader", "know of a leader: 3 of 3"],
  [
    "the followers name a leader that is down",
    [1],
    1,
    "no-leader",
    "no-leader",
    "cannot reach the leader, node 1 at 10.0.0.1:7101",
  ],
  [
    "a majority is down",
    [1, 2],
    null,
    "no-leader",
    "no-quorum",
    "1 of 3 nodes answered and 2 are needed",
  ],
  ["all nodes are down", [1, 2, 3], 1, "unreachable", "no-cluster", "0 of 3 nodes answered"],
] as const)(
  "if %s, the error codes and the reason say so",
  (_, stopped, leader, library, commandLine, text) => {
    // This cluster's followers serve reads while they know of a leader, so that case tests only
    // writes.
    for (const operation of leader === null ? [get, put("v")] : [put("v")]) {
      const cluster = clusterOf(3, get);
      cluster.elect(leader);
      for (const id of stopped) cluster.node(id).behavior = down;
      const handle = cluster.submit({ operation }, 3000);
      cluster.advance(3010);
      const reason = expect.stringContaining(text);
      expect(failureOf(cluster, handle)).toMatchObject({ library, commandLine, reason });
    }
  },
);
