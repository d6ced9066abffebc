/**
 * Tests the journal writer: group commit, positions, segment rotation, trailers and invalid
 * records.
 */
import { describe, expect, test } from "bun:test";
import { AssertionError } from "../../../src/base/assert.ts";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { logIndex, nodeId, term } from "../../../src/base/ids.ts";
import type { Configuration } from "../../../src/raft/types.ts";
import type { SimDisk } from "../../../src/simulator/disk.ts";
import { performDiskEffect } from "../../../src/storage/disk.ts";
import type { Journal } from "../../../src/storage/journal.ts";
import { type BatchHeader, batchHeaderRecordBytes } from "../../../src/storage/record.ts";
import { fileSource } from "../../../src/storage/record-reader.ts";
import { readSegment } from "../../../src/storage/scan.ts";
import { contents, me, newDisk, open, segmentBytesMax, three, Workbench } from "./workbench.ts";

const none = { commitIndex: logIndex(0) };

function createJournal(): { disk: SimDisk; journal: Journal } {
  const disk = newDisk();
  const { journal } = open(disk);
  return { disk, journal };
}

const kindsOf = (effects: readonly { readonly kind: string }[]): readonly string[] =>
  effects.map(({ kind }) => kind);

/** Returns the batch headers of the active file in order. */
const batchHeadersOf = (disk: SimDisk): readonly BatchHeader[] =>
  [...readSegment({ name: "node1.log", role: "active", source: fileSource(disk, "node1.log") })]
    .map(({ record }) => record)
    .filter((record) => record.kind === "batch-header");

describe("group commit", () => {
  test("writes nothing if there are no records", () => {
    expect(createJournal().journal.flush(none)).toEqual([]);
  });

  test("writes all records with one append and one sync", () => {
    const { journal } = createJournal();
    journal.recordState({ term: term(1), votedFor: me });
    journal.recordPeer(nodeId(2), 5);
    expect(kindsOf(journal.flush(none))).toEqual(["append", "sync"]);
    expect(journal.flush(none)).toEqual([]);
  });

  test.each([false, true])("skips an optional rotation if the disk is slow: %p", (isDiskSlow) => {
    const { journal } = createJournal();
    journal.segmentLimit = { entries: 1, bytes: 1 };
    journal.recordState({ term: term(1), votedFor: me });
    expect(kindsOf(journal.flush({ ...none, isDiskSlow })).includes("rotate")).toBe(!isDiskSlow);
  });

  test.each(["flush", "writeTrailer"])(
    "%s completes a rotation that a slow disk prepared",
    (next) => {
      const disk = newDisk();
      const bench = new Workbench(disk, 4096);
      bench.isDiskSlow = true;
      for (let at = 1; at < segmentBytesMax && !disk.list().includes("node1.log.new"); at++) {
        bench.journal.recordState({ term: term(at), votedFor: null });
        bench.syncAll();
      }
      const operations = [];
      disk.faults = ({ kind }) => {
        operations.push(kind);
        return null;
      };
      if (next === "flush") bench.journal.recordPeer(nodeId(2), 5);
      bench[next]();
      expect(operations.slice(0, 5)).toEqual([
        "rename",
        "syncFolder",
        "rename",
        "syncFolder",
        "append",
      ]);
      disk.crash("lose-all");
      expect(open(disk).journal.end.segment).toBe(2);
    },
  );

  test("does not mistake a snapshot's sync for its own", () => {
    const { journal } = createJournal();
    journal.recordState({ term: term(1), votedFor: me });
    const { operationId } = journal.flush(none).at(-1);
    expect(journal.isOwnSync(operationId)).toBe(true);
    expect(journal.isOwnSync(journal.nextOperationId())).toBe(false);
  });

  test("defers records that are added during a sync to the next batch", () => {
    const { disk, journal } = createJournal();
    journal.recordState({ term: term(1), votedFor: me });
    const first = journal.flush(none);
    for (const effect of first) performDiskEffect(disk, effect);
    journal.recordState({ term: term(2), votedFor: null });
    journal.recordState({ term: term(3), votedFor: null });
    expect(journal.flush(none)).toEqual([]);
    journal.onSynced(disk.finishSync(1).operationId);
    const second = journal.flush(none);
    expect(kindsOf(second)).toEqual(["append", "sync"]);
    for (const effect of second) performDiskEffect(disk, effect);
    expect(open(disk).recovered.hardState.term).toBe(term(3));
  });

  test("reports a position as durable only after its sync has completed", () => {
    const { journal } = createJournal();
    expect(journal.durable).toBe(journal.position);
    journal.recordState({ term: term(1), votedFor: me });
    const first = journal.position;
    journal.flush(none);
    journal.recordState({ term: term(2), votedFor: me });
    const second = journal.position;
    expect(journal.durable).toBeLessThan(first);
    expect(journal.onSynced(1)).toBe(first);
    expect(journal.durable).toBe(first);
    journal.flush(none);
    expect(journal.onSynced(2)).toBe(second);
  });

  test("fails an assertion if a sync completes that was never started", () => {
    const { journal } = createJournal();
    expect(() => journal.onSynced(1)).toThrow(AssertionError);
    journal.recordState({ term: term(1), votedFor: me });
    journal.flush(none);
    expect(() => journal.onSynced(2)).toThrow(AssertionError);
  });

  test("does not modify a flushed batch's bytes while it collects the next batch", () => {
    const { journal } = createJournal();
    journal.recordState({ term: term(1), votedFor: me });
    const [append] = journal.flush(none);
    const bytes = append?.kind === "append" ? append.bytes : new Uint8Array();
    const before = bytes.slice();
    journal.recordState({ term: term(2), votedFor: null });
    journal.recordPeer(nodeId(2), 5);
    expect(bytes).toEqual(before);
  });
});

