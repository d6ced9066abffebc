/**
 * Tests that the guarantees in docs/reference/security.md also hold for streams and for datagrams
 * that the kernel has coalesced. Also tests how the two ends of a channel negotiate a stream.
 */
import { describe, expect, test } from "bun:test";
import { concat } from "../../../src/base/bytes.ts";
import { millis } from "../../../src/base/ids.ts";
import { writeU32 } from "../../../src/base/little-endian.ts";
import { codes } from "../../../src/protocol/channel/handshake.ts";
import { channelLimits } from "../../../src/protocol/channel/limits.ts";
import { kindOfDatagram } from "../../../src/protocol/datagram.ts";
import {
  encodeAck,
  streamLimits,
  writePacketHeader,
} from "../../../src/protocol/stream/packets.ts";
import { Streams, streamBudgets } from "../../../src/protocol/stream/streams.ts";
import { bodyOf } from "./stream-path.ts";
import { addressOf, Wire } from "./wire.ts";

function connect() {
  const wire = new Wire();
  const server = wire.start(1, { node: 1 });
  const client = wire.start(9);
  client.send(addressOf(1), 0, "status-request");
  wire.deliver();
  server.received.length = 0;
  /** Sends a message on the stream and returns its datagrams without delivering them. */
  const capture = (body: Uint8Array, kind = "request-batch") => {
    client.stream(addressOf(1), 0, kind, body);
    return wire.sent.splice(0);
  };
  return { wire, server, client, capture };
}

const body = bodyOf(3000);

describe("a burst", () => {
  test("does not expose the kind or body of its messages", () => {
    const burst = connect().capture(new Uint8Array(3000).fill(0x41));
    expect(burst.map(({ bytes }) => kindOfDatagram(bytes))).toEqual(["stream", "stream", "stream"]);
    for (const { bytes } of burst) expect(Buffer.from(bytes).includes("AAAAAA")).toBe(false);
  });

  test("is accepted only once, and replaying it from another address does not redirect responses", () => {
    const { wire, server, capture } = connect();
    const burst = capture(body);
    for (const sent of [burst[2], burst[0], burst[0], burst[1]]) server.receive(sent);
    for (const { bytes } of burst) server.receive({ from: addressOf(66), bytes });
    expect(server.received.map((message) => message.body)).toEqual([body]);
    expect(server.dropped).toEqual(["repeated", "repeated", "repeated"]);
    server.stream(addressOf(9), 0, "response-batch", body);
    expect(new Set(wire.sent.map(({ to }) => to.host))).toEqual(new Set([addressOf(9).host]));
  });

  test("is dropped if a bit is flipped in a header, the payload or the authentication tag", () => {
    for (const part of [0, 1]) {
      for (const at of [...Array(21).keys(), -17, -1]) {
        const { server, capture } = connect();
        const burst = capture(bodyOf(1500));
        const { bytes } = burst[part];
        bytes[at < 0 ? bytes.length + at : at] ^= 1;
        for (const sent of burst) server.receive(sent);
        expect(server.received, `part ${part}, byte ${at}`).toEqual([]);
        expect(server.dropped).not.toContain("stream-failed");
      }
    }
  });

  test("from a client cannot carry a Raft message", () => {
    const { server, capture } = connect();
    for (const sent of capture(body, "append-request")) server.receive(sent);
    expect(server.received).toEqual([]);
    expect(server.dropped).toEqual(["wrong-sender"]);
  });

  test("for an unknown channel triggers only one short reply", () => {
    const { wire, capture } = connect();
    const burst = capture(body);
    const restarted = wire.start(1, { node: 1 });
    for (const sent of burst) restarted.receive(sent);
    expect(wire.sent.map(({ bytes }) => bytes.length)).toEqual([10]);
  });
});

test("a closed channel cannot be reopened by replaying its handshake", () => {
  const { wire, server, client, capture } = connect();
  const handshake = [...wire.recorded].filter(({ to }) => to.host === addressOf(1).host);
  // The end of the message never arrives.
  for (const sent of capture(bodyOf(20_000)).slice(0, 8)) server.receive(sent);
  wire.wait(streamBudgets.silenceMsMax);
  server.channel.send(wire.now, []);
  expect(server.dropped).toEqual(["stream-failed"]);
  for (const sent of [...handshake, ...capture(body)]) server.receive(sent);
  client.send(addressOf(1), 0, "request-batch");
  server.receive(wire.sent.at(-1));
  expect(server.received).toEqual([]);
});

