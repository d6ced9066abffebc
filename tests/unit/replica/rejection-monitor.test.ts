/**
 * Tests that a server that has lost its disk stops serving once the leader rejects it, and that
 * nothing else can make a server stop.
 */
import { expect, test } from "bun:test";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { logIndex, millis, nodeId, term } from "../../../src/base/ids.ts";
import { parseNodeStatus } from "../../../src/client/status/node-status.ts";
import { getOperation, putOperation } from "../../../src/operations/command.ts";
import { identityMessageSchema, linkProbeSchema } from "../../../src/protocol/peer-messages.ts";
import { SimCluster } from "../../../src/simulator/cluster.ts";
import { GrownCluster } from "../../support/harness/grown-cluster.ts";
import { fromNode, LoneReplica } from "../../support/harness/lone-replica.ts";

const [one, two, three, seven] = [1, 2, 3, 7].map(nodeId);

test("a wiped first node stops when the leader reaches it, and stays down until its mark is deleted", () => {
  const grown = new GrownCluster();
  const { cluster, first } = grown;
  grown.wipeFirst();
  expect(grown.put(grown.client([1]), "split").kind).toBe("committed");
  grown.heal();
  expect(cluster.runUntil(() => !first.isRunning, 1000)).toBe(true);
  expect(first.failure?.details.code).toBe("node-rejected");
  expect(grown.get(grown.client([1, 2, 3]))).toBe("old");

  for (const id of [2, 3]) cluster.server(id).kill();
  expect(() => first.start()).toThrow("the cluster has rejected node 1");
  first.disk.crash("lose-all");
  expect(() => first.start()).toThrow("the cluster has rejected node 1");
  first.disk.remove("node1.rejected");
  first.start();
  expect(grown.get(grown.client([1]))).toBe("split");
});

test("a member without a quorum cannot stop a new first node", () => {
  const grown = new GrownCluster();
  const { cluster, first } = grown;
  grown.wipeFirst();
  const leader = cluster.leaders().find((server) => server !== first);
  // The leader wakes up in the belief that it still has a quorum.
  leader.pause();
  cluster.server(5 - leader.id).kill();
  cluster.clock.advance(100);
  grown.heal();
  leader.resume();
  cluster.clock.advance(10_000);
  expect(leader.replica.counters.get("dropped-wrong-incarnation")).toBeGreaterThan(0);
  expect(grown.put(grown.client([1]), "new").kind).toBe("committed");
  expect(first.disk.list()).not.toContain("node1.rejected");
});

test("a new first node that has grown ignores the old cluster, even if that cluster has a quorum", () => {
  const grown = new GrownCluster();
  const { cluster, first } = grown;
  grown.wipeFirst();
  for (const id of [4, 5]) grown.join(id, first);
  const { term: before } = first.replica.state;
  grown.heal();
  cluster.clock.advance(5000);
  expect(first.replica.counters.get("dropped-from-stranger")).toBeGreaterThan(0);
  expect(first.replica.state).toMatchObject({ term: before, role: { kind: "leader" } });
  expect(grown.get(grown.client([1]))).toBe("absent");
  expect(grown.get(grown.client([2]))).toBe("old");
});

test("a cluster that has shrunk to its first node keeps running next to the removed nodes", () => {
  const grown = new GrownCluster();
  const { cluster, first } = grown;
  for (const id of [three, two]) grown.change({ kind: "remove", id });
  for (const server of [first, cluster.server(2), cluster.server(3)]) {
    server.kill();
    server.start();
  }
  cluster.clock.advance(5000);
  expect(grown.get(grown.client([1, 2, 3]))).toBe("old");
});

test("a wiped initial member sends its clients to the leader, and serves no stale read after a restart", () => {
  const cluster = new SimCluster({ seed: 3, servers: 3 });
  cluster.start();
  const resultOf = (request) => {
    cluster.runUntil(() => request.result !== null, 20_000);
    return request.result;
  };
  resultOf(cluster.client().submit(putOperation("k", encodeUtf8("v"))));
  const wiped = cluster.server(1);
  wiped.kill();
  wiped.disk.wipe();
  wiped.start();
  expect(cluster.runUntil(() => wiped.replica.rejectedBy !== null, 5000)).toBe(true);
  const read = () => resultOf(cluster.client().submit(getOperation("k"), { consistency: "stale" }));
  for (let count = 0; count < 6; count++) expect(read().reply.kind).toBe("found");

  for (const server of cluster.servers.values()) server.kill();
  wiped.start();
  expect(read().kind).toBe("rejected");
  expect(parseNodeStatus(wiped.replica.describe()).rejectedBy).toHaveLength(1);
});

