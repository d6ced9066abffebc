/**
 * Tests that a message that is larger than a datagram is delivered once and intact, or not at all.
 */
import { expect, test } from "bun:test";
import { concat, toHex } from "../../../src/base/bytes.ts";
import { millis, noDeadline } from "../../../src/base/ids.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { bodyBytesMax } from "../../../src/protocol/datagram.ts";
import {
  type Chunk,
  chunkAckSchema,
  chunkSchema,
  ReliableTransfer,
  receiverLimits,
  receiverTiming,
  senderLimits,
  senderTiming,
  transferLimits,
} from "../../../src/protocol/reliable-transfer.ts";
import { fc } from "../../support/harness/properties.ts";
import { sweep } from "../../support/harness/sweep.ts";
import { Link, reliableLink } from "./link.ts";

const random = seededRandom(7);
const randomBytes = (length: number): Uint8Array =>
  Uint8Array.from({ length }, () => random.below(256));
const mebibyte = randomBytes(1 << 20);
const at = (time: number) => millis(time);
const append = "append-request" as const;

const endpoint = (chunkBodyBytes = 1158) =>
  new ReliableTransfer<number>({ group: "peer", chunkBodyBytes, random });

const chunkWith = (overrides: Partial<Chunk>): Uint8Array =>
  chunkSchema.encode({
    ...{ transferId: 5, kind: append, totalBytes: 300, checksum: 0, chunkSize: 100, index: 0 },
    ...{ bytes: new Uint8Array(100), ...overrides },
  });

test("a 1 MiB message is delivered despite 30% loss, duplication and reordering", () => {
  const link = new Link({ seed: 5, loss: 30, duplicate: 10, delayMsMax: 20 }, bodyBytesMax(1200));
  link.endpoints.left.enqueue("right", { kind: append, body: mebibyte });
  link.run(120_000);
  expect(link.delivered.right).toEqual([{ kind: append, body: mebibyte }]);
  expect(link.endpoints.left.pendingTo("right")).toBe(0);
});

test("with up to 33% loss, every message is delivered exactly once and intact [slow]", () => {
  const conditions = fc.record({
    seed: fc.nat(),
    // At 33% loss, about one run in 200,000 loses all 20 retries of the last chunk, so that the
    // transfer times out.
    loss: fc.integer({ min: 0, max: 33 }),
    duplicate: fc.integer({ min: 0, max: 50 }),
    delayMsMax: fc.integer({ min: 1, max: 200 }),
  });
  const sizes = fc.array(fc.integer({ min: 1, max: 20_000 }), { minLength: 1, maxLength: 5 });
  fc.assert(
    fc.property(conditions, sizes, sizes, (condition, leftward, rightward) => {
      const link = new Link(condition, 400);
      const bodies = { left: leftward.map(randomBytes), right: rightward.map(randomBytes) };
      for (const body of bodies.right) link.endpoints.left.enqueue("right", { kind: append, body });
      for (const body of bodies.left) link.endpoints.right.enqueue("left", { kind: append, body });
      link.run(600_000);
      for (const side of ["left", "right"] as const) {
        expect(link.delivered[side].map(({ body }) => body)).toEqual(bodies[side]);
      }
    }),
    { numRuns: sweep({ sample: 20, whole: 60 }) },
  );
});

test("with up to 99% loss, a message is either delivered once and intact or times out", () => {
  fc.assert(
    fc.property(fc.nat(), fc.integer({ min: 50, max: 99 }), (seed, loss) => {
      const link = new Link({ seed, loss, duplicate: 30, delayMsMax: 300 }, 400);
      const body = randomBytes(5000);
      link.endpoints.left.enqueue("right", { kind: append, body });
      link.run(600_000);
      const arrived = link.delivered.right;
      expect(arrived.length).toBeLessThanOrEqual(1);
      for (const message of arrived) expect(message.body).toEqual(body);
      expect(link.endpoints.left.pendingTo("right")).toBe(0);
    }),
    { numRuns: sweep({ sample: 10, whole: 40 }) },
  );
});

test("no chunk is sent twice on a lossless link", () => {
  const link = new Link(reliableLink);
  const sent: string[] = [];
  link.onSend = ({ kind, body }) => kind === "peer-chunk" && sent.push(toHex(body));
  link.endpoints.left.enqueue("right", { kind: append, body: randomBytes(50_000) });
  link.run(60_000);
  expect(link.delivered.right.length).toBe(1);
  expect(sent.length).toBeGreaterThan(40);
  expect(new Set(sent).size).toBe(sent.length);
  expect(link.now).toBeLessThan(1000);
});

