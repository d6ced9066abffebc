/**
 * Tests the direct route between an embedded node and the clients in its process. Here, both ends
 * run in one thread.
 */
import { expect, test } from "bun:test";
import type { Address } from "../../../src/base/address.ts";
import { millis, nodeId } from "../../../src/base/ids.ts";
import {
  type Batch,
  DirectClients,
  DirectServer,
  isBatch,
} from "../../../src/embedded/direct-route.ts";
import type { DatagramToSend, ReceivedDatagram } from "../../../src/protocol/datagram.ts";

const nodeAddress: Address = { host: "10.0.0.1", port: 7101 };
const node = { cluster: 7, node: nodeId(1), incarnation: 9 };

function connect(addresses: readonly Address[] | null = [nodeAddress]) {
  const posted = { toNode: [] as Batch[], toClients: [] as Batch[] };
  const portTo = (queue: Batch[]) => ({
    postMessage: (batch: Batch, transfer: ArrayBuffer[] = []) =>
      void queue.push(structuredClone(batch, { transfer })),
  });
  const deferred: (() => void)[] = [];
  const clock = { defer: (run) => deferred.push(run) };
  const server = new DirectServer(portTo(posted.toClients), clock);
  const clients = new DirectClients();
  const open = (side: DirectServer | DirectClients) => {
    const received: ReceivedDatagram[] = [];
    return { ...side.open({ me: node, onDatagram: (one) => received.push(one) }), received };
  };
  const atNode = open(server);
  clients.connect(server.access, addresses, portTo(posted.toNode));
  const deliver = (): void => {
    for (const batch of posted.toNode.splice(0)) server.receive(batch);
    for (const batch of posted.toClients.splice(0)) clients.receive(batch);
  };
  return { server, atNode, openClient: () => open(clients), deliver, posted, deferred };
}

const bytesOf = (length: number): Uint8Array => Uint8Array.from({ length }, (_, at) => 255 - at);

const message = (to: Address, body: Uint8Array, isStreamed = false): DatagramToSend => ({
  ...{ to, receiver: 0, kind: "request-batch", body },
  streamedAt: isStreamed ? millis(0) : undefined,
});

test.each([0, 300, 4086, 4087, 100_000])("a body of %d bytes arrives unchanged", (length) => {
  const { atNode, openClient, deliver, posted } = connect();
  const client = openClient();
  client.send([message(nodeAddress, bytesOf(length))]);
  client.send([message(nodeAddress, bytesOf(1)), message(nodeAddress, bytesOf(length))]);
  expect(posted.toNode.map(isBatch)).toEqual([true, true]);
  deliver();
  expect(atNode.received.map(({ body }) => body)).toEqual([length, 1, length].map(bytesOf));
});

test("a streamed body and a long batch are freed, and the receiver owns what it gets", () => {
  const { atNode, openClient, deliver, posted } = connect();
  const [streamed, plain] = [bytesOf(5000), bytesOf(50)];
  openClient().send([message(nodeAddress, streamed, true), message(nodeAddress, plain)]);
  const [batch] = posted.toNode;
  deliver();
  expect([streamed.length, plain.length, batch.buffer.detached]).toEqual([0, 50, true]);
  expect(atNode.received.map(({ body }) => body.buffer.byteLength)).toEqual([5000, 50]);
});

test("a response reaches only the client that sent the request, and comes from the address that the client used", () => {
  const { atNode, openClient, deliver } = connect();
  const clients = [openClient(), openClient(), openClient()];
  for (const [at, client] of clients.entries()) client.send([message(nodeAddress, bytesOf(at))]);
  deliver();
  clients[2]!.close();
  atNode.send(atNode.received.map(({ from, body }) => message(from, body)));
  deliver();
  expect(clients.map(({ received }) => received.map(({ body }) => body.length))).toEqual([
    [0],
    [1],
    [],
  ]);
  expect(clients[0]!.received[0]).toMatchObject({ from: nodeAddress, sender: node });
});

test("other nodes and clients in other processes have no direct route", () => {
  const { atNode, openClient } = connect();
  expect(openClient().routeTo({ ...nodeAddress, port: 7102 }, 0)).toBeNull();
  expect(atNode.routeTo({ host: "127.0.0.1", port: 1 }, 0)).toBeNull();
  expect(atNode.routeTo({ host: "localhost", port: 1 }, nodeId(2))).toBeNull();
  const guest = new DirectClients().open({ me: node, onDatagram: () => {} });
  expect(guest.routeTo(nodeAddress, 0)).toBeNull();
  const withoutPort = connect(null).openClient();
  expect(withoutPort.routeTo({ ...nodeAddress, port: 7102 }, 0)).not.toBeNull();
});

