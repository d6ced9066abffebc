/**
 * Tests where a client looks for its cluster, and the errors it reports if it finds none. These
 * tests send nothing over the network.
 */
import { afterEach, expect, onTestFinished, test } from "bun:test";
import { exitCodes } from "../../../src/base/error.ts";
import {
  askGateways,
  awaitFolder,
  findCluster,
  readVariable,
  resolveCluster,
} from "../../../src/connection/cluster-search.ts";
import * as localHosts from "../../../src/platform/local-hosts.ts";
import * as hosts from "../../../src/platform/resolve-host.ts";
import * as sockets from "../../../src/platform/websocket-network.ts";
import { mockNameServer } from "../../support/harness/name-server.ts";
import { restoreStubs, stub, stubTime } from "../../support/harness/stubs.ts";
import { address } from "../library/calls/support.ts";

afterEach(restoreStubs);

const node = (id, port) => ({ id, address: address(port), pid: null });
const file = { nodes: [node(1, 1)], clusterId: 3, secretFile: "saved" };
const find = (fields) =>
  findCluster({
    lists: [],
    dataFolder: "d",
    dataSource: null,
    readClusterFile: () => file,
    readJournalCluster: () => 4,
    findSecretFile: (folder) => `${folder}/secret`,
    invalidAddress: (text, source) => new Error(`${source}: <${text}>`),
    ...fields,
  });
const parse = (list) => find({ lists: [{ source: "unset" }, { source: "flag", list }] });

async function expectFailure(call, details) {
  const error = await Promise.try(call).catch((error) => error);
  expect(error.details).toEqual({
    exitCode: exitCodes.unreachable,
    effect: "nothing was sent",
    ...details,
  });
  return error;
}

test("an explicit node list takes precedence over cluster.json, which takes precedence over the default address", () => {
  stub(localHosts, "loopbackHost", () => "127.0.0.1");
  const found = {
    gateways: [],
    clusterId: 0,
    secretFile: "d/secret",
    isLocalCluster: false,
    isDefaultAddress: false,
  };
  expect(parse("127.0.0.1:2")).toEqual({ ...found, source: "flag", nodes: [node(null, 2)] });
  expect(find({})).toEqual({ ...found, ...file, source: "d/cluster.json", isLocalCluster: true });
  const noFile = { readClusterFile: () => null };
  expect(find(noFile)).toEqual({
    ...found,
    nodes: [node(null, 7101)],
    isDefaultAddress: true,
    source: "the default 127.0.0.1:7101, because d has no cluster.json",
  });
  expect(find({ ...noFile, dataSource: "--data" }).clusterId).toBe(4);
  const given = { clusterId: 9, secretFile: "given" };
  expect([find(given), find({ ...noFile, ...given })]).toMatchObject([given, given]);
});

test("a node list may contain either node addresses or gateway URLs, and anything else is rejected", () => {
  expect(parse(["node12  =  udp://127.0.0.1:1/ ,", "3=127.0.0.1:2", "127.0.0.1:3"]).nodes).toEqual([
    node(12, 1),
    node(3, 2),
    node(null, 3),
  ]);
  expect(parse("ws://a WSS://b")).toMatchObject({ nodes: [], gateways: ["ws://a", "WSS://b"] });
  for (const text of [" , ", "0=a:1", "x=a:1", "a:1/b", "a:b", "news://a", "ws://["])
    expect(() => parse(text)).toThrow(`flag: <${text}>`);
  expect(() => parse("a:1,ws://b")).toThrow("<ws://b>");
});

test("a blank environment variable is treated as unset", () => {
  expect(["a", "b", "c"].map((name) => readVariable({ a: "x", b: " " }, name))).toEqual([
    "x",
    undefined,
    undefined,
  ]);
});

const withoutCluster = {
  dataSource: "--data",
  readClusterFile: () => null,
  readJournalCluster: () => null,
};

test("the default address is used for an explicit data folder if the folder has a secret or a cluster ID is given", () => {
  const withId = { findSecretFile: () => null, clusterId: 9 };
  expect([find(withoutCluster), find({ ...withoutCluster, ...withId })]).toMatchObject([
    { isDefaultAddress: true, clusterId: 0, secretFile: "d/secret" },
    { isDefaultAddress: true, clusterId: 9, secretFile: null },
  ]);
});

