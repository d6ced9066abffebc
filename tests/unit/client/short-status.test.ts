/** Tests queries for the short status, which all use the same request ID on the wire. */
import { expect, test } from "bun:test";
import { membersRequestId } from "../../../src/protocol/status-messages.ts";
import { FakeCluster } from "./fake-cluster.ts";
import { get } from "./support.ts";

const short = { isShort: true };

test("a query is completed only by the node it was sent to, and the client learns the members from the response", () => {
  const cluster = new FakeCluster({ size: 3 });
  cluster.newClient(undefined, cluster.nodes.slice(0, 2));
  cluster.node(2).behavior = { kind: "down", port: "silent" };
  const handles = [1, 2].map((id) => cluster.submitStatus(id, 1000, short));
  cluster.advance(1100);
  expect(handles.map((handle) => cluster.results.get(handle).kind)).toEqual([
    "node-response",
    "rejected",
  ]);
  expect(cluster.statusRequestIds).toEqual([membersRequestId]);
  expect(cluster.client.report(cluster.now)).toHaveLength(3);
});

test("a lost query is retried, and a query that has timed out is not completed a second time", () => {
  const cluster = new FakeCluster({ size: 1 });
  cluster.node(1).behavior = { kind: "down", port: "silent" };
  const [early, late] = [50, 2000].map((timeoutMs) => cluster.submitStatus(1, timeoutMs, short));
  cluster.advance(100);
  cluster.node(1).behavior = { kind: "normal" };
  cluster.advance(1000);
  expect(cluster.results.get(early).kind).toBe("rejected");
  expect(cluster.results.get(late).kind).toBe("node-response");
});

test("the response to a query does not trigger a second status request", () => {
  const cluster = new FakeCluster({ size: 1 });
  for (let round = 0; round < 5; round++) {
    cluster.submitStatus(1, 1000, short);
    cluster.advance(2000);
  }
  expect(cluster.statusRequestIds).toHaveLength(5);
});

test("only a reply that required a quorum confirms the leader", () => {
  const cluster = new FakeCluster({ size: 1 });
  cluster.elect(1);
  cluster.submit({ operation: get, consistency: "stale" });
  cluster.advance(100);
  expect(cluster.client.confirmedAt).toBe(-Infinity);
  const handle = cluster.submit({ operation: get });
  cluster.advance(100);
  expect(cluster.client.confirmedAt).toBe(cluster.completedAt.get(handle));
});
