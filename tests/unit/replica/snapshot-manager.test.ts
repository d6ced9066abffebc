/**
 * Tests the snapshot manager one replica turn at a time: when it takes, installs, sends and removes
 * snapshots.
 */

import { describe, expect, spyOn, test } from "bun:test";
import { must } from "../../../src/base/assert.ts";
import { addMs, logIndex, millis, noDeadline, nodeId, revision } from "../../../src/base/ids.ts";
import { firstLevel, latestLevel } from "../../../src/machine/feature-level.ts";
import type { Message } from "../../../src/raft/message.ts";
import { step } from "../../../src/raft/raft.ts";
import { followerProgress } from "../../../src/raft/replication.ts";
import { defaultRaftTiming } from "../../../src/raft/state.ts";
import { Applier } from "../../../src/replica/applier.ts";
import { Counters } from "../../../src/replica/counters.ts";
import type { DivergenceCheck } from "../../../src/replica/divergence-check.ts";
import { SnapshotManager } from "../../../src/replica/snapshots/manager.ts";
import { shrinkLimits } from "../../../src/replica/snapshots/shrink-detector.ts";
import {
  defaultSnapshotSettings,
  type SnapshotSettings,
  snapshotLimits,
} from "../../../src/replica/snapshots/snapshot-file.ts";
import { SimDisk } from "../../../src/simulator/disk.ts";
import { performDiskEffect } from "../../../src/storage/disk.ts";
import { snapshotName } from "../../../src/storage/file-names.ts";
import type { Journal, JournalPosition } from "../../../src/storage/journal.ts";
import { encodeSnapshot } from "../../../src/storage/snapshot.ts";
import { putValue } from "../../../src/store/keys/keyspace.ts";
import { storeDefinition } from "../../../src/store/machine.ts";
import { storeSections } from "../../../src/store/snapshot-sections.ts";
import { createStore } from "../../../src/store/store.ts";
import {
  appendAccepted,
  appendRequest,
  entryId,
  heartbeat,
  heartbeatResponse,
  Solo,
} from "../../support/harness/solo.ts";

const cluster = 0xc1;
const me = nodeId(1);
const recordPosition = 7 as JournalPosition;

function snapshotOf(index: number) {
  const configuration = { voters: [1, 2, 3].map(nodeId), outgoing: [], learners: [] };
  return encodeSnapshot(
    { last: entryId(index, 1), time: millis(0), configuration, cluster },
    storeSections(createStore()),
  );
}

/**
 * A server with 40 log entries that takes a snapshot every 10 entries. The journal is a stub, and
 * the test decides when each fsync completes.
 */
class Server {
  readonly solo = new Solo({ log: new Array(40).fill(1) });
  readonly applier = new Applier(
    { machine: storeDefinition().create(), applied: logIndex(0), level: firstLevel },
    {} as DivergenceCheck,
  );
  readonly disk = new SimDisk({ folder: "n1", onSyncStarted: () => {} });
  readonly manager: SnapshotManager;
  readonly installed: number[] = [];
  readonly pinnedUntil = new Map<string, number>();
  /** The last log index of each closed segment. */
  readonly #segments: number[] = [];
  #operationId = 0;
  readonly journal = {
    bytesWritten: 0,
    index: { baseIndex: 0, bytes: 0, bytesAfter: () => 0 },
    nextOperationId: () => ++this.#operationId,
    takeObsoleteSegment: (base: number) =>
      this.#segments.some((last) => last <= base) ? `${this.#segments.shift()}.log` : null,
  };

  constructor(settings: Partial<SnapshotSettings> = {}, bytesAfterSnapshot = 0) {
    this.manager = new SnapshotManager({
      settings: { ...defaultSnapshotSettings, everyEntries: 10, keptEntriesMax: 0, ...settings },
      cluster,
      state: this.solo.state,
      step,
      applier: this.applier,
      restore: storeDefinition().restore,
      create: storeDefinition().create,
      onUnreadable: () => {},
      journal: this.journal as unknown as Journal,
      counters: new Counters(),
      recovered: null,
      bytesAfterSnapshot,
      spareDiskBytes: () => Infinity,
      onInstalled: (upTo) => this.installed.push(upTo),
      supportedLevel: latestLevel,
      onTooNew: () => {},
      pinnedUntil: (file) => millis(this.pinnedUntil.get(file) ?? 0),
    });
  }

