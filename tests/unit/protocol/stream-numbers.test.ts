/** Tests a stream that outlives the range of the numbers in its packets. */
import { expect, test } from "bun:test";
import { decodeAck, encodeAck } from "../../../src/protocol/stream/packets.ts";
import { StreamSender } from "../../../src/protocol/stream/sender.ts";
import { Streams } from "../../../src/protocol/stream/streams.ts";

const sizes = { base: 1200, max: 1200 };

/** A stream whose packets and acknowledgements loop back to itself. */
function loopback(firstNumber: number) {
  const state = { packets: [], acks: [], hasFailed: false };
  const streams = new Streams({
    sizes,
    sendPacket: (_, packet) => state.packets.push(packet.slice()),
    sendAck: (_, ack) => state.acks.push(ack),
    onFailed: () => (state.hasFailed = true),
  });
  const stream = streams.create(null, "peer");
  stream.sender = new StreamSender(sizes, 1 << 20, firstNumber);
  return { state, streams, stream };
}

test.each([2 ** 31, 2 ** 32])(
  "messages arrive despite losses as the packet number passes %d",
  (at) => {
    const { state, streams, stream } = loopback(at - 10);
    const received = [];
    let count = 0;
    for (let step = 0; step < 40; step++) {
      const now = 20 * step;
      if (step < 30)
        streams.enqueue(stream, { kind: "heartbeat", body: Uint8Array.of(step), at: now });
      streams.flush(now);
      for (const packet of state.packets.splice(0))
        if (++count % 4 !== 0)
          streams.onPacket(now, stream, packet, (_, body) => received.push(body[0]));
      streams.flush(now + 10);
      for (const ack of state.acks.splice(0)) streams.onAck(now + 10, stream, ack);
    }
    expect(received).toEqual(Array.from({ length: 30 }, (_, step) => step));
    expect([state.hasFailed, stream.pendingBytes]).toEqual([false, 0]);
    expect(stream.receiver.highestNumber).toBe(stream.sender.highestNumber);
    expect(count).toBeLessThan(50);
  },
);

test("an acknowledgement leaves out the numbers that could be mistaken for recent ones", () => {
  const highest = 3 * 2 ** 32 + 5;
  const decoded = (...ranges) =>
    decodeAck(encodeAck({ offset: 0, delayMs: 0, ranges }), highest + 100).ranges;
  const recent = { first: highest - 10, last: highest };
  expect(decoded(recent, { first: 1, last: 50 })).toEqual([recent]);
  expect(decoded({ first: 50, last: highest })).toEqual([
    { first: highest - 2 ** 31, last: highest },
  ]);
});

test("a stream fails before its offset overflows", () => {
  const { state, streams, stream } = loopback(1);
  streams.enqueue(stream, { kind: "heartbeat", body: new Uint8Array(1), at: 0 });
  stream.sender.enqueue(0, 7, { length: 2 ** 48 });
  streams.flush(0);
  expect(state).toMatchObject({ hasFailed: true, packets: [] });
});
