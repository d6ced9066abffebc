/**
 * Tests status requests against stubbed nodes: the result for each kind of failure, and which
 * channels stay open.
 */
import { afterEach, expect, mock, test } from "bun:test";
import * as denials from "../../../src/client/denial.ts";
import * as statuses from "../../../src/client/status/node-status.ts";
import { Client } from "../../../src/connection/client.ts";
import * as search from "../../../src/connection/cluster-search.ts";
import {
  hasDenied,
  queryCluster,
  queryStatus,
  runAdminRequest,
  StatusPoller,
} from "../../../src/connection/node-client.ts";
import { systemClock } from "../../../src/platform/system.ts";
import { mockNameServer } from "../../support/harness/name-server.ts";
import { restoreStubs, stub, stubTime } from "../../support/harness/stubs.ts";
import { address } from "../library/calls/support.ts";

afterEach(restoreStubs);

function playNode(result, reachability?) {
  const events = [];
  const submitToNode = mock(async () => result);
  const open = stub(Client, "open", async () => {
    events.push("open");
    return {
      now: 5,
      submitToNode,
      report: () => (reachability ? [{ reachability }] : []),
      timeOutAll: () => events.push("time out"),
      close: () => events.push("close"),
    };
  });
  return { events, open, submitToNode };
}

const relay = { clock: systemClock };
const keysOf = (...named) => ({ of: (role) => (role === "named" ? named : []) });
const query = {
  nodes: [address(1)],
  keys: keysOf({ keyInfo: { name: "app" } }),
  machine: relay,
  timeoutMs: 70,
};
const answered = { kind: "node-response", response: { kind: "status", text: "t" } };
const failed = { kind: "rejected", reason: {} };

test.each([
  [{ kind: "answered", text: "t" }, answered, {}],
  [{ kind: "silent", ms: 70 }, failed, {}],
  [{ kind: "refused" }, failed, { kind: "refused" }],
  [{ kind: "other-secret", keyName: "app" }, failed, { kind: "other-secret" }],
  [{ kind: "denied", reason: "it is revoked" }, { kind: "unknown", denial: "revoked" }, {}],
])("a status query returns %j and closes its channel", async (expected, result, reachability) => {
  stub(denials, "explainDenial", (denial) => `it is ${denial}`);
  const { events, submitToNode } = playNode(result, reachability);
  expect(await queryStatus(query)).toEqual([expected]);
  expect(submitToNode.mock.calls).toMatchObject([[{ address: address(1), deadline: 5 + 8 * 70 }]]);
  expect(events).toEqual(["open", "time out", "close"]);
});

test("an other-secret result has no key name if the client uses a role key", async () => {
  playNode(failed, { kind: "other-secret" });
  expect(await queryStatus({ ...query, keys: keysOf() })).toEqual([{ kind: "other-secret" }]);
});

test("a poller reuses one channel to a node as long as the node responds", async () => {
  const { events, submitToNode } = playNode(answered);
  const poller = new StatusPoller();
  await Promise.all([poller.query(query), poller.query(query)]);
  await poller.query(query);
  expect(events.splice(0)).toEqual(["open", "open", "time out", "close"]);
  submitToNode.mockResolvedValueOnce(failed);
  await poller.query(query);
  await poller.query(query);
  expect(events).toEqual(["time out", "close", "open"]);
});

test("a client resolves a node's host name itself, unless it connects through a gateway", async () => {
  playNode(failed);
  await using _server = mockNameServer({});
  const named = { ...query, nodes: [{ host: "absent.test", port: 1 }] };
  expect(await queryStatus({ ...named, machine: undefined })).toEqual([{ kind: "unresolved" }]);
  expect(await queryStatus(named)).toEqual([{ kind: "silent", ms: 70 }]);
});

const node = (id, port = id) => ({ id, address: address(port) });

test("the cluster status has one report for each member, sorted by ID", async () => {
  stub(statuses, "parseNodeStatus", (status) => status);
  const addresses = [node(1, 11), node(2, 12), node(3)];
  const members = { voters: [1, 2, 3], outgoing: [], learners: [] };
  const running = (id) => ({
    kind: "answered",
    cluster: 7,
    text: { id, term: 1, addresses, members },
  });
  const ports = { 3: running(3), 11: running(1), 9: { kind: "denied", reason: "revoked" } };
  const nodes = [node(null, 8), node(3), node(1), node(null, 9), node(2)];
  const status = await queryCluster({ nodes, clusterId: 7 }, 70, async ({ nodes }) =>
    nodes.map(({ port }) => ports[port]),
  );
  expect(status.nodes.map(({ address }) => address.port)).toEqual([11, 2, 3, 8, 9]);
  expect(status.nodes.filter(hasDenied)).toMatchObject([{ error: "revoked", isDenied: true }]);
});

test("gateways are asked for the nodes only if the caller provides none", async () => {
  stub(search, "askGateways", async () => ({ nodes: [node(2)], machine: "relay" }));
  const ask = mock(async () => []);
  for (const cluster of [
    { nodes: [] },
    { nodes: [node(1)], gateways: ["g"] },
    { nodes: [], gateways: ["g"] },
  ])
    await queryCluster(cluster, 70, ask);
  expect(ask.mock.calls.flat()).toEqual([
    { nodes: [address(1)], timeoutMs: 70 },
    { nodes: [address(2)], timeoutMs: 70, machine: "relay" },
  ]);
});

test("an upgrade is retried every 50 ms while no node is known or can be resolved", async () => {
  await using server = mockNameServer({});
  const { time } = server;
  const { open, submitToNode } = playNode({
    ...answered,
    response: { kind: "admin", outcome: { kind: "done" } },
  });
  const lists = [[], [{ host: "absent.test", port: 1 }], [address(2)]];
  const action = { kind: "upgrade", level: 3 };
  const result = runAdminRequest({
    action,
    nodes: () => lists.shift(),
    clusterId: 7,
    timeoutMs: 1000,
  });
  expect([await time.finish(result), time.now()]).toEqual([{ kind: "done" }, 100]);
  expect(open.mock.calls).toMatchObject([[{ cluster: 7, nodes: [node(null, 2)] }]]);
  expect(submitToNode.mock.calls).toEqual([
    [{ address: address(2), deadline: 905, query: { kind: "admin", command: action } }],
  ]);
});

test("a leadership transfer resends its expected term until the leader starts the transfer, and stops when it is rejected", async () => {
  const time = stubTime();
  const { submitToNode } = playNode(failed);
  const refused = { kind: "refused", reason: "not-a-voter" };
  const pending = (reason) => ({ kind: "pending", reason });
  for (const outcome of [
    { kind: "version-conflict", term: 2 },
    pending("other"),
    pending("started"),
    refused,
  ])
    submitToNode.mockResolvedValueOnce({ ...answered, response: { kind: "admin", outcome } });
  const result = runAdminRequest({
    action: { kind: "transfer" },
    nodes: () => [address(1)],
    machine: relay,
    timeoutMs: 1000,
  });
  expect([await time.finish(result), time.now()]).toEqual([refused, 100]);
  expect(submitToNode.mock.calls.map(([{ query }]) => query.command.expectedVersion)).toEqual([
    null,
    2,
    2,
    null,
  ]);
});

test("reports are sorted numerically by node ID", async () => {
  const nodes = [node(10), node(9), node(100)];
  const status = await queryCluster({ nodes, clusterId: 7 }, 70, async () => []);
  expect(status.nodes.map(({ id }) => id)).toEqual([9, 10, 100]);
});