test("a cookie expires after two intervals at the latest, no matter when the cookie key is rotated", () => {
  const wire = new Wire();
  const server = wire.start(1, { node: 1 });
  wire.start(9).send(addressOf(1), 0, "status-request");
  const held = [];
  wire.deliver((sent) => sent.bytes[3] === codes.initiate && held.push(sent) > 0);
  wire.wait(2 * channelLimits.cookieMs - 1);
  wire.start(8).send(addressOf(1), 0, "status-request");
  wire.deliver();
  wire.wait(1);
  server.receive(held[0]);
  expect(server.dropped).toEqual(["wrong-cookie"]);
});

describe("datagrams that the kernel has coalesced", () => {
  const join = (datagrams) => ({
    from: datagrams[0].from,
    bytes: concat(datagrams.map(({ bytes }) => bytes)),
  });

  test("are split correctly when a short datagram follows a burst", () => {
    const { wire, server, client, capture } = connect();
    const full = bodyOf(3 * 1181 - 32);
    const burst = capture(full);
    client.send(addressOf(1), 0, "request-batch", 7);
    server.receive(join([...burst, ...wire.sent]));
    expect(server.received.map((message) => message.body)).toEqual([full, Uint8Array.of(7)]);
  });

  test("are split correctly during a handshake", () => {
    const wire = new Wire();
    const server = wire.start(1, { node: 1 });
    const client = wire.start(9);
    client.send(addressOf(1), 0, "request-batch", 1);
    wire.wait(channelLimits.helloMs);
    client.send(addressOf(1), 0, "request-batch", 2);
    server.receive(join(wire.sent.splice(0)));
    client.receive(wire.sent.pop());
    server.receive(wire.sent.pop());
    client.receive(wire.sent.pop());
    // Each of the two request datagrams is preceded by a `confirm` datagram.
    expect(wire.sent).toHaveLength(4);
    while (wire.sent[0]?.bytes[3] === codes.confirm) server.receive(join(wire.sent.splice(0, 2)));
    wire.deliver();
    for (const content of [3, 4, 5]) client.send(addressOf(1), 0, "request-batch", content);
    server.receive(join(wire.sent.splice(0)));
    expect(server.contents).toEqual([1, 2, 3, 4, 5]);
  });

  test("trigger only one reply, which prevents amplification attacks", () => {
    const wire = new Wire();
    const server = wire.start(1, { node: 1 });
    wire.start(9).send(addressOf(1), 0, "request-batch");
    const [hello] = wire.sent.splice(0);
    server.receive(join(Array(20).fill(hello)));
    expect(wire.sent).toHaveLength(1);
  });
});

describe("an authenticated client's channel is closed and its memory is freed", () => {
  const packetOf = (offset: number, content: Uint8Array) => {
    const packet = concat([new Uint8Array(11), content]);
    writePacketHeader(packet, { number: 1, offset, needsAckNow: false, isPadding: false });
    return packet;
  };
  const hugeMessage = new Uint8Array(5);
  writeU32(hugeMessage, 1, streamLimits.messageBytesMax + 1);
  const ackOf = (offset: number, last: number) =>
    encodeAck({ offset, delayMs: 0, ranges: [{ first: 1, last }] });

  test.each([
    ["a packet without a header", "onPacket", new Uint8Array(10)],
    ["a packet beyond the window", "onPacket", packetOf(streamLimits.windowBytes, body)],
    ["a message that is too long", "onPacket", packetOf(0, hugeMessage)],
    ["an acknowledgement without a range", "onAck", new Uint8Array(10)],
    ["an acknowledgement of a packet that was not sent", "onAck", ackOf(0, 2)],
    ["an acknowledgement of bytes that were not sent", "onAck", ackOf(7, 1)],
  ])("if it sends %s", (_, method, bytes) => {
    const failed = [];
    const streams = new Streams({
      ...{ sizes: { base: 1200, max: 1200 }, sendPacket() {}, sendAck() {} },
      onFailed: (channel) => failed.push(channel),
    });
    const stream = streams.create("channel", "client");
    streams.enqueue(stream, { kind: "response-batch", body: bodyOf(1), at: millis(0) });
    streams.flush(millis(0));
    streams[method](millis(1), stream, bytes, () => {});
    expect(failed).toEqual(["channel"]);
    expect(stream.receiver.heldBytes).toBe(0);
  });
});

