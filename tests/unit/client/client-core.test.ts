/**
 * Tests ClientCore against a scripted cluster: which nodes it sends requests to, and which results
 * it returns to callers.
 */

import { expect, test } from "bun:test";
import { addMs, logIndex, term } from "../../../src/base/ids.ts";
import { ClientCore } from "../../../src/client/client-core.ts";
import type { RequestHandle } from "../../../src/client/request.ts";
import type { Reply } from "../../../src/operations/command.ts";
import { storeCodec } from "../../../src/operations/messages.ts";
import { encodeResponseBatch } from "../../support/harness/batches.ts";
import { FakeCluster } from "./fake-cluster.ts";
import { get, outcome, put, summary } from "./support.ts";

test("the first put and get find the leader, whichever node is tried first", () => {
  for (let seed = 1; seed <= 10; seed++) {
    const cluster = new FakeCluster({ size: 5, seed });
    cluster.elect(3);
    const first = cluster.submit({ operation: put("v") });
    cluster.advance(50);
    const second = cluster.submit({ operation: get });
    cluster.advance(50);
    expect([outcome(cluster, first), outcome(cluster, second)]).toEqual([
      "committed written",
      "committed found",
    ]);
    expect(cluster.client.counters().retries).toBeLessThanOrEqual(2);
  }
});

test("an operation that exceeds a limit is rejected immediately and not sent", () => {
  const cluster = new FakeCluster({ size: 3 });
  const tooLong = cluster.submit({ operation: put("v", "k".repeat(2 << 20)) });
  expect(outcome(cluster, tooLong)).toBe("rejected invalid");
  cluster.advance(100);
  expect(cluster.bytesSent).toBe(0);
});

test("if the leader crashes under load, every write is committed once and without an error [slow]", () => {
  for (let seed = 1; seed <= 20; seed++) {
    const cluster = new FakeCluster({ size: 5, seed });
    cluster.elect(1);
    const handles: RequestHandle[] = [];
    for (let at = 0; at < 100; at++) {
      cluster.at(at, () => handles.push(cluster.submit({ operation: put(`${at}`) })));
    }
    cluster.at(50, () => {
      // The other nodes keep redirecting to the crashed leader until they have elected a new one.
      cluster.node(1).behavior = { kind: "down", port: seed % 2 === 0 ? "silent" : "refusing" };
      cluster.elect(null, []);
    });
    cluster.at(800, () => cluster.elect(4));
    cluster.advance(2_000);
    for (const handle of handles) expect(outcome(cluster, handle)).toBe("committed written");
    for (let at = 0; at < 100; at++) expect(cluster.applyCounts.get(`${at}`)).toBe(1);
    const last = Math.max(...handles.map((handle) => cluster.completedAt.get(handle) ?? 0));
    expect(last).toBeLessThan(1_300);
  }
});

test("nodes that are down delay the first response by less than half a second", () => {
  for (let seed = 1; seed <= 10; seed++) {
    const cluster = new FakeCluster({ size: 5, seed });
    cluster.elect(3);
    for (const id of [1, 2]) cluster.node(id).behavior = { kind: "down", port: "silent" };
    const handle = cluster.submit({ operation: put("v") });
    cluster.advance(600);
    expect(outcome(cluster, handle)).toBe("committed written");
    expect(cluster.completedAt.get(handle) ?? 0).toBeLessThan(500);
  }
});

test("the client switches nodes immediately after an ICMP connection refusal", () => {
  for (let seed = 1; seed <= 10; seed++) {
    const cluster = new FakeCluster({ size: 3, seed });
    cluster.elect(3);
    for (const id of [1, 2]) cluster.node(id).behavior = { kind: "down", port: "refusing" };
    const handle = cluster.submit({ operation: put("v") });
    cluster.advance(100);
    expect(outcome(cluster, handle)).toBe("committed written");
    expect(cluster.completedAt.get(handle) ?? 0).toBeLessThan(30);
  }
});

test("if no node responds, a write is rejected as unreachable, because it was never sent", () => {
  const cluster = new FakeCluster({ size: 3 });
  for (const node of cluster.nodes) node.behavior = { kind: "down", port: "silent" };
  const write = cluster.submit({ operation: put("v") }, 1_000);
  const reading = cluster.submit({ operation: get }, 1_000);
  cluster.advance(1_100);
  expect(outcome(cluster, write)).toBe("rejected unreachable");
  expect(outcome(cluster, reading)).toBe("rejected unreachable");
});

