/**
 * Tests what scanning and salvage report for segments that are built record by record, including
 * segments that no node would write.
 */

import { describe, expect, test } from "bun:test";
import { concat } from "../../../src/base/bytes.ts";
import { logIndex, millis, nodeId, term } from "../../../src/base/ids.ts";
import type { Configuration } from "../../../src/raft/types.ts";
import { closedSegmentName, snapshotName } from "../../../src/storage/file-names.ts";
import { WriteBatch } from "../../../src/storage/journal.ts";
import {
  type BatchHeader,
  batchHeaderRecordBytes,
  encodeSegmentHeader,
  frameBytes,
  readChecksum,
  recordBytes,
  recordKinds,
  type SegmentHeader,
  writeBatchHeader,
  writeChecksums,
  writeFrame,
} from "../../../src/storage/record.ts";
import { RecordReader } from "../../../src/storage/record-reader.ts";
import {
  openOrSalvage,
  planRepairedJournal,
  salvageJournal,
} from "../../../src/storage/salvage.ts";
import { scanJournal } from "../../../src/storage/scan.ts";
import { findSegmentFiles } from "../../../src/storage/segment-files.ts";
import { encodeSnapshot } from "../../../src/storage/snapshot.ts";
import { restoreStore, storeSections } from "../../../src/store/snapshot-sections.ts";
import { createStore } from "../../../src/store/store.ts";
import { cluster, me, newDisk, three } from "./workbench.ts";

const id = (index: number, termNumber = 2) => ({ index: logIndex(index), term: term(termNumber) });
const identity = { node: me, cluster, incarnation: 1 };
const hardState = { term: term(2), votedFor: me };
const snapshot = { last: id(3), bytes: 100, checksum: 1, extension: "snap" };
const withLearner = (node: number): Configuration => ({ ...three, learners: [nodeId(node)] });

/**
 * Builds a segment file record by record. By default, the segment starts after entry 5 and has
 * commit index 3.
 */
class Segment {
  bytes: Uint8Array;
  readonly #header: Omit<SegmentHeader, "kind" | "version">;
  #checksum: number;

  constructor(fields: Partial<SegmentHeader> = {}) {
    this.#header = {
      ...{ identity, hardState, snapshot, segment: 2, previousChecksum: 0, previous: id(5) },
      ...{ commitIndex: logIndex(3), openCount: 1, peers: new Map(), configuration: three },
      ...fields,
    };
    this.bytes = encodeSegmentHeader(this.#header);
    this.#checksum = readChecksum(this.bytes, 0);
  }

  next(fields: Partial<SegmentHeader> = {}): Segment {
    return new Segment({
      segment: this.#header.segment + 1,
      previousChecksum: this.#checksum,
      ...fields,
    });
  }

  batchHeader(last: number, fields: Partial<BatchHeader> = {}): this {
    const record = new Uint8Array(batchHeaderRecordBytes);
    const offset = this.bytes.length;
    writeBatchHeader(record, 0, {
      ...this.#header,
      ...{ offset, durableOffset: offset, headerChecksum: readChecksum(this.bytes, 0) },
      ...{ last: id(last), overwrittenCount: 0, ...fields },
    });
    return this.#append(record);
  }

  record(add: (batch: WriteBatch) => void): this {
    const batch = new WriteBatch();
    add(batch);
    return this.#append(batch.drain().subarray(batchHeaderRecordBytes));
  }

  entry(index: number, body = three): this {
    return this.record((batch) =>
      batch.addEntry({ ...id(index), time: millis(0), kind: "configuration", body }),
    );
  }

  /** Appends a record with a valid checksum and an all-zero payload. */
  zeros(kind: number, payloadBytes = 0): this {
    const record = new Uint8Array(recordBytes(payloadBytes));
    writeFrame(record, 0, { kind, payloadBytes });
    return this.#append(record);
  }