  /** The file names on the disk, without the node prefix and leading zeros. */
  get files(): readonly string[] {
    return this.disk.list().map((name) => name.replace(/^node1\.0*/, ""));
  }

  get wakesInMs(): number {
    return this.manager.nextDeadline(this.solo.now) - this.solo.now;
  }

  closeSegment(lastIndex: number): void {
    this.#segments.push(lastIndex);
    this.disk.create(`${lastIndex}.log`, new Uint8Array(0));
  }

  applyUpTo(index: number): this {
    if (this.solo.state.commitIndex < index)
      this.solo.receive(appendRequest(2, 1, { previous: entryId(40, 1), commitIndex: index }));
    this.applier.restore({
      machine: this.applier.machine,
      applied: logIndex(index),
      level: firstLevel,
    });
    return this;
  }

  /**
   * Calls the manager in the same order as a replica turn does, and returns the chunks that it
   * sends.
   */
  turn(afterMs = 0): readonly Message[] {
    const { manager, solo, disk } = this;
    solo.now = addMs(solo.now, afterMs);
    solo.input({ kind: "flush" });
    manager.activateCompleted(solo.now);
    const messages = manager.drainMessages();
    for (const effect of manager.advance(solo.now)) {
      if (effect.kind !== "read") performDiskEffect(disk, effect);
      else
        manager.chunkReader.onRead(
          effect.operationId,
          disk.read(effect.file, effect.offset, effect.length),
        );
    }
    return messages;
  }

  /** Completes the in-flight sync at position `at`, where 0 is the oldest and -1 is the newest. */
  finishSync(at = 0): void {
    const operationId = must([...this.disk.pendingSyncs.keys()].at(at), "a sync is in flight");
    this.disk.finishSync(operationId);
    this.manager.onSynced(operationId);
    this.turn();
  }

  /** Completes all in-flight syncs, including any that start as a result. */
  finishSyncs(): void {
    while (this.disk.pendingSyncs.size > 0) this.finishSync();
  }

  writeRecord(): void {
    must(this.manager.unrecordedActivation, "a record is due").recordPosition = recordPosition;
  }

  finishActivation(): void {
    this.writeRecord();
    this.manager.onDurable(recordPosition);
    this.turn();
  }

  take(index: number): this {
    this.applyUpTo(index).turn();
    this.finishSyncs();
    this.finishActivation();
    return this;
  }

  /** Delivers a byte range of a snapshot, by default all of it, and returns the responses. */
  receive(
    { id, bytes }: ReturnType<typeof snapshotOf>,
    { offset = 0, end = bytes.length } = {},
  ): readonly Message[] {
    const envelope = { from: nodeId(2), to: me, term: this.solo.state.term };
    const chunk = bytes.slice(offset, end);
    const responses = this.manager.onRaftEffects({
      needsSnapshot: [],
      snapshotMessages: [{ kind: "snapshot-request", ...envelope, snapshot: id, offset, chunk }],
    });
    this.turn();
    return responses;
  }

  startSending(to: number): void {
    const progress = must(
      followerProgress(this.solo.state, nodeId(to)),
      "the server is the leader",
    );
    Object.assign(progress, { mode: "snapshot", nextIndex: progress.matchIndex + 1, inflight: [] });
    this.manager.onRaftEffects({ needsSnapshot: [nodeId(to)], snapshotMessages: [] });
    this.turn();
  }
}

