/**
 * Fuzz targets for the transport: datagrams, which any host can send, and stream packets,
 * which an authenticated process can send inside a channel.
 */
import { assert } from "../../../../src/base/assert.ts";
import { bytesEqual, concat } from "../../../../src/base/bytes.ts";
import { millis } from "../../../../src/base/ids.ts";
import { writeU32 } from "../../../../src/base/little-endian.ts";
import type { Random } from "../../../../src/base/random.ts";
import { codeOfKind } from "../../../../src/protocol/datagram.ts";
import {
  encodeAck,
  packetHeaderBytes,
  writePacketHeader,
} from "../../../../src/protocol/stream/packets.ts";
import { Streams } from "../../../../src/protocol/stream/streams.ts";
import { randomBytes } from "../../../../src/simulator/distributions.ts";
import { keysOfRole, Wire } from "../../../unit/protocol/wire.ts";
import {
  anySize,
  cut,
  edgeNumber,
  mutateBytes,
  oneIn,
  pick,
  repeatBytes,
  times,
} from "../mutate.ts";
import type { Target } from "../target.ts";

/**
 * Corrupts datagrams in transit between two endpoints. They cannot be generated in advance, because
 * a channel's keys exist only during a run.
 */
export const datagrams: Target = {
  name: "datagrams",
  reaches: [
    "datagram",
    "stream",
    "too-short",
    "wrong-length",
    "wrong-tag",
    "wrong-key",
    "wrong-cookie",
    "unknown-channel",
    "repeated",
  ],
  generate(random) {
    const isPeer = oneIn(random, 2);
    const kind = isPeer ? "append-request" : "request-batch";
    const body = randomBytes(anySize(random, 6000), random);
    return {
      input: [body],
      extraBytes: 1 << 16,
      check(note) {
        const wire = new Wire();
        const server = wire.start(1, { node: 1 });
        const other = wire.start(2, {
          ...(isPeer ? { node: 2 } : { keys: keysOfRole("client") }),
        });
        const seen: Uint8Array[] = [];
        for (let round = 0; round < 4; round++) {
          other.send(server.address, Number(isPeer), kind, 7);
          other.stream(server.address, Number(isPeer), kind, body);
          for (let left = 50; left > 0 && wire.sent.length > 0; left--) {
            const sent = wire.sent.shift()!;
            seen.push(sent.bytes);
            const receiver = sent.to.host === server.address.host ? server : other;
            // Concatenate several datagrams, as the kernel does when it coalesces them.
            const joined = concat([
              repeatBytes(sent.bytes, anySize(random, 40)),
              pick(random, seen),
            ]);
            const damaged = mutateBytes(
              random,
              oneIn(random, 4) ? joined : sent.bytes,
              pick(random, seen),
            );
            if (oneIn(random, 2)) receiver.receive({ ...sent, bytes: damaged.subarray(0, 0xffff) });
            if (!oneIn(random, 10)) receiver.receive(sent);
          }
          wire.wait(anySize(random, 2000));
        }
        for (const reason of [...server.dropped, ...other.dropped]) note(reason);
        assert(other.received.length === 0, "no message is invented");
        for (const message of server.received) {
          note(message.isStreamed ? "stream" : "datagram");
          const expected = message.isStreamed ? body : Uint8Array.of(7);
          assert(
            message.kind === kind && bytesEqual(message.body, expected),
            "no message is changed",
          );
        }
      },
    };
  },
};

function packetOf(number: number, offset: number, bytes: Uint8Array): Uint8Array {
  const header = new Uint8Array(packetHeaderBytes);
  writePacketHeader(header, { number, offset, needsAckNow: false, isPadding: false });
  return concat([header, bytes]);
}

function generatePackets(random: Random): Uint8Array[] {
  // Occasionally send many one-byte packets in reverse order, so that they all arrive after a gap.
  if (oneIn(random, 200)) {
    const count = anySize(random, 1 << 17);
    return times(count, (at) => packetOf(at + 1, count - at - 1, Uint8Array.of(0)));
  }
  const messages = times(random.below(6), () => {
    const message = new Uint8Array(5 + anySize(random, 3000)).fill(codeOfKind("request-batch"));
    writeU32(message, 1, oneIn(random, 20) ? edgeNumber(random) : message.length - 5);
    return message;
  });
  let offset = 0;
  const packets = cut(random, concat(messages)).map((bytes, at) => {
    offset += bytes.length;
    return packetOf(oneIn(random, 4) ? random.below(100) : at + 1, offset - bytes.length, bytes);
  });
  for (let left = random.below(8); left > 0; left--) {
    const [moved] = oneIn(random, 2)
      ? packets.splice(random.below(packets.length), 1)
      : [pick(random, packets)];
    packets.splice(
      random.below(packets.length + 1),
      0,
      oneIn(random, 4) ? mutateBytes(random, moved!).subarray(0, 0xffff) : moved!,
    );
  }
  return packets;
}

export const streams: Target = {
  name: "streams",
  reaches: ["message", "failed", "acknowledged"],
  generate(random) {
    const packets = generatePackets(random);
    return {
      input: packets,
      // Allow for the header and authentication tag of the datagram that would carry each packet.
      extraBytes: 35 * packets.length,
      check(note) {
        let [now, sentPackets, sentBytes, hasFailed] = [millis(1000), 0, 0, false];
        const all = new Streams<null>({
          sizes: { base: 1200, max: 9000 },
          sendPacket: (_, packet) => {
            sentPackets += 1;
            sentBytes += packet.length - packetHeaderBytes;
          },
          sendAck: () => {},
          onFailed: () => {
            note("failed");
            hasFailed = true;
            all.remove(stream);
          },
        });
        const stream = all.create(null, pick(random, ["peer", "client"] as const));
        all.enqueue(stream, {
          kind: "response-batch",
          body: new Uint8Array(anySize(random, 1 << 18)),
          at: now,
        });
        for (const [at, packet] of packets.entries()) {
          all.flush(now);
          if (!hasFailed) all.onPacket(now, stream, packet.slice(), () => note("message"));
          if (hasFailed) return;
          if (at > 50) continue;
          const range = () => ({
            first: random.below(sentPackets + 1),
            last: random.below(sentPackets + 1),
          });
          const offset = random.below(
            Math.min(sentBytes, stream.pendingBytes - stream.unsentBytes) + 1,
          );
          const ack = encodeAck({
            offset,
            delayMs: edgeNumber(random),
            ranges: times(1 + random.below(3), range),
          });
          all.onAck(now, stream, oneIn(random, 20) ? mutateBytes(random, ack) : ack);
          if (hasFailed) return;
          note("acknowledged");
          now = millis(now + anySize(random, 300) - 1);
          assert(
            stream.pendingBytes >= stream.unsentBytes && stream.unsentBytes >= 0,
            "the offsets of the sender are in order",
          );
          assert(!Number.isNaN(all.nextDeadline), "the deadline is a time");
        }
      },
    };
  },
};
