/**
 * ClientCore against a scripted cluster: which nodes get requests, and which results callers get.
 */

import { expect, test } from "bun:test";
import { addMs, logIndex, term } from "../../../src/base/ids.ts";
import { ClientCore } from "../../../src/client/client-core.ts";
import type { RequestHandle } from "../../../src/client/request.ts";
import { idleRoute } from "../../../src/protocol/stream/status.ts";
import type { Reply } from "../../../src/store/operations/command.ts";
import { storeCodec } from "../../../src/store/operations/messages.ts";
import { encodeResponseBatch } from "../../harness/batches.ts";
import { FakeCluster } from "./fake-cluster.ts";
import { get, outcome, put, summary } from "./support.ts";

test("a first put and get find the leader from any node", () => {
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

test("if the leader crashes under load, every write is committed once and without an error", () => {
  for (let seed = 1; seed <= 20; seed++) {
    const cluster = new FakeCluster({ size: 5, seed });
    cluster.elect(1);
    const handles: RequestHandle[] = [];
    for (let at = 0; at < 100; at++) {
      cluster.at(at, () => handles.push(cluster.submit({ operation: put(`${at}`) })));
    }
    cluster.at(50, () => {
      // The other nodes still name the crashed leader until they have elected a new one.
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

test("after an ICMP refusal the client switches nodes immediately", () => {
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

test("without a leader, a write is rejected with a report of each node", () => {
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

test("a write submitted during a known outage is never sent, so it is rejected and not unknown", () => {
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

test("after a redirect a write is rejected, because no copy of it can arrive later", () => {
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

test("one unanswered attempt makes the outcome unknown", () => {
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

test("a read is never unknown, even if it goes through the log", () => {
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

test("requests to a busy node are retried with growing pauses and rejected as busy at the deadline", () => {
  const cluster = new FakeCluster({ size: 1 });
  cluster.elect(1);
  cluster.node(1).behavior = { kind: "responds", outcome: { kind: "busy" } };
  const handle = cluster.submit({ operation: get }, 2_000);
  cluster.advance(2_100);
  expect(outcome(cluster, handle)).toBe("rejected busy");
  expect(cluster.requestCounts.get(cluster.node(1).id)).toBeLessThan(15);
});

test("a node that is busy for a short time delays a write but causes no error", () => {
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

test("a request refused as malformed is rejected without waiting for the deadline", () => {
  const cluster = new FakeCluster({ size: 3 });
  for (const node of cluster.nodes) {
    node.behavior = { kind: "responds", outcome: { kind: "refused", reason: "malformed" } };
  }
  const handles = [cluster.submit({ operation: put("v") }), cluster.submit({ operation: get })];
  cluster.advance(100);
  for (const handle of handles) expect(outcome(cluster, handle)).toBe("rejected refused");
});

test("a write that a later leader refuses is reported as rejected only if no earlier leader applied it", () => {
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
    // The refused write is never applied later, and its session continues.
    cluster.node(2).behavior = { kind: "normal" };
    const next = cluster.submit({ operation: put("w") });
    cluster.advance(100);
    expect(outcome(cluster, next)).toBe("committed written");
    expect(cluster.applyCounts.has("v")).toBe(expected === "committed written");
  }
  expect(outcomes.size).toBe(2);
});

/** A cluster with one node, which has accepted one write and now refuses all requests. */
function refusingCluster(): FakeCluster {
  const cluster = new FakeCluster({ size: 1 });
  cluster.elect(1);
  cluster.submit({ operation: put("first") });
  cluster.advance(50);
  const outcome = { kind: "refused", reason: "malformed" } as const;
  cluster.node(1).behavior = { kind: "responds", outcome };
  return cluster;
}

test("a refused write is rejected immediately, because a copy is refused too", () => {
  const cluster = refusingCluster();
  const handle = cluster.submit({ operation: put("v") });
  cluster.advance(10);
  expect(outcome(cluster, handle)).toBe("rejected refused");
});

test("a refused write is also rejected if it was sent in chunks", () => {
  const cluster = refusingCluster();
  const handle = cluster.submit({ operation: put("v".repeat(100_000)) });
  cluster.advance(50);
  expect(outcome(cluster, handle)).toBe("rejected refused");
});

test("a late reply to the old request id of a read does not complete it", () => {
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
  // The node responds to something else, so the client repeats the read there.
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

test("if a cluster refuses everything, the outcome of an earlier write stays unknown", () => {
  const cluster = refusingCluster();
  const retryOf = { session: 1, sequence: 1 };
  const retry = cluster.submit({ operation: put("first"), retryOf }, 500);
  const query = cluster.submit({ operation: { kind: "noop" }, retryOf }, 500);
  cluster.advance(600);
  expect(outcome(cluster, retry)).toBe("unknown deadline");
  expect(outcome(cluster, query)).toBe("unknown deadline");
});

test("a large write that was redirected stays unknown, because its chunks are retransmitted", () => {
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
  expect(outcome(cluster, large)).toBe("unknown deadline");
});

test.each([
  ["through a stream", idleRoute(1 << 22), "rejected busy"],
  ["in chunks", "first-release", "unknown deadline"],
  ["before its channel is open", null, "unknown deadline"],
] as const)("a large write that is sent %s and answered with busy", (_, route, expected) => {
  const cluster = new FakeCluster({ size: 1, datagramBytesMax: 1200 });
  cluster.newClient(undefined, undefined, () => route);
  cluster.elect(1);
  cluster.submit({ operation: put("first") });
  cluster.advance(50);
  cluster.node(1).behavior = { kind: "responds", outcome: { kind: "busy" } };
  const large = cluster.submit({ operation: put("large".repeat(1_000)) }, 500);
  cluster.advance(600);
  expect(outcome(cluster, large)).toBe(expected);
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

test("two nodes that name each other as the leader are tried in turn, with pauses", () => {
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

test("the client leaves a leader that has stepped down and knows no successor", () => {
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

test("a leader that was not configured is found by the address in a redirect", () => {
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

test("stale reads need no leader", () => {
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
  // The client cannot reach the leader, but the other nodes follow it.
  cluster.node(1).behavior = { kind: "down", port: "silent" };
  const second = cluster.submit({ operation: get });
  cluster.advance(2_000);
  expect(outcome(cluster, second)).toBe("committed absent");
});

test("leases are listed by the leader, whichever node is tried first", () => {
  for (let seed = 1; seed <= 10; seed++) {
    const cluster = new FakeCluster({ size: 5, seed });
    cluster.elect(3);
    const handle = cluster.submit({ operation: { kind: "leases", after: 0, limit: 10 } });
    cluster.advance(100);
    expect(outcome(cluster, handle)).toBe("committed leases-listed");
  }
});

test("a read for any node is retried until one node can serve it", () => {
  const cluster = new FakeCluster({ size: 3 });
  const early = cluster.submit({ operation: get, consistency: "anywhere" }, 400);
  cluster.advance(500);
  expect(outcome(cluster, early)).toBe("rejected no-leader");
  // Nodes without a leader refuse at once, so the client pauses before it tries the next one.
  const counts = [...cluster.requestCounts.values()];
  expect(counts).toHaveLength(3);
  expect(Math.max(...counts)).toBeLessThan(5);
  cluster.elect(2);
  cluster.node(3).behavior = { kind: "down", port: "silent" };
  const late = cluster.submit({ operation: get, consistency: "anywhere" });
  cluster.advance(1_000);
  expect(outcome(cluster, late)).toBe("committed absent");
});

test("a status request is sent to the given node only", () => {
  const cluster = new FakeCluster({ size: 3 });
  cluster.node(2).behavior = { kind: "down", port: "silent" };
  const handles = [cluster.submitStatus(1, 500), cluster.submitStatus(2, 500)];
  cluster.advance(600);
  expect(handles.map((handle) => outcome(cluster, handle))).toEqual([
    expect.stringMatching(/^status \(node 1 /),
    "rejected unreachable",
  ]);
});

test("the client continues with members that it did not know", () => {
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

test("a redirect to an unknown leader is enough to learn all members", () => {
  const cluster = new FakeCluster({ size: 4 });
  cluster.newClient(undefined, [cluster.node(1)]);
  cluster.elect(2);
  cluster.submit({ operation: get });
  cluster.advance(100);
  // All nodes that the client has used are replaced within a second.
  for (const id of [1, 2]) cluster.node(id).behavior = { kind: "down", port: "refusing" };
  cluster.elect(4);
  const handle = cluster.submit({ operation: put("v") });
  cluster.advance(3_000);
  expect(outcome(cluster, handle)).toBe("committed written");
});

test("a client sends no request to another cluster at the same addresses, and reports it", () => {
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

test("if no process listens, the client sends few datagrams", () => {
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
