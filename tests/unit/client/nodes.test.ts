/** Tests how a client tracks the state of its nodes and finds the leader among them. */

import { expect, test } from "bun:test";
import { distantPast, type Millis, millis, nodeId } from "../../../src/base/ids.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { LeaderFinder, Nodes } from "../../../src/client/nodes.ts";
import {
  formatNodeReports,
  type NodeReport,
  type Reachability,
} from "../../../src/client/request.ts";
import { clientLimits, clientTiming } from "../../../src/client/timing.ts";
import { ClientTransport } from "../../../src/client/transport.ts";
import { statusResponseSchema } from "../../../src/protocol/status-messages.ts";

const at = (ms: number): Millis => millis(ms);

function finderOf(count: number): { nodes: Nodes; finder: LeaderFinder } {
  const addresses = Array.from({ length: count }, (_, one) => ({
    id: nodeId(one + 1),
    address: { host: `10.0.0.${one + 1}`, port: 7101 },
  }));
  const nodes = new Nodes(addresses);
  return { nodes, finder: new LeaderFinder(nodes, seededRandom(1)) };
}

test("a thousand redirects in the same epoch count as a single redirect", () => {
  const { nodes, finder } = finderOf(3);
  const { epoch } = finder;
  for (let count = 0; count < 1_000; count++) finder.onRedirect(epoch, null, at(0));
  expect(finder.epoch).toBe(epoch + 1);
  expect(finder.resumeAt).toBeLessThanOrEqual(clientTiming.backoffMsMin);
  const hint = nodes.all.find((node) => node !== finder.target) ?? null;
  finder.onRedirect(finder.epoch, hint, at(100));
  expect(finder.target.id).toBe(hint?.id ?? null);
});

test("a confirmation from an earlier epoch is ignored", () => {
  const { finder } = finderOf(3);
  const { epoch } = finder;
  finder.onRedirect(epoch, null, at(0));
  finder.onConfirmed(epoch);
  expect(finder.isConfirmed).toBe(false);
  finder.onConfirmed(finder.epoch);
  expect(finder.isConfirmed).toBe(true);
});

test("every node is tried, even if all of them redirect to a node that is down", () => {
  const { nodes, finder } = finderOf(5);
  const down = nodes.all[2] ?? finder.target;
  const asked = new Set<number>();
  let now = 0;
  for (let step = 0; step < 20; step++) {
    now += 100;
    if (finder.target === down) {
      nodes.markSuspect(down, at(now));
      finder.onTimeout(down, at(now));
    } else {
      asked.add(nodes.all.indexOf(finder.target));
      finder.onRedirect(finder.epoch, down, at(now));
    }
  }
  expect([...asked].sort()).toEqual([0, 1, 3, 4]);
});

test("a node becomes suspect after the second timeout, and a whole batch counts as one timeout", () => {
  const { nodes } = finderOf(2);
  const node = nodes.all[0];
  if (node === undefined) throw new Error("two nodes");
  nodes.onDatagram(node, nodeId(1), at(0));
  for (let count = 0; count < 50; count++)
    expect(nodes.onTimeout(node, at(1), at(101))).toBe(false);
  expect(nodes.onTimeout(node, at(102), at(202))).toBe(true);
  nodes.onDatagram(node, nodeId(1), at(203));
  expect(nodes.nextAvailable(node, at(203))).toBe(nodes.all[1]);
  expect(nodes.onTimeout(node, at(204), at(304))).toBe(false);
});

const report = (id: number, contact: Reachability): NodeReport => ({
  id: nodeId(id),
  address: { host: "127.0.0.1", port: 7100 + id },
  reachability: contact,
});

test("the report shows each node's response and lists the nodes that did not respond", () => {
  const nodes = [
    report(1, { kind: "answered", role: { kind: "follows", leader: nodeId(3) } }),
    report(2, { kind: "refused" }),
    report(3, { kind: "silent", forMs: 900 }),
    report(4, { kind: "answered", role: { kind: "knows-no-leader" } }),
    report(5, { kind: "silent", forMs: 2_100 }),
  ];
  expect(formatNodeReports(nodes)).toBe(
    "2 of 5 nodes answered and 3 are needed " +
      "(1 follows 3; 2 refused; 3, 5 silent for 2 s; 4 knows no leader)",
  );
  const unnamed = { ...report(1, { kind: "not-asked" }), id: null };
  expect(formatNodeReports([unnamed])).toBe(
    "0 of 1 node answered and 1 is needed (127.0.0.1:7101 not asked)",
  );
});

test("a leader that has moved is found at the address it last responded from", () => {
  const nodes = new Nodes([{ id: nodeId(1), address: { host: "10.0.0.1", port: 7101 } }]);
  const moved = nodes.getOrAdd({ host: "10.0.0.2", port: 7101 });
  nodes.onDatagram(moved, nodeId(1), millis(5));
  expect(nodes.addFromHint({ leader: nodeId(1), address: "10.0.0.2:7101" }, millis(5))).toBe(moved);
});

