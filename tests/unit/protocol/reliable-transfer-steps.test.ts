/** Tests the limits, timeouts and cleanup of chunked transfers, one datagram at a time. */
import { beforeEach, describe, expect, test } from "bun:test";
import { crc32 } from "../../../src/base/checksum.ts";
import { millis, noDeadline } from "../../../src/base/ids.ts";
import { seededRandom } from "../../../src/base/random.ts";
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

const kind = "append-request";
let endpoint: ReliableTransfer<number>;
let now = 0;

beforeEach(() => {
  now = 0;
  endpoint = new ReliableTransfer({ group: "peer", chunkBodyBytes: 1070, random: seededRandom(1) });
});

const drain = () => endpoint.drainDatagrams(millis(now));

describe("a sender", () => {
  let transferId = 0;
  const enqueue = (bytes: number, to = 1) =>
    endpoint.enqueue(to, { kind, body: new Uint8Array(bytes) });

  /** Advances the clock to `time` and returns the indexes of the chunks that are sent. */
  function sendAt(time: number): number[] {
    now = time;
    const chunks = drain().map(({ body }) => chunkSchema.decode(body)!);
    transferId = chunks[0]?.transferId ?? transferId;
    return chunks.map(({ index }) => index);
  }

  function acknowledge(cumulativeAck: number): void {
    const body = chunkAckSchema.encode({ transferId, cumulativeAck, selectiveAcks: [] });
    endpoint.receive(1, { kind: "peer-chunk-ack", body }, millis(now));
  }

  test("accepts a message of the maximum size", () => {
    expect(enqueue(transferLimits.messageBytesMax)).toBe("queued");
  });

  test("limits the number of small transfers to one destination", () => {
    for (let count = 0; count < senderLimits.transfersPerDestinationMax; count++)
      expect(enqueue(1)).toBe("queued");
    expect([enqueue(1), enqueue(1, 2)]).toEqual(["refused", "queued"]);
  });

  test("does not restart a transfer just because some chunks are still unacknowledged", () => {
    enqueue(3000);
    expect(sendAt(0)).toEqual([0, 1, 2]);
    acknowledge(1);
    expect(sendAt(1)).toEqual([]);
  });

  test("sets its deadline to the earliest retransmission across all chunks and destinations", () => {
    enqueue(30_000);
    sendAt(0);
    now = 100;
    acknowledge(1);
    enqueue(1, 2);
    sendAt(100);
    expect(endpoint.nextDeadline()).toBe(millis(senderTiming.firstTimeoutMs));
  });

  test.each([
    ["three round trips", 40, 120],
    ["the minimum timeout on a fast link", 1, senderTiming.timeoutMsMin],
    [
      "the initial timeout if only retransmitted chunks were acknowledged",
      210,
      senderTiming.firstTimeoutMs,
    ],
  ])("retransmits after %s", (_, ackAt, timeoutMs) => {
    enqueue(30_000);
    const { length } = sendAt(0);
    sendAt(ackAt);
    acknowledge(length);
    sendAt(ackAt);
    expect(endpoint.nextDeadline()).toBe(millis(ackAt + timeoutMs));
  });
});

describe("a receiver", () => {
  /**
   * Delivers a one-byte chunk and returns the kind of result. By default, it is the first of three
   * chunks.
   */
  function receive({ totalBytes = 3, ...fields }: Partial<Chunk>, from = 1): string {
    const checksum = crc32(new Uint8Array(totalBytes));
    const body = chunkSchema.encode({
      kind,
      ...{ transferId: 0, totalBytes, checksum, chunkSize: 1, index: 0 },
      bytes: new Uint8Array(1),
      ...fields,
    });
    return endpoint.receive(from, { kind: "peer-chunk", body }, millis(now)).kind;
  }
  const acks = () => drain().map(({ body }) => chunkAckSchema.decode(body));

  test("passes a datagram through unchanged if it is not a chunk", () => {
    const message = { kind, body: new Uint8Array(1) } as const;
    expect(endpoint.receive(1, message, millis(0))).toEqual({ kind: "message", message });
  });

  test("drops an empty chunk that lies past the end of the message", () => {
    expect(receive({ index: 3, bytes: new Uint8Array(0) })).toBe("dropped");
  });

  test("does not confuse transfers from different senders that have the same ID", () => {
    for (const from of [1, 2]) expect(receive({ totalBytes: 1 }, from)).toBe("message");
  });

  test("acknowledges a chunk immediately, even if it is a duplicate", () => {
    for (let copy = 0; copy < 2; copy++) {
      receive({ index: 2 });
      expect(endpoint.nextDeadline()).toBeLessThanOrEqual(now);
      expect(acks()).toEqual([{ transferId: 0, cumulativeAck: 0, selectiveAcks: [2] }]);
    }
  });

  test("sends a valid ack even if more chunks have arrived than an ack can list", () => {
    for (let index = 1; index < 100; index++) receive({ totalBytes: 100, index });
    expect(acks()[0]?.selectiveAcks).toHaveLength(transferLimits.selectiveAcksMax);
  });

  test("discards the message that has been idle the longest if a sender starts too many", () => {
    const { messagesPerSenderMax } = receiverLimits;
    for (; now < messagesPerSenderMax; now++) receive({ transferId: now });
    receive({ transferId: 0, index: 1 });
    receive({ transferId: messagesPerSenderMax });
    expect(acks().map((ack) => ack?.transferId)).toEqual([0, 2, 3, 4]);
  });

  /** Delivers the first chunk of a message whose total size is `mebibytes` MiB. */
  const start = (transferId: number, mebibytes: number, from = 1) =>
    receive(
      { transferId, totalBytes: mebibytes << 20, chunkSize: 1024, bytes: new Uint8Array(1024) },
      from,
    );

  test("discards just enough of a sender's incomplete messages to fit a large new one", () => {
    for (const transferId of [0, 1, 2]) start(transferId, 3);
    start(3, 5);
    expect(acks().map(({ transferId }) => transferId)).toEqual([2, 3]);
  });

  test("discards just enough stalled messages from other senders to fit a large new one", () => {
    const senders = receiverLimits.bytesMax / 2 ** 21;
    for (let from = 1; from <= senders; from++) start(from, 2, from);
    now = receiverTiming.evictableAfterMs;
    start(0, 5, 99);
    expect(acks()).toHaveLength(senders - 3 + 1);
  });

  test("discards an incomplete message if only duplicate chunks arrive", () => {
    receive({});
    now = receiverTiming.idleMsMax;
    receive({});
    drain();
    expect(endpoint.nextDeadline()).toBe(noDeadline);
  });

  test("does not postpone its cleanup when new messages arrive", () => {
    for (; now < 2; now++) receive({ transferId: now });
    drain();
    expect(endpoint.nextDeadline()).toBe(millis(receiverTiming.cleanupIntervalMs));
  });

  test("remembers a completed message for a limited time", () => {
    receive({ totalBytes: 1 });
    now = receiverTiming.rememberCompletedMs - receiverTiming.cleanupIntervalMs;
    drain();
    expect(receive({ totalBytes: 1 })).toBe("incomplete");
    now = receiverTiming.rememberCompletedMs;
    drain();
    expect(endpoint.nextDeadline()).toBe(noDeadline);
  });
});
