/**
 * Tests the sending side of a snapshot transfer: which chunks are sent or resent, what happens when
 * the follower restarts, and what counts as progress.
 */
import { expect, test } from "bun:test";
import { logIndex, millis, noDeadline, nodeId, term } from "../../../src/base/ids.ts";
import type { SnapshotResponse } from "../../../src/raft/message.ts";
import { SnapshotSender } from "../../../src/replica/snapshots/sender.ts";
import {
  ChunkReader,
  snapshotFile,
  snapshotLimits,
} from "../../../src/replica/snapshots/snapshot-file.ts";
import type { DiskEffect } from "../../../src/storage/disk.ts";

const id = { last: { index: logIndex(9), term: term(2) }, bytes: 1000, checksum: 5 };
const configuration = { voters: [nodeId(1), nodeId(2)], outgoing: [], learners: [] };

function createSender(chunkBytes = 100) {
  const end = { last: id.last, time: millis(0), configuration };
  let operationId = 0;
  const reader = new ChunkReader(() => ++operationId);
  const sender = new SnapshotSender({
    ...{ to: nodeId(2), source: snapshotFile(nodeId(1), id, end), chunkBytes },
    ...{ heartbeatMs: 60, reader, now: millis(0) },
  });
  /** Completes the read of the next chunk, and returns the message that is due, or null. */
  const send = (at: number, contactAt = at) => {
    sender.readAhead();
    for (const effect of reader.drainDiskEffects())
      if (effect.kind === "read") reader.onRead(effect.operationId, new Uint8Array(effect.length));
    return sender.nextMessages(millis(at), envelopeAt(contactAt), idleRoute)[0] ?? null;
  };
  return { sender, reader, send };
}

const responseAfter = (receivedBytes: number): SnapshotResponse => ({
  ...{ kind: "snapshot-response", from: nodeId(2), to: nodeId(1), term: term(2) },
  ...{ snapshot: id, receivedBytes },
});

const envelopeAt = (contactAt: number) => ({
  from: nodeId(1),
  term: term(2),
  contactAt: millis(contactAt),
});
const idleRoute = { pendingSince: noDeadline };

test("if the follower restarts while a chunk is being read, that chunk is not sent as the first chunk", () => {
  const { sender, reader } = createSender();
  const startRead = (): DiskEffect | undefined => {
    sender.readAhead();
    return reader.drainDiskEffects()[0];
  };
  /** Completes a read. Every byte of the simulated file contains the index of its chunk. */
  const finishRead = (read = startRead()): void => {
    if (read?.kind !== "read") throw new Error("a chunk is read");
    reader.onRead(read.operationId, new Uint8Array(read.length).fill(read.offset / 100));
  };
  const send = (at: number) =>
    sender.nextMessages(millis(at), envelopeAt(at), idleRoute)[0] ?? null;
  finishRead();
  expect(send(0)).toMatchObject({ offset: 0 });
  sender.onResponse(millis(10), responseAfter(100));
  const second = startRead();
  expect(sender.onResponse(millis(20), responseAfter(0))).toBe("unexpected-offset");
  const first = startRead();
  finishRead(second);
  expect(send(20)).toBeNull();
  finishRead(first);
  expect(send(30)).toMatchObject({ offset: 0, chunk: new Uint8Array(100) });
});

test("resending chunks after the follower restarts the transfer does not count as progress", () => {
  const { sender } = createSender();
  const respond = (at: number, received: number) =>
    sender.onResponse(millis(at), responseAfter(received));
  respond(10, 100);
  respond(20, 200);
  expect(sender.lastProgressAt).toBe(millis(20));
  expect(respond(30, 0)).toBe("unexpected-offset");
  respond(40, 100);
  respond(50, 200);
  expect(sender.lastProgressAt).toBe(millis(20));
  respond(60, 300);
  expect(sender.lastProgressAt).toBe(millis(60));
});

test("after a follower outage, the lost chunk is resent as soon as the follower responds, and the retry interval stays normal", () => {
  const { sender, send } = createSender();
  expect(send(0, 0)).toMatchObject({ offset: 0 });
  for (let now = 0; now < 20_000; now += 60) expect(send(now, 0)).toBeNull();
  expect(sender.nextDeadline(millis(0))).toBe(noDeadline);
  expect(send(20_000, 20_000)).toMatchObject({ offset: 0 });
  sender.onResponse(millis(20_010), responseAfter(100));
  expect(send(20_010, 20_010)).toMatchObject({ offset: 100 });
  expect(Number(sender.nextDeadline(millis(20_020)))).toBe(20_010 + 2 * 60);
});

