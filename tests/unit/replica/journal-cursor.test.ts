/**
 * Writes random journals with overwritten entries, rotations and restarts, and checks that a cursor
 * reads back exactly the final log, even if some reads return wrong bytes.
 */
import { expect, test } from "bun:test";
import { seededRandom } from "../../../src/base/random.ts";
import { estimatedEntryBytes, Log, zeroEntryId } from "../../../src/raft/log.ts";
import { CompactedTerms } from "../../../src/replica/catch-up/compacted-terms.ts";
import { JournalCursor } from "../../../src/replica/catch-up/journal-cursor.ts";
import { Counters } from "../../../src/replica/counters.ts";
import { ChunkReader } from "../../../src/replica/snapshots/snapshot-file.ts";
import { misread, misreadStyles, SimDisk } from "../../../src/simulator/disk.ts";
import { pick } from "../../../src/simulator/distributions.ts";
import { performDiskEffect } from "../../../src/storage/disk.ts";
import { openJournal } from "../../../src/storage/open-journal.ts";
import { skipSections } from "../../../src/storage/snapshot.ts";

function writeJournal(seed: number) {
  const random = seededRandom(seed);
  // Only large segments have seek points after their start.
  const bodyBytesMax = seed % 5 === 0 ? 30_000 : 300;
  const disk = new SimDisk({ folder: "n1", onSyncStarted: () => {} });
  const create = { incarnation: 1, configuration: { voters: [1, 2], outgoing: [], learners: [] } };
  const sizes = { segmentBytesMax: 20 * bodyBytesMax, extensionBytes: 4096 };
  const open = () =>
    openJournal({ disk, node: 1, cluster: 1, create, restore: skipSections, ...sizes }).journal;
  let journal = open();
  const log = new Log(zeroEntryId, []);
  for (let term = 1; term <= 15; term++) {
    journal.recordState({ term, votedFor: null });
    if (term > 1 && random.below(2) === 0)
      log.truncate(Math.max(1, log.lastIndex - random.below(10)), 0);
    for (let count = 1 + random.below(12); count > 0; count--) {
      const body = new Uint8Array(1 + random.below(bodyBytesMax)).fill(term);
      log.append({ index: log.lastIndex + 1, term, time: 0, kind: "command", body });
    }
    for (const entry of log.drainUnrecorded()) journal.recordEntry(entry);
    for (const effect of journal.flush({ commitIndex: 0 })) {
      performDiskEffect(disk, effect);
      if (effect.kind === "sync") journal.onSynced(disk.finishSync(effect.operationId).operationId);
    }
    if (random.below(15) === 0) journal = open();
  }
  const terms = new CompactedTerms(log.base);
  terms.copyFrom(log, log.lastIndex);
  return { random, disk, index: journal.index, log, terms, bodyBytesMax };
}

const seeds = Array.from({ length: 20 }, (_, at) => at + 1);

test.each(seeds)("a cursor returns the compacted entries and no others (seed %i)", (seed) => {
  const { random, disk, index, log, terms, bodyBytesMax } = writeJournal(seed);
  disk.misreads = ({ count, bytes }) =>
    count % 5 === 0
      ? misread(pick(random, misreadStyles), bytes, random.below(bytes.length))
      : bytes;
  const base = { index: log.lastIndex - 1 };
  const from = 1 + random.below(base.index);
  const reader = new ChunkReader(() => 1);
  const cursor = new JournalCursor(from, {
    index,
    terms,
    log: { base },
    reader,
    counters: new Counters(),
  });
  const sent = [];
  for (let turn = 0; turn < 500; turn++) {
    cursor.readAhead(1 + random.below(3 * bodyBytesMax));
    for (const read of reader.drainDiskEffects())
      reader.onRead(1, performDiskEffect(disk, read).bytes);
    if (!cursor.hasEntries) continue;
    expect(cursor.entryAt(cursor.nextIndex).index).toBe(from + sent.length);
    const entries = cursor.entriesFrom(cursor.nextIndex, bodyBytesMax);
    const bytes = entries.reduce((sum, entry) => sum + estimatedEntryBytes(entry), 0);
    if (entries.length > 1) expect(bytes).toBeLessThanOrEqual(bodyBytesMax);
    sent.push(...entries);
  }
  expect(sent).toEqual(log.entriesFrom(from, Infinity).slice(0, -1));
});

test("a cursor stops reading once a chunk of entries is waiting to be sent", () => {
  const { disk, index, log, terms, bodyBytesMax } = writeJournal(1);
  const reader = new ChunkReader(() => 1);
  const counters = new Counters();
  const cursor = new JournalCursor(1, { index, terms, log: { base: log.last }, reader, counters });
  const chunkBytes = 2 * bodyBytesMax;
  for (let turn = 0; turn < 100; turn++) {
    cursor.readAhead(chunkBytes);
    for (const read of reader.drainDiskEffects())
      reader.onRead(1, performDiskEffect(disk, read).bytes);
  }
  const bytes = cursor.entriesFrom(1, Infinity).reduce((sum, { body }) => sum + body.length, 0);
  expect(bytes).toBeWithin(1, 2 * chunkBytes);
});

test.each([
  ["length", 6],
  ["contents", 20],
])("a cursor gives up at a record with damaged %s", (_, at) => {
  const { disk, index, log, terms } = writeJournal(1);
  disk.overwrite(index.seek(0).segment.name, at, Uint8Array.of(0xff));
  const reader = new ChunkReader(() => 1);
  const cursor = new JournalCursor(1, {
    index,
    terms,
    log: { base: log.last },
    reader,
    counters: new Counters(),
  });
  for (let turn = 0; turn < 3; turn++) {
    expect(cursor.state).toBe("idle");
    cursor.readAhead(1000);
    reader.onRead(1, performDiskEffect(disk, reader.drainDiskEffects()[0]).bytes);
  }
  expect(cursor).toMatchObject({ state: "failed", hasEntries: false });
});

test.each([1, 2, 3])("the compacted terms answer as the log would (seed %i)", (seed) => {
  const { random, log, terms } = writeJournal(seed);
  log.compact(random.below(log.lastIndex));
  terms.forgetBefore(log.base.index);
  for (let index = 0; index <= log.lastIndex; index++) {
    if (index >= log.base.index) expect(terms.termAt(index)).toBe(log.termAt(index));
    for (let term = 0; term <= log.lastTerm; term++)
      expect(terms.findConflictByTerm(index, term)).toBe(
        log.findConflictByTerm(index, term)?.index ?? null,
      );
  }
});