describe("a batch header", () => {
  test("starts each batch and records that all earlier bytes are durable", () => {
    const bench = new Workbench();
    for (const number of [1, 2, 3]) {
      bench.recordState(number, me);
      bench.syncAll();
    }
    const headers = batchHeadersOf(bench.disk);
    expect(headers.length).toBe(4);
    for (const header of headers) expect(header.durableOffset).toBe(header.offset);
  });

  test("contains the commit index, capped at the last entry before its batch", () => {
    const bench = new Workbench();
    bench.recordState(1, me);
    for (let count = 0; count < 5; count++) bench.recordEntry(null);
    bench.commitIndex = logIndex(5);
    bench.syncAll();
    expect(batchHeadersOf(bench.disk).at(-1)!.commitIndex).toBe(logIndex(0));
    bench.recordState(2, null);
    bench.syncAll();
    expect(batchHeadersOf(bench.disk).at(-1)!.commitIndex).toBe(logIndex(5));
    bench.reopen();
    expect(bench.recovered.commitIndex).toBe(logIndex(5));
  });

  test("caps its commit index below any entry that its batch replaces", () => {
    const bench = new Workbench();
    bench.recordState(1, me);
    for (let count = 0; count < 5; count++) bench.recordEntry(null);
    bench.syncAll();
    bench.recordState(2, null);
    bench.recordEntry(encodeUtf8("id-mismatch"), logIndex(3));
    bench.commitIndex = logIndex(3);
    bench.syncAll();
    expect(batchHeadersOf(bench.disk).at(-1)!.commitIndex).toBe(logIndex(2));
  });
});

describe("a trailer", () => {
  test("is written once after a synced batch, marks that batch as durable, and is not synced itself", () => {
    const bench = new Workbench();
    expect(bench.journal.writeTrailer(none)).toEqual([]);
    bench.recordState(1, me);
    expect(bench.journal.writeTrailer(none)).toEqual([]);
    bench.flush();
    expect(bench.journal.writeTrailer(none)).toEqual([]);
    bench.finishSync();
    const size = bench.disk.size("node1.log");
    const effects = bench.journal.writeTrailer(none);
    expect(kindsOf(effects)).toEqual(["append"]);
    for (const effect of effects) performDiskEffect(bench.disk, effect);
    expect(batchHeadersOf(bench.disk).at(-1)).toMatchObject({ offset: size, durableOffset: size });
    expect(bench.journal.writeTrailer(none)).toEqual([]);
  });

  test("is not marked as durable by the next batch header", () => {
    const bench = new Workbench();
    bench.recordState(1, me);
    bench.syncAll();
    bench.writeTrailer();
    const trailerOffset = batchHeadersOf(bench.disk).at(-1)!.offset;
    bench.recordState(2, me);
    bench.flush();
    expect(batchHeadersOf(bench.disk).at(-1)).toMatchObject({
      offset: trailerOffset + batchHeaderRecordBytes,
      durableOffset: trailerOffset,
    });
  });
});

describe("a full segment", () => {
  test("is closed before the next batch and named after its first index", () => {
    const bench = new Workbench();
    bench.recordState(1, me);
    bench.recordEntry(new Uint8Array(segmentBytesMax));
    bench.syncAll();
    expect(bench.disk.list()).toEqual(["node1.log"]);
    bench.recordEntry(new Uint8Array(segmentBytesMax));
    bench.syncAll();
    bench.recordEntry(null);
    bench.syncAll();
    expect(bench.disk.list()).toEqual([
      "node1.000000000000001.log",
      "node1.000000000000002.log",
      "node1.log",
    ]);
  });

  test("gets a unique name that sorts in log order, even after entries were replaced", () => {
    const bench = new Workbench();
    for (let round = 1; round <= 5; round++) {
      bench.recordState(round, me);
      bench.recordEntry(new Uint8Array(segmentBytesMax).fill(round), logIndex(1));
      bench.syncAll();
      bench.recordEntry(null);
      bench.syncAll();
    }
    const names = bench.disk.list().slice(0, -1);
    expect(new Set(names).size).toBe(names.length);
    bench.reopen();
    expect(bench.recovered.segmentCount).toBe(names.length + 1);
    expect(contents(bench.recovered)).toBe(bench.states.at(-1)!);
  });

  test("is followed by a segment whose header has the term, vote, peers and configuration", () => {
    const bench = new Workbench();
    bench.recordState(4, nodeId(3));
    bench.recordPeer(nodeId(2), 0x22);
    bench.recordEntry({ ...three, learners: [nodeId(4)] });
    bench.recordEntry(new Uint8Array(segmentBytesMax));
    bench.syncAll();
    bench.recordEntry(null);
    bench.syncAll();
    const source = fileSource(bench.disk, "node1.log");
    const [header] = readSegment({ name: "node1.log", role: "active", source });
    expect(header!.record).toMatchObject({
      segment: 2,
      previous: { index: 2, term: 4 },
      hardState: { term: 4, votedFor: 3 },
      peers: new Map([[nodeId(2), 0x22]]),
      configuration: { ...three, learners: [nodeId(4)] },
    });
  });
});