test("a mark does not apply to a journal with another incarnation", () => {
  const { first } = new GrownCluster();
  first.kill();
  first.disk.create("node1.rejected", encodeUtf8("(rejected (incarnation 5) (by 2))\n"));
  first.start();
  expect(first.replica.rejectedBy).toBeNull();
});

test("a damaged mark still keeps the node from starting", () => {
  const { first } = new GrownCluster();
  first.kill();
  first.disk.create("node1.rejected", encodeUtf8("(rejected (inc"));
  expect(() => first.start()).toThrow("the cluster has rejected node 1");
});

test.each([
  ["that runs alone, but has not applied its log", { peers: 1 }, 77, null],
  ["that is unconfirmed", { unconfirmed: true }, 77, two],
  ["with another incarnation", { unconfirmed: true }, 78, null],
  ["that its peers have confirmed", {}, 77, null],
  ["that is joining", { joining: true }, 77, null],
])("the effect of a rejection on a server %s", (_, options, incarnation, rejectedBy) => {
  const lone = new LoneReplica(options);
  lone.receiveIdentity(two, { kind: "rejection", incarnation });
  expect(lone.replica.rejectedBy).toBe(rejectedBy);
});

test("a leader rejects an incarnation only after a quorum has answered a new heartbeat", () => {
  const lone = new LoneReplica();
  lone.winElection();
  const { state } = lone.replica;
  const fromTwo = { from: two, to: one, term: state.term };
  const index = state.log.lastIndex;
  lone.receive({ kind: "append-response", ...fromTwo, answer: { kind: "accepted", index } });
  lone.finishSyncs();
  const rejections = () => lone.identityMessages.filter(({ kind }) => kind === "rejection");
  const answer = (round) =>
    lone.receive({ kind: "heartbeat-response", ...fromTwo, round, matchIndex: index });
  const { round } = state.role;
  lone.receiveIdentity(three, { kind: "check" });
  lone.handle(
    fromNode(three, "identity-exchange", identityMessageSchema.encode({ kind: "check" }), 9),
  );
  answer(round);
  expect(rejections()).toEqual([]);
  answer(state.role.round);
  lone.wait(60);
  expect(rejections()).toEqual([{ to: three, kind: "rejection", incarnation: 9 }]);
});

test("a former member that has lost its data gets no response", () => {
  const grown = new GrownCluster();
  const { cluster, first } = grown;
  grown.wipeFirst();
  const leader = cluster.leaders().find((server) => server !== first);
  grown.change({ kind: "remove", id: one }, leader);
  const sent = [];
  leader.hooks.push({ onSend: (datagrams) => sent.push(...datagrams) });
  leader.push(
    fromNode(one, "link-probe", linkProbeSchema.encode({ kind: "request", sequence: 1 })),
  );
  cluster.clock.advance(100);
  expect(sent.filter(({ receiver }) => receiver === one)).toEqual([]);
});

test.each([
  ["follows a leader that it does not know once that leader has answered a probe", 3, 5],
  ["that has always been alone follows no leader", 1, 0],
])("a server %s", (_, peers, finalTerm) => {
  const lone = new LoneReplica({ peers });
  const heartbeat = {
    kind: "heartbeat",
    from: seven,
    to: one,
    term: term(5),
    commitIndex: logIndex(0),
    round: 1,
    clusterTime: millis(0),
  };
  lone.receive(heartbeat);
  expect(lone.replica.state.term).toBe(0);
  expect(lone.last.datagrams.at(-1)).toMatchObject({ receiver: seven, kind: "link-probe" });
  const response = linkProbeSchema.encode({ kind: "response", sequence: 1 });
  lone.handle(fromNode(seven, "link-probe", response, 9));
  lone.receive(heartbeat);
  expect(lone.replica.state.term).toBe(0);
  lone.handle(fromNode(seven, "link-probe", response));
  lone.receive(heartbeat);
  expect(lone.replica.state.term).toBe(finalTerm);
});
