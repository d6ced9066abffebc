/** Tests the limits of the relay between WebSockets and UDP. */
import { afterEach, expect, test } from "bun:test";
import { once } from "node:events";
import { connect } from "node:net";
import type { ServerWebSocket } from "bun";
import { formatAddress } from "../../../src/base/address.ts";
import type { OnDatagram } from "../../../src/base/network.ts";
import { Relay, type RelayedClient } from "../../../src/gateway/relay.ts";
import { openUdpSocket } from "../../../src/platform/udp-socket.ts";
import { encodeFrame } from "../../../src/platform/websocket-network.ts";
import { mockNameServer } from "../../support/harness/name-server.ts";
import { restoreStubs, stub, stubTime, track } from "../../support/harness/stubs.ts";

afterEach(restoreStubs);

const upgradeRequest = [
  ...["GET /client HTTP/1.1", "Host: localhost", "Connection: Upgrade", "Upgrade: websocket"],
  ...["Sec-WebSocket-Version: 13", "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==", "", ""],
].join("\r\n");

test("the relay buffers less than 300 KB when 40 MB are sent to a client that is not reading", async () => {
  const node = await openUdpSocket({ host: "127.0.0.1", port: 0 }, { onDatagram: () => undefined });
  const bytes = new Uint8Array(8000);
  const relay = new Relay({
    nodes: [{ id: null, address: node.address }],
    ...{ datagramBytesMax: bytes.length, findMembers: async () => [] },
  });
  const opened = Promise.withResolvers<ServerWebSocket<RelayedClient>>();
  using server = Bun.serve<RelayedClient>({
    ...{ hostname: "127.0.0.1", port: 0 },
    fetch: (request, self) => relay.accept(request, self),
    websocket: {
      ...relay.handler,
      open: (webSocket) => {
        relay.handler.open?.(webSocket);
        opened.resolve(webSocket);
      },
    },
  });
  const client = connect(server.port!, "127.0.0.1");
  client.write(upgradeRequest);
  await once(client, "data");
  client.pause();
  const webSocket = await opened.promise;
  await relay.handler.message?.(
    webSocket,
    Buffer.from(encodeFrame(formatAddress(node.address), bytes)),
  );
  for (let sent = 0; sent < 40e6; sent += bytes.length) {
    node.send([{ to: webSocket.data.udp.address, bytes }]);
    await new Promise((resolve) => setImmediate(resolve));
  }
  expect(webSocket.getBufferedAmount()).toBeWithin(1, 300_000);
  client.destroy();
  node.close();
});

test("the relay forwards datagrams from a node's port even if the source host differs, and drops those from other ports", async () => {
  let receive: OnDatagram = () => {};
  const relay = new Relay({
    nodes: [{ id: null, address: { host: "10.0.0.5", port: 7101 } }],
    ...{ datagramBytesMax: 1200, findMembers: async () => [] },
    openSocket: async (_, { onDatagram }) => {
      receive = onDatagram;
      return {} as never;
    },
  });
  const frames: unknown[] = [];
  const upgrade = (_: Request, { data }: { data: RelayedClient }) =>
    Object.assign(data, { webSocket: { send: (frame: unknown) => frames.push(frame) } });
  await relay.accept(new Request("http://localhost/client"), { upgrade } as never);
  for (const port of [7101, 53]) receive({ host: "10.0.0.1", port }, Uint8Array.of(1));
  expect(frames).toEqual([encodeFrame("10.0.0.1:7101", Uint8Array.of(1))]);
});

test("the relay serves up to 4,096 clients, and accepts a new client after one disconnects", async () => {
  const nodes = [{ id: null, address: { host: "127.0.0.1", port: 28_500 } }];
  const relay = new Relay({ nodes, datagramBytesMax: 1200, findMembers: async () => [] });
  const webSocket = { send: () => {}, data: { udp: { close: () => {} } } } as never;
  /**
   * Returns the status for a new client. The upgrade always fails here, so a client that is
   * admitted gets 426.
   */
  const status = async () =>
    (await relay.accept(new Request("http://localhost/client"), { upgrade: () => false } as never))
      ?.status;
  for (let count = 1; count < 4096; count++) relay.handler.open?.({ ...webSocket });
  relay.handler.open?.(webSocket);
  expect(await status()).toBe(503);
  relay.handler.close?.(webSocket, 1000, "");
  expect(await status()).toBe(426);
});

