/** Tests what clients and status reports do if two stores have a quorum under one cluster ID. */
import { expect, test } from "bun:test";
import { distantPast, nodeId } from "../../../src/base/ids.ts";
import { classifyResult } from "../../../src/client/failure.ts";
import { parseNodeStatus } from "../../../src/client/status/node-status.ts";
import { SplitCheck } from "../../../src/client/stores/split-check.ts";
import { findSplit } from "../../../src/client/stores/store-facts.ts";
import { queryCluster } from "../../../src/connection/node-client.ts";
import { diagnoseCluster } from "../../../src/diagnostics/diagnosis.ts";
import { combineStatuses } from "../../../src/diagnostics/reports/cluster-status.ts";
import { wellKnownKeys } from "../../../src/protocol/encryption.ts";
import { GrownCluster } from "../../support/harness/grown-cluster.ts";
import { sampled } from "../../support/harness/sweep.ts";

function split() {
  const grown = new GrownCluster();
  grown.wipeFirst();
  return grown;
}

const textOf = ({ cluster }, id) => cluster.server(id).replica.describe();

test.each(sampled([[[1, 2, 3]], [[1, 2]], [[1, 3]]], 3))(
  "a new client of the nodes %p never uses the store of the wiped node",
  (ids) => {
    const grown = split();
    const outcomes = new Set();
    for (let count = 0; count < 6; count++) {
      outcomes.add(grown.get(grown.client(ids), { timeoutMs: 1000 }));
      outcomes.add(grown.get(grown.client(ids), { timeoutMs: 1000, consistency: "stale" }));
      grown.put(grown.client(ids), "old", { timeoutMs: 1000 });
    }
    expect([...outcomes].sort()).toEqual(["old", "split"]);
    expect(grown.get(grown.client([1]))).toBe("absent");
  },
);

test.each([180, 300])("a client finds the split over a round trip of %d ms", (roundTripMs) => {
  const grown = split();
  const isClient = ({ from, to }) => `${from} ${to}`.includes(":300");
  grown.cluster.network.deliveryModel = {
    planDeliveries: (sent) => [{ ...sent, delayMs: isClient(sent) ? roundTripMs / 2 : 1 }],
  };
  for (let count = 0; count < 6; count++) {
    const outcome = grown.get(grown.client([1, 2, 3]), { timeoutMs: 5000 });
    expect(["old", "split"]).toContain(outcome);
  }
});

/** Returns a check of three nodes, of which the first member list omits the last two. */
function bareCheck(options = {}) {
  const all = [true, false, false].map((isListed, at) => ({
    address: { host: "127.0.0.1", port: 7101 + at },
    isListed,
    origin: "cluster",
    refusedAt: distantPast,
    otherCluster: null,
  }));
  const check = new SplitCheck({
    nodes: { all },
    transport: { sendNodeQuery() {}, requestMembers() {}, isSameNode: Object.is, cluster: 1 },
    current: () => ({ id: 1 }),
    onEnded() {},
    ...options,
  });
  return { all, check, read: { spec: { kind: "read" }, deadline: 60_000 } };
}

test("the check waits half as long again as the first request took, for a distant node's handshake", () => {
  const { all, check, read } = bareCheck();
  check.advance(1000);
  check.advance(1300);
  check.onMemberList(all[0], { addresses: [{ id: 1 }], revision: 1 }, 1600);
  const holds = [2499, 2500].map((now) => {
    check.advance(now);
    return check.holds(read, now);
  });
  expect(holds).toEqual([true, false]);
});

test.each([
  ["belongs to another cluster", {}, 1],
  ["belongs to the client's cluster, and may only be lagging", { otherCluster: null }, 0],
  ["is not among the given addresses", { origin: "cluster" }, 0],
  ["is outside the cluster that was selected by ID", { mayChooseCluster: false }, 0],
  ["is found by a client that is already at work", { isFirst: false }, 0],
])("the warnings if a node that does not know the named key %s", (_, given, count) => {
  const {
    otherCluster = 2,
    origin = "configuration",
    mayChooseCluster = true,
    isFirst = true,
  } = given;
  const text = textOf(new GrownCluster(), 1);
  const current = () => parseNodeStatus(text).identity;
  const { all, check, read } = bareCheck({ mayChooseCluster, current });
  const warnings = [];
  check.onWarning = (warning) => warnings.push(warning);
  if (!isFirst) check.delaysSwitch(read, 0);
  check.onMemberList(all[0], { addresses: [{ id: 1 }], revision: 1 }, 0);
  check.onStatus(all[0], { text, cluster: 1 }, 1);
  check.onUnknownKey(Object.assign(all[1], { otherCluster, origin }), undefined, 1);
  check.advance(1000);
  expect(warnings).toHaveLength(count);
});

test("a client does not switch stores after the check has ended with a split", () => {
  const grown = split();
  const { all, check, read } = bareCheck();
  check.delaysSwitch(read, 0);
  for (const [at, node] of all.entries())
    check.onStatus(node, { text: textOf(grown, at + 1), cluster: 1 }, 1);
  check.advance(1);
  expect([check.split !== null, check.delaysSwitch(read, 2)]).toEqual([true, true]);
});