test("at most one window of chunks is in flight, and an ack lets the sender send more", () => {
  const sender = endpoint();
  sender.enqueue(1, { kind: append, body: mebibyte });
  const first = sender.drainDatagrams(at(0));
  expect(first.length).toBe(senderLimits.windowChunks);
  expect(sender.drainDatagrams(at(1))).toEqual([]);
  const { transferId } = chunkSchema.decode(first[0]!.body)!;
  const body = chunkAckSchema.encode({ transferId, cumulativeAck: 1, selectiveAcks: [7] });
  sender.receive(1, { kind: "peer-chunk-ack", body }, at(2));
  expect(sender.drainDatagrams(at(2)).length).toBe(2);
});

test("with large chunks, the window is limited by its size in bytes", () => {
  const sender = endpoint(bodyBytesMax(60_000));
  sender.enqueue(1, { kind: append, body: mebibyte });
  expect(sender.drainDatagrams(at(0)).length).toBe(3);
});

test("one turn sends a limited number of bytes across all destinations", () => {
  const sender = endpoint(bodyBytesMax(60_000));
  for (let to = 1; to <= 50; to++) sender.enqueue(to, { kind: append, body: mebibyte });
  const bytes = sender.drainDatagrams(at(0)).reduce((sum, { body }) => sum + body.length, 0);
  expect(bytes).toBeLessThan(senderLimits.burstBytes + 60_000);
});

test("an unacknowledged chunk is retransmitted with exponential backoff", () => {
  const sender = endpoint();
  sender.enqueue(1, { kind: append, body: randomBytes(100) });
  const sentAt: number[] = [];
  let now = at(0);
  for (let attempt = 0; attempt < 5; attempt++) {
    expect(sender.drainDatagrams(now).length).toBe(1);
    sentAt.push(now);
    now = sender.nextDeadline();
    expect(sender.drainDatagrams(at(now - 1))).toEqual([]);
  }
  const timeouts = sentAt.slice(1).map((time, index) => time - sentAt[index]!);
  expect(timeouts).toEqual([200, 400, 500, 500]);
});

test("transfers to a silent destination time out without affecting other destinations", () => {
  const sender = endpoint();
  for (const to of [1, 1, 2]) sender.enqueue(to, { kind: append, body: randomBytes(3000) });
  let acknowledged = 0;
  let now = at(0);
  for (let round = 0; round < 1000 && sender.pendingTo(1) > 0; round++) {
    now = at(Math.max(now, sender.nextDeadline()));
    for (const { to, body } of sender.drainDatagrams(now)) {
      if (to === 1) continue;
      acknowledged += 1;
      const { transferId, index } = chunkSchema.decode(body)!;
      const ack = chunkAckSchema.encode({
        transferId,
        cumulativeAck: index + 1,
        selectiveAcks: [],
      });
      sender.receive(to, { kind: "peer-chunk-ack", body: ack }, now);
    }
  }
  expect(acknowledged).toBe(3);
  expect(sender.pendingTo(2)).toBe(0);
  expect(now).toBeGreaterThanOrEqual(senderTiming.silenceMsMax);
  expect(now).toBeLessThan(senderTiming.silenceMsMax + senderTiming.timeoutMsMax + 1);
  expect(sender.nextDeadline()).toBe(noDeadline);
});

test("a transfer that progresses too slowly times out", () => {
  const sender = endpoint();
  sender.enqueue(1, { kind: append, body: mebibyte });
  let now = 0;
  for (; sender.pendingTo(1) > 0 && now < 10 * senderTiming.transferMsMax; now += 1000) {
    const [first] = sender.drainDatagrams(at(now));
    if (first === undefined) continue;
    const { transferId, index } = chunkSchema.decode(first.body)!;
    const body = chunkAckSchema.encode({ transferId, cumulativeAck: 0, selectiveAcks: [index] });
    sender.receive(1, { kind: "peer-chunk-ack", body }, at(now));
  }
  expect(sender.pendingTo(1)).toBe(0);
  expect(now).toBeGreaterThanOrEqual(senderTiming.transferMsMax);
  expect(now).toBeLessThan(senderTiming.transferMsMax + 5000);
});

test("all chunks are sent again if the receiver restarts", () => {
  const link = new Link(reliableLink);
  const body = randomBytes(200_000);
  link.endpoints.left.enqueue("right", { kind: append, body });
  link.run(5);
  expect(link.endpoints.left.pendingTo("right")).toBe(1);
  expect(link.sent).toBeGreaterThan(20);
  link.restart("right");
  link.run(60_000);
  expect(link.delivered.right.map((message) => message.body)).toEqual([body]);
  expect(link.endpoints.left.pendingTo("right")).toBe(0);
});