test("bytes that the receiving thread has not read count as pending, and streamed messages that would exceed 8 MiB are dropped", () => {
  const { atNode, openClient, deliver, deferred } = connect();
  const client = openClient();
  const route = client.routeTo(nodeAddress, 0)!;
  for (let count = 0; count < 4; count++)
    client.send([message(nodeAddress, new Uint8Array(3 << 20), true)]);
  client.send([message(nodeAddress, bytesOf(5))]);
  expect(route.pendingBytes >> 20).toBe(6);
  deliver();
  // The node pauses after each of the large messages.
  expect(route.pendingBytes >> 20).toBe(3);
  while (deferred.length > 0) deferred.shift()!();
  expect(route.pendingBytes).toBe(0);
  expect(atNode.received.map(({ body }) => body.length)).toEqual([3 << 20, 3 << 20, 5]);
});

/** Sends messages of 64 KiB, and returns how many of them the node gets between its pauses. */
function stepsOf(count: number): number[] {
  const { atNode, openClient, deliver, deferred } = connect();
  const bodies = Array.from({ length: count }, (_, at) => new Uint8Array(64 << 10).fill(at));
  openClient().send(bodies.map((body) => message(nodeAddress, body, true)));
  deliver();
  const totals = [atNode.received.length];
  while (deferred.length > 0) {
    expect(deferred).toHaveLength(1);
    deferred.pop()!();
    totals.push(atNode.received.length);
  }
  expect(atNode.received.map(({ body }) => body[0])).toEqual([...bodies.keys()]);
  return totals.map((total, at) => total - (totals[at - 1] ?? 0)).filter((step) => step > 0);
}

test("the node returns to its event loop after each MiB of a burst, and keeps the order", () => {
  expect(stepsOf(40)).toEqual([16, 16, 8]);
});

test("a watch's acknowledgement passes the writes that are waiting for the end of a pause", () => {
  const { atNode, openClient, deliver, deferred } = connect();
  const write = () => message(nodeAddress, new Uint8Array(1 << 20), true);
  openClient().send([
    write(),
    write(),
    { ...message(nodeAddress, bytesOf(5)), kind: "watch-request" },
  ]);
  deliver();
  expect(atNode.received.map(({ kind }) => kind)).toEqual(["request-batch", "watch-request"]);
  expect(deferred).toHaveLength(1);
});

test("messages that other tools post to the thread are not mistaken for batches", () => {
  expect(["ready", "", null, 1, { kind: "log" }].filter(isBatch)).toEqual([]);
});

test("a client gets a separate source address for each node address, and both ends have the operator role", () => {
  const other = { ...nodeAddress, port: 1 };
  const { server, atNode, openClient, deliver } = connect([other, nodeAddress]);
  const client = openClient();
  client.send([nodeAddress, nodeAddress, other].map((to) => message(to, bytesOf(1))));
  deliver();
  const sources = atNode.received.map(({ from }) => from);
  expect(sources).toEqual([1, 1, 2].map((port) => ({ host: "localhost", port })));
  expect(sources[1]).toBe(sources[0]);
  atNode.send([message(sources[2], bytesOf(1))]);
  expect(atNode.routeTo(sources[0], 0).pendingBytes).toBe(11);
  atNode.close();
  client.send([message(other, bytesOf(1))]);
  deliver();
  const sender = { role: "operator" };
  expect([atNode.received, client.received]).toMatchObject([
    sources.map(() => ({ sender })),
    [{ from: other, sender }],
  ]);
  expect(() => server.access).toThrow("the node listens");
});

test("a batch of up to 4 KiB is posted as a string, a larger batch is transferred, and only streamed messages are dropped on overflow", () => {
  const clients = new DirectClients();
  const client = clients.open({});
  const send = (batchBytes, isStreamed) =>
    client.send([message(nodeAddress, new Uint8Array(batchBytes - 10), isStreamed)]);
  send(10, false);
  clients.receive("\x01");
  const posted = [];
  const postMessage = (batch, transfer) => posted.push([typeof batch, transfer.length]);
  clients.connect({ node, counters: new SharedArrayBuffer(8) }, null, { postMessage });
  for (const bytes of [4096, 4097, (8 << 20) - 8193, 10]) send(bytes, true);
  send(10, false);
  expect(posted.join(" ")).toBe("string,0 object,1 object,1 string,0");
});
