/** Tests finding records and batch headers in files that are larger than one read chunk. */

import { describe, expect, test } from "bun:test";
import { logIndex, millis, term } from "../../../src/base/ids.ts";
import { performDiskEffect } from "../../../src/storage/disk.ts";
import {
  batchHeaderRecordBytes,
  recordAlignment,
  writeBatchHeader,
} from "../../../src/storage/record.ts";
import {
  type ByteSource,
  findDurabilityHeader,
  findNextBatchHeader,
} from "../../../src/storage/record-reader.ts";
import { salvageJournal } from "../../../src/storage/salvage.ts";
import { restoreStore } from "../../../src/store/snapshot-sections.ts";
import { sweep } from "../../support/harness/sweep.ts";
import { cluster, me, newDisk, open, Workbench } from "./workbench.ts";

const headerChecksum = 77;
const bad = { offset: 96, headerChecksum };
/**
 * The end of the first read chunk. The search starts at the invalid byte and reads 4 MiB at a time.
 */
const chunkEnd = bad.offset + 2 ** 22;

/**
 * Returns a file of zeros with a single batch header, which marks everything before it as durable.
 */
function fileWithHeaderAt(offset: number, size: number): ByteSource {
  const bytes = new Uint8Array(size);
  writeBatchHeader(bytes, offset, {
    ...{ offset, durableOffset: offset, headerChecksum, commitIndex: logIndex(7), openCount: 1 },
    ...{ hardState: { term: term(2), votedFor: null }, overwrittenCount: 0 },
    last: { index: logIndex(9), term: term(2) },
  });
  return { size, read: (from, length) => bytes.subarray(from, from + length) };
}

describe("a batch header near the end of a chunk is found", () => {
  for (const rest of sweep({ sample: [0], whole: [0, recordAlignment, 5000] })) {
    test(`with ${rest} bytes after it`, () => {
      const first = chunkEnd - batchHeaderRecordBytes - 2 * recordAlignment;
      for (let offset = first; offset <= chunkEnd + recordAlignment; offset += recordAlignment) {
        const source = fileWithHeaderAt(offset, offset + batchHeaderRecordBytes + rest);
        expect(findNextBatchHeader(source, bad)?.offset).toBe(offset);
        expect(findDurabilityHeader(source, bad)?.offset).toBe(offset);
      }
    });
  }
});

test("a batch header whose durable offset only reaches the invalid byte does not prove damage", () => {
  const source = fileWithHeaderAt(bad.offset, bad.offset + batchHeaderRecordBytes);
  expect(findNextBatchHeader(source, bad)?.offset).toBe(bad.offset);
  expect(findDurabilityHeader(source, bad)).toBeNull();
});

test.each([5, 6])(
  "all %d entries are recovered if the fifth one spans a chunk boundary",
  (count) => {
    const disk = newDisk();
    const { journal } = open(disk);
    journal.recordState({ term: term(1), votedFor: null });
    const entry = {
      kind: "command",
      term: term(1),
      time: millis(0),
      body: new Uint8Array(1_000_000),
    } as const;
    for (let index = 1; index <= count; index++)
      journal.recordEntry({ ...entry, index: logIndex(index) });
    for (const effect of journal.flush({ commitIndex: logIndex(0) }))
      performDiskEffect(disk, effect);
    expect(open(disk).recovered.entries.length).toBe(count);
  },
);

test("the vote in the last batch is salvaged no matter how much of the preceding trailer is damaged", () => {
  const bench = new Workbench();
  bench.recordState(1, null);
  bench.syncAll();
  const trailerAt = bench.disk.size("node1.log");
  bench.writeTrailer();
  bench.reopen();
  const lastBatchAt = bench.disk.size("node1.log");
  bench.recordState(2, me);
  bench.syncAll();
  const from = trailerAt - recordAlignment;
  for (let end = trailerAt; end <= lastBatchAt; end++) {
    const disk = bench.disk.copy();
    disk.overwrite("node1.log", from, new Uint8Array(end - from).fill(0xee));
    const result = salvageJournal(disk, { node: me, cluster }, restoreStore);
    const hardState = result.kind === "salvaged" ? result.salvage.state.hardState : null;
    expect(hardState, `damage up to byte ${end}`).toEqual({ term: term(2), votedFor: me });
  }
});