test("the relay forgets its oldest node address after it has learned 64 others", async () => {
  const member = (port: number) => ({ id: null, address: { host: "127.0.0.1", port } });
  const relay = new Relay({
    ...{ nodes: [member(1)], datagramBytesMax: 1200 },
    findMembers: async () => Array.from({ length: 64 }, (_, at) => member(at + 2)),
    openSocket: async () => ({}),
  });
  await relay.accept(new Request("http://localhost/client"), { upgrade: () => true });
  const sent = [];
  relay.handler.open({ data: {}, send: (greeting) => sent.push(JSON.parse(greeting)) });
  expect(sent[0].nodes).toHaveLength(64);
  expect(sent[0].nodes).not.toContain("127.0.0.1:1");
});

test("the relay announces exactly the current members, no matter how many other members come and go", async () => {
  const time = stubTime();
  const member = (port: number) => ({ id: null, address: { host: "127.0.0.1", port } });
  let newest = 1;
  const relay = new Relay({
    nodes: [member(1)],
    datagramBytesMax: 1200,
    findMembers: async () => [member(1), member(++newest)],
    openSocket: async () => ({}),
  });
  while (newest < 70) {
    await relay.accept(new Request("http://localhost/client"), { upgrade: () => true });
    const greetings = [];
    relay.handler.open({ data: {}, send: (text) => greetings.push(JSON.parse(text)) });
    expect(greetings[0].nodes).toEqual(["127.0.0.1:1", `127.0.0.1:${newest}`]);
    await time.advance(2000);
  }
});

test("a draining relay waits until the datagrams have stopped", async () => {
  const time = stubTime();
  stub(Bun, "sleep", time.sleep);
  const relay = new Relay({ nodes: [], datagramBytesMax: 1200, findMembers: async () => [] });
  const webSocket = { data: {}, send() {}, close() {} };
  relay.handler.open(webSocket);
  const drained = track(relay.drain());
  while (time.now() < 700) {
    relay.handler.message(webSocket, "text");
    await time.advance(10);
  }
  expect(drained.isSettled).toBe(false);
  await time.advance(300);
  expect(drained.isSettled).toBe(true);
});

/** Returns a function that connects a client to a relay whose address book has the given hosts. */
function relayOf(book: { hosts: string[] }) {
  const node = (host) => ({ id: null, address: { host, port: 7101 } });
  const relay = new Relay({
    nodes: [node("10.0.0.1")],
    findMembers: async () => [node(book.hosts[0])],
    readAddressBook: async () => book.hosts.map(node),
    openSocket: async () => ({}),
  });
  return async () => {
    await relay.accept(new Request("http://localhost/client"), { upgrade: () => true });
    const sent = [];
    const udp = { send: ([{ to }]) => sent.push(to.host) };
    const webSocket = { data: { udp, names: new Map() }, send() {} };
    relay.handler.open(webSocket);
    return (...hosts) => {
      for (const host of hosts)
        relay.handler.message(webSocket, encodeFrame(`${host}:7101`, Uint8Array.of(1)));
      return sent.splice(0);
    };
  };
}

test("a client reaches the addresses in the book, and those from the time of its greeting", async () => {
  await using server = mockNameServer({ "relayed.test": ["fd00::3", "10.0.0.3"] });
  const book = { hosts: ["10.0.0.2"] };
  const connectClient = relayOf(book);
  const early = await connectClient();
  book.hosts = ["10.0.0.3", "relayed.test"];
  await server.time.advance(2000);
  await connectClient();
  await server.time.advance(2000);
  const late = await connectClient();
  const hosts = ["10.0.0.1", "10.0.0.2", "relayed.test", "10.0.0.9"];
  expect(early(...hosts)).toEqual(["10.0.0.1", "10.0.0.2", "10.0.0.3"]);
  expect(late(...hosts)).toEqual(["10.0.0.1", "10.0.0.3"]);
});

test("a silent name server does not delay a client if the members have IP addresses", async () => {
  await using server = mockNameServer({ "r1.test": "silent", "r2.test": "silent" });
  const send = await server.time.finish(relayOf({ hosts: ["10.0.0.2", "r1.test", "r2.test"] })());
  expect([send("10.0.0.2"), server.time.now()]).toEqual([["10.0.0.2"], 0]);
});