test("clients that keep starting larger messages cannot use more than twice the shared memory limit", () => {
  const failed = [];
  const streams = new Streams({
    ...{ sizes: { base: 1200, max: 1200 }, clientBytesMax: 1000, sendPacket() {}, sendAck() {} },
    onFailed: (channel) => failed.push(channel),
  });
  const send = (stream, number: number, offset: number, content: number[]) => {
    const packet = Uint8Array.of(...Array(11).fill(0), ...content);
    writePacketHeader(packet, { number, offset, needsAckNow: false, isPadding: false });
    streams.onPacket(millis(0), stream, packet, () => {});
  };
  const all = [1, 2, 3].map((channel) => streams.create(channel, "client"));
  // The first packet holds the header of a one-byte message. The second holds that byte, followed
  // by the header of a 768-byte message.
  for (const stream of all) send(stream, 1, 0, [0x81, 1, 0, 0, 0]);
  for (const stream of all) send(stream, 2, 5, [7, 0x81, 0, 3, 0, 0]);
  expect(failed).toEqual([3]);
});

test.each([
  ["its own stream", 64 << 20, 8],
  ["all clients", 3 << 20, 3],
])(
  "a message may exceed the limit of %s by as much again if it uses the reserve",
  (_, clientBytesMax, mebibytes) => {
    const streams = new Streams({ sizes: { base: 1200, max: 1200 }, clientBytesMax });
    const stream = streams.create("channel", "client");
    const message = { kind: "response-batch", body: new Uint8Array((1 << 20) - 5), at: millis(0) };
    const countAccepted = (usesReserve) =>
      Array.from({ length: 30 }, () => streams.enqueue(stream, { ...message, usesReserve })).filter(
        Boolean,
      ).length;
    expect([false, true, false].map(countAccepted)).toEqual([mebibytes, mebibytes, 0]);
  },
);

test("a process that shuts down acknowledges the data that it has received", () => {
  const { wire, server, client } = connect();
  server.stream(addressOf(9), 0, "response-batch", body);
  wire.deliver();
  client.channel.prepareClose(wire.now);
  wire.deliver();
  expect(server.channel.streamTo(addressOf(9), 0).pendingBytes).toBe(0);
});

test("after a server has moved, a late datagram from its old address does not redirect its stream", () => {
  const wire = new Wire();
  const one = wire.start(1, { node: 1 });
  const two = wire.start(2, { node: 2 });
  one.send(addressOf(2), 2, "heartbeat");
  wire.deliver();
  two.send(addressOf(1), 1, "heartbeat-response");
  const [late] = wire.sent.splice(0);
  wire.move(two, 3);
  two.send(addressOf(1), 1, "heartbeat-response");
  wire.deliver();
  one.receive(late);
  one.stream(addressOf(3), 2, "append-request", body);
  wire.deliver();
  expect(two.received.at(-1).body).toEqual(body);
});

test("after a server has moved, a datagram sent to its old address does not redirect its stream's acknowledgments", () => {
  const wire = new Wire();
  const one = wire.start(1, { node: 1 });
  const two = wire.start(2, { node: 2 });
  one.send(addressOf(2), 2, "heartbeat");
  wire.deliver();
  wire.move(one, 3);
  one.send(addressOf(2), 2, "heartbeat");
  wire.deliver();
  two.send(addressOf(1), 1, "heartbeat-response");
  wire.deliver();
  one.stream(addressOf(2), 2, "append-request", body);
  wire.deliver();
  two.channel.prepareClose(wire.now);
  wire.deliver();
  expect(one.channel.streamTo(addressOf(2), 2).pendingBytes).toBe(0);
});