describe("the configuration after a restart", () => {
  const changed: Configuration = { ...three, learners: [nodeId(4)] };

  /** Closes the current segment, then removes the files that a new snapshot covers. */
  function rotateAndCompact(bench: Workbench): void {
    bench.recordEntry(new Uint8Array(segmentBytesMax));
    bench.syncAll();
    bench.recordEntry(null);
    bench.syncAll();
    bench.commitIndex = bench.lastIndex;
    bench.recordSnapshot("kept");
    bench.syncAll();
    bench.removeObsoleteFiles();
  }

  test("ignores an entry that was overwritten in a segment that has since been removed", () => {
    const bench = new Workbench();
    bench.recordState(1, me);
    bench.recordEntry(changed);
    bench.recordState(2, null);
    bench.recordEntry(null, logIndex(1));
    rotateAndCompact(bench);
    bench.reopen();
    expect(bench.removed).toBe(1);
    expect(bench.recovered.configuration).toEqual(three);
  });

  test("ignores an entry that was overwritten in a later segment", () => {
    const bench = new Workbench();
    bench.recordState(1, me);
    bench.recordEntry(new Uint8Array(segmentBytesMax));
    bench.recordEntry(changed);
    bench.syncAll();
    bench.recordState(2, null);
    bench.recordEntry(null, logIndex(2));
    bench.syncAll();
    bench.commitIndex = logIndex(2);
    bench.recordSnapshot("kept");
    bench.syncAll();
    bench.removeObsoleteFiles();
    bench.reopen();
    expect(bench.removed).toBe(1);
    rotateAndCompact(bench);
    bench.reopen();
    expect(bench.removed).toBe(2);
    expect(bench.recovered.configuration).toEqual(three);
  });

  test("comes from a received snapshot even if that snapshot's record has been removed", () => {
    const bench = new Workbench();
    bench.recordState(1, me);
    bench.recordSnapshot("discarded", changed);
    bench.syncAll();
    bench.removeObsoleteFiles();
    rotateAndCompact(bench);
    bench.reopen();
    expect(bench.removed).toBe(1);
    expect(bench.recovered.configuration).toEqual(changed);
  });
});

describe("the writer fails an assertion on a", () => {
  const invalidRecords: readonly (readonly [string, (bench: Workbench) => void])[] = [
    ["gap before an entry", (bench) => bench.recordEntry(null, logIndex(9))],
    ["decreasing term", (bench) => bench.recordState(1, null)],
    ["second vote in a term", (bench) => bench.recordState(2, nodeId(3))],
    ["revoked vote", (bench) => bench.recordState(2, null)],
    [
      "replacement of a committed entry",
      (bench) => {
        bench.commitIndex = logIndex(2);
        bench.recordEntry(null);
        bench.syncAll();
        bench.recordEntry(null, logIndex(2));
      },
    ],
  ];
  for (const [name, act] of invalidRecords) {
    test(name, () => {
      const bench = new Workbench();
      bench.recordState(2, me);
      bench.recordEntry(null);
      bench.recordEntry(null);
      bench.syncAll();
      expect(() => act(bench)).toThrow(AssertionError);
    });
  }
});

test("after a partial write on a full disk, the next start recovers all durable records", () => {
  const bench = new Workbench();
  bench.recordState(1, me);
  bench.recordEntry(encodeUtf8("durable"));
  bench.syncAll();
  const durableState = bench.states.at(-1)!;
  bench.disk.faults = ({ kind }) =>
    kind === "append"
      ? { kind: "partial-write", code: "disk-full", bytes: batchHeaderRecordBytes + 30 }
      : null;
  bench.recordEntry(new Uint8Array(500));
  expect(() => bench.flush()).toThrow("append node1.log: disk-full");
  bench.disk.faults = () => null;
  const { recovered } = open(bench.disk);
  expect(contents(recovered)).toBe(durableState);
  expect(recovered.truncatedTail).toMatchObject({ bytes: 30 });
});