test("the address in a redirect is used if the leader does not respond at its known address", () => {
  const nodes = new Nodes([{ id: nodeId(1), address: { host: "10.0.0.1", port: 7101 } }]);
  const hint = { leader: nodeId(1), address: "10.0.0.2:7101" };
  expect(nodes.addFromHint(hint, millis(5))?.address.host).toBe("10.0.0.1");
  nodes.markSuspect(nodes.all[0]!, millis(5));
  expect(nodes.addFromHint(hint, millis(5))?.address.host).toBe("10.0.0.2");
});

test("a node counts as silent if a different cluster responds at its address", () => {
  const nodes = new Nodes([{ id: nodeId(1), address: { host: "10.0.0.1", port: 7101 } }]);
  const transport = new ClientTransport(
    { cluster: 5, datagramBytesMax: 1200, random: seededRandom(1) },
    nodes,
  );
  const [node] = nodes.all;
  const body = statusResponseSchema.encode({ id: 1, text: "(node 1)" });
  const receive = (cluster: number) => {
    const sender = { cluster, node: nodeId(1), incarnation: 1, role: "client" } as const;
    const datagram = {
      from: node!.address,
      sender,
      kind: "status-response",
      body: body.slice(),
    } as const;
    return transport.receive(datagram, at(10));
  };
  expect(receive(6)?.message).toMatchObject({ kind: "other-cluster", cluster: 6, parent: 0 });
  expect(node).toMatchObject({ lastResponseAt: distantPast, otherCluster: 6 });
  expect(receive(5)?.message.kind).toBe("node-response");
  expect(node).toMatchObject({ lastResponseAt: 10, otherCluster: null });
});

test("a connection refusal is reported even if it arrives in the same millisecond as the request was sent", () => {
  const nodes = new Nodes([{ id: nodeId(1), address: { host: "10.0.0.1", port: 7101 } }]);
  const node = nodes.all[0]!;
  nodes.onRequestSent(node, at(10));
  node.refusedAt = at(10);
  expect(nodes.reports(at(500))).toMatchObject([{ reachability: { kind: "refused" } }]);
});

test("a node is no longer reported as having a different secret once it responds", () => {
  const { nodes } = finderOf(1);
  const [node] = nodes.all;
  nodes.onOtherSecret(node.address);
  expect(nodes.reports(at(0))[0].reachability.kind).toBe("other-secret");
  nodes.onDatagram(node, nodeId(1), at(1));
  expect(nodes.reports(at(1))[0].reachability.kind).not.toBe("other-secret");
});

test("a former member's address is forgotten when it is evicted to make space for a new member", () => {
  const { nodes } = finderOf(clientLimits.nodesMax);
  const { address } = nodes.all[0];
  const added = { id: nodeId(99), address: { host: "10.0.1.1", port: 7101 } };
  nodes.onMembers([added], at(1));
  expect([nodes.findByAddress(address), nodes.findByAddress(added.address).id]).toEqual([null, 99]);
});

test("the backoff for finding the leader is reset once a leader is confirmed", () => {
  const { finder } = finderOf(3);
  const pauseAfter = (redirects: number): number => {
    for (let count = 0; count < redirects; count++) finder.onRedirect(finder.epoch, null, at(0));
    return finder.resumeAt;
  };
  const longest = pauseAfter(10);
  finder.onConfirmed(finder.epoch);
  expect(pauseAfter(1)).toBeLessThan(longest / 2);
});

test("a distant node is reported as silent only after twice its usual delay", () => {
  const nodes = new Nodes([{ id: 1, address: { host: "10.0.0.1", port: 1 } }]);
  const [node] = nodes.all;
  nodes.onRequestSent(node, 0);
  nodes.onDatagram(node, 1, 180);
  nodes.onRequestSent(node, 200);
  expect([559, 560].map((now) => nodes.reports(now)[0].reachability.kind)).toEqual([
    "answered",
    "silent",
  ]);
});

test("a node counts as silent only for the time in which the client has kept asking it", () => {
  const { nodes } = finderOf(1);
  const node = nodes.all[0]!;
  const silenceAt = (ms: number) => nodes.reports(at(ms))[0]!.reachability.forMs;
  nodes.onRequestSent(node, at(0));
  expect(silenceAt(600_000)).toBe(clientTiming.unaskedMs);
  for (let ms = 600_000; ms < 620_000; ms += 1000) nodes.onRequestSent(node, at(ms));
  expect(silenceAt(620_000)).toBe(20_000);
  nodes.onDatagram(node, nodeId(1), at(620_000));
  nodes.onRequestSent(node, at(621_000));
  expect(silenceAt(623_000)).toBe(2000);
});

test("a report leaves out what a node said about the leader before the request", () => {
  const { nodes } = finderOf(1);
  const node = nodes.all[0];
  const role = { kind: "follows", leader: nodeId(3) };
  Object.assign(node, { reportedRole: role, leaderReportedAt: at(10), lastResponseAt: at(20) });
  const since = (ms: number) => nodes.reports(at(40), at(ms))[0].reachability;
  expect([10, 20].map(since)).toEqual([
    { kind: "answered", role },
    { kind: "answered", role: { kind: "alive" } },
  ]);
});
