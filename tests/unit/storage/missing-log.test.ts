/**
 * Tests that startup never deletes a snapshot that may be the only copy of entries that the log has
 * lost.
 */
import { expect, test } from "bun:test";
import {
  checkNotCopied,
  isJournalDeleted,
  recordLocation,
} from "../../../src/storage/copy-detection.ts";
import { readCandidate } from "../../../src/storage/disaster-recovery.ts";
import { restoreStore } from "../../../src/store/snapshot-sections.ts";
import { me, newDisk, open, three, Workbench } from "./workbench.ts";

const file = "node1.log";
const snapshot = "node1.000000000000002.snap";
const alone = { voters: [me], outgoing: [], learners: [] };

/**
 * Creates a journal with two entries and a snapshot that covers both. `ends` contains each entry's
 * end offset.
 */
function journalWithSnapshot(members) {
  const bench = new Workbench(newDisk(), 4096);
  recordLocation(bench.disk, me, bench.journal.end);
  bench.recordState(1, me);
  const ends = [members, null].map((body) => {
    bench.recordEntry(body);
    bench.syncAll();
    return bench.journal.end.bytes;
  });
  bench.commitIndex = 2;
  bench.recordSnapshot("kept");
  bench.syncAll();
  return { disk: bench.disk, ends };
}

test("a snapshot without a log is rejected, and no files are deleted", () => {
  const { disk } = journalWithSnapshot(three);
  disk.remove(file);
  const files = disk.list();
  checkNotCopied(disk, me);
  expect(() => open(disk)).toThrow("data/node1.log is missing");
  expect(disk.list()).toEqual(files);
});

test("a location file with neither a log nor a snapshot shows that the journal was deleted", () => {
  const { disk } = journalWithSnapshot(three);
  disk.remove(file);
  expect(isJournalDeleted(disk, me)).toBe(false);
  disk.remove(snapshot);
  expect(isJournalDeleted(disk, me)).toBe(true);
  // A new node creates its first location file before its journal, so that file does not indicate a
  // deletion.
  checkNotCopied(disk, me);
  expect(isJournalDeleted(disk, me)).toBe(false);
  expect(isJournalDeleted(newDisk(), me)).toBe(false);
});

test("a single-node cluster rejects a log that ends before its snapshot, and recovery uses that snapshot", () => {
  const { disk, ends } = journalWithSnapshot(alone);
  disk.loseEnd(file, ends[0], "zeros");
  expect(() => open(disk)).toThrow("was truncated");
  expect(readCandidate(disk, me, restoreStore)).toMatchObject({ last: { index: 2 } });
});

test.each([
  ["the log has all its entries", alone, 1],
  ["it may have come from a leader", three, 0],
])("a snapshot that has no journal record is deleted if %s", (_, members, keptEntry) => {
  const { disk, ends } = journalWithSnapshot(members);
  disk.loseEnd(file, ends[keptEntry], "zeros");
  expect(open(disk).recovered.entries).toHaveLength(keptEntry + 1);
  expect(disk.list()).not.toContain(snapshot);
});