test("messages from a restarted sender are not mistaken for duplicates of earlier ones", () => {
  const link = new Link(reliableLink);
  const bodies = [1, 2, 3].map(() => randomBytes(5000));
  for (const body of bodies) {
    link.endpoints.left.enqueue("right", { kind: append, body });
    link.run(60_000);
    link.restart("left");
  }
  expect(link.delivered.right.map(({ body }) => body)).toEqual(bodies);
});

test("a duplicate ack for an earlier transfer does not complete the next one", () => {
  const sender = endpoint();
  for (let n = 0; n < 2; n++) sender.enqueue(1, { kind: append, body: randomBytes(3000) });
  const [first] = sender.drainDatagrams(at(0));
  const { transferId } = chunkSchema.decode(first!.body)!;
  const body = chunkAckSchema.encode({ transferId, cumulativeAck: 3, selectiveAcks: [] });
  for (let n = 0; n < 2; n++) sender.receive(1, { kind: "peer-chunk-ack", body }, at(n));
  expect(sender.pendingTo(1)).toBe(1);
});

test("completed transfers free their queue space even if the queue never becomes empty", () => {
  const sender = endpoint();
  const next = () => sender.enqueue(1, { kind: append, body: mebibyte });
  next();
  for (let count = 0; count < 20; count++) {
    expect(next()).toBe("queued");
    const [first] = sender.drainDatagrams(at(count));
    const { transferId } = chunkSchema.decode(first!.body)!;
    const body = chunkAckSchema.encode({ transferId, cumulativeAck: 0xffff, selectiveAcks: [] });
    sender.receive(1, { kind: "peer-chunk-ack", body }, at(count));
  }
  expect(sender.pendingTo(1)).toBe(1);
});

test("chunks are sent to the destinations in round-robin order", () => {
  const sender = endpoint();
  for (let to = 1; to <= 10; to++) sender.enqueue(to, { kind: append, body: mebibyte });
  const first = sender.drainDatagrams(at(0));
  expect(first.length).toBe(senderLimits.burstChunks);
  const chunksByDestination = Map.groupBy(first, ({ to }) => to);
  expect(chunksByDestination.size).toBe(10);
  for (const chunks of chunksByDestination.values()) expect(chunks.length).toBeLessThanOrEqual(7);
  // The remaining chunks are due immediately.
  expect(sender.nextDeadline()).toBeLessThanOrEqual(0);
  expect(sender.drainDatagrams(at(0)).length).toBe(senderLimits.burstChunks);
});

test("a burst that is not full includes every chunk that is due, no matter which destinations respond [slow]", () => {
  for (let seed = 1; seed <= 8; seed++) {
    const { below } = seededRandom(seed);
    const sender = endpoint();
    const unacknowledged: { readonly to: number; readonly chunk: Chunk }[] = [];
    let now = at(0);
    for (let step = 0; step < 300; step++) {
      if (below(4) === 0)
        sender.enqueue(1 + below(6), { kind: append, body: randomBytes(1 + below(30_000)) });
      const [{ to, chunk } = { to: 0, chunk: null }] = unacknowledged.splice(
        below(unacknowledged.length + 1),
        1,
      );
      // The lower a destination's number, the less often it responds.
      if (chunk !== null && below(7) < to) {
        const { transferId, index } = chunk;
        const ack = { transferId, cumulativeAck: index + 1, selectiveAcks: [] };
        sender.receive(to, { kind: "peer-chunk-ack", body: chunkAckSchema.encode(ack) }, now);
      }
      now = at(now + below(20));
      const sent = sender.drainDatagrams(now);
      for (const { to, body } of sent)
        unacknowledged.push({ to, chunk: chunkSchema.decode(body)! });
      if (sent.length < senderLimits.burstChunks)
        expect(sender.nextDeadline(), `seed ${seed}, step ${step}`).toBeGreaterThan(now);
    }
  }
});

test("destinations that do not fit in one burst are served by the next burst", () => {
  const sender = endpoint();
  const destinations = senderLimits.burstChunks + 36;
  for (let to = 1; to <= destinations; to++)
    sender.enqueue(to, { kind: append, body: randomBytes(5000) });
  const served = [...sender.drainDatagrams(at(0)), ...sender.drainDatagrams(at(0))].map(
    ({ to }) => to,
  );
  expect(new Set(served).size).toBe(destinations);
});