test.each([
  [3000, undefined, 4],
  [3000, 2000, "no-cluster"],
  [5200, 60_000, "no-cluster"],
])(
  "waiting for a node that appears in the folder after %d ms, with a timeout of %p, results in %p",
  async (ms, timeoutMs, result) => {
    const time = stubTime();
    const readJournalCluster = () => (time.now() >= ms ? 4 : null);
    const search = () =>
      find({ ...withoutCluster, findSecretFile: () => null, readJournalCluster });
    const found = await time.finish(awaitFolder(search, timeoutMs));
    expect(found.clusterId ?? found.details.code).toBe(result);
  },
);

test("fails if an explicit data folder contains no cluster", () =>
  expectFailure(() => find({ ...withoutCluster, secretFile: "of another folder" }), {
    code: "no-cluster",
    message: "there is no cluster in d",
    reason: expect.stringMatching(/^--data points to this folder.*RUSTY_BOAT_URL and omit --data$/),
    suggestions: [
      "correct the path in --data",
      { purpose: "to start a new cluster there", command: "cluster up" },
    ],
  }));

test("at least one host name must resolve", async () => {
  stub(hosts, "resolveAddress", async ({ port }) => (port === 3 ? address(13) : null));
  const resolve = (...ids) =>
    resolveCluster({ nodes: ids.map((id) => node(id, id)), gateways: [], clusterId: 7 });
  expect(await resolve(1, 3)).toMatchObject({
    nodes: [{ id: 3, address: address(13) }],
    namedNodes: [address(1), address(3)],
    cluster: 7,
  });
  await expectFailure(() => resolve(1, 2), {
    code: "unknown-host",
    message: "cannot connect to the cluster",
    reason: "cannot resolve the host names 127.0.0.1:1, 127.0.0.1:2",
    suggestions: [
      { commandLine: "check the host names in --nodes", embedded: expect.any(String) },
      { commandLine: expect.stringContaining("use IP addresses"), embedded: "use IP addresses" },
    ],
  });
});

test("a DNS lookup that hangs is abandoned at the caller's timeout", async () => {
  await using server = mockNameServer({ "db-2": "silent" });
  const named = { id: 2, address: { host: "db-2", port: 7101 }, pid: null };
  const resolve = (...nodes) =>
    server.time.finish(resolveCluster({ nodes, gateways: [], clusterId: 7 }, 5));
  expect(await resolve(node(1, 1), named)).toMatchObject({ nodes: [{ id: 1 }] });
  const { details } = await resolve(named);
  expect(details.reason).toBe("cannot resolve the host names db-2:7101 within 5 ms");
  expect(server.seen.lookups).toHaveLength(1);
});

test("the gateway that responds supplies the node list and is tried first afterwards", async () => {
  stub(sockets, "readGreeting", async () => ({
    gateway: "b",
    greeting: { nodes: ["127.0.0.1:1"], datagramBytesMax: 900 },
  }));
  const network = stub(sockets, "WebSocketNetwork", () => ({}));
  const { machine, ...target } = await resolveCluster({
    nodes: [],
    gateways: ["a", "b"],
    clusterId: 7,
    keys: "keys",
  });
  expect(target).toEqual({
    nodes: [{ id: null, address: address(1), pid: null, isFromGateway: true }],
    datagramBytesMax: 900,
    cluster: 7,
    keys: "keys",
  });
  await machine.openSocket(null, "events");
  expect(network.mock.calls).toEqual([[["b", "a"], "events"]]);
});

test("if no gateway can be reached, the error lists each distinct reason once", async () => {
  const cause = new AggregateError(["x", "y", "x"].map((text) => new Error(text)));
  stub(sockets, "readGreeting", () => Promise.reject(cause));
  stub(sockets, "readRefusal", async () => null);
  const ask = () => askGateways(["a", "b"]);
  const message = "cannot connect to a, b";
  const error = await expectFailure(ask, {
    code: "no-cluster",
    message,
    reason: "x; y",
    suggestions: [expect.stringContaining("node --http"), expect.stringContaining("certificate")],
  });
  expect(error.cause).toBe(cause);
  const { WebSocket } = globalThis;
  onTestFinished(() => void Object.assign(globalThis, { WebSocket }));
  globalThis.WebSocket = undefined;
  await expectFailure(ask, {
    code: "no-websocket",
    message,
    reason: expect.stringContaining("no WebSocket support"),
    suggestions: ["pass the nodes' addresses"],
  });
});
