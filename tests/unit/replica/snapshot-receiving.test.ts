/**
 * Tests receiving snapshots. A receiver must accept only the exact snapshot that was offered, and
 * only if it belongs to this cluster.
 */

import { expect, test } from "bun:test";
import { logIndex, millis, nodeId, noIndex, revision, term } from "../../../src/base/ids.ts";
import type { SnapshotId } from "../../../src/raft/types.ts";
import { SnapshotReceiver } from "../../../src/replica/snapshots/receiver.ts";
import { encodeSnapshot } from "../../../src/storage/snapshot.ts";
import { putValue } from "../../../src/store/keys/keyspace.ts";
import { restoreStore, storeSections } from "../../../src/store/snapshot-sections.ts";
import { createStore } from "../../../src/store/store.ts";
import { LoneReplica } from "../../support/harness/lone-replica.ts";
import { entryId, heartbeat } from "../../support/harness/solo.ts";

const two = nodeId(2);
const cluster = 0xc1;

function snapshot(
  value: number,
  index = 3,
): { readonly id: SnapshotId; readonly bytes: Uint8Array } {
  const store = createStore();
  putValue(store, "k", new Uint8Array(500).fill(value), { revision: revision(3), lease: 0 });
  const configuration = { voters: [two], outgoing: [], learners: [] };
  const last = { index: logIndex(index), term: term(1) };
  return encodeSnapshot({ last, time: millis(5), configuration, cluster }, storeSections(store));
}

/**
 * Feeds the snapshot to a receiver in chunks, and returns the result of the last chunk that it was
 * given.
 */
function receive(id: SnapshotId, bytes: Uint8Array, expectedCluster = cluster): string {
  const receiver = new SnapshotReceiver({
    restore: restoreStore,
    id,
    cluster: expectedCluster,
    append: () => {},
  });
  let result = "";
  for (let offset = 0; offset < bytes.length && result !== "invalid"; offset += 100) {
    result = receiver.addChunk({ offset, chunk: bytes.slice(offset, offset + 100) });
  }
  return result;
}

test("a complete snapshot with the expected ID is accepted", () => {
  const { id, bytes } = snapshot(1);
  expect(receive(id, bytes)).toBe("complete");
});

test("a different snapshot with the same index and length is rejected", () => {
  expect(receive(snapshot(1).id, snapshot(2).bytes)).toBe("invalid");
});

test("a snapshot from another cluster is rejected", () => {
  const { id, bytes } = snapshot(1);
  expect(receive(id, bytes, 0xc2)).toBe("invalid");
});

test("a snapshot with a flipped bit is rejected", () => {
  const { id, bytes } = snapshot(1);
  bytes[150] = bytes[150]! ^ 1;
  expect(receive(id, bytes)).toBe("invalid");
});

test("a duplicate chunk is ignored", () => {
  const { id, bytes } = snapshot(1);
  const appended: Uint8Array[] = [];
  const append = (chunk: Uint8Array) => appended.push(chunk);
  const receiver = new SnapshotReceiver({ restore: restoreStore, id, cluster, append });
  const chunk = { offset: 0, chunk: bytes.slice(0, 100) };
  expect(receiver.addChunk(chunk)).toBe("accepted");
  expect(receiver.addChunk(chunk)).toBe("unexpected-offset");
  expect(receiver.receivedBytes).toBe(100);
  expect(appended).toEqual([chunk.chunk]);
});

test("a chunk past the end does not invalidate a complete snapshot", () => {
  const { id, bytes } = snapshot(1);
  const receiver = new SnapshotReceiver({ restore: restoreStore, id, cluster, append: () => {} });
  receiver.addChunk({ offset: 0, chunk: bytes });
  expect(receiver.addChunk({ offset: bytes.length, chunk: bytes })).toBe("unexpected-offset");
});

test("a different snapshot of the same index is accepted only after the first one's file has been removed", () => {
  const replica = new LoneReplica();
  const envelope = { from: two, to: replica.me, term: term(1) };
  const commit = { round: 1, commitIndex: noIndex, clusterTime: millis(0) };
  replica.receive({ kind: "heartbeat", ...envelope, ...commit });
  replica.finishSyncs();
  const offer = ({ id, bytes }: ReturnType<typeof snapshot>) =>
    replica.receive({
      ...{ kind: "snapshot-request", ...envelope },
      ...{ snapshot: id, offset: 0, chunk: bytes },
    }).messages;
  const [first, second] = [snapshot(1), snapshot(2)];
  expect(offer(first)).toMatchObject([{ receivedBytes: first.bytes.length }]);
  expect(replica.syncsInFlight).toBe(1);
  expect(offer(second)).toEqual([]);
  replica.finishSyncs();
  expect(offer(second)).toMatchObject([{ receivedBytes: second.bytes.length }]);
  replica.finishSyncs();
  expect(replica.replica.machine.store.keys.get("k")?.value[0]).toBe(2);
});

test("a snapshot is still installed if the entries that it covers arrive in the same turn", () => {
  const replica = new LoneReplica();
  const envelope = { from: two, to: replica.me, term: term(1) };
  const { id, bytes } = snapshot(1);
  const offer = { kind: "snapshot-request", ...envelope, snapshot: id, offset: 0 } as const;
  replica.receive({ ...offer, chunk: bytes });
  // Complete the fsyncs of the journal, which has the new term, and of the snapshot file. The
  // folder sync is still to come.
  replica.finishSync();
  replica.finishSync();
  const entries = [1, 2, 3].map(
    (index) =>
      ({
        index: logIndex(index),
        term: term(1),
        time: millis(0),
        kind: "noop",
        body: null,
      }) as const,
  );
  const previous = { index: noIndex, term: term(0) };
  const append = { kind: "append-request", ...envelope, previous, entries } as const;
  replica.finishSync(0, replica.fromPeer({ ...append, commitIndex: noIndex }));
  expect(replica.replica.applied).toBe(logIndex(3));
  replica.finishSyncs();
  expect(replica.replica.snapshots.current?.id).toEqual(id);
});

test("the old log survives a power cut until the received snapshot's journal record is durable", () => {
  const server = new LoneReplica({ segmentBytesMax: 4096, snapshots: { everyEntries: 1 } });
  const envelope = { from: two, to: server.me, term: term(1) };
  // Each of the large entries fills a segment.
  const large = { kind: "command", body: new Uint8Array(5000) } as const;
  for (const [at, content] of [
    { kind: "noop", body: null } as const,
    large,
    large,
    large,
  ].entries()) {
    const entries = [{ ...entryId(at + 1, 1), time: millis(0), ...content }];
    const previous = entryId(at, Math.min(at, 1));
    server.receive({
      kind: "append-request",
      ...envelope,
      previous,
      entries,
      commitIndex: noIndex,
    });
    server.finishSyncs();
  }
  server.receive(heartbeat(2, 1, { commitIndex: 1 }));
  const { id, bytes } = snapshot(1, 9);
  server.receive({ kind: "snapshot-request", ...envelope, snapshot: id, offset: 0, chunk: bytes });
  // Complete five syncs: the file and folder syncs for both the server's own snapshot of entry 1
  // and the received snapshot, and then the journal record of its own snapshot, which starts a
  // cleanup.
  for (let count = 0; count < 5; count++) server.finishSync();
  expect(server.replica.applied).toBe(logIndex(9));
  server.disk.syncFolder();
  server.disk.crash("lose-all");
  const restarted = new LoneReplica({ disk: server.disk, unconfirmed: true });
  expect(restarted.replica.state.log.lastIndex).toBe(logIndex(4));
});