test("messages that are too large or exceed the queue limits are rejected, and canceling transfers frees space", () => {
  const sender = endpoint();
  const tooLarge = new Uint8Array(transferLimits.messageBytesMax + 1);
  const large = { kind: append, body: mebibyte };
  expect(sender.enqueue(1, { kind: append, body: tooLarge })).toBe("refused");
  for (let to = 1; to <= 8; to++) {
    for (let n = 0; n < 8; n++) expect(sender.enqueue(to, large)).toBe("queued");
    expect(sender.enqueue(to, large)).toBe("refused");
  }
  expect(sender.enqueue(9, large)).toBe("refused");
  sender.cancelAllTo(1);
  expect(sender.enqueue(1, large)).toBe("queued");
});

test("the number of destinations is limited, and canceling the transfers to one makes room for another", () => {
  const sender = endpoint();
  const body = new Uint8Array(2000);
  for (let to = 1; to <= senderLimits.destinationsMax; to++)
    expect(sender.enqueue(to, { kind: append, body })).toBe("queued");
  expect(sender.enqueue(5000, { kind: append, body })).toBe("refused");
  expect(sender.enqueue(1, { kind: append, body })).toBe("queued");
  sender.cancelAllTo(1);
  expect(sender.enqueue(5000, { kind: append, body })).toBe("queued");
});

test("chunks are dropped if they contain another chunk or a message from a different group", () => {
  const clients = new ReliableTransfer<number>({ group: "client", chunkBodyBytes: 1158, random });
  const message = { totalBytes: 1, chunkSize: 1, bytes: new Uint8Array(1), checksum: 0xd202ef8d };
  const receive = (kind: Chunk["kind"]) =>
    clients.receive(1, { kind: "client-chunk", body: chunkWith({ ...message, kind }) }, at(0));
  for (const kind of [
    "append-request",
    "vote-response",
    "client-chunk",
    "client-chunk-ack",
  ] as const) {
    expect(receive(kind)).toEqual({ kind: "dropped" });
  }
  expect(receive("request-batch").kind).toBe("message");
  expect(() => clients.enqueue(1, { kind: append, body: randomBytes(1) })).toThrow(
    "belongs to this group",
  );
});

test("malformed chunks are dropped", () => {
  const impossible: readonly Partial<Chunk>[] = [
    { chunkSize: 0 },
    { totalBytes: 0, bytes: new Uint8Array(0) },
    { totalBytes: transferLimits.messageBytesMax + 1 },
    { index: 3 },
    { bytes: new Uint8Array(99) },
    { index: 2, bytes: new Uint8Array(101) },
    { totalBytes: 65_536, chunkSize: 1, bytes: new Uint8Array(1) },
  ];
  const receiver = endpoint();
  for (const overrides of impossible) {
    const received = receiver.receive(1, { kind: "peer-chunk", body: chunkWith(overrides) }, at(0));
    expect(received).toEqual({ kind: "dropped" });
  }
  receiver.receive(1, { kind: "peer-chunk-ack", body: new Uint8Array([0x91]) }, at(0));
  expect(receiver.drainDatagrams(at(0))).toEqual([]);
});

test("chunks are dropped if they contradict the first chunk of their transfer", () => {
  const receiver = endpoint();
  const receive = (overrides: Partial<Chunk>) =>
    receiver.receive(1, { kind: "peer-chunk", body: chunkWith(overrides) }, at(0));
  expect(receive({}).kind).toBe("incomplete");
  const others: readonly Partial<Chunk>[] = [
    { kind: "vote-request" },
    { checksum: 1 },
    { totalBytes: 250 },
    { chunkSize: 150, bytes: new Uint8Array(150) },
  ];
  for (const overrides of others) {
    expect(receive(overrides)).toEqual({ kind: "dropped" });
  }
});

test("a message with a wrong checksum is not delivered", () => {
  const receiver = endpoint();
  const received = [0, 1, 2].map((index) =>
    receiver.receive(1, { kind: "peer-chunk", body: chunkWith({ index, checksum: 9 }) }, at(0)),
  );
  expect(received.at(-1)).toEqual({ kind: "dropped" });
  expect(receiver.drainDatagrams(at(0))).toEqual([]);
});

test("a duplicate of a completed transfer is acknowledged but not delivered again", () => {
  const receiver = endpoint();
  const only = chunkWith({ totalBytes: 1, bytes: new Uint8Array(1), checksum: 0xd202ef8d });
  const receive = (now: number) => receiver.receive(1, { kind: "peer-chunk", body: only }, at(now));
  expect(receive(0).kind).toBe("message");
  expect(receiver.drainDatagrams(at(0)).length).toBe(1);
  expect(receive(1000).kind).toBe("incomplete");
  const ack = chunkAckSchema.encode({ transferId: 5, cumulativeAck: 1, selectiveAcks: [] });
  expect(receiver.drainDatagrams(at(1000))).toEqual([{ to: 1, kind: "peer-chunk-ack", body: ack }]);
});

