/**
 * Tests which real sockets a client opens. tests/support/harness/hosts/clients.ts uses real
 * networks.
 */
import { expect, test } from "bun:test";
import { localAddressFor, openClientSocket } from "../../../src/platform/client-socket.ts";

const datagramTo = (host, byte = 0) => ({ to: { host, port: 1 }, bytes: Uint8Array.of(byte) });

/** Opens a client socket whose real sockets only record what happens to them. */
async function open(firstNode, { failures = 0 } = {}) {
  const events = [];
  const opening = [];
  const openSocket = (address) => {
    const socket = {
      address,
      send: (datagrams) => {
        for (const { to, bytes } of datagrams) events.push(`${address.host} > ${to.host} ${bytes}`);
      },
      close: () => events.push(`close ${address.host}`),
    };
    const fails = opening.length > 0 && failures-- > 0;
    events.push(`open ${address.host}`);
    opening.push(fails ? Promise.reject(new Error("EMFILE")) : Promise.resolve(socket));
    return opening.at(-1);
  };
  const first = localAddressFor({ host: firstNode, port: 1 });
  const socket = await openClientSocket(first, { onDatagram() {} }, openSocket);
  const drain = async () => {
    await new Promise((resolve) => setImmediate(resolve));
    return events.splice(0);
  };
  return { socket, drain };
}

test.each([
  ["127.0.0.2", "127.0.0.1"],
  ["::1", "::1"],
  ["10.0.0.1", "0.0.0.0"],
  ["fd00::1", "::"],
])("a client of %s binds only to %s", async (node, local) => {
  const { socket, drain } = await open(node);
  socket.send([datagramTo(node)]);
  socket.send([datagramTo(node), datagramTo("unresolved-name")]);
  expect((await drain()).map((event) => event.replace(/ > .*|^open /, ""))).toEqual(
    Array(4).fill(local),
  );
});

test("a datagram that needs another socket waits for it, even if its buffer is reused", async () => {
  const { socket, drain } = await open("127.0.0.1");
  const reused = datagramTo("10.0.0.2", 1);
  socket.send([datagramTo("127.0.0.1"), reused]);
  reused.bytes[0] = 2;
  socket.send([reused, datagramTo("127.0.0.1")]);
  expect(await drain()).toEqual([
    "open 127.0.0.1",
    "127.0.0.1 > 127.0.0.1 0",
    "open 0.0.0.0",
    "127.0.0.1 > 127.0.0.1 0",
    "0.0.0.0 > 10.0.0.2 1",
    "0.0.0.0 > 10.0.0.2 2",
  ]);
  for (const _ of [1, 2]) socket.send([datagramTo("10.0.0.3")]);
  socket.close();
  socket.send([datagramTo("fd00::1")]);
  expect(await drain()).toEqual([
    "0.0.0.0 > 10.0.0.3 0",
    "0.0.0.0 > 10.0.0.3 0",
    "close 127.0.0.1",
    "close 0.0.0.0",
  ]);
});

test("a socket that cannot be opened is tried again for the next datagram", async () => {
  const { socket, drain } = await open("127.0.0.1", { failures: 1 });
  socket.send([datagramTo("fd00::1", 1)]);
  await drain();
  socket.send([datagramTo("fd00::1", 2)]);
  expect(await drain()).toEqual(["open ::", ":: > fd00::1 2"]);
});

test("a socket that opens after the client has closed is closed too", async () => {
  const { socket, drain } = await open("127.0.0.1");
  await drain();
  socket.send([datagramTo("::1")]);
  socket.close();
  expect(await drain()).toEqual(["open ::1", "close 127.0.0.1", "close ::1"]);
});

/** Opens a client socket whose real sockets get the ports 1, 2, 3 and so on. */
async function openWithPorts() {
  const world = { now: 0, canOpen: true, openPorts: new Set(), responders: {} };
  const lastPorts = {};
  let portCount = 0;
  const openSocket = async (address, { onDatagram }) => {
    if (!world.canOpen) throw new Error("EMFILE");
    const port = ++portCount;
    world.openPorts.add(port);
    const send = (datagrams) => {
      for (const { to, bytes } of datagrams) {
        lastPorts[to.host] = port;
        if (to.host in world.responders)
          onDatagram({ ...to, host: world.responders[to.host] }, bytes);
      }
    };
    return { address, send, close: () => world.openPorts.delete(port) };
  };
  const clock = { now: () => world.now };
  const first = { host: "0.0.0.0", port: 0 };
  const socket = await openClientSocket(first, { onDatagram() {} }, openSocket, clock);
  /** Sends to the hosts twice a second, and returns the source ports of the last datagrams. */
  const sendFor = async (seconds, hosts) => {
    for (let round = 0; round < 2 * seconds; round++, world.now += 500) {
      socket.send(hosts.map((host) => datagramTo(host)));
      await new Promise((resolve) => setImmediate(resolve));
    }
    return hosts.map((host) => lastPorts[host]);
  };
  return { world, socket, sendFor };
}

const hosts = ["10.0.0.1", "10.0.0.2", "10.0.0.3"];

test("a silent node gets a new source port every ten seconds, and the others keep theirs", async () => {
  const { world, socket, sendFor } = await openWithPorts();
  world.responders[hosts[0]] = hosts[0];
  expect(await sendFor(10, hosts)).toEqual([1, 1, 1]);
  expect(await sendFor(10, hosts)).toEqual([1, 2, 2]);
  expect(await sendFor(1, hosts)).toEqual([1, 3, 3]);
  world.responders[hosts[1]] = hosts[1];
  expect(await sendFor(20, hosts)).toEqual([1, 3, 5]);
  expect([...world.openPorts]).toEqual([1, 3, 5]);
  socket.close();
  expect([...world.openPorts]).toEqual([]);
});

test("idle time, an unresolved name and responses from another address change no port", async () => {
  const { world, sendFor } = await openWithPorts();
  expect(await sendFor(12, ["unresolved-name"])).toEqual([1]);
  await sendFor(1, [hosts[0]]);
  world.now += 60_000;
  expect(await sendFor(1, [hosts[0]])).toEqual([1]);
  world.responders[hosts[0]] = "192.168.0.1";
  expect(await sendFor(12, [hosts[0]])).toEqual([1]);
});

test("a client that cannot open another socket uses its first one", async () => {
  const { world, sendFor } = await openWithPorts();
  expect(await sendFor(11, [hosts[0]])).toEqual([2]);
  world.canOpen = false;
  expect(await sendFor(10, [hosts[0]])).toEqual([1]);
});
