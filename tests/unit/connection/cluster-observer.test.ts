/**
 * Tests which nodes ClusterObserver queries and what it reports about each. The parser is stubbed,
 * so a status is an object instead of a string.
 */
import { afterEach, expect, test } from "bun:test";
import * as statuses from "../../../src/client/status/node-status.ts";
import { ClusterObserver } from "../../../src/connection/cluster-observer.ts";
import * as search from "../../../src/connection/cluster-search.ts";
import { NodeClient } from "../../../src/connection/node-client.ts";
import { mockNameServer } from "../../support/harness/name-server.ts";
import { restoreStubs, stub } from "../../support/harness/stubs.ts";
import { address } from "../library/calls/support.ts";

afterEach(restoreStubs);

const node = (id, port = id) => ({ id, address: address(port) });
const running = (id, fields = {}) => ({
  status: { id, role: "follower", term: 1, leader: null, addresses: [], ...fields },
});
const format = (messages) =>
  messages.map(({ node, address, error }) => `${node}@${address.split(":")[1]} ${error ?? "ok"}`);

/**
 * Creates an observer with stubbed connections. `ports` describes the node at each port. All other
 * ports refuse connections.
 */
function observing(ports, nodes, options = {}) {
  const seen = { asked: [], closed: [] };
  stub(statuses, "parseNodeStatus", (status) => status);
  const open = stub(NodeClient, "open", async ({ port }) => ({
    reachability: { kind: "refused" },
    ...ports[port],
    close: () => seen.closed.push(port),
    async ask(query, timeoutMs) {
      seen.asked.push({ port, timeoutMs, ...query });
      if (ports[port]?.status === undefined) return null;
      return {
        kind: "activity",
        activity: { startedAt: 0, now: 0, next: 4, events: [], entries: [], ...ports[port] },
      };
    },
  }));
  const observer = new ClusterObserver({
    nodes,
    clusterId: 7,
    keys: "keys",
    timeoutMs: 70,
    ...options,
  });
  return {
    observer,
    open,
    ...seen,
    observe: async (learned?) => format(await observer.observe(learned)),
  };
}

test("every node is reported with a status or an error, sorted by ID", async () => {
  await using _server = mockNameServer({});
  const reachability = { kind: "other-secret" };
  const ports = {
    1: running(1),
    4: { reachability },
    5: { reachability, refusal: "revoked" },
    6: { status: null },
  };
  const { observer, observe, closed } = observing(ports, [
    node(null, 6),
    node(5),
    node(2),
    node(null, 1),
    node(4),
    { id: 3, address: { host: "absent.test", port: 3 } },
  ]);
  expect(observer.messages).toEqual([]);
  expect(await observe()).toEqual([
    "1@1 ok",
    "2@2 stopped",
    "3@3 the host name has no address",
    "4@4 has another secret",
    "5@5 revoked",
    "null@6 ok",
  ]);
  delete ports[1];
  expect((await observe())[0]).toBe("1@1 stopped");
  observer.close();
  expect(closed.sort()).toEqual([1, 2, 4, 5, 6]);
});

test("each member is queried once, and at a second address only if the first does not respond", async () => {
  const addresses = [node(1, 11), node(2, 12), node(3), node(4)];
  const ports = { 1: running(1, { addresses }), 12: running(2), 4: running(4) };
  const { observe, asked } = observing(ports, [node(null, 1), node(2), node(null, 3)]);
  await observe([node(5)]);
  expect(asked.map(({ port }) => port)).toEqual([1, 2, 3, 12, 4, 5]);
  expect(await observe()).toEqual(["1@1 ok", "2@12 ok", "3@3 stopped", "4@4 ok", "5@5 stopped"]);
  expect(await observing(ports, [node(1)], { followsMembers: false }).observe()).toEqual([
    "1@1 ok",
  ]);
});

test("at most 64 nodes are observed", async () => {
  expect(
    await observing(
      {},
      Array.from({ length: 65 }, (_, at) => node(at + 1)),
    ).observe(),
  ).toHaveLength(64);
});

test("a stopped node is dropped if the leader does not list it as a member", async () => {
  const members = { voters: [2, 3], outgoing: [4], learners: [5] };
  const ports = { 1: running(1), 2: running(2, { role: "leader", members }) };
  const { observer, closed } = observing(
    ports,
    [1, 2, 3, 4, 5, 6, null].map((id) => node(id, id ?? 7)),
  );
  expect((await observer.observe()).map(({ node }) => node)).toEqual([1, 2, 3, 4, 5, null]);
  await observer.observe();
  expect(closed).toEqual([6]);
});