test("if there is no leader, a write is rejected with a report on each node's reachability", () => {
  const cluster = new FakeCluster({ size: 5, seed: 3 });
  cluster.elect(3);
  cluster.elect(null, [4]);
  cluster.node(2).behavior = { kind: "down", port: "silent" };
  cluster.node(3).behavior = { kind: "down", port: "silent" };
  const handle = cluster.submit({ operation: put("v") }, 3_000);
  cluster.advance(3_100);
  const result = cluster.results.get(handle);
  expect(summary(result)).toBe("rejected no-leader");
  if (result?.kind !== "rejected") throw new Error("rejected");
  expect(result.requestId).toBeNull();
  const contacts = result.nodes.map(({ id, reachability: contact }) => `${id} ${contact.kind}`);
  expect(contacts).toEqual(["1 answered", "2 silent", "3 silent", "4 answered", "5 answered"]);
});

test("a write submitted during a known outage is never sent, so its outcome is rejected rather than unknown", () => {
  const cluster = new FakeCluster({ size: 3 });
  cluster.elect(1);
  cluster.submit({ operation: put("first") });
  cluster.advance(50);
  cluster.elect(null);
  const reading = cluster.submit({ operation: get }, 500);
  cluster.advance(50);
  const handle = cluster.submit({ operation: put("v") }, 400);
  cluster.advance(600);
  expect(outcome(cluster, reading)).toBe("rejected no-leader");
  expect(outcome(cluster, handle)).toBe("rejected no-leader");
  const result = cluster.results.get(handle);
  expect(result?.kind === "rejected" && result.requestId).toBeNull();
});

test("a write that was only ever redirected is rejected at its deadline and is never applied later", () => {
  const cluster = new FakeCluster({ size: 3 });
  cluster.elect(1);
  cluster.submit({ operation: put("first") });
  cluster.advance(50);
  cluster.elect(null);
  const handle = cluster.submit({ operation: put("v") }, 500);
  cluster.advance(600);
  expect(outcome(cluster, handle)).toBe("rejected no-leader");
  cluster.elect(1);
  const later = cluster.submit({ operation: put("w") });
  cluster.advance(600);
  expect(outcome(cluster, later)).toBe("committed written");
  expect(cluster.applyCounts.has("v")).toBe(false);
});

test("the outcome of a write is unknown if even one attempt goes unanswered", () => {
  const cluster = new FakeCluster({ size: 3 });
  cluster.elect(1);
  cluster.submit({ operation: put("first") });
  cluster.advance(50);
  cluster.node(1).behavior = { kind: "down", port: "silent" };
  const handle = cluster.submit({ operation: put("v") }, 900);
  cluster.at(100, () => cluster.elect(null));
  cluster.advance(1_000);
  expect(outcome(cluster, handle)).toBe("unknown deadline");
});

test("the outcome of a read is never unknown, even if the read goes through the log", () => {
  const cluster = new FakeCluster({ size: 1 });
  cluster.elect(1);
  cluster.submit({ operation: put("first") });
  cluster.advance(50);
  cluster.node(1).behavior = { kind: "down", port: "silent" };
  const plain = cluster.submit({ operation: get }, 300);
  const logged = cluster.submit({ operation: get, consistency: "logged" }, 300);
  cluster.advance(400);
  expect(outcome(cluster, plain)).toBe("rejected unreachable");
  expect(outcome(cluster, logged)).toBe("rejected unreachable");
});

test("a request to a busy node is retried with backoff and rejected as busy at its deadline", () => {
  const cluster = new FakeCluster({ size: 1 });
  cluster.elect(1);
  cluster.node(1).behavior = { kind: "responds", outcome: { kind: "busy" } };
  const handle = cluster.submit({ operation: get }, 2_000);
  cluster.advance(2_100);
  expect(outcome(cluster, handle)).toBe("rejected busy");
  expect(cluster.requestCounts.get(cluster.node(1).id)).toBeLessThan(15);
});

test("a node that is briefly busy delays a write but does not make it fail", () => {
  const cluster = new FakeCluster({ size: 1 });
  cluster.elect(1);
  cluster.node(1).behavior = { kind: "responds", outcome: { kind: "busy" } };
  const handle = cluster.submit({ operation: put("v") });
  cluster.at(300, () => {
    cluster.node(1).behavior = { kind: "normal" };
  });
  cluster.advance(1_500);
  expect(outcome(cluster, handle)).toBe("committed written");
});

