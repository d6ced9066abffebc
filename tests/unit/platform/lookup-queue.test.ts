/** Tests that a silent name server does not let our lookups occupy the runtime's threads. */
import { afterEach, expect, test } from "bun:test";
import * as dgram from "node:dgram";
import { resolveCluster } from "../../../src/connection/cluster-search.ts";
import { targetOfEmbedded } from "../../../src/library/embedded-node.ts";
import { LookupQueue } from "../../../src/platform/lookup-queue.ts";
import { openUdpSocket } from "../../../src/platform/packaged/dgram-socket.ts";
import { HostResolver } from "../../../src/platform/resolve-host.ts";
import { giveUpMs, mockNameServer } from "../../support/harness/name-server.ts";
import { restoreStubs, settle, stub, track } from "../../support/harness/stubs.ts";

afterEach(restoreStubs);

let nameCount = 0;
/** Returns names that are new to the process, which remembers the names that have timed out. */
const newNames = (count: number) => Array.from({ length: count }, () => `q${nameCount++}.test`);
const silent = (hosts) => Object.fromEntries(hosts.map((host) => [host, "silent"]));
const nodesAt = (hosts) => hosts.map((host) => ({ id: null, address: { host, port: 7101 } }));
const connect = (hosts) => resolveCluster({ nodes: nodesAt(hosts), gateways: [] }, 5000);
const connectPatiently = (hosts) => resolveCluster({ nodes: nodesAt(hosts), gateways: [] });
const openEmbedded = (hosts) => targetOfEmbedded({ nodes: nodesAt(hosts), secretFile: null });

/** Uses the names twice a second, as a client does. */
async function use({ time }, hosts, ms: number, resolvers = [new HostResolver()]) {
  for (const end = time.now() + ms; time.now() < end; await time.advance(500))
    for (const resolver of resolvers) for (const host of hosts) resolver.addressesOf(host);
}

test("all clients together run one lookup at a time, and each name gets its turn", async () => {
  const hosts = newNames(3);
  await using server = mockNameServer(silent(hosts));
  await use(server, hosts, 5.5 * giveUpMs, [new HostResolver(), new HostResolver()]);
  expect(server.seen.runningMax).toBe(1);
  expect(server.seen.lookups.map(({ host }) => host)).toEqual([...hosts, ...hosts]);
});

test("the pause doubles after each timeout, and is one second again after an answer", async () => {
  const hosts = newNames(1);
  const resolvers = [new HostResolver()];
  await using server = mockNameServer(silent(hosts));
  await use(server, hosts, 90_000, resolvers);
  server.names[hosts[0]] = ["10.0.0.1"];
  await use(server, hosts, 8500, resolvers);
  expect(server.seen.lookups.map(({ at }) => at / 1000)).toEqual([0, 12, 26, 44, 70, 96, 97, 98]);
});

test("a name that does not exist yet is looked up every second", async () => {
  await using server = mockNameServer({});
  await use(server, newNames(1), 10_000);
  expect(server.seen.lookups).toHaveLength(10);
});

test("the waiting lookups of a closed client never start", async () => {
  const hosts = newNames(3);
  await using server = mockNameServer(silent(hosts));
  await use(server, hosts, 2000);
  await server.time.advance(3 * giveUpMs);
  expect([server.seen.lookups.length, server.time.timerCount()]).toEqual([1, 0]);
});

test("a client connects although the name server is silent about its first name", async () => {
  const hosts = newNames(2);
  await using server = mockNameServer({ [hosts[0]]: "silent", [hosts[1]]: ["10.0.0.2"] });
  expect((await server.time.finish(connect(hosts))).nodes).toEqual(nodesAt(["10.0.0.2"]));
});

test.each([
  ["a client with a timeout", connect, 5000],
  ["a client without a timeout", connectPatiently, giveUpMs],
  ["an embedded node", openEmbedded, giveUpMs],
])("%s that has one address waits for only one silent name", async (_, start, ms) => {
  const hosts = newNames(3);
  await using server = mockNameServer(silent(hosts));
  const { nodes } = await server.time.finish(start(["10.0.0.1", ...hosts]));
  expect([nodes.length, server.time.now()]).toEqual([1, ms]);
  await server.time.advance(3 * giveUpMs);
  expect([server.seen.lookups.length, server.time.timerCount()]).toEqual([1, 0]);
});

