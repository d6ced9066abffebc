/** Tests the addresses by which an embedded node identifies its clients. */
import { afterEach, expect, mock, test } from "bun:test";
import { ClientNetwork, NodeNetwork } from "../../../src/embedded/thread-network.ts";
import { restoreStubs } from "../../support/harness/stubs.ts";

afterEach(restoreStubs);

const to = { host: "a", port: 1 };
const listener = () => ({ onDatagram: mock(), onConnectionRefused: mock() });

test("each link appears to the node as a separate host, and each pair of client and destination as a separate port", async () => {
  const network = new NodeNetwork();
  const received = [];
  const node = await network.openSocket(to, {
    onDatagram: (to, bytes) => received.push({ to, bytes }),
  });
  expect([node.refused(), node.receiveBuffer]).toEqual([
    0,
    { kind: "default", reason: "the node has no port" },
  ]);
  const other = { ...to, port: 2 };
  const datagrams = [to, other, to].map((to, at) => ({
    to,
    bytes: new Uint8Array(2 - at).fill(7),
  }));
  async function connect() {
    const clients = new ClientNetwork();
    const events = listener();
    const socket = await clients.openSocket(to, events);
    await clients.openSocket(to, {});
    socket.send(datagrams);
    const link = network.addLink(clients.receive);
    const send = mock(link.receive);
    clients.link(send);
    for (const some of [[], datagrams]) socket.send(some);
    expect(send).toHaveBeenCalledTimes(1);
    return { clients, socket, link, ...events };
  }
  const all = [await connect(), await connect(), await connect()];
  all[0].link.close();
  all[1].socket.close();
  node.send(received);
  node.close();
  all[2].socket.send(datagrams);
  expect(received.map(({ to }) => to)).toEqual(
    [1, 2, 3].flatMap((link) => [1, 2, 1].map((port) => ({ host: `127.0.0.${link}`, port }))),
  );
  expect(all.map(({ onDatagram }) => onDatagram.mock.calls)).toEqual([
    [],
    [],
    datagrams.map(Object.values),
  ]);
  for (const { clients } of all) clients.reportRefusal();
  expect(all.map((one) => one.onConnectionRefused.mock.calls.length)).toEqual([1, 0, 1]);
});

test("if all ports of a link are in use, a client gets port 0 until a port is released", async () => {
  const clients = new ClientNetwork();
  const ports = [];
  clients.link((batch) => ports.push(Buffer.from(batch).readUInt16LE()));
  const bytes = new Uint8Array();
  async function use(length) {
    const socket = await clients.openSocket(to, {});
    socket.send(Array.from({ length }, (_, port) => ({ to: { host: "a", port }, bytes })));
    return socket;
  }
  const [, second] = await Promise.all([1, 1, 65_533, 1].map(use));
  second.close();
  await use(1);
  expect(ports).toEqual([1, 2, 3, 0, 2]);
});