describe("taking a snapshot", () => {
  const size = snapshotOf(10).bytes.length;

  test.each([
    [9, 999, 1000, false],
    [10, 0, 1000, true],
    [1, 1000, 1000, true],
    [0, 1000, 1000, false],
    // If the last snapshot is larger than the byte limit, the journal must grow by that snapshot's
    // size before the next one is due.
    [10, 0, size, true],
    [10, size - 1, 50, false],
    [10, size, 50, true],
  ])(
    "after %d entries and %d bytes, with a limit of %d bytes (due: %p)",
    (entries, bytes, everyBytes, isDue) => {
      const server = new Server({ everyBytes });
      server.journal.bytesWritten = 5000;
      server.take(10).journal.bytesWritten += bytes;
      if (entries > 0) server.applyUpTo(10 + entries);
      expect(server.manager.dueReason() !== null).toBe(isDue);
    },
  );

  test("counts journal bytes that were written before a restart", () => {
    expect(new Server({ everyBytes: 1000 }, 1000).applyUpTo(1).manager.dueReason()).toBe("bytes");
  });

  test("replaces the previous snapshot only after the new file and its journal record are synced", () => {
    const server = new Server().take(10).applyUpTo(20);
    const { manager, solo } = server;
    server.turn();
    server.turn();
    expect(server.files).toEqual(["10.snap", "20.snap.new"]);
    expect([manager.inProgress.taking, server.wakesInMs]).toEqual([20, noDeadline]);
    server.finishSyncs();
    manager.onDurable(recordPosition);
    server.writeRecord();
    expect(manager.unrecordedActivation).toBeNull();
    manager.onDurable((recordPosition - 1) as JournalPosition);
    server.turn();
    expect([server.files, solo.state.log.base.index]).toEqual([
      ["10.snap", "20.snap"],
      logIndex(10),
    ]);
    manager.onDurable(recordPosition);
    server.turn();
    expect([server.files, solo.state.log.base.index]).toEqual([["20.snap"], logIndex(20)]);
  });

  /**
   * Returns a server that has written the first slice of a snapshot. Its store has four values,
   * each of which fills a slice.
   */
  function writingSlices(bytes: number): Server {
    const server = new Server({ blockBytes: bytes, sliceBytes: bytes });
    for (const at of [2, 3, 4, 5])
      putValue(server.applier.machine.store, `k${at}`, new Uint8Array(bytes), {
        revision: revision(at),
        lease: 0,
      });
    server.applyUpTo(10).turn();
    return server;
  }

  test("writes one slice per interval", () => {
    const server = writingSlices(1000);
    const slices = () => Math.floor(server.disk.size(server.disk.list()[0]!) / 1000);
    server.turn(snapshotLimits.sliceMs - 1);
    expect([slices(), server.wakesInMs]).toEqual([1, 1]);
    server.turn(1);
    expect(slices()).toBe(2);
  });

  test("writes larger slices while the journal is growing quickly", () => {
    const server = writingSlices(1000);
    const { bytesPerJournalByte, sliceMs } = snapshotLimits;
    server.journal.bytesWritten +=
      defaultSnapshotSettings.everyBytes / 8 + 3000 / bytesPerJournalByte;
    server.turn(sliceMs);
    expect(Math.floor(server.disk.size(server.disk.list()[0]!) / 1000)).toBe(3);
  });

  test("starts over if most of the store is deleted in the meantime", () => {
    const server = new Server({ everyBytes: 1000, blockBytes: 1, sliceBytes: 1 });
    const { store } = server.applier.machine;
    for (const at of [2, 3, 4, 5])
      putValue(store, `k${at}`, new Uint8Array(1000), { revision: revision(at), lease: 0 });
    server.applyUpTo(10).turn();
    for (const at of [2, 3, 4, 5]) store.keys.delete(`k${at}`, revision(6));
    store.keys.compact(revision(6));
    server.applyUpTo(11).turn();
    server.turn(shrinkLimits.delayMs);
    server.turn();
    expect(server.manager.inProgress.taking).toBe(logIndex(11));
  });

  test("ends a slice if the store scan runs out of time without finding any versions", () => {
    const server = new Server().applyUpTo(10);
    let scans = 0;
    server.applier.machine.store.keys.isScanComplete = () => ++scans > 5;
    server.turn();
    expect(scans).toBe(1);
  });

  test("pauses while too many bytes are waiting to be synced", () => {
    const server = writingSlices(snapshotLimits.syncBytes);
    server.turn(snapshotLimits.sliceMs);
    expect(server.wakesInMs).toBe(noDeadline);
    server.finishSyncs();
    expect(server.wakesInMs).toBe(snapshotLimits.sliceMs);
  });

  test("is canceled when a received snapshot is installed", () => {
    const server = writingSlices(1000);
    const { keys } = server.applier.machine.store;
    server.receive(snapshotOf(50));
    server.finishSyncs();
    expect([server.files, server.manager.inProgress.taking]).toEqual([["50.snap"], null]);
    expect(() => keys.beginScan()).not.toThrow();
  });
});

