/** Tests bursts of datagrams between real sockets, with and without the kernel's UDP offloads. */
import { afterEach, expect, mock, test } from "bun:test";
import { concat } from "../../../src/base/bytes.ts";
import { millis } from "../../../src/base/ids.ts";
import { openSecureSocket, thisMachine } from "../../../src/platform/secure-socket.ts";
import { openUdpSocket } from "../../../src/platform/udp-socket.ts";
import { wellKnownKeys } from "../../../src/protocol/encryption.ts";
import { lacks } from "../../support/harness/skip.ts";
import { bodyOf } from "../protocol/stream-path.ts";

const local = { host: "127.0.0.1", port: 0 };
const sockets = [];
afterEach(() => {
  for (const socket of sockets.splice(0)) socket.close();
  delete process.env.RUSTY_BOAT_UDP_OFFLOAD;
});

const trial = await openUdpSocket(local, { onDatagram() {} });
trial.close();
const lacksSegments = lacks("a kernel with UDP_SEGMENT", trial.acceptsSegments);

/** Sends the buffers and returns the sizes of the buffers that the receiver gets. */
async function sizesAfter(buffers, { acceptsJoined = false } = {}) {
  const expected = concat(buffers.map(({ bytes }) => bytes));
  const received = [];
  const done = Promise.withResolvers();
  const receiver = await openUdpSocket(local, {
    acceptsJoined,
    onDatagram: (_, bytes) => {
      received.push(bytes);
      if (concat(received).length >= expected.length) done.resolve();
    },
  });
  const sender = await openUdpSocket(local, { onDatagram() {} });
  sockets.push(receiver, sender);
  sender.send(buffers.map((buffer) => ({ ...buffer, to: receiver.address })));
  await done.promise;
  expect(concat(received)).toEqual(expected);
  return received.map(({ length }) => length);
}

const burst = { bytes: bodyOf(2500), segmentBytes: 1200 };

test.skipIf(lacksSegments)(
  "the kernel splits a burst into segments, but does not split the datagram that follows it",
  async () => {
    expect(await sizesAfter([burst, { bytes: bodyOf(3000) }])).toEqual([1200, 1200, 100, 3000]);
  },
);

test.skipIf(lacksSegments)(
  "a burst arrives as one buffer if the receiver accepts joined datagrams",
  async () => {
    expect(await sizesAfter([burst], { acceptsJoined: true })).toEqual([2500]);
  },
);

test.skipIf(lacksSegments)(
  "a burst that the kernel rejects is sent one datagram at a time",
  async () => {
    const tooMany = { bytes: bodyOf(200 * 10), segmentBytes: 10 };
    expect(await sizesAfter([tooMany], { acceptsJoined: true })).toEqual(Array(200).fill(10));
  },
);

test.each([
  ["on", "on"],
  ["on", "off"],
  ["off", "on"],
  ["off", "off"],
])(
  "1 MiB can be streamed with offloads %s at the sender and %s at the receiver",
  async (...modes) => {
    const body = bodyOf(1 << 20);
    const arrived = Promise.withResolvers();
    const open = (node: number, onDatagram) => {
      process.env.RUSTY_BOAT_UDP_OFFLOAD = modes[node - 1];
      const me = { cluster: 1, node, incarnation: node };
      const options = { me, keys: wellKnownKeys, datagramBytesMax: 1200, onDatagram };
      return openSecureSocket(thisMachine, local, options);
    };
    const sender = await open(1, ({ from }) => {
      const streamedAt = millis(performance.now());
      sender.send([{ to: from, receiver: 2, kind: "append-request", body, streamedAt }]);
    });
    const receiver = await open(2, (message) => arrived.resolve(message.body));
    sockets.push(sender, receiver);
    if (modes[0] === "off") expect(sender.acceptsSegments).toBe(false);
    receiver.send([{ to: sender.address, receiver: 1, kind: "heartbeat", body: bodyOf(1) }]);
    expect(Buffer.compare(await arrived.promise, body)).toBe(0);
  },
);

test("a datagram that is too large for the path is not reported as a refused connection", async () => {
  const arrived = Promise.withResolvers();
  let refusals = 0;
  const socket = await openUdpSocket(
    { host: "::1", port: 0 },
    { onDatagram: arrived.resolve, onConnectionRefused: () => void refusals++ },
  ).catch(() => null);
  if (lacks("IPv6 on loopback", socket !== null)) return;
  sockets.push(socket);
  const to = socket.address;
  // With its headers, this datagram exceeds the loopback MTU of 65,536 bytes.
  socket.send([{ to, bytes: new Uint8Array(65_500), isMtuProbe: true }]);
  socket.send([{ to, bytes: bodyOf(1) }]);
  await arrived.promise;
  expect(refusals).toBe(0);
});

test("a socket frees a large buffer after the handler returns, unless the handler keeps its buffers", async () => {
  const lengthsOf = async (options) => {
    const { promise, resolve } = Promise.withResolvers();
    const onDatagram = (_, bytes) => resolve({ bytes, length: bytes.length });
    const socket = await openUdpSocket(local, { ...options, onDatagram });
    sockets.push(socket);
    socket.send([{ to: socket.address, bytes: bodyOf(20_000) }]);
    const { bytes, length } = await promise;
    return [length, bytes.length];
  };
  expect(await lengthsOf({})).toEqual([20_000, 20_000]);
  expect(await lengthsOf({ keepsBytes: false })).toEqual([20_000, 0]);
});

test("secure channels allow their socket to free its buffers", async () => {
  const openSocket = mock(openUdpSocket);
  const me = { cluster: 1, node: 1, incarnation: 1 };
  const options = { me, keys: wellKnownKeys, datagramBytesMax: 1200, onDatagram() {} };
  sockets.push(await openSecureSocket({ ...thisMachine, openSocket }, local, options));
  expect(openSocket.mock.calls[0][1].keepsBytes).toBe(false);
});
