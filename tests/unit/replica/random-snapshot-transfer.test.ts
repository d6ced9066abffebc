/**
 * Randomized test of a snapshot transfer. The network drops, duplicates and delays messages, and
 * the follower occasionally restarts.
 */

import { expect, test } from "bun:test";
import { concat } from "../../../src/base/bytes.ts";
import { addMs, logIndex, millis, noDeadline, nodeId, term } from "../../../src/base/ids.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { putOperation } from "../../../src/operations/command.ts";
import type { SnapshotRequest, SnapshotResponse } from "../../../src/raft/message.ts";
import { SnapshotReceiver } from "../../../src/replica/snapshots/receiver.ts";
import { SnapshotSender } from "../../../src/replica/snapshots/sender.ts";
import { ChunkReader, snapshotFile } from "../../../src/replica/snapshots/snapshot-file.ts";
import { encodeSnapshot } from "../../../src/storage/snapshot.ts";
import { restoreStore, storeSections } from "../../../src/store/snapshot-sections.ts";
import { applyCommand, createStore } from "../../../src/store/store.ts";

const [leader, follower] = [nodeId(1), nodeId(2)];
const cluster = 0xc1;
const envelope = { from: leader, term: term(3) };

function snapshotWith(keys: number) {
  const store = createStore();
  applyCommand(store, { index: logIndex(1), time: millis(0) }, { kind: "register", nonce: 1 });
  for (let at = 1; at <= keys; at++) {
    const operation = putOperation(`key-${at}`, new Uint8Array(at % 90).fill(at));
    const request = { kind: "request", session: 1, sequence: at, acknowledged: at } as const;
    applyCommand(store, { index: logIndex(at + 1), time: millis(0) }, { ...request, operation });
  }
  const last = { index: logIndex(keys + 1), term: term(1) };
  const configuration = { voters: [leader, follower], outgoing: [], learners: [] };
  const metadata = { last, time: millis(0), configuration };
  return { ...encodeSnapshot({ ...metadata, cluster }, storeSections(store)), metadata };
}

test("a snapshot arrives intact despite message loss, duplication, delays and follower restarts [slow]", () => {
  for (let seed = 1; seed <= 80; seed++) {
    const random = seededRandom(seed);
    const { id, bytes, metadata } = snapshotWith(20 + random.below(200));
    const file = bytes;
    let operationId = 0;
    const reader = new ChunkReader(() => ++operationId);
    const source = snapshotFile(leader, id, metadata);
    let now = millis(1000);
    const chunkBytes = 50 + random.below(1000);
    const sender = new SnapshotSender({
      ...{ to: follower, source, chunkBytes, heartbeatMs: 50, reader, now },
    });
    let received: Uint8Array[] = [];
    const startReceiver = (): SnapshotReceiver => {
      received = [];
      return new SnapshotReceiver({
        restore: restoreStore,
        id,
        cluster,
        append: (chunk) => received.push(chunk),
      });
    };
    let receiver = startReceiver();
    const requests: SnapshotRequest[] = [];
    const responses: SnapshotResponse[] = [];
    let reads: { readonly at: number; readonly complete: () => void }[] = [];
    /**
     * Dequeues and returns the messages that arrive in this step. If `isFaulty` is set, some are
     * dropped or duplicated.
     */
    const arrive = <Message>(queue: Message[], isFaulty: boolean): readonly Message[] =>
      queue
        .splice(0, isFaulty ? random.below(queue.length + 1) : queue.length)
        .flatMap((message) => {
          const fate = isFaulty ? random.below(10) : 9;
          return fate < 2 ? [] : fate < 4 ? [message, message] : [message];
        });
    for (let step = 0; receiver.content === null; step++) {
      expect(step, `seed ${seed}`).toBeLessThan(4000);
      const isFaulty = step < 300;
      now = addMs(now, random.below(30));
      if (isFaulty && random.below(100) === 0) receiver = startReceiver();
      const route = { pendingSince: noDeadline };
      requests.push(...sender.nextMessages(now, { ...envelope, contactAt: now }, route));
      sender.readAhead();
      for (const effect of reader.drainDiskEffects()) {
        if (effect.kind !== "read") continue;
        const chunk = file.slice(effect.offset, effect.offset + effect.length);
        const complete = () => reader.onRead(effect.operationId, chunk);
        reads.push({ at: now + random.below(60), complete });
      }
      const done = reads.filter(({ at }) => at <= now);
      reads = reads.filter(({ at }) => at > now);
      for (const { complete } of done) complete();
      for (const request of arrive(requests, isFaulty)) {
        if (receiver.receivedBytes === 0 && request.offset > 0) receiver = startReceiver();
        expect(receiver.addChunk(request)).not.toBe("invalid");
        const { receivedBytes } = receiver;
        const response = { kind: "snapshot-response", ...envelope, snapshot: id } as const;
        responses.push({ ...response, from: follower, to: leader, receivedBytes });
      }
      for (const response of arrive(responses, isFaulty)) sender.onResponse(now, response);
    }
    expect(concat(received)).toEqual(file);
  }
});