test("a client whose leader comes back empty fails, names both stores, and continues once that node stops", () => {
  const grown = new GrownCluster();
  const client = grown.client([1, 2, 3]);
  grown.put(client, "old");
  grown.wipeFirst();
  const result = grown.put(client, "new");
  expect(classifyResult(result)).toMatchObject({
    applied: "unknown",
    reason: expect.stringContaining("split into separate clusters"),
  });
  const failure = classifyResult(grown.put(client, "newer"));
  expect(failure).toMatchObject({
    library: "no-leader",
    commandLine: "cluster-split",
    applied: "no",
  });
  expect(failure.reason).toMatch(
    /node 1 leads store \w+ alone.*node [23] leads store \w+ with voters 1, 2, 3/,
  );
  expect(grown.get(grown.client([1]))).toBe("absent");
  grown.heal();
  expect(grown.get(client)).toBe("old");
});

test("a client follows a replaced store if the other nodes have no quorum", () => {
  const grown = new GrownCluster();
  const client = grown.client([1, 2, 3]);
  grown.put(client, "old");
  grown.wipeFirst();
  grown.cluster.server(3).kill();
  expect(grown.get(client)).toBe("absent");
});

test("a silent address that is not a member delays the first request only if it has time to wait", () => {
  const grown = new GrownCluster();
  const { clock } = grown.cluster;
  grown.cluster.server(4).pause();
  for (let count = 0; count < 6; count++) {
    const client = grown.client([1, 2, 3, 4]);
    const startedAt = clock.now();
    expect(grown.get(client)).toBe("old");
    expect(clock.now() - startedAt).toBeLessThan(600);
    expect(grown.get(grown.client([1, 2, 3, 4]), { timeoutMs: 240 })).toBe("old");
  }
});

test("the status of split nodes has no leader, and the diagnosis names both stores", () => {
  const grown = split();
  const texts = [1, 2, 3].map((id) => textOf(grown, id));
  expect(combineStatuses(texts.map(parseNodeStatus))).toMatchObject({ leader: null, quorum: "no" });
  const messages = texts.map((status, at) => ({ node: at + 1, activity: { status }, error: null }));
  expect(diagnoseCluster(messages)).toEqual({
    state: "broken",
    text: expect.stringContaining("The nodes have split into separate clusters"),
  });
});

test("a leader whose followers do not confirm it is not counted as a second store", () => {
  const grown = split();
  const statuses = [1, 2, 3].map((id) => parseNodeStatus(textOf(grown, id)));
  const leaders = statuses.filter(({ role }) => role === "leader");
  const follower = statuses.find(({ role }) => role === "follower");
  expect(findSplit(statuses)).toHaveLength(2);
  expect(findSplit(leaders)).toEqual([]);
  expect(findSplit([...leaders, { ...follower, term: follower.term + 1 }])).toEqual([]);
  expect(findSplit([...leaders, { ...follower, leader: null }])).toEqual([]);
});

const query = (textAt) => (request) =>
  Promise.resolve(
    request.nodes.map(({ port }) => ({ kind: "answered", cluster: 1, text: textAt(port) })),
  );
const targetOf = ({ cluster }, ids) => ({
  nodes: ids.map((id) => ({ id: null, address: cluster.addressOf(nodeId(id)), pid: null })),
  clusterId: 0,
  keys: wellKnownKeys,
});

test.each([2, 3])(
  "a status query of nodes 1 and %d finds the rest of both clusters",
  async (id) => {
    const grown = split();
    const answer = query((port) => textOf(grown, port - 7100));
    const status = await queryCluster(targetOf(grown, [1, id]), 100, answer);
    expect(status).toMatchObject({ leader: null, nodes: [{ id: 1 }, { id: 2 }, { id: 3 }] });
  },
);

test("a status query keeps two nodes with the same ID if their stores differ", async () => {
  const grown = split();
  const other = new GrownCluster(2);
  other.wipeFirst();
  const answer = query((port) => textOf(port === 7101 ? grown : other, 1));
  const status = await queryCluster(targetOf(grown, [1, 2]), 100, answer);
  expect(status).toMatchObject({ leader: null, nodes: [{ id: 1 }, { id: 1 }] });
});

test.each([
  ["a given address of no member", { origin: "configuration", id: 9 }, true],
  ["a given address of a member", { origin: "configuration", id: 2 }, false],
  ["a learned address of no member", { origin: "cluster", id: 9 }, false],
])("a later member list starts a check of %s (%j): %p", (_, entry, isChecked) => {
  const asked = [];
  const transport = { sendNodeQuery: (node) => asked.push(node), isSameNode: Object.is };
  const { all, check } = bareCheck({ transport });
  for (const node of all) node.isListed = true;
  Object.assign(all[1], entry);
  const status = { addresses: [{ id: 1 }, { id: 2 }], revision: 1 };
  for (const now of [0, 60_000]) check.onMemberList(all[0], status, now);
  expect(asked.includes(all[1])).toBe(isChecked);
});
