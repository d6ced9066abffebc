/**
 * Tests that a long journal is replayed while it is being opened, so that only its newest entries
 * are kept in memory and returned.
 */
import { expect, test } from "bun:test";
import { logIndex, millis, nodeId, term } from "../../../src/base/ids.ts";
import type { Entry } from "../../../src/raft/types.ts";
import { performDiskEffect } from "../../../src/storage/disk.ts";
import {
  closedSegmentNames,
  snapshotName,
  snapshotNames,
} from "../../../src/storage/file-names.ts";
import { openJournal } from "../../../src/storage/open-journal.ts";
import { cluster, me, newDisk, open, three, Workbench } from "./workbench.ts";

const four = { ...three, learners: [nodeId(4)] };

/**
 * Writes 30 entries, of which entry 3 adds a member, and reopens the journal with replay enabled.
 * Returns the recovered journal, whose `replayed.content` lists the applied indexes.
 */
function replay({ committed, unknown }: { committed: number; unknown: number | null }) {
  const disk = newDisk();
  const { journal } = open(disk);
  journal.recordState({ term: term(1), votedFor: null });
  for (let index = 1; index <= 30; index++) {
    const id = { index: logIndex(index), term: term(1), time: millis(0) };
    const command: Entry = { ...id, kind: "command", body: new Uint8Array(1000) };
    journal.recordEntry(index === 3 ? { ...id, kind: "configuration", body: four } : command);
    for (const effect of journal.flush({ commitIndex: logIndex(committed) })) {
      if (effect.kind === "sync") journal.onSynced(effect.operationId);
      else performDiskEffect(disk, effect);
    }
  }
  return reopen(disk, unknown);
}

function reopen(disk, unknown: number | null = null, applied: number[] = []) {
  return openJournal<number[]>({
    ...{ disk, node: me, cluster, create: { incarnation: 1, configuration: three } },
    restore: () => ({ add: () => "added", finish: () => [] }),
    replay: {
      logBytesMax: 5000,
      begin: () => applied,
      apply: (_, { index }) => index !== unknown && applied.push(index) > 0,
    },
  }).recovered;
}

test.each([
  ["all committed entries", { committed: 28, unknown: null }, 28, 25],
  ["only entries up to the commit index", { committed: 10, unknown: null }, 10, 9],
  ["only entries before the first unknown one", { committed: 30, unknown: 8 }, 7, 7],
])(
  "opening a journal applies %s, each only once, and returns only the newest entries",
  (_, options, applied, dropped) => {
    const { replayed, base, entries, configuration } = replay(options);
    expect(replayed?.content).toEqual(Array.from({ length: applied }, (_, at) => at + 1));
    // `bytes` excludes the returned entries, because the server counts those itself. The
    // configuration entry counts as 96 bytes.
    expect(replayed?.bytes).toBe((dropped - 1) * 1032 + 96);
    expect([base.index, entries.length, configuration]).toEqual([
      logIndex(dropped),
      30 - dropped,
      four,
    ]);
  },
);

function commitEntries(bench: Workbench, count: number) {
  for (let n = 0; n < count; n++) {
    bench.recordEntry(new Uint8Array(1000));
    bench.commitIndex = bench.lastIndex;
    bench.syncAll();
  }
}

function takeSnapshot(bench: Workbench, log: "kept" | "discarded" = "kept") {
  bench.recordSnapshot(log);
  bench.syncAll();
}

/** Returns a journal with a snapshot up to entry 10, and 100 more entries in many segments. */
function longJournal(disk = newDisk()) {
  const bench = new Workbench(disk);
  bench.recordState(1, null);
  commitEntries(bench, 10);
  takeSnapshot(bench);
  bench.removeObsoleteFiles();
  commitEntries(bench, 100);
  return bench;
}

const indexes = (from: number, to: number) =>
  Array.from({ length: to - from + 1 }, (_, at) => from + at);

test("a long log after a snapshot is read only once", () => {
  const { disk } = longJournal();
  const name = closedSegmentNames(me, disk.list()).at(-3)!;
  const read = disk.read.bind(disk);
  let bytes = 0;
  disk.read = (file, offset, length) => {
    if (file === name) bytes += length;
    return read(file, offset, length);
  };
  expect(reopen(disk).replayed?.content).toEqual(indexes(11, 109));
  expect(bytes / disk.size(name)).toBeWithin(1, 1.2);
});

test.each([null, 11, 50])(
  "one scan recovers the same as two, if the first unknown entry is %p",
  (unknown) => {
    const [once, twice] = [longJournal().disk, longJournal().disk];
    // With a second snapshot file, only a scan can tell which one is active.
    twice.create(
      snapshotName(me, { last: { index: logIndex(5) }, extension: "snap" }),
      new Uint8Array(1),
    );
    expect(reopen(once, unknown)).toEqual(reopen(twice, unknown));
  },
);

test.each(["kept", "discarded"] as const)(
  "a newer snapshot than the last header's is used, and is required (log %s)",
  (log) => {
    for (const isLost of [false, true]) {
      const bench = longJournal();
      const { disk } = bench;
      // Starts a segment, so that the snapshot's record does not close it.
      const count = disk.list().length;
      while (disk.list().length === count) commitEntries(bench, 1);
      takeSnapshot(bench, log);
      if (isLost) {
        disk.remove(snapshotNames(me, disk.list()).at(-1)!);
        expect(() => reopen(disk)).toThrow(".snap is missing");
      } else {
        bench.removeObsoleteFiles();
        expect(reopen(disk).snapshot?.id.last).toEqual(bench.snapshot!.last);
      }
    }
  },
);

test.each([0, 5, -1])("a long log without its closed segment %d is reported as damaged", (at) => {
  const { disk } = longJournal();
  disk.remove(closedSegmentNames(me, disk.list()).at(at)!);
  expect(() => reopen(disk)).toThrow("is damaged");
});

test("the entries of another journal's segments are never applied", () => {
  const { disk } = longJournal();
  const other = newDisk();
  reopen(other);
  longJournal(other);
  for (const name of closedSegmentNames(me, disk.list())) {
    disk.remove(name);
    disk.create(name, other.read(name, 0, other.size(name)));
  }
  const applied: number[] = [];
  expect(() => reopen(disk, null, applied)).toThrow("is damaged");
  expect(applied).toEqual([]);
});