describe("a received snapshot", () => {
  test.each([
    [30, "kept"],
    [50, "discarded"],
  ] as const)("up to entry %d is installed after its fsync, and the log is %s", (index, log) => {
    const server = new Server();
    server.receive(snapshotOf(index), { end: 20 });
    server.receive(snapshotOf(index), { offset: 20 });
    expect(server.installed).toEqual([]);
    server.finishSyncs();
    const { manager, installed, applier, solo } = server;
    expect([...installed, applier.applied, solo.state.commitIndex]).toEqual([index, index, index]);
    expect([manager.unrecordedActivation?.log, manager.inProgress.receiving]).toEqual([log, null]);
  });

  test("is replaced by another snapshot only when that snapshot's first chunk arrives", () => {
    const server = new Server();
    expect(server.receive(snapshotOf(50), { end: 20 })).toMatchObject([{ receivedBytes: 20 }]);
    expect(server.receive(snapshotOf(60), { offset: 20 })).toMatchObject([{ receivedBytes: 0 }]);
    expect(server.files).toEqual(["50.snap.part"]);
    expect(server.receive(snapshotOf(60))).toEqual([]);
    server.receive(snapshotOf(60));
    expect(server.files).toEqual(["60.snap.part"]);
  });

  test("that is corrupt is deleted and requested again from the start", () => {
    const server = new Server();
    const snapshot = snapshotOf(50);
    server.receive(snapshot, { end: 20 });
    snapshot.bytes.fill(0xff, -2);
    expect(server.receive(snapshot, { offset: 20 })).toMatchObject([{ receivedBytes: 0 }]);
    expect(server.files).toEqual([]);
  });

  test("postpones the server's own snapshot, and is deleted once the log has committed its last entry", () => {
    const server = new Server();
    server.receive(snapshotOf(30), { end: 20 });
    server.applyUpTo(29).turn();
    expect(server.files).toEqual(["30.snap.part"]);
    server.applyUpTo(30).turn();
    expect(server.files).toEqual(["30.snap.new"]);
  });

  test("that is discarded after its rename postpones the server's own snapshot of the same index", () => {
    const server = new Server();
    server.receive(snapshotOf(30));
    server.finishSync();
    server.applyUpTo(30).turn();
    expect([server.files, server.manager.inProgress.taking]).toEqual([["30.snap"], null]);
    server.finishSync();
    expect(server.files).toEqual(["30.snap.new"]);
  });

  test("is deleted if the server becomes the leader", () => {
    const server = new Server();
    server.receive(snapshotOf(30));
    server.solo.winElection();
    server.finishSyncs();
    expect([server.files, server.installed]).toEqual([[], []]);
  });

  test("is not installed while another snapshot is being activated", () => {
    const server = new Server().applyUpTo(10);
    server.turn();
    server.receive(snapshotOf(50));
    // Complete the file sync and then the folder sync for the server's own snapshot.
    server.finishSync();
    server.finishSync(-1);
    expect(server.receive(snapshotOf(50))).toEqual([]);
    server.finishSyncs();
    expect(server.installed).toEqual([]);
    server.finishActivation();
    expect(server.installed).toEqual([50]);
  });
});

