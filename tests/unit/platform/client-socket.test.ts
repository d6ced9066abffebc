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