test("a chunk is resent with exponential backoff to a slow follower that still responds to heartbeats", () => {
  const { sender, reader } = createSender();
  sender.readAhead();
  for (const effect of reader.drainDiskEffects())
    if (effect.kind === "read") reader.onRead(effect.operationId, new Uint8Array(effect.length));
  const sentAt: number[] = [];
  for (let now = 0; now < 2000; now += 10)
    if ((sender.nextMessages(millis(now), envelopeAt(now), idleRoute)[0] ?? null) !== null)
      sentAt.push(now);
  expect(sentAt).toEqual([0, 120, 360, 840, 1800]);
});

test.each([
  [300, 300, 300, 300],
  [300, 900, 900, 100],
  [300, 1000, 700, 300],
  [2000, 1000, 0, 1000],
])(
  "with %d-byte chunks and %d of 1000 bytes received, the next chunk starts at %d and has %d bytes",
  (chunkBytes, received, offset, length) => {
    const { sender, send } = createSender(chunkBytes);
    sender.onResponse(millis(0), responseAfter(received));
    const message = send(0);
    expect([message?.offset, message?.chunk.length]).toEqual([offset, length]);
  },
);

test.each([
  ["a duplicate response", responseAfter(0)],
  ["a response for another snapshot", { ...responseAfter(100), snapshot: { ...id, checksum: 6 } }],
])("%s does not trigger another chunk", (_, response) => {
  const { sender, send } = createSender();
  send(0);
  expect(sender.onResponse(millis(10), response)).toBe("ignored");
  expect(send(10)).toBeNull();
});

test("the retry interval starts at three round trips and is capped", () => {
  const { sender, send } = createSender();
  send(0);
  expect(sender.onResponse(millis(1000), responseAfter(100))).toBe("accepted");
  expect(sender.nextDeadline(millis(1000))).toBe(noDeadline);
  // No chunk is in flight, so this response does not update the round-trip time.
  sender.onResponse(millis(2000), responseAfter(200));
  send(2000);
  expect(sender.nextDeadline(millis(2001))).toBe(millis(5000));
  send(5000);
  expect(sender.nextDeadline(millis(5001))).toBe(millis(5000 + snapshotLimits.resendMsMax));
});

test("each chunk is read from disk only once", () => {
  const { sender, reader, send } = createSender();
  sender.readAhead();
  sender.readAhead();
  expect(reader.drainDiskEffects()).toMatchObject([{ operationId: 1 }]);
  reader.onRead(1, new Uint8Array(100));
  sender.readAhead();
  expect(reader.drainDiskEffects()).toEqual([]);
  // The reader has already released the callback, so this second completion is ignored.
  reader.onRead(1, new Uint8Array(0));
  expect(send(0)?.chunk).toHaveLength(100);
});

/**
 * Creates a sender that reaches its follower over a stream. `send` returns the offsets of the
 * chunks that are sent.
 */
function createStreamingSender() {
  const { sender, reader } = createSender(10);
  const step = (at: number, pendingSince: number) => {
    const messages = sender.nextMessages(millis(at), envelopeAt(at), {
      pendingSince,
    });
    sender.readAhead();
    for (const effect of reader.drainDiskEffects())
      reader.onRead(effect.operationId, new Uint8Array(effect.length));
    return messages.map(({ offset }) => offset);
  };
  const send = (at: number, pendingSince = noDeadline) => [
    ...step(at, pendingSince),
    ...step(at, pendingSince),
  ];
  return { sender, send };
}

const offsetsFrom = (first: number, count: number) =>
  Array.from({ length: count }, (_, at) => first + 10 * at);

test("over a stream, the sender probes the follower's offset with one chunk and then keeps a window of chunks in flight", () => {
  const { sender, send } = createStreamingSender();
  expect(send(0)).toEqual([0]);
  expect(sender.onResponse(millis(5), responseAfter(300))).toBe("unexpected-offset");
  expect(send(5)).toEqual([300]);
  sender.onResponse(millis(10), responseAfter(310));
  expect(send(10)).toEqual(offsetsFrom(310, snapshotLimits.streamedChunksMax));
  expect(sender.onResponse(millis(15), responseAfter(330))).toBe("accepted");
  expect(send(15)).toEqual(offsetsFrom(310 + 10 * snapshotLimits.streamedChunksMax, 2));
});

test("chunks are not resent while the stream is delivering them, and after a loss the sender resumes with a single chunk", () => {
  const { sender, send } = createStreamingSender();
  send(0);
  sender.onResponse(millis(10), responseAfter(10));
  send(10);
  for (let now = 10; now <= 5000; now += 10) expect(send(now, 10)).toEqual([]);
  expect(send(5110)).toEqual([]);
  expect(send(5120)).toEqual([10]);
  sender.onResponse(millis(5130), responseAfter(20));
  expect(send(5130)).toEqual(offsetsFrom(20, snapshotLimits.streamedChunksMax));
});