test("gateways are queried only while no nodes are known", async () => {
  const ask = stub(search, "askGateways", async () => ({ nodes: [node(1)] }));
  expect(await observing({}, []).observe()).toEqual([]);
  const { observe } = observing({}, [], { gateways: ["g"] });
  expect([await observe(), await observe()]).toEqual([["1@1 stopped"], ["1@1 stopped"]]);
  expect(ask.mock.calls).toEqual([[["g"], 4 * 70]]);
});

const last = 2 ** 48 - 1;

test("concurrent observations share one request, and a closed observer does not call its listener", async () => {
  stub(performance, "now", () => 5);
  const messages = [];
  const { observer, observe, asked, open } = observing({ 1: running(1) }, [node(1)], {
    onMessage: (one) => messages.push(one),
  });
  await Promise.all([observe(), observe()]);
  expect(asked).toEqual([
    { port: 1, timeoutMs: 70, kind: "activity", after: last, entriesAfter: last },
  ]);
  const late = observe();
  observer.close();
  await late;
  const at = performance.timeOrigin + 5;
  expect(messages).toMatchObject([{ at, error: null, activity: { now: at } }]);
  expect(open.mock.calls).toEqual([[address(1), { cluster: 7, keys: "keys" }]]);
});

test("events are requested after eight clock probes, and again from the beginning after a restart", async () => {
  const ports = { 1: running(1) };
  const { observe, asked } = observing(ports, [node(1)], { wantsEvents: true });
  await observe();
  ports[1].startedAt = 9;
  expect(await observe()).toEqual(["1@1 ok"]);
  expect(asked.map(({ after }) => after)).toEqual([...Array(8).fill(last), 0, 4, 0]);
});

test("a socket that opens after `close` is closed without sending a request", async () => {
  const { observer, open, asked, closed } = observing({ 1: running(1) }, [node(1)]);
  const openSocket = open.getMockImplementation();
  open.mockImplementation((to) => {
    observer.close();
    return openSocket(to);
  });
  await observer.observe();
  expect(open).toHaveBeenCalledTimes(1);
  expect({ asked, closed }).toEqual({ asked: [], closed: [1] });
});

test("nodes are sorted numerically, so node 10 comes after node 9", async () => {
  const { observe } = observing({ 9: running(9), 10: running(10) }, [node(10), node(9)]);
  expect(await observe()).toEqual(["9@9 ok", "10@10 ok"]);
});

test.each([
  ["running", "2@99 ok", [1, 99]],
  ["down", "2@2 stopped", [1, 2, 99]],
])("the former addresses of a node that is %s are not polled", async (state, report, polled) => {
  const ports = {};
  const { observe, asked, closed } = observing(ports, [node(1), node(2)]);
  for (let port = 10; port <= 99; port++) {
    delete ports[port - 1];
    if (state === "running") ports[port] = running(2);
    ports[1] = running(1, { addresses: [node(1), node(2, port)] });
    await observe();
  }
  asked.length = 0;
  expect(await observe()).toEqual(["1@1 ok", report]);
  expect(asked.map(({ port }) => port)).toEqual(polled);
  expect(closed).toContain(98);
});

test("a learned address stays while no node responds, or no other address is known", async () => {
  const ports = { 1: running(1, { addresses: [node(2)] }) };
  const { observe } = observing(ports, [node(1)]);
  await observe();
  ports[1] = running(1);
  expect(await observe()).toEqual(["1@1 ok", "2@2 stopped"]);
  delete ports[1];
  expect(await observe([node(2, 12)])).toEqual(["1@1 stopped", "2@2 stopped"]);
});

test("a host name's former address that never responded is dropped once a member list omits it", async () => {
  const ports = { 1: running(1, { addresses: [node(1), node(2, 12)] }) };
  const namedNodes = [address(1), { host: "db-2", port: 2 }, address(3)];
  const resolved = [1, 2, 3].map((port) => node(null, port));
  const { observe } = observing(ports, resolved, { namedNodes });
  expect(await observe()).toEqual(["1@1 ok", "2@12 stopped", "null@3 stopped"]);
  ports[12] = running(2);
  expect(await observe()).toEqual(["1@1 ok", "2@12 ok", "null@3 stopped"]);
});
