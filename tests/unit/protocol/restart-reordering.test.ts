/**
 * Tests chunked transfers across a restart, when the old process's chunks and acks are interleaved
 * with the new process's.
 */
import { expect, test } from "bun:test";
import { millis } from "../../../src/base/ids.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { ReliableTransfer } from "../../../src/protocol/reliable-transfer.ts";
import { fc } from "../../support/harness/properties.ts";

const now = millis(0);
const startProcess = (seed: number) =>
  new ReliableTransfer<number>({ group: "peer", chunkBodyBytes: 1100, random: seededRandom(seed) });
const drain = (endpoint: ReliableTransfer<number>) =>
  endpoint.drainDatagrams(now).map(({ kind, body }) => ({ kind, body: body.slice() }));

/**
 * Starts a sender and queues its first message. Every sender's message has the same kind and
 * length.
 */
function startSender(seed: number) {
  const sender = startProcess(seed);
  const body = new Uint8Array(3000).fill(seed);
  sender.enqueue(2, { kind: "append-request", body });
  return { sender, body, chunks: drain(sender) };
}

test("messages from the old and new process each arrive once and intact, however their chunks are interleaved", () => {
  const [old, restarted] = [startSender(1), startSender(2)];
  const twice = [old, restarted, old, restarted].flatMap(({ chunks }) => chunks);
  fc.assert(
    fc.property(fc.shuffledSubarray(twice, { minLength: twice.length }), (chunks) => {
      const receiver = startProcess(3);
      const bodies = chunks.flatMap((chunk) => {
        const received = receiver.receive(1, chunk, now);
        return received.kind === "message" ? [received.message.body] : [];
      });
      expect(bodies.sort((a, b) => a[0]! - b[0]!)).toEqual([old.body, restarted.body]);
    }),
  );
});

test("late acks for the old process do not complete the new process's transfer", () => {
  const [old, restarted] = [startSender(1), startSender(2)];
  const receiver = startProcess(3);
  for (const chunk of old.chunks) receiver.receive(1, chunk, now);
  for (const ack of drain(receiver))
    for (const { sender } of [old, restarted]) sender.receive(2, ack, now);
  expect([old.sender.pendingTo(2), restarted.sender.pendingTo(2)]).toEqual([0, 1]);
});