test("a name that was abandoned behind a silent one is the client's next lookup", async () => {
  const hosts = newNames(2);
  await using server = mockNameServer({ [hosts[0]]: "silent", [hosts[1]]: ["10.0.0.2"] });
  await server.time.finish(connectPatiently(["10.0.0.1", ...hosts]));
  const resolver = new HostResolver();
  await use(server, hosts, 500, [resolver]);
  expect(resolver.addressesOf(hosts[1])).toEqual(["10.0.0.2"]);
});

test("a client without a timeout or an address waits for its turn, however late", async () => {
  const [name, other] = newNames(2);
  await using server = mockNameServer(silent([name, other]));
  await server.time.finish(connectPatiently([name]));
  server.names[name] = ["10.0.0.1"];
  new HostResolver().addressesOf(other);
  const { nodes } = await server.time.finish(connectPatiently([name]));
  expect([nodes, server.time.now()]).toEqual([nodesAt(["10.0.0.1"]), 2 * giveUpMs]);
});

test("an embedded node's own name is resolved while another lookup hangs", async () => {
  const [own, other] = newNames(2);
  await using server = mockNameServer({ [own]: ["10.0.0.1"], [other]: "silent" });
  new HostResolver().addressesOf(other);
  const { nodes } = await server.time.finish(openEmbedded([own, "10.0.0.2"]));
  expect(nodes).toEqual(nodesAt(["10.0.0.1", "10.0.0.2"]));
  expect(server.time.now()).toBeLessThan(1000);
});

test("repeated attempts to connect wait for their turn, and succeed after the outage", async () => {
  const hosts = newNames(3);
  await using server = mockNameServer(silent(hosts));
  await server.time.finish(connect(hosts));
  await server.time.advance(giveUpMs);
  server.seen.runningMax = 0;
  for (let count = 0; count < 10; count++) await server.time.finish(connect(hosts));
  expect(server.seen.runningMax).toBe(1);
  await server.time.advance(giveUpMs);
  for (const host of hosts) server.names[host] = ["10.0.0.1"];
  expect((await server.time.finish(connect(hosts))).nodes).toHaveLength(3);
});

test("a full queue drops only the waiting lookups that are no longer wanted", async () => {
  let now = 0;
  const queue = new LookupQueue(() => new Promise(() => {}), { now: () => now });
  const results = newNames(256).map((host, at) => track(queue.request(host, at === 1 ? 9 : 1)));
  await settle();
  now = 5;
  void queue.request("last.test", 9);
  await settle();
  expect(results.slice(0, 3).map(({ value }) => value)).toEqual([undefined, undefined, []]);
});

test("datagrams and probes to a host name share one lookup", async () => {
  const [host] = newNames(1);
  const received = Promise.withResolvers();
  const onDatagram = (_, bytes) => received.resolve([...bytes]);
  const socket = await openUdpSocket({ host: "127.0.0.1", port: 0 }, { onDatagram });
  await using server = mockNameServer({ [host]: ["::1", "127.0.0.1"] });
  const to = { ...socket.address, host };
  const connectProbe = stub(dgram.Socket.prototype, "connect", () => {});
  socket.probePort(to);
  for (const byte of [1, 2, 3]) await settle(socket.send([{ to, bytes: Uint8Array.of(byte) }]));
  expect(await received.promise).toEqual([2]);
  socket.close();
  expect([server.seen.lookups.length, connectProbe.mock.calls.length]).toEqual([1, 0]);
});

test("a delegated lookup runs locally only if it is expedited", async () => {
  const answers = [];
  const queue = new LookupQueue(async () => ["local"], { now: () => 0 });
  queue.delegateTo(() => new Promise((resolve) => answers.push(resolve)));
  const first = queue.request("a.test", 1);
  await settle();
  queue.expedite("a.test");
  expect(await first).toEqual(["local"]);
  const second = queue.request("a.test", 1);
  await settle(answers[0](["late"]));
  void queue.request("b.test", 1);
  await settle();
  expect(answers).toHaveLength(2);
  answers[1](["delegated"]);
  expect(await second).toEqual(["delegated"]);
});

test("a lookup that has been answered leaves no timer", async () => {
  const hosts = newNames(1);
  await using server = mockNameServer({ [hosts[0]]: ["10.0.0.1"] });
  await connect(hosts);
  expect(server.time.timerCount()).toBe(0);
});