test("a request that the node considers malformed is rejected without waiting for the deadline", () => {
  const cluster = new FakeCluster({ size: 3 });
  for (const node of cluster.nodes) {
    node.behavior = { kind: "responds", outcome: { kind: "refused", reason: "malformed" } };
  }
  const handles = [cluster.submit({ operation: put("v") }), cluster.submit({ operation: get })];
  cluster.advance(100);
  for (const handle of handles) expect(outcome(cluster, handle)).toBe("rejected refused");
});

test("a write that a new leader refuses is reported as rejected only if the previous leader did not apply it", () => {
  const outcomes = new Set<string>();
  for (let seed = 1; seed <= 40; seed++) {
    const cluster = new FakeCluster({ size: 2, seed });
    cluster.elect(1);
    cluster.submit({ operation: put("first") });
    cluster.advance(50);
    cluster.node(2).behavior = { kind: "does-not-know", operation: "put" };
    const handle = cluster.submit({ operation: put("v") });
    cluster.at(2, () => {
      cluster.node(1).behavior = { kind: "down", port: "silent" };
      cluster.elect(2);
    });
    cluster.advance(3_000);
    const expected = cluster.applyCounts.has("v") ? "committed written" : "rejected refused";
    expect(outcome(cluster, handle)).toBe(expected);
    outcomes.add(expected);
    // The refused write is never applied later, and its session remains usable.
    cluster.node(2).behavior = { kind: "normal" };
    const next = cluster.submit({ operation: put("w") });
    cluster.advance(100);
    expect(outcome(cluster, next)).toBe("committed written");
    expect(cluster.applyCounts.has("v")).toBe(expected === "committed written");
  }
  expect(outcomes.size).toBe(2);
});

/**
 * Returns a single-node cluster that has accepted one write and rejects all further requests as
 * malformed.
 */
function refusingCluster(): FakeCluster {
  const cluster = new FakeCluster({ size: 1 });
  cluster.elect(1);
  cluster.submit({ operation: put("first") });
  cluster.advance(50);
  const outcome = { kind: "refused", reason: "malformed" } as const;
  cluster.node(1).behavior = { kind: "responds", outcome };
  return cluster;
}

test("a refused write is rejected immediately, because a duplicate of it would be refused too", () => {
  const cluster = refusingCluster();
  const handle = cluster.submit({ operation: put("v") });
  cluster.advance(10);
  expect(outcome(cluster, handle)).toBe("rejected refused");
});

test("a refused write is rejected even if it was sent in chunks", () => {
  const cluster = refusingCluster();
  const handle = cluster.submit({ operation: put("v".repeat(100_000)) });
  cluster.advance(50);
  expect(outcome(cluster, handle)).toBe("rejected refused");
});

test("a late reply to a read's previous request ID does not complete the read", () => {
  const cluster = new FakeCluster({ size: 1 });
  cluster.elect(1);
  cluster.submit({ operation: put("first") });
  cluster.advance(50);
  const { client } = cluster;
  let { now } = cluster;
  const send = (): number => {
    const batch = client.drainOutput().datagrams.find(({ kind }) => kind === "request-batch");
    return storeCodec.decodeRequests(batch!.body)![0]!.id;
  };
  const respond = (id: number, reply: Reply): void => {
    const outcome = { kind: "replied", reply, index: logIndex(3), term: term(1) } as const;
    const { id: node, address: from } = cluster.node(1);
    const sender = { cluster: cluster.clusterId, node, incarnation: 1, role: "client" } as const;
    const body = encodeResponseBatch([{ id, outcome }]);
    client.receive({ from, sender, kind: "response-batch", body }, now);
  };
  client.submit(
    { operation: get, consistency: "logged", retryOf: null, deadline: addMs(now, 5000) },
    now,
  );
  const first = send();
  // The node responds to an unrelated request, so the client retries the read on the same node.
  now = addMs(now, 900);
  respond(0, { kind: "done" });
  client.tick(now);
  respond(send(), { kind: "already-acknowledged" });
  const withNewId = send();
  respond(first, { kind: "absent" });
  expect(client.drainCompleted()).toEqual([]);
  respond(withNewId, { kind: "absent" });
  expect(client.drainCompleted()).toHaveLength(1);
});

test("if the cluster refuses every request, the outcome of an earlier write remains unknown", () => {
  const cluster = refusingCluster();
  const retryOf = { session: 1, sequence: 1 };
  const retry = cluster.submit({ operation: put("first"), retryOf }, 500);
  const query = cluster.submit({ operation: { kind: "noop" }, retryOf }, 500);
  cluster.advance(600);
  expect(outcome(cluster, retry)).toBe("unknown deadline");
  expect(outcome(cluster, query)).toBe("unknown deadline");
});