  damage(bytesFromEnd = 1): this {
    this.bytes[this.bytes.length - bytesFromEnd]! ^= 1;
    return this;
  }

  #append(record: Uint8Array): this {
    this.#checksum = writeChecksums(record, this.#checksum);
    this.bytes = concat([this.bytes, record]);
    return this;
  }
}

function diskWith(...segments: Segment[]) {
  const disk = newDisk();
  for (const [at, { bytes }] of segments.entries())
    disk.create(at === segments.length - 1 ? "node1.log" : closedSegmentName(me, at + 1), bytes);
  return disk;
}

const scan = (...segments: Segment[]) =>
  scanJournal(findSegmentFiles(diskWith(...segments), me).files, {
    from: "any-segment",
    keep: "entries",
    policy: "salvage",
  });

function salvaged(disk: ReturnType<typeof newDisk>) {
  const result = salvageJournal(disk, identity, restoreStore);
  if (result.kind === "unrecoverable") throw new Error(result.reason);
  return result.salvage;
}

describe("a segment header", () => {
  test.each<[string, string, Partial<SegmentHeader>]>([
    ["node", "other-identity", { identity: { ...identity, node: nodeId(2) } }],
    ["cluster", "other-identity", { identity: { ...identity, cluster: 9 } }],
    ["incarnation", "other-identity", { identity: { ...identity, incarnation: 9 } }],
    ["last index", "header-mismatch", { previous: id(6) }],
    ["last term", "header-mismatch", { previous: id(5, 1) }],
    ["term", "header-mismatch", { hardState: { ...hardState, term: term(3) } }],
    ["vote", "header-mismatch", { hardState: { ...hardState, votedFor: null } }],
    ["commit index", "header-mismatch", { commitIndex: logIndex(4) }],
    ["snapshot checksum", "header-mismatch", { snapshot: { ...snapshot, checksum: 2 } }],
    ["snapshot index", "header-mismatch", { snapshot: { ...snapshot, last: id(2) } }],
  ])(
    "whose %s contradicts the intact previous segment is reported as %s, not repaired",
    (_, reason, fields) => {
      const first = new Segment();
      expect(scan(first, first.next(fields)).problem).toMatchObject({ reason });
    },
  );

  test("may refer to a snapshot whose record was damaged", () => {
    const first = new Segment({ snapshot: null })
      .zeros(recordKinds.snapshot)
      .damage()
      .batchHeader(5);
    expect(scan(first, first.next())).toMatchObject({ problem: null, state: { snapshot } });
  });

  test("that skips a segment number indicates damage of unknown length", () => {
    const first = new Segment();
    expect(scan(first, first.next({ segment: 4 })).damages).toEqual([
      { file: "node1.log", offset: 0, bytes: 0 },
    ]);
  });

  test("lets the log resume after the damaged end of a closed segment", () => {
    const first = new Segment().entry(6).damage();
    const { damages, log } = scan(first, first.next({ previous: id(6) }));
    expect(damages).toMatchObject([{ file: closedSegmentName(me, 1), bytes: 48 }]);
    expect(log?.gap).toMatchObject({ from: 6, to: 6 });
  });

  test("resets the count of overwritten entries", () => {
    const first = new Segment().entry(5);
    expect(scan(first, first.next().batchHeader(5)).problem).toBeNull();
  });

  test("provides the open count and durable offset until the first batch header", () => {
    const segment = new Segment({ openCount: 4 });
    expect(scan(segment)).toMatchObject({
      openCount: 4,
      durableOffset: segment.bytes.length,
      recordCount: 1,
    });
    const durableOffset = segment.entry(6).bytes.length;
    expect(scan(segment.batchHeader(6, { openCount: 5 }))).toMatchObject({
      openCount: 5,
      durableOffset,
    });
  });
});

