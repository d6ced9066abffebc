import { expect, test } from "bun:test";
import { CongestionControl } from "../../../src/protocol/stream/congestion.ts";

const initialWindowBytes = 64 << 10;

/** Returns the window after a round trip that delivers two packets, on a path with 10 ms of delay. */
function windowAfter({ lostPackets, packetBytes, queuedMs }) {
  const congestion = new CongestionControl(initialWindowBytes, { base: 1200 });
  const deliver = (at, bytes, mark) => {
    congestion.onRoundTrip(at, at - mark.sentAt, mark);
    congestion.onAcknowledged(at, bytes, mark);
  };
  deliver(10, 100, congestion.onSent(0, 100));
  const marks = Array.from({ length: lostPackets + 2 }, () => congestion.onSent(10, packetBytes));
  for (let count = 0; count < lostPackets; count++) congestion.onLost(packetBytes);
  deliver(20 + queuedMs, 2 * packetBytes, marks.at(-1));
  return congestion.windowBytes;
}

test.each([
  ["two losses on a slow path", { lostPackets: 2, packetBytes: 3000, queuedMs: 30 }],
  ["four losses on a faster path", { lostPackets: 4, packetBytes: 15_000, queuedMs: 30 }],
])("behind a long queue, %s shrink the window to what was delivered", (_, round) => {
  expect(windowAfter(round)).toBe(2 * round.packetBytes);
});

test.each([
  ["one loss on a slow path", { lostPackets: 1, packetBytes: 3000, queuedMs: 30 }],
  ["three losses without a queue", { lostPackets: 3, packetBytes: 1200, queuedMs: 0 }],
  ["three losses on a faster path", { lostPackets: 3, packetBytes: 15_000, queuedMs: 30 }],
])("%s may be random, so the window stays", (_, round) => {
  expect(windowAfter(round)).toBe(initialWindowBytes);
});