test("a redirected write is rejected, whatever its size", () => {
  const cluster = new FakeCluster({ size: 1, datagramBytesMax: 1200 });
  cluster.elect(1);
  cluster.submit({ operation: put("first") });
  cluster.advance(50);
  const outcomeOfAll = { kind: "not-leader", leader: null, address: null } as const;
  cluster.node(1).behavior = { kind: "responds", outcome: outcomeOfAll };
  const small = cluster.submit({ operation: put("small") }, 500);
  const large = cluster.submit({ operation: put("large".repeat(1_000)) }, 500);
  cluster.advance(600);
  expect(outcome(cluster, small)).toBe("rejected no-leader");
  expect(outcome(cluster, large)).toBe("rejected no-leader");
});

test("a large write that gets a busy response is reported as rejected", () => {
  const cluster = new FakeCluster({ size: 1, datagramBytesMax: 1200 });
  cluster.elect(1);
  cluster.submit({ operation: put("first") });
  cluster.advance(50);
  cluster.node(1).behavior = { kind: "responds", outcome: { kind: "busy" } };
  const large = cluster.submit({ operation: put("large".repeat(1_000)) }, 500);
  cluster.advance(600);
  expect(outcome(cluster, large)).toBe("rejected busy");
});

test("a write whose log entry was replaced is sent again immediately", () => {
  const cluster = new FakeCluster({ size: 1 });
  cluster.elect(1);
  cluster.submit({ operation: put("first") });
  cluster.advance(50);
  cluster.node(1).behavior = { kind: "responds", outcome: { kind: "replaced" } };
  const handle = cluster.submit({ operation: put("v") });
  cluster.at(10, () => {
    cluster.node(1).behavior = { kind: "normal" };
  });
  cluster.advance(30);
  expect(outcome(cluster, handle)).toBe("committed written");
});

test("the client backs off when two nodes keep redirecting to each other", () => {
  const cluster = new FakeCluster({ size: 3 });
  cluster.elect(2, [1]);
  cluster.elect(1, [2]);
  cluster.elect(null, [3]);
  const handle = cluster.submit({ operation: put("v") }, 2_000);
  cluster.advance(2_100);
  expect(outcome(cluster, handle)).toBe("rejected no-leader");
  const asked = [...cluster.requestCounts.values()].reduce((sum, count) => sum + count, 0);
  expect(asked).toBeLessThan(200);
});

test("the client tries other nodes if the leader has stepped down and does not know its successor", () => {
  const cluster = new FakeCluster({ size: 3 });
  cluster.elect(1);
  cluster.submit({ operation: put("first") });
  cluster.advance(50);
  cluster.node(1).behavior = {
    kind: "responds",
    outcome: { kind: "not-leader", leader: null, address: null },
  };
  cluster.at(50, () => cluster.elect(2, [2, 3]));
  const handle = cluster.submit({ operation: put("v") });
  cluster.advance(500);
  expect(outcome(cluster, handle)).toBe("committed written");
});

test("the client follows a redirect to a leader that is not in its configuration", () => {
  const cluster = new FakeCluster({ size: 3 });
  cluster.elect(3);
  const { id, address } = cluster.node(1);
  cluster.node(1).knownLeader = cluster.node(3).id;
  const options = { cluster: 0, random: cluster.random, datagramBytesMax: 60_000 };
  cluster.client = new ClientCore({ ...options, nodes: [{ id, address }] }, cluster.now);
  const handle = cluster.submit({ operation: put("v") });
  cluster.advance(200);
  expect(outcome(cluster, handle)).toBe("committed written");
});

test("a stale read succeeds without a leader", () => {
  const cluster = new FakeCluster({ size: 3 });
  cluster.node(1).behavior = { kind: "down", port: "silent" };
  cluster.node(2).behavior = { kind: "down", port: "silent" };
  const handle = cluster.submit({ operation: get, consistency: "stale" });
  cluster.advance(1_000);
  expect(outcome(cluster, handle)).toBe("committed absent");
});

test("if the leader does not respond, another node serves a linearizable read", () => {
  const cluster = new FakeCluster({ size: 3 });
  cluster.elect(1);
  const first = cluster.submit({ operation: get });
  cluster.advance(500);
  expect(outcome(cluster, first)).toBe("committed absent");
  // The client cannot reach the leader, but the other nodes still follow that leader.
  cluster.node(1).behavior = { kind: "down", port: "silent" };
  const second = cluster.submit({ operation: get });
  cluster.advance(2_000);
  expect(outcome(cluster, second)).toBe("committed absent");
});