describe("cleanup", () => {
  test("removes one file per folder sync, and keeps segments whose entries are still in the log", () => {
    const server = new Server({ keptEntriesMax: 3 }).take(10);
    for (const lastIndex of [12, 17, 18]) server.closeSegment(lastIndex);
    server.take(20);
    server.turn();
    expect(server.files).toEqual(["12.log", "17.log", "18.log", "20.snap"]);
    server.finishSync();
    expect(server.files).toEqual(["17.log", "18.log", "20.snap"]);
    server.finishSyncs();
    expect([server.files, server.wakesInMs]).toEqual([["18.log", "20.snap"], noDeadline]);
  });

  test("that is triggered again removes nothing until the previous removal is durable", () => {
    const server = new Server().take(10);
    server.pinnedUntil.set(snapshotName(me, { last: { index: 10 }, extension: "snap" }), 100);
    server.closeSegment(12);
    server.take(20).turn(100);
    expect(server.files).toEqual(["10.snap", "20.snap"]);
    server.finishSync();
    expect(server.files).toEqual(["20.snap"]);
  });

  test("runs at startup, to remove files left over from before the restart", () => {
    expect(new Server().wakesInMs).toBe(0);
  });

  test("removes a snapshot that a peer was fetching once its pin expires", () => {
    const server = new Server();
    server.pinnedUntil
      .set(snapshotName(me, { last: { index: 10 }, extension: "snap" }), 100)
      .set(snapshotName(me, { last: { index: 20 }, extension: "snap" }), 300);
    server.take(10).take(20).take(30);
    expect(server.wakesInMs).toBe(100);
    server.turn(100);
    expect(server.files).toEqual(["20.snap", "30.snap"]);
    server.finishSyncs();
    expect(server.wakesInMs).toBe(200);
  });
});

describe("a snapshot transfer", () => {
  const stalledMs = snapshotLimits.stalledElectionTimeouts * defaultRaftTiming.electionMsMax;

  /**
   * Returns the leader of term 2, which has read the first chunk of its snapshot at index 10 and is
   * about to send it to n2.
   */
  function sending(): Server {
    const server = new Server({ chunkBytes: 20 }).take(10);
    server.solo.winElection();
    server.solo.receive(appendAccepted(3, 2, 41));
    server.startSending(2);
    return server;
  }

  test("sends the next chunk after a response", () => {
    const server = sending();
    expect(server.turn()).toMatchObject([{ to: 2, term: 2, offset: 0 }]);
    const envelope = { from: nodeId(2), to: me, term: server.solo.state.term };
    const response = { ...envelope, snapshot: snapshotOf(10).id, receivedBytes: 20 };
    server.manager.onRaftEffects({
      needsSnapshot: [],
      snapshotMessages: [{ kind: "snapshot-response", ...response }],
    });
    expect([...server.turn(), ...server.turn()][0]).toMatchObject({ offset: 20 });
  });

  test("does not trigger a cleanup in every turn", () => {
    const server = sending();
    const cleanup = spyOn(server.journal, "takeObsoleteSegment");
    server.turn();
    expect(cleanup).not.toHaveBeenCalled();
  });

  test("schedules a retry only if the follower is responding to other messages", () => {
    const server = sending();
    server.startSending(3);
    server.turn(10);
    expect(server.wakesInMs).toBe(noDeadline);
    server.solo.receive(heartbeatResponse(2, 2, 1));
    expect(server.wakesInMs).toBe(2 * defaultRaftTiming.heartbeatMs - 10);
  });

  test.each([
    ["the follower has installed it", appendAccepted(2, 2, 10), [3]],
    ["the leader steps down", heartbeat(3, 3), []],
  ])("pins its snapshot and the entries after it until %s", (_, message, remaining) => {
    const server = sending().take(20);
    const { log } = server.solo.state;
    server.startSending(3);
    server.take(30);
    expect([server.files[0], log.base.index]).toEqual(["10.snap", logIndex(10)]);
    server.solo.receive(message);
    server.turn();
    server.finishSyncs();
    expect(server.manager.senders.targets).toMatchObject(remaining.map((to) => ({ to })));
    expect(server.files).not.toContain("10.snap");
    expect(log.base.index).toBeGreaterThan(10);
  });

  test("that has stalled restarts with a newer snapshot", () => {
    const server = sending();
    server.startSending(3);
    const { solo } = server.take(20);
    solo.now = addMs(solo.now, stalledMs - 1);
    for (const id of [2, 3]) followerProgress(solo.state, nodeId(id))!.lastContactAt = solo.now;
    server.turn();
    expect(server.files).toEqual(["10.snap", "20.snap"]);
    server.turn(1);
    expect(server.files).toEqual(["20.snap"]);
    expect(server.manager.senders.targets).toMatchObject([{ last: 20 }, { last: 20 }]);
  });

  test("that has stalled does not restart if there is no newer snapshot", () => {
    const server = sending();
    server.turn();
    expect([...server.turn(stalledMs), ...server.turn(), ...server.turn()]).toEqual([]);
  });
});