test("the receiver remembers a limited number of completed transfers", () => {
  const receiver = endpoint();
  const only = { totalBytes: 1, bytes: new Uint8Array(1), checksum: 0xd202ef8d };
  const receive = (transferId: number) =>
    receiver.receive(1, { kind: "peer-chunk", body: chunkWith({ ...only, transferId }) }, at(0))
      .kind;
  const { completedMax } = receiverLimits;
  for (let transfer = 0; transfer <= completedMax; transfer++)
    expect(receive(transfer)).toBe("message");
  expect(receive(completedMax)).toBe("incomplete");
  expect(receive(1)).toBe("incomplete");
  // The first transfer has been forgotten. That is safe, because after this many transfers no
  // duplicate of it can still be in the network.
  expect(receive(0)).toBe("message");
});

test("an incomplete transfer expires and leaves no deadline behind", () => {
  const receiver = endpoint();
  receiver.receive(1, { kind: "peer-chunk", body: chunkWith({}) }, at(0));
  let now = 0;
  for (let rounds = 0; receiver.nextDeadline() !== noDeadline; rounds++) {
    expect(rounds).toBeLessThan(10);
    now = Math.max(now, receiver.nextDeadline());
    receiver.drainDatagrams(at(now));
  }
  expect(now).toBeGreaterThanOrEqual(receiverTiming.idleMsMax);
  expect(now).toBeLessThanOrEqual(receiverTiming.idleMsMax + receiverTiming.cleanupIntervalMs);
});

test("a slow transfer is not discarded as long as new chunks keep arriving", () => {
  const receiver = endpoint();
  const sender = endpoint(161);
  const body = randomBytes(1000);
  sender.enqueue(1, { kind: append, body });
  const chunks = sender.drainDatagrams(at(0));
  const intervalMs = receiverTiming.idleMsMax / 3;
  const received = chunks.map((chunk, index) => {
    receiver.drainDatagrams(at(index * intervalMs));
    return receiver.receive(1, chunk, at(index * intervalMs)).kind;
  });
  expect(received.length * intervalMs).toBeGreaterThan(2 * receiverTiming.idleMsMax);
  expect(received.at(-1)).toBe("message");
});

/** Returns the first chunk of a 1 MiB message. */
const firstChunk = (transfer: number): Uint8Array =>
  chunkWith({
    transferId: transfer,
    totalBytes: 1 << 20,
    chunkSize: 1000,
    bytes: new Uint8Array(1000),
  });

test("a sender that starts too many transfers does not displace the transfers of other senders [slow]", () => {
  const receiver = endpoint();
  const honest = concat([randomBytes(150), randomBytes(150)]);
  const sender = endpoint(161);
  sender.enqueue(1, { kind: append, body: honest });
  const [first, ...rest] = sender.drainDatagrams(at(0)).map(({ body }) => body);
  receiver.receive(1, { kind: "peer-chunk", body: first! }, at(0));
  for (let transfer = 0; transfer < 1000; transfer++) {
    receiver.receive(2, { kind: "peer-chunk", body: firstChunk(transfer) }, at(0));
  }
  const received = rest.map((body) => receiver.receive(1, { kind: "peer-chunk", body }, at(1)));
  expect(received.at(-1)).toEqual({ kind: "message", message: { kind: append, body: honest } });
});

test("the total size of incomplete transfers is limited, and stale transfers are evicted for new ones", () => {
  const receiver = endpoint();
  const transfers = receiverLimits.bytesMax / (1 << 20);
  const begin = (from: number, now: number) =>
    receiver.receive(from, { kind: "peer-chunk", body: firstChunk(1) }, at(now)).kind;
  for (let from = 1; from <= transfers; from++) expect(begin(from, 0)).toBe("incomplete");
  expect(begin(transfers + 1, 10)).toBe("dropped");
  expect(begin(transfers + 1, receiverTiming.evictableAfterMs)).toBe("incomplete");
  // The number of senders is limited too, yet each of these 10,000 senders must be able to complete
  // a transfer.
  const tiny = chunkWith({ totalBytes: 1, bytes: new Uint8Array(1), checksum: 0xd202ef8d });
  for (let from = 1000; from < 11_000; from++) {
    expect(receiver.receive(from, { kind: "peer-chunk", body: tiny }, at(2000)).kind).toBe(
      "message",
    );
  }
});
