/**
 * Tests that a single read that returns wrong bytes, at any point during startup or salvage,
 * changes neither the outcome nor the files.
 */
import { describe, expect, test } from "bun:test";
import { OperatorError } from "../../../src/base/error.ts";
import { misread, misreadStyles, type SimDisk } from "../../../src/simulator/disk.ts";
import { checkNotCopied, recordLocation } from "../../../src/storage/copy-detection.ts";
import { readCandidate } from "../../../src/storage/disaster-recovery.ts";
import { openOrSalvage } from "../../../src/storage/salvage.ts";
import { restoreStore } from "../../../src/store/snapshot-sections.ts";
import { sampled } from "../../support/harness/sweep.ts";
import { cluster, contents, me, newDisk, open, three, Workbench } from "./workbench.ts";

const file = "node1.log";

/**
 * Creates a journal with a closed segment, a snapshot and a preallocated active segment. `ends`
 * contains the end offsets of the last three batches.
 */
function usedJournal() {
  const bench = new Workbench(newDisk(), 4096);
  recordLocation(bench.disk, me, bench.journal.end);
  bench.recordState(1, me);
  const write = (bytes: number): number => {
    bench.recordEntry(new Uint8Array(bytes).fill(7));
    bench.syncAll();
    return bench.journal.end.bytes;
  };
  write(10);
  bench.commitIndex = 1;
  bench.recordSnapshot("kept");
  write(4000);
  return { bench, disk: bench.disk, ends: [write(50), write(50), write(50)] };
}

const journals: Record<string, (used: ReturnType<typeof usedJournal>) => void> = {
  "a node was killed": () => {},
  "a node was stopped": ({ bench, disk }) => {
    bench.writeTrailer();
    bench.cutZeros();
    recordLocation(disk, me, bench.journal.end);
  },
  "a torn write": ({ disk, ends }) => disk.flipBit(file, 8 * (ends[2] - 20)),
  "damage that only one batch header proves": ({ disk, ends }) =>
    disk.flipBit(file, 8 * (ends[1] - 20)),
  "the end of the file was lost": ({ bench, disk, ends }) => {
    recordLocation(disk, me, bench.journal.end);
    disk.loseEnd(file, ends[1], "zeros");
  },
  "an interrupted rotation": ({ disk }) => disk.rename(file, "node1.log.new"),
};

const readers = {
  start(disk: SimDisk) {
    checkNotCopied(disk, me);
    const create = { incarnation: 1, configuration: three };
    const result = openOrSalvage({ disk, node: me, cluster, create, restore: restoreStore });
    if (result.kind === "opened")
      return [contents(result.recovered), result.recovered.truncatedTail];
    const { damages, damagedSnapshots, log } = result.salvage;
    return [result.error.details, damages, damagedSnapshots, log.last, log.missingCount];
  },
  recover: (disk: SimDisk) => readCandidate(disk, me, restoreStore),
};

function outcomeOf(disk: SimDisk, read: (disk: SimDisk) => unknown) {
  let result: unknown;
  try {
    result = read(disk);
  } catch (error) {
    if (!(error instanceof OperatorError)) throw error;
    result = error.details;
  }
  const { readCount } = disk;
  disk.misreads = null;
  const files = disk.list().map((name) => [name, Bun.hash(disk.read(name, 0, 1 << 20))]);
  return { readCount, outcome: { result, files } };
}

describe.each(Object.entries(journals))("after %s", (_, prepare) => {
  test.each(Object.entries(readers))("%s is not affected by a single bad read", (_, read) => {
    const used = usedJournal();
    prepare(used);
    const expected = outcomeOf(used.disk.copy(), read);
    for (let wrongAt = 1; wrongAt <= expected.readCount; wrongAt++)
      // The offsets target the start of the read, the next batch header, the last records and the
      // end.
      for (const style of misreadStyles)
        for (const wanted of sampled([0, 20, 90, 200, 500, Number.POSITIVE_INFINITY], 3)) {
          const disk = used.disk.copy();
          disk.misreads = ({ count, bytes }) =>
            count === wrongAt ? misread(style, bytes, Math.min(wanted, bytes.length - 1)) : bytes;
          const { outcome } = outcomeOf(disk, read);
          expect(outcome, `read ${wrongAt}: ${style} at ${wanted}`).toEqual(expected.outcome);
        }
  });
});

test.each(misreadStyles)(
  "startup fails without changing the journal if the disk keeps returning inconsistent bytes (%s)",
  (style) => {
    const { disk } = usedJournal();
    const before = disk.read(file, 0, 1 << 20).toHex();
    // The offsets are in the header's checksum. Zeros from a byte that is zero would change nothing.
    disk.misreads = ({ count, file: name, bytes }) =>
      name === file ? misread(style, bytes, style === "short" ? 3 : count % 3) : bytes;
    expect(outcomeOf(disk, open).outcome.result).toMatchObject({ code: "disk-failed" });
    expect(disk.read(file, 0, 1 << 20).toHex()).toBe(before);
  },
);