describe("the first batch header after damage", () => {
  const damaged = () => new Segment().entry(6).damage();

  test.each<[string, Partial<BatchHeader>]>([
    ["term-decreases", { hardState: { ...hardState, term: term(1) } }],
    ["commit-decreases", { commitIndex: logIndex(2) }],
    ["commit-of-unknown-entry", { commitIndex: logIndex(7) }],
    ["gap-too-long", { last: { index: logIndex(2 ** 24 + 7), term: term(2) } }],
  ])("is checked for the inconsistency %s", (inconsistency, fields) => {
    expect(scan(damaged().batchHeader(6, fields)).problem).toMatchObject({ inconsistency });
  });

  test("provides the open count, the commit index and the count of overwritten entries", () => {
    const fields = { openCount: 7, commitIndex: logIndex(6), overwrittenCount: 2 };
    expect(scan(damaged().batchHeader(6, fields))).toMatchObject({
      openCount: 7,
      log: { commitIndex: 6 },
      state: { overwrittenCount: 2 },
    });
  });

  test("ends the damaged range, even if another batch header follows", () => {
    expect(scan(damaged().batchHeader(6).batchHeader(6)).damages).toMatchObject([{ bytes: 48 }]);
  });
});

test("no entry is missing if only the frame of a batch header is damaged", () => {
  for (let byte = 0; byte < frameBytes; byte++) {
    const segment = new Segment().batchHeader(5).damage(batchHeaderRecordBytes - byte);
    expect(scan(segment.entry(6).batchHeader(6)).log?.gap).toBeNull();
  }
});

test("the base configuration is unknown if the entry at the log's base is overwritten", () => {
  expect(scan(new Segment().entry(6)).baseConfiguration).toEqual(three);
  expect(scan(new Segment().entry(5)).baseConfiguration).toBeNull();
});

test("a received snapshot resets the log and its configuration, unless it is older than the active snapshot", () => {
  const configuration = withLearner(4);
  const received = (index: number) =>
    scan(
      new Segment().record((batch) =>
        batch.addSnapshot({
          kind: "snapshot",
          id: { ...snapshot, last: id(index) },
          log: "discarded",
          configuration,
        }),
      ),
    );
  expect(received(9)).toMatchObject({ log: { base: id(9) }, baseConfiguration: configuration });
  expect(received(2).problem).toMatchObject({ inconsistency: "snapshot-decreases" });
});

test("damage before a snapshot record is not reported as a missing segment", () => {
  const { files } = findSegmentFiles(diskWith(new Segment().entry(6).damage().batchHeader(6)), me);
  expect(scanJournal(files, { from: "first-segment", keep: "nothing" }).problem?.kind).toBe(
    "damaged",
  );
});

test("an unfinished .new file from a node's first start does not count as a journal", () => {
  const disk = newDisk();
  disk.create("node1.log.new", new Segment({ segment: 1 }).bytes);
  expect(findSegmentFiles(disk, me).files).toEqual([]);
});

describe("a last record with a valid checksum is not a torn write", () => {
  test.each(Object.entries(recordKinds))("if it is a malformed %s", (_, kind) => {
    expect(scan(new Segment().zeros(kind)).problem).toMatchObject({
      kind: "incompatible",
      reason: "malformed",
    });
  });

  test("if its kind is unknown, even if it is larger than a 4 MiB read chunk", () => {
    expect(scan(new Segment().zeros(7, 2 ** 22)).problem).toMatchObject({
      kind: "incompatible",
      reason: "unknown-kind",
    });
  });
});

test("a record of kind 0 is treated as never written, even if its checksum matches", () => {
  expect(scan(new Segment().zeros(0)).problem).toMatchObject({
    kind: "torn-write",
    reason: "no-record",
  });
});

test.each([
  ["kind", frameBytes - 1],
  ["magic", frameBytes],
])("a first record with the wrong %s is rejected as a malformed header", (_, at) => {
  const segment = new Segment();
  segment.bytes[at] = recordKinds.entry;
  writeChecksums(segment.bytes, 0);
  expect(scan(segment).problem).toMatchObject({ reason: "malformed" });
});

