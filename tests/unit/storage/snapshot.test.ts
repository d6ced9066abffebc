/**
 * Tests snapshot files: activating them, removing the files that they replace, and rejecting
 * invalid ones.
 */

import { describe, expect, spyOn, test } from "bun:test";
import { OperatorError } from "../../../src/base/error.ts";
import { logIndex, millis, revision, term } from "../../../src/base/ids.ts";
import type { SimDisk } from "../../../src/simulator/disk.ts";
import { fileSource, RecordReader } from "../../../src/storage/record-reader.ts";
import { encodeSnapshot, loadSnapshot, SnapshotDecoder } from "../../../src/storage/snapshot.ts";
import { putValue } from "../../../src/store/keys/keyspace.ts";
import { restoreStore, storeSections } from "../../../src/store/snapshot-sections.ts";
import { createStore } from "../../../src/store/store.ts";
import { contents, open, three, Workbench } from "./workbench.ts";

const kilobyte = new Uint8Array(1000);
const snapName = (index: number): string => `node1.${`${index}`.padStart(15, "0")}.snap`;

/**
 * Creates a journal with `count` committed, durable entries of 1,000 bytes each, so that a few
 * entries fill a segment.
 */
function filled(count: number): Workbench {
  const bench = new Workbench();
  bench.recordState(1, null);
  for (let at = 0; at < count; at++) {
    bench.recordEntry(kilobyte);
    bench.syncAll();
  }
  bench.commitIndex = logIndex(count);
  return bench;
}

function takeSnapshot(bench: Workbench): void {
  bench.recordSnapshot("kept");
  bench.syncAll();
  bench.removeObsoleteFiles();
}

const names = (disk: SimDisk, suffix: string): readonly string[] =>
  disk.list().filter((name) => name.endsWith(suffix));

function errorCodeOf(disk: SimDisk): string {
  try {
    open(disk);
  } catch (error) {
    if (error instanceof OperatorError) return error.details.code;
    throw error;
  }
  return "opened";
}

describe("a node's own snapshot", () => {
  test("replaces the segments that it covers, and the log continues after it", () => {
    const bench = filled(12);
    const before = names(bench.disk, ".log").length;
    takeSnapshot(bench);
    bench.recordEntry(kilobyte);
    bench.reopen();
    expect(names(bench.disk, ".log").length).toBeLessThan(before);
    expect(names(bench.disk, ".snap")).toEqual([snapName(12)]);
    const { snapshot, base, entries, commitIndex } = bench.recovered;
    expect([...(snapshot?.content.keys.keysFrom("") ?? [])]).toEqual(["a", "b"]);
    expect(snapshot?.metadata).toMatchObject({
      last: { index: 12, term: 1 },
      configuration: three,
    });
    expect(base.index).toBeLessThanOrEqual(12);
    expect(base.index).toBeGreaterThan(0);
    expect(entries.at(-1)?.index).toBe(logIndex(13));
    expect(commitIndex).toBeGreaterThanOrEqual(12);
  });

  test("is recorded in later segment headers, because the segment with its record may be removed", () => {
    const bench = filled(6);
    takeSnapshot(bench);
    for (let at = 0; at < 12; at++) {
      bench.recordEntry(kilobyte);
      bench.syncAll();
    }
    bench.commitIndex = bench.lastIndex;
    takeSnapshot(bench);
    for (let at = 0; at < 6; at++) {
      bench.recordEntry(kilobyte);
      bench.syncAll();
    }
    bench.reopen();
    expect(bench.recovered.snapshot?.metadata.last.index).toBe(logIndex(18));
    expect(names(bench.disk, ".snap")).toEqual([snapName(18)]);
    expect(contents(bench.recovered)).toBe(bench.states.at(-1)!);
  });

  test("can be taken repeatedly across many restarts", () => {
    const bench = filled(3);
    for (let round = 0; round < 8; round++) {
      for (let at = 0; at < 5; at++) bench.recordEntry(kilobyte);
      bench.syncAll();
      bench.commitIndex = bench.lastIndex;
      takeSnapshot(bench);
      bench.reopen();
      expect(contents(bench.recovered)).toBe(bench.states.at(-1)!);
    }
    expect(names(bench.disk, ".log").length).toBeLessThan(4);
  });
});

test("after a restart, a segment is removed only if the snapshot covers all of it", () => {
  const bench = filled(12);
  bench.reopen();
  const segments = names(bench.disk, ".log").length;
  bench.commitIndex = logIndex(12);
  for (const index of [2, 5, 9]) {
    bench.commitIndex = logIndex(index);
    takeSnapshot(bench);
    bench.reopen();
    expect(bench.recovered.base.index).toBeLessThanOrEqual(index);
    expect(bench.recovered.entries.at(-1)?.index).toBe(logIndex(12));
  }
  expect(names(bench.disk, ".log").length).toBeLessThan(segments);
});