test("a request to list leases reaches the leader, whichever node is tried first", () => {
  for (let seed = 1; seed <= 10; seed++) {
    const cluster = new FakeCluster({ size: 5, seed });
    cluster.elect(3);
    const handle = cluster.submit({ operation: { kind: "leases", after: 0, limit: 10 } });
    cluster.advance(100);
    expect(outcome(cluster, handle)).toBe("committed leases-listed");
  }
});

test("a read with consistency 'anywhere' is retried until some node can serve it", () => {
  const cluster = new FakeCluster({ size: 3 });
  const early = cluster.submit({ operation: get, consistency: "anywhere" }, 400);
  cluster.advance(500);
  expect(outcome(cluster, early)).toBe("rejected no-leader");
  // A node without a leader rejects the read immediately, so the client backs off before it tries
  // the next node.
  const counts = [...cluster.requestCounts.values()];
  expect(counts).toHaveLength(3);
  expect(Math.max(...counts)).toBeLessThan(5);
  cluster.elect(2);
  cluster.node(3).behavior = { kind: "down", port: "silent" };
  const late = cluster.submit({ operation: get, consistency: "anywhere" });
  cluster.advance(1_000);
  expect(outcome(cluster, late)).toBe("committed absent");
});

test("a status request is sent only to the specified node", () => {
  const cluster = new FakeCluster({ size: 3 });
  cluster.node(2).behavior = { kind: "down", port: "silent" };
  const handles = [cluster.submitStatus(1, 500), cluster.submitStatus(2, 500)];
  cluster.advance(600);
  expect(handles.map((handle) => outcome(cluster, handle))).toEqual([
    expect.stringMatching(/^status \(node 1 /),
    "rejected unreachable",
  ]);
});

test("the client fails over to members that were not in its configuration", () => {
  const cluster = new FakeCluster({ size: 3 });
  cluster.newClient(undefined, [cluster.node(1)]);
  cluster.elect(1);
  for (let turn = 0; turn < 3; turn++) {
    cluster.submit({ operation: get });
    cluster.advance(600);
  }
  cluster.node(1).behavior = { kind: "down", port: "refusing" };
  cluster.elect(2);
  const handle = cluster.submit({ operation: put("v") });
  cluster.advance(3_000);
  expect(outcome(cluster, handle)).toBe("committed written");
});

test("a single redirect to an unknown leader makes the client discover all members", () => {
  const cluster = new FakeCluster({ size: 4 });
  cluster.newClient(undefined, [cluster.node(1)]);
  cluster.elect(2);
  cluster.submit({ operation: get });
  cluster.advance(100);
  // Within a second, every node that the client has used so far goes down.
  for (const id of [1, 2]) cluster.node(id).behavior = { kind: "down", port: "refusing" };
  cluster.elect(4);
  const handle = cluster.submit({ operation: put("v") });
  cluster.advance(3_000);
  expect(outcome(cluster, handle)).toBe("committed written");
});

test("the client reports a different cluster at the same addresses and does not write to it", () => {
  const cluster = new FakeCluster({ size: 1 });
  cluster.elect(1);
  cluster.submit({ operation: put("first") });
  cluster.advance(50);
  cluster.clusterId = 78;
  const handle = cluster.submit({ operation: put("second") });
  cluster.advance(6_000);
  expect(outcome(cluster, handle)).toBe("unknown deadline");
  expect(cluster.applyCounts.get("second")).toBeUndefined();
  const [report] = cluster.client.report(cluster.now);
  expect(report?.reachability).toEqual({ kind: "other-cluster", cluster: 78 });
});

test("the client sends only a few datagrams while every node refuses connections", () => {
  const cluster = new FakeCluster({ size: 3 });
  for (const { id } of cluster.nodes)
    cluster.node(id).behavior = { kind: "down", port: "refusing" };
  cluster.submit({ operation: put("v") });
  cluster.submit({ operation: get, consistency: "anywhere" });
  cluster.advance(5_000);
  expect(cluster.datagramsSent).toBeLessThan(5 * 100);
});

test("timeOutAll completes all requests immediately", () => {
  const cluster = new FakeCluster({ size: 1 });
  cluster.elect(1);
  cluster.submit({ operation: put("first") });
  cluster.advance(50);
  cluster.node(1).behavior = { kind: "down", port: "silent" };
  const sent = cluster.submit({ operation: put("v") });
  const reading = cluster.submit({ operation: get });
  cluster.advance(5);
  cluster.timeOutAll();
  expect(outcome(cluster, sent)).toBe("unknown deadline");
  expect(outcome(cluster, reading)).toMatch(/^rejected/);
});