test("a growing file is read in one call, and only up to its initial size", () => {
  const { bytes } = new Segment().entry(6).entry(7);
  let reads = 0;
  const read = (offset: number, length: number) => {
    reads += 1;
    return bytes.subarray(offset, offset + length);
  };
  const reader = new RecordReader({ size: bytes.length - 1, read });
  expect([1, 2, 3].map(() => reader.next().kind)).toEqual(["record", "record", "bad"]);
  expect(reads).toBe(1);
});

describe("salvage", () => {
  function diskWithSnapshot(index: number, snapshotCluster = cluster) {
    const disk = diskWith(new Segment().entry(6).batchHeader(6, { commitIndex: logIndex(6) }));
    const header = {
      last: id(index),
      time: millis(0),
      configuration: withLearner(4),
      cluster: snapshotCluster,
    };
    disk.create(
      snapshotName(me, { last: { index }, extension: "snap" }),
      encodeSnapshot(header, storeSections(createStore())).bytes,
    );
    return disk;
  }

  test("rejects a journal from another node or cluster, but accepts any cluster if the expected ID is 0", () => {
    for (const other of [{ node: nodeId(2) }, { cluster: 9 }]) {
      const disk = diskWith(new Segment({ identity: { ...identity, ...other } }));
      expect(() => salvaged(disk)).toThrow("other-identity");
    }
    expect(
      salvageJournal(diskWith(new Segment()), { node: me, cluster: 0 }, restoreStore).kind,
    ).toBe("salvaged");
  });

  test("rejects an empty folder", () => {
    expect(() => salvaged(newDisk())).toThrow("identity-lost");
  });

  test("is not attempted if the disk is full", () => {
    const disk = diskWith(new Segment({ segment: 1, snapshot: null }));
    disk.faults = () => ({ kind: "refused", code: "disk-full" });
    const create = { incarnation: 1, configuration: three };
    expect(() => openOrSalvage({ restore: restoreStore, disk, node: me, cluster, create })).toThrow(
      "cannot open",
    );
  });

  test("does not use a snapshot from another cluster", () => {
    expect(salvaged(diskWithSnapshot(5, 9)).snapshot).toBeNull();
  });

  test("takes the members from a snapshot that extends past the end of the log", () => {
    expect(salvaged(diskWithSnapshot(9)).state.configuration).toEqual(withLearner(4));
  });

  test("collects former members from segment headers and from entries before the damage", () => {
    const segment = new Segment({ configuration: withLearner(4) }).entry(6, withLearner(5));
    segment.entry(7).damage().batchHeader(7).entry(8);
    expect(salvaged(diskWith(segment)).otherMembers).toEqual([2, 3, 4, 5].map(nodeId));
  });

  test("recovers the recorded incarnations of peers", () => {
    const segment = new Segment().record((batch) =>
      batch.addPeer({ node: nodeId(2), incarnation: 8 }),
    );
    expect(salvaged(diskWith(segment)).state.peers.get(nodeId(2))).toBe(8);
  });

  test("passes the commit index on to the repaired journal", () => {
    const plan = planRepairedJournal(salvaged(diskWithSnapshot(5)), {
      peers: new Map(),
      fetched: null,
    });
    expect(plan.commitIndex).toBe(logIndex(6));
  });
});

test("a segment is reported as missing if the first segment overwrites earlier entries that no snapshot covers", () => {
  const problemWith = (fields: Partial<SegmentHeader>) => {
    const segment = new Segment({ segment: 1, snapshot: null, ...fields }).entry(4);
    const { files } = findSegmentFiles(diskWith(segment), me);
    return scanJournal(files, { from: "first-segment", keep: "entries" }).problem;
  };
  expect(problemWith({})).toMatchObject({ reason: "segment-missing" });
  expect(problemWith({ previous: id(3) })).toBeNull();
});