describe("a received snapshot", () => {
  test("that extends past the end of the log replaces the log", () => {
    const bench = filled(3);
    bench.recordSnapshot("discarded");
    bench.recordEntry(kilobyte);
    bench.reopen();
    const { base, entries } = bench.recovered;
    expect([base.index, base.term]).toEqual([logIndex(6), bench.snapshot!.last.term]);
    expect(entries.map(({ index }) => Number(index))).toEqual([7]);
  });

  test("replaces the log even if no entry follows", () => {
    const bench = filled(3);
    bench.recordSnapshot("discarded");
    bench.reopen();
    const { base, entries } = bench.recovered;
    expect(Number(base.index)).toBe(6);
    expect(entries).toEqual([]);
  });

  test("does not raise the commit index in the batch header that precedes it", () => {
    const bench = filled(3);
    bench.commitIndex = logIndex(0);
    bench.recordSnapshot("discarded");
    // The snapshot is committed, but the discarded entries may never have been.
    expect(Number(bench.commitIndex)).toBe(6);
    bench.syncAll();
    const reader = new RecordReader(fileSource(bench.disk, "node1.log"));
    let commitIndex = -1;
    for (let next = reader.next(); next.kind === "record"; next = reader.next()) {
      if (next.record.kind === "batch-header") commitIndex = next.record.commitIndex;
      if (next.record.kind === "snapshot") break;
    }
    expect(commitIndex).toBe(0);
  });
});

describe("a first segment that overwrites entries from a removed segment", () => {
  test("is read starting from the snapshot", () => {
    const bench = filled(4);
    bench.commitIndex = logIndex(0);
    // The next segment starts after entry 4, and its first entry overwrites entry 2.
    bench.recordState(2, null);
    for (let at = 2; at <= 4; at++) {
      bench.recordEntry(kilobyte, logIndex(at));
      bench.syncAll();
    }
    bench.commitIndex = logIndex(4);
    takeSnapshot(bench);
    bench.recordEntry(kilobyte);
    bench.reopen();
    // Only this segment is left, so the entry before entry 2 is unknown.
    expect(names(bench.disk, ".log")).toEqual(["node1.log"]);
    expect(contents(bench.recovered)).toBe(bench.states.at(-1)!);
    // The base must come from the snapshot, because the segment header refers to the overwritten
    // entry 4.
    const { base, entries } = bench.recovered;
    expect(base).toMatchObject(bench.snapshot!.last);
    expect(entries.map(({ index }) => Number(index))).toEqual([5]);
  });
});

describe("opening a journal", () => {
  test("removes unrecorded snapshots and incomplete snapshot files", () => {
    const bench = filled(4);
    takeSnapshot(bench);
    const bytes = bench.disk.read(snapName(4), 0, 1 << 20);
    bench.disk.create(snapName(9), bytes);
    bench.disk.create(`${snapName(9)}.new`, bytes);
    bench.disk.create(`${snapName(11)}.part`, bytes.subarray(0, 9));
    bench.reopen();
    expect(bench.disk.list().filter((name) => name.includes(".snap"))).toEqual([snapName(4)]);
    expect(bench.recovered.snapshot?.metadata.last.index).toBe(logIndex(4));
  });

  test("fails if the snapshot is missing, truncated, extended, or has a flipped bit", () => {
    const changes: readonly ((disk: SimDisk, size: number) => void)[] = [
      (disk) => disk.remove(snapName(4)),
      (disk, size) => disk.truncate(snapName(4), size - 8),
      (disk) => disk.truncate(snapName(4), 0),
      (disk) => disk.append(snapName(4), new Uint8Array(8)),
      (disk) => disk.append(snapName(4), new Uint8Array(3)),
    ];
    for (const change of changes) {
      const bench = filled(4);
      takeSnapshot(bench);
      change(bench.disk, bench.disk.size(snapName(4)));
      expect(errorCodeOf(bench.disk)).toBe("snapshot-damaged");
      expect(names(bench.disk, ".log").length).toBeGreaterThan(0);
    }
    const bench = filled(4);
    takeSnapshot(bench);
    const size = bench.disk.size(snapName(4));
    for (let bit = 0; bit < size * 8; bit += 7) {
      const copy = bench.disk.copy();
      copy.flipBit(snapName(4), bit);
      expect({ bit, is: errorCodeOf(copy) }).toEqual({ bit, is: "snapshot-damaged" });
    }
  });

  test("fails if a segment between the snapshot and the rest of the log is missing", () => {
    const bench = filled(4);
    takeSnapshot(bench);
    for (let at = 0; at < 12; at++) {
      bench.recordEntry(kilobyte);
      bench.syncAll();
    }
    const closed = names(bench.disk, ".log").filter((name) => name !== "node1.log");
    expect(closed.length).toBeGreaterThan(1);
    const without = bench.disk.copy();
    for (const name of closed) without.remove(name);
    expect(errorCodeOf(without)).toBe("log-damaged");
    expect(errorCodeOf(bench.disk)).toBe("opened");
  });
});

