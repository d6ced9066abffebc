/**
 * Randomized test of a follower that takes its own snapshots, receives snapshots and appends
 * entries, while its fsyncs complete in random order. At the end, its store must match the
 * leader's, and exactly one snapshot file must remain.
 */

import { expect, test } from "bun:test";
import { must } from "../../../src/base/assert.ts";
import { type LogIndex, logIndex, millis, nodeId, noTerm, term } from "../../../src/base/ids.ts";
import { type Random, seededRandom } from "../../../src/base/random.ts";
import { putOperation, type StoreCommand } from "../../../src/operations/command.ts";
import { encodeCommand } from "../../../src/operations/encoding.ts";
import type { SnapshotId } from "../../../src/raft/types.ts";
import { snapshotNames } from "../../../src/storage/file-names.ts";
import { openJournal } from "../../../src/storage/open-journal.ts";
import { encodeSnapshot } from "../../../src/storage/snapshot.ts";
import { restoreStore, storeSections } from "../../../src/store/snapshot-sections.ts";
import { applyCommand, createStore } from "../../../src/store/store.ts";
import { cluster, LoneReplica } from "../../support/harness/lone-replica.ts";

const everyEntries = 12;
const configuration = { voters: [nodeId(1), nodeId(2), nodeId(3)], outgoing: [], learners: [] };
const envelope = { from: nodeId(2), to: nodeId(1), term: term(1) };
const time = millis(0);

const commandAt = (index: number): StoreCommand => {
  if (index === 1) return { kind: "register", nonce: 1 };
  const operation = putOperation(`key-${index % 7}`, new Uint8Array(index % 50).fill(index));
  return { kind: "request", session: 1, sequence: index, acknowledged: index, operation };
};

function storeAt(last: number) {
  const store = createStore();
  for (let index = 1; index <= last; index++)
    applyCommand(store, { index: logIndex(index), time }, commandAt(index));
  return store;
}

class Leader {
  readonly #random: Random;
  readonly #follower: LoneReplica;
  #transfer: { readonly id: SnapshotId; readonly bytes: Uint8Array; offset: number } | null = null;

  constructor(random: Random, follower: LoneReplica) {
    this.#random = random;
    this.#follower = follower;
  }

  get #commitIndex(): LogIndex {
    return this.#follower.replica.state.commitIndex;
  }

  append(count: number): void {
    const previous = this.#follower.replica.state.log.last;
    const entries = Array.from({ length: count }, (_, at) => {
      const index = logIndex(previous.index + 1 + at);
      const body = encodeCommand(commandAt(index)).slice();
      return { index, term: term(1), time, kind: "command", body } as const;
    });
    const commitIndex = logIndex(previous.index + count);
    this.#follower.receive({
      ...{ kind: "append-request", ...envelope, entries, commitIndex },
      previous: previous.index === 0 ? { index: previous.index, term: noTerm } : previous,
    });
  }

  /** Starts sending a snapshot that is ahead of the follower's log. */
  startTransfer(): void {
    const last = { index: logIndex(this.#commitIndex + 1 + this.#random.below(10)), term: term(1) };
    // Give each snapshot a different configuration.
    const members = { ...configuration, learners: [nodeId(10 + last.index)] };
    const header = { last, time, configuration: members, cluster };
    this.#transfer = { ...encodeSnapshot(header, storeSections(storeAt(last.index))), offset: 0 };
  }

  get isTransferring(): boolean {
    return this.#transfer !== null;
  }

  /** Sends the next chunk, with one bit flipped if `isCorrupted` is set. */
  continueTransfer(isCorrupted: boolean): void {
    const transfer = this.#transfer;
    if (transfer === null) return;
    const { id: snapshot, bytes } = transfer;
    // Resend the last chunk until the follower has installed the snapshot.
    const offset = transfer.offset < bytes.length ? transfer.offset : bytes.length - 100;
    const chunk = bytes.slice(offset, offset + 100 + this.#random.below(400));
    if (isCorrupted) chunk[0]! ^= 1;
    const { messages } = this.#follower.receive({
      ...{ kind: "snapshot-request", ...envelope, snapshot, offset, chunk },
    });
    for (const message of messages) {
      if (message.kind === "append-response") this.#transfer = null;
      if (message.kind === "snapshot-response") transfer.offset = message.receivedBytes;
    }
  }
}

test("a follower ends up with the leader's store and exactly one snapshot, regardless of the order of events", () => {
  for (let seed = 1; seed <= 30; seed++) {
    const random = seededRandom(seed);
    const follower = new LoneReplica({
      snapshots: {
        everyEntries,
        keptEntriesMax: 3,
        sliceBytes: 100 * (1 + random.below(15)),
        blockBytes: 50,
      },
    });
    const leader = new Leader(random, follower);
    const actions = [
      () => leader.append(1 + random.below(8)),
      () => leader.startTransfer(),
      ...new Array(6).fill(() => leader.continueTransfer(random.below(10) === 0)),
      () => {
        if (follower.syncsInFlight > 0) follower.finishSync(random.below(follower.syncsInFlight));
      },
      ...new Array(3).fill(() => follower.wait(1 + random.below(5))),
    ];
    for (let step = 0; step < 150; step++) actions[random.below(actions.length)]!();
    const settle = (isSettled: () => boolean): void => {
      for (let turn = 0; !isSettled(); turn++) {
        expect(turn, `seed ${seed}`).toBeLessThan(200);
        leader.continueTransfer(false);
        follower.finishSyncs();
        follower.wait(2);
      }
    };
    settle(() => !leader.isTransferring);
    leader.append(everyEntries);
    const { snapshots } = follower.replica;
    settle(() => snapshots.dueReason() === null && snapshots.inProgress.taking === null);
    for (let turn = 0; turn < 5; turn++) follower.wait(10);
    const { replica, disk, me } = follower;
    const last = replica.state.log.lastIndex;
    expect(replica.applied, `seed ${seed}`).toBe(last);
    const expected = storeAt(last).keys.contentHash;
    expect(replica.machine.store.keys.contentHash, `seed ${seed}`).toBe(expected);
    const current = must(replica.snapshots.current, "it has taken or received one");
    expect(last - current.id.last.index, `seed ${seed}`).toBeLessThan(everyEntries);
    expect(snapshotNames(me, disk.list()), `seed ${seed}`).toEqual([current.file]);
    const create = { incarnation: 0, configuration };
    const left = disk.copy();
    left.crash("lose-all");
    const { recovered } = openJournal({
      restore: restoreStore,
      disk: left,
      node: me,
      cluster,
      create,
    });
    expect(recovered.snapshot?.id, `seed ${seed}`).toEqual(current.id);
    expect(recovered.configuration, `seed ${seed}`).toEqual(current.metadata.configuration);
  }
});