describe("a snapshot file", () => {
  const bytesOf = (): Uint8Array => {
    const bench = filled(2);
    takeSnapshot(bench);
    return bench.disk.read(snapName(2), 0, 1 << 20);
  };

  test("can be decoded from chunks of any size", () => {
    const bytes = bytesOf();
    for (const size of [1, 2, 7, 8, 9, 64, 333, bytes.length]) {
      const decoder = new SnapshotDecoder();
      let parts = 0;
      for (let at = 0; at < bytes.length; at += size) {
        const chunk = bytes.slice(at, at + size);
        parts += decoder.push(chunk).length;
        // Overwrite the chunk, because callers reuse the buffer and the decoder must not keep a
        // reference to it.
        chunk.fill(0xee);
      }
      expect([size, parts, decoder.isComplete]).toEqual([size, 4, true]);
    }
  });

  test("is copied only once if a block spans many chunks", () => {
    const store = createStore();
    putValue(store, "large", new Uint8Array(1_000_000), { revision: revision(2), lease: 0 });
    const last = { index: logIndex(9), term: term(1) };
    const metadata = { last, time: millis(0), configuration: three, cluster: 1 };
    const { bytes } = encodeSnapshot(metadata, storeSections(store));
    const decoder = new SnapshotDecoder();
    using copies = spyOn(Uint8Array.prototype, "set");
    for (let at = 0; at < bytes.length; at += 10_000) decoder.push(bytes.subarray(at, at + 10_000));
    expect(decoder.isComplete).toBe(true);
    const copiedBytes = copies.mock.calls.reduce((sum, [source]) => sum + source.length, 0);
    expect(copiedBytes).toBeWithin(1_000_000, bytes.length + 100);
  });

  test("preserves every value, even those that are much larger than its buffers", () => {
    const store = createStore();
    const sizes = [1, 200_000, 10, 900_000, 3];
    for (const [at, size] of sizes.entries())
      putValue(store, `k${at}`, new Uint8Array(size).fill(at), {
        revision: revision(2 + at),
        lease: 0,
      });
    const last = { index: logIndex(9), term: term(1) };
    const { id, bytes } = encodeSnapshot(
      { last, time: millis(0), configuration: three, cluster: 1 },
      storeSections(store),
    );
    const source = { size: bytes.length, read: (at: number, n: number) => bytes.slice(at, at + n) };
    const loaded = loadSnapshot(source, id, restoreStore);
    if (loaded.kind === "invalid") throw new Error(loaded.reason);
    for (const [at, size] of sizes.entries())
      expect(loaded.content.keys.get(`k${at}`)?.value).toEqual(new Uint8Array(size).fill(at));
  });

  test("is accepted only if it has the expected ID", () => {
    const bench = filled(2);
    takeSnapshot(bench);
    bench.reopen();
    const { id } = bench.recovered.snapshot!;
    const source = fileSource(bench.disk, snapName(2));
    expect(loadSnapshot(source, id, restoreStore).kind).toBe("loaded");
    const others = [
      { ...id, checksum: id.checksum ^ 1 },
      { ...id, bytes: id.bytes + 8 },
      { ...id, last: { ...id.last, term: term(id.last.term + 1) } },
      { ...id, last: { ...id.last, index: logIndex(3) } },
    ];
    for (const other of others) {
      expect(loadSnapshot(source, other, restoreStore)).toMatchObject({
        kind: "invalid",
        reason: "id-mismatch",
      });
    }
  });

  test("is rejected if it is truncated at any byte", () => {
    const bytes = bytesOf();
    for (let size = 0; size < bytes.length; size++) {
      const source = { size, read: (at: number, count: number) => bytes.slice(at, at + count) };
      expect(loadSnapshot(source, null, restoreStore)).toMatchObject({
        kind: "invalid",
        reason: "truncated",
      });
    }
    const bench = filled(2);
    takeSnapshot(bench);
    expect(loadSnapshot(fileSource(bench.disk, snapName(2)), null, restoreStore).kind).toBe(
      "loaded",
    );
  });
});
