/**
 * Tests salvage and repair. A damaged journal is read, its gaps are filled from an intact copy, and
 * it is written back. The result must have the same contents as before the damage. If the end of
 * the journal cannot be determined, the repair must fail.
 */

import { describe, expect, test } from "bun:test";
import { assert, must } from "../../../src/base/assert.ts";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { OperatorError } from "../../../src/base/error.ts";
import { logIndex, nodeId, term } from "../../../src/base/ids.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { PowerCut, type SimDisk } from "../../../src/simulator/disk.ts";
import { checkNotCopied, recordLocation } from "../../../src/storage/copy-detection.ts";
import { installRepairedJournal } from "../../../src/storage/install-repaired.ts";
import type { RecoveredJournal } from "../../../src/storage/open-journal.ts";
import { listGaps } from "../../../src/storage/partial-log.ts";
import { batchHeaderRecordBytes, stateRecordBytes } from "../../../src/storage/record.ts";
import {
  type FetchedSnapshot,
  needsSnapshot,
  openOrSalvage,
  planRepairedJournal,
  type SalvagedJournal,
  salvageJournal,
} from "../../../src/storage/salvage.ts";
import { restoreStore } from "../../../src/store/snapshot-sections.ts";
import { corruptRandomRange } from "../../support/simulator/faults/disk-faults.ts";
import {
  cluster,
  contents,
  me,
  open,
  performRandomStep,
  segmentBytesMax,
  three,
  Workbench,
} from "./workbench.ts";

const active = "node1.log";

const options = (disk: SimDisk) => ({
  ...{ disk, node: me, cluster, segmentBytesMax },
  create: { incarnation: 0xabc, configuration: three },
});

function salvaged(disk: SimDisk): SalvagedJournal {
  const result = salvageJournal(disk, { node: me, cluster }, restoreStore);
  if (result.kind === "unrecoverable") throw new Error(result.reason);
  return result.salvage;
}

/** Fills the gaps from an intact copy of the log. */
function fillFrom(
  salvage: SalvagedJournal,
  intact: RecoveredJournal,
  disk: SimDisk,
): FetchedSnapshot | null {
  const { log } = salvage;
  const { snapshot } = intact;
  const needed = needsSnapshot(salvage) || (log.gap !== null && log.gap.from <= intact.base.index);
  let fetched: FetchedSnapshot | null = null;
  if (needed) {
    const { id, metadata } = must(snapshot, "a log without its beginning has a snapshot");
    const name = `node1.${id.last.index.toString().padStart(15, "0")}.snap`;
    fetched = { id, metadata, bytes: [disk.read(name, 0, disk.size(name))] };
    log.rebaseOnSnapshot(metadata.last);
  }
  for (let gap = log.gap; gap !== null; gap = log.gap) {
    const { from, to } = gap;
    const entries = intact.entries.filter(({ index }) => index >= from && index <= to);
    expect(log.fillGap(gap, entries)).toBe(true);
  }
  return fetched;
}

function repaired(disk: SimDisk, intact: { disk: SimDisk; recovered: RecoveredJournal }) {
  const salvage = salvaged(disk);
  const fetched = fillFrom(salvage, intact.recovered, intact.disk);
  const damagedFiles = installRepairedJournal(
    disk,
    planRepairedJournal(salvage, { peers: intact.recovered.peers, fetched }),
  );
  return { salvage, damagedFiles, ...open(disk) };
}

/** Creates a journal with five entries in separate batches, followed by a trailer. */
function fiveEntries(): Workbench {
  const bench = new Workbench();
  bench.recordState(1, me);
  bench.syncAll();
  for (let count = 1; count <= 5; count++) {
    bench.recordEntry(encodeUtf8(`entry ${count}`));
    bench.syncAll();
  }
  bench.writeTrailer();
  return bench;
}

/** Appends entries until the next segment rotation. */
function rotate(bench: Workbench): void {
  const files = bench.disk.list().length;
  while (bench.disk.list().length === files) {
    bench.recordEntry(new Uint8Array(900));
    bench.syncAll();
  }
}

const entryAt = (disk: SimDisk, text: string): number => {
  const bytes = Buffer.from(disk.read(active, 0, disk.size(active)));
  return bytes.indexOf(text);
};

describe("a salvaged journal", () => {
  test("is missing only the damaged entry, and knows the entry after the gap", () => {
    const { disk } = fiveEntries();
    disk.flipBit(active, entryAt(disk, "entry 3") * 8);
    const { log, damages } = salvaged(disk);
    expect(log.gap).toMatchObject({ from: 3, to: 3, nextKnown: { index: 4, term: 1 } });
    expect(log.entryAt(logIndex(4))).toMatchObject({ index: 4, term: 1 });
    expect(damages).toMatchObject([{ file: active, bytes: 40 }]);
  });

  test("recovers the peers and members in a damaged range from the next segment's header", () => {
    const bench = fiveEntries();
    const from = bench.disk.size(active) + batchHeaderRecordBytes;
    bench.recordPeer(nodeId(2), 0x22);
    bench.recordEntry({ ...three, learners: [nodeId(4)] });
    bench.syncAll();
    const length = bench.disk.size(active) - from;
    rotate(bench);
    const closed = must(bench.disk.list()[0], "there is a closed segment");
    bench.disk.overwrite(closed, from, new Uint8Array(length));
    const { peers, configuration } = salvaged(bench.disk).state;
    expect([peers.get(nodeId(2)), configuration.learners]).toEqual([0x22, [nodeId(4)]]);
  });

  test("recovers the index and term of a damaged last entry from the trailer", () => {
    const { disk } = fiveEntries();
    disk.flipBit(active, entryAt(disk, "entry 5") * 8);
    expect(salvaged(disk).log.gap).toMatchObject({
      from: 5,
      to: 5,
      nextKnown: { index: 5, term: 1 },
    });
  });

  test("recovers a vote whose record was damaged", () => {
    const bench = fiveEntries();
    bench.recordState(7, nodeId(3));
    bench.syncAll();
    const { disk } = bench;
    const votedAt = disk.size(active) - 8;
    bench.writeTrailer();
    disk.flipBit(active, votedAt * 8);
    expect(salvaged(disk).state.hardState).toEqual({ term: term(7), votedFor: nodeId(3) });
  });

  test("discards uncommitted entries that may have been replaced in the damaged range", () => {
    const bench = fiveEntries();
    bench.commitIndex = logIndex(2);
    bench.recordState(2, null);
    bench.syncAll();
    bench.recordEntry(encodeUtf8("another 4"), logIndex(4));
    bench.recordEntry(encodeUtf8("another 5"));
    bench.syncAll();
    bench.writeTrailer();
    const { disk } = bench;
    disk.flipBit(active, entryAt(disk, "another 4") * 8);
    expect(salvaged(disk).log.gap).toMatchObject({
      from: 3,
      to: 5,
      nextKnown: { index: 5, term: 2 },
    });
  });

  test("keeps uncommitted entries if the overwritten count has not changed", () => {
    const bench = fiveEntries();
    // The term changes, so only the overwritten count proves that no entry was replaced.
    bench.recordState(2, null);
    bench.syncAll();
    bench.recordEntry(encodeUtf8("entry 6"));
    bench.syncAll();
    bench.writeTrailer();
    const { disk } = bench;
    disk.flipBit(active, entryAt(disk, "entry 6") * 8);
    expect(salvaged(disk).log.gap).toMatchObject({
      from: 6,
      to: 6,
      nextKnown: { index: 6, term: 2 },
    });
  });

  test("discards uncommitted entries if a missing segment may have replaced them", () => {
    for (const how of ["gone", "cut off"] as const) {
      const bench = fiveEntries();
      const { disk } = bench;
      if (how === "gone") rotate(bench);
      const size = disk.size(active);
      bench.recordState(2, null);
      bench.recordEntry(encodeUtf8("another 4"), logIndex(4));
      bench.syncAll();
      rotate(bench);
      const closed = must(disk.list().at(-2), "a file was closed");
      if (how === "gone") disk.remove(closed);
      else disk.truncate(closed, size);
      bench.recordEntry(encodeUtf8("the last"));
      bench.writeTrailer();
      disk.flipBit(active, 20 * 8);
      expect(salvaged(disk).log.gap, how).toMatchObject({ from: 1, nextKnown: { term: 2 } });
    }
  });

  test("keeps the readable entries of a damaged batch if no entry was replaced", () => {
    const bench = new Workbench();
    bench.recordState(1, me);
    for (let count = 1; count <= 5; count++) bench.recordEntry(encodeUtf8(`entry ${count}`));
    bench.syncAll();
    bench.writeTrailer();
    const { disk } = bench;
    for (const text of ["entry 2", "entry 4"]) disk.flipBit(active, entryAt(disk, text) * 8);
    const { log } = salvaged(disk);
    expect(listGaps(log)).toEqual([
      { from: logIndex(2), to: logIndex(2) },
      { from: logIndex(4), to: logIndex(4) },
    ]);
  });

  test("knows the number of the last segment even if that segment's header is damaged", () => {
    const bench = fiveEntries();
    rotate(bench);
    bench.writeTrailer();
    const { segment } = salvaged(bench.disk);
    bench.disk.flipBit(active, 20 * 8);
    expect(salvaged(bench.disk).segment).toBe(segment);
  });

  test("cannot be produced if the end of the journal is lost or its only header is damaged", () => {
    const { disk } = fiveEntries();
    disk.flipBit(active, 20 * 8);
    expect(salvageJournal(disk, { node: me, cluster }, restoreStore)).toEqual({
      kind: "unrecoverable",
      reason: "identity-lost",
    });
    const bench = fiveEntries();
    while (bench.disk.list().length < 2) {
      bench.recordEntry(new Uint8Array(900));
      bench.syncAll();
    }
    const length = bench.disk.size(active);
    bench.disk.overwrite(active, 0, new Uint8Array(length));
    expect(salvageJournal(bench.disk, { node: me, cluster }, restoreStore)).toEqual({
      kind: "unrecoverable",
      reason: "end-lost",
    });
    expect(() => openOrSalvage({ ...options(bench.disk), restore: restoreStore })).toThrow(
      OperatorError,
    );
  });
});

test("a repaired journal has the original contents, and the damaged file is kept", () => {
  const bench = fiveEntries();
  const intact = bench.disk.copy();
  bench.disk.flipBit(active, entryAt(bench.disk, "entry 2") * 8);
  const damaged = bench.disk.read(active, 0, bench.disk.size(active));
  const { recovered, damagedFiles } = repaired(bench.disk, {
    disk: intact,
    ...open(intact.copy()),
  });
  expect(contents(recovered)).toBe(bench.states.at(-1)!);
  expect(damagedFiles).toEqual(["node1.log.damaged-1"]);
  expect(bench.disk.read("node1.log.damaged-1", 0, damaged.length)).toEqual(damaged);
  expect(bench.disk.list()).toEqual([active, "node1.log.damaged-1"]);
});

test("a second repair keeps the damaged files from the first repair", () => {
  const { disk } = fiveEntries();
  const copy = disk.copy();
  const intact = { disk: copy, ...open(copy.copy()) };
  for (const name of ["node1.log.damaged-1", "node1.log.damaged-2"]) {
    disk.flipBit(active, entryAt(disk, "entry 2") * 8);
    expect(repaired(disk, intact).damagedFiles).toEqual([name]);
  }
});

test("a repaired journal that is shorter than the damaged one is not mistaken for an older copy", () => {
  const { disk, journal } = fiveEntries();
  const { end } = journal;
  recordLocation(disk, me, end);
  const copy = disk.copy();
  const intact = { disk: copy, ...open(copy.copy()) };
  disk.flipBit(active, entryAt(disk, "entry 2") * 8);
  repaired(disk, intact);
  expect(disk.size(active) + batchHeaderRecordBytes).toBeLessThan(end.bytes);
  expect(() => checkNotCopied(disk, me)).not.toThrow();
});

test("a fetched snapshot replaces the damaged node's older snapshot", () => {
  const bench = new Workbench();
  bench.recordState(1, me);
  const takeSnapshot = (index: number): void => {
    bench.commitIndex = logIndex(index);
    bench.recordSnapshot("kept");
    bench.syncAll();
    bench.removeObsoleteFiles();
  };
  for (let count = 1; count <= 20; count++) {
    bench.recordEntry(encodeUtf8(`entry ${count} ${"x".repeat(900)}`));
    bench.syncAll();
    if (count === 18) takeSnapshot(2);
  }
  bench.writeTrailer();
  const { disk } = bench;
  const damaged = disk.copy();
  takeSnapshot(20);
  const textOf = (name: string) => Buffer.from(damaged.read(name, 0, damaged.size(name)));
  const closed = damaged.list().find((name) => textOf(name).includes("entry 10 "));
  assert(closed !== undefined, "a segment contains the entry");
  damaged.flipBit(closed, textOf(closed).indexOf("entry 10 ") * 8);
  const before = open(disk.copy()).recovered;
  const { salvage, recovered } = repaired(damaged, { disk, recovered: before });
  expect(salvage.snapshot?.id.last.index).toBe(logIndex(2));
  expect(recovered.snapshot?.id.last.index).toBe(logIndex(20));
  expect(contents(recovered)).toBe(contents(before));
});

test("a randomly damaged journal is either repaired to its original contents or rejected", () => {
  let unrecoverable = 0;
  let fetched = 0;
  let count = 0;
  for (let seed = 0; seed < 250; seed++) {
    const random = seededRandom(seed);
    const bench = new Workbench();
    for (let step = 20 + random.below(100); step > 0; step--) performRandomStep(bench, random);
    bench.syncAll();
    bench.writeTrailer();
    const { disk } = bench;
    const intact = disk.copy();
    const before = open(intact.copy()).recovered;
    for (let ranges = random.below(3); ranges >= 0; ranges--)
      corruptRandomRange({ disk, id: me }, random);
    const snapshot = disk.list().find((name) => name.endsWith(".snap"));
    if (snapshot !== undefined && seed % 3 === 0) {
      disk.flipBit(snapshot, random.below(8 * disk.size(snapshot)));
    }
    let opening: ReturnType<typeof openOrSalvage>;
    try {
      opening = openOrSalvage({ ...options(disk.copy()), restore: restoreStore });
    } catch (error) {
      if (!(error instanceof OperatorError)) throw error;
      unrecoverable += 1;
      continue;
    }
    if (opening.kind === "opened") continue;
    // If the start of the log is lost and no server has a snapshot, the node refuses to start.
    if (needsSnapshot(opening.salvage) && before.snapshot === null) continue;
    count += 1;
    const result = repaired(disk, { disk: intact, recovered: before });
    if (result.salvage.snapshot === null && result.recovered.snapshot !== null) fetched += 1;
    // Ignore the snapshot, because a damaged snapshot is not replaced if the log is complete from
    // its start.
    const after = { ...result.recovered, snapshot: before.snapshot };
    expect(contents(after), `seed ${seed}`).toBe(contents(before));
  }
  expect(count).toBeGreaterThan(120);
  expect(fetched).toBeGreaterThan(12);
  expect(unrecoverable).toBeLessThan(75);
});

test("a damaged byte in any segment can be salvaged, and is reported as a single range that contains it", () => {
  let reported = 0;
  for (let seed = 0; seed < 60; seed++) {
    const random = seededRandom(seed);
    const bench = new Workbench();
    for (let step = 80 + random.below(80); step > 0; step--) performRandomStep(bench, random);
    bench.syncAll();
    bench.writeTrailer();
    const files = bench.disk.list().filter((name) => name.endsWith(".log"));
    // Skip journals with a single segment, because damage to their only header cannot be repaired.
    for (const file of files.length === 1 ? [] : files) {
      const disk = bench.disk.copy();
      const at = random.below(disk.size(file));
      disk.flipBit(file, 8 * at);
      const { damages } = salvaged(disk);
      // Damage to the last write is indistinguishable from a torn write.
      if (damages.length === 0 && file === active) continue;
      reported += 1;
      const containsByte = (range: (typeof damages)[number]): boolean =>
        range.file === file &&
        at >= range.offset &&
        (range.bytes === 0 || at < range.offset + range.bytes);
      expect(damages.map(containsByte), `seed ${seed}, ${file}, byte ${at}`).toEqual([true]);
    }
  }
  expect(reported).toBeGreaterThan(120);
});

/**
 * Creates a journal whose only snapshot is damaged and whose older segments have been removed,
 * along with an intact copy.
 */
function damagedSnapshot(): { readonly damaged: SimDisk; readonly intact: SimDisk } {
  const bench = new Workbench();
  bench.recordState(1, me);
  for (let count = 1; count <= 12; count++) {
    bench.recordEntry(new Uint8Array(900));
    bench.syncAll();
  }
  bench.commitIndex = logIndex(10);
  bench.recordSnapshot("kept");
  bench.syncAll();
  bench.removeObsoleteFiles();
  bench.writeTrailer();
  const damaged = bench.disk.copy();
  const snapshot = damaged.list().find((name) => name.endsWith(".snap"));
  damaged.flipBit(must(snapshot, "a snapshot was recorded"), 1000);
  return { damaged, intact: bench.disk };
}

function damagedEntry(): { readonly damaged: SimDisk; readonly intact: SimDisk } {
  const { disk } = fiveEntries();
  const damaged = disk.copy();
  damaged.flipBit(active, entryAt(disk, "entry 2") * 8);
  return { damaged, intact: disk };
}

test.each([
  ["an entry", damagedEntry],
  ["a snapshot", damagedSnapshot],
])(
  "a power cut while %s is being repaired leaves either the damaged journal or the repaired one",
  (_, create) => {
    const { damaged, intact } = create();
    for (const name of damaged.list()) damaged.sync(name);
    damaged.syncFolder();
    const was = open(intact.copy());
    const outcomes = new Map<string, number>();
    for (let cut = 0; cut < 40; cut++) {
      for (let seed = 0; seed < 10; seed++) {
        const disk = damaged.copy();
        let operations = 0;
        disk.faults = () => {
          operations += 1;
          return operations > cut ? { kind: "power-cut" } : null;
        };
        try {
          repaired(disk, { disk: intact, recovered: was.recovered });
        } catch {
          // The simulated power cut interrupts the repair.
        }
        disk.faults = () => null;
        disk.crash(seededRandom(seed));
        const opening = openOrSalvage({ ...options(disk), restore: restoreStore });
        outcomes.set(opening.kind, (outcomes.get(opening.kind) ?? 0) + 1);
        const { recovered } =
          opening.kind === "opened"
            ? opening
            : repaired(disk, { disk: intact, recovered: was.recovered });
        expect(contents(recovered), `cut ${cut}, seed ${seed}`).toBe(contents(was.recovered));
      }
    }
    expect(outcomes.get("opened")).toBeGreaterThan(20);
    expect(outcomes.get("damaged")).toBeGreaterThan(20);
  },
);

test("nothing is lost if the process exits during a repair and the power is cut during the next start", () => {
  const bench = fiveEntries();
  const intact = bench.disk.copy();
  bench.disk.flipBit(active, entryAt(bench.disk, "entry 2") * 8);
  bench.disk.sync(active);
  bench.disk.syncFolder();
  const was = open(intact.copy());
  /**
   * Calls `run` with a power cut scheduled at disk operation `cutAt`. Returns whether the power cut
   * happened.
   */
  const runUntilPowerCut = (disk: SimDisk, cutAt: number, run: () => void): boolean => {
    const first = disk.operationCount;
    disk.faults = ({ count }) => (count === first + cutAt ? { kind: "power-cut" } : null);
    try {
      run();
      return false;
    } catch (error) {
      if (!(error instanceof PowerCut)) throw error;
      return true;
    } finally {
      disk.faults = () => null;
    }
  };
  const repair = (disk: SimDisk) => repaired(disk, { disk: intact, recovered: was.recovered });
  for (let exitAt = 1; ; exitAt++) {
    const exited = bench.disk.copy();
    if (!runUntilPowerCut(exited, exitAt, () => repair(exited))) break;
    for (let cutAt = 1; ; cutAt++) {
      const restarted = exited.copy();
      if (
        !runUntilPowerCut(restarted, cutAt, () =>
          openOrSalvage({ ...options(restarted), restore: restoreStore }),
        )
      )
        break;
      for (let image = 0; image < 10; image++) {
        const disk = restarted.copy();
        disk.crash(seededRandom(1000 * exitAt + 10 * cutAt + image));
        const opening = openOrSalvage({ ...options(disk), restore: restoreStore });
        const { recovered } = opening.kind === "opened" ? opening : repair(disk);
        expect(contents(recovered), `exit ${exitAt}, cut ${cutAt}`).toBe(contents(was.recovered));
      }
    }
  }
});

test("a vote that follows a batch header with a damaged frame is not discarded as a torn write", () => {
  for (let byte = 0; byte < 8; byte++) {
    const bench = new Workbench();
    bench.recordState(1, me);
    bench.reopen();
    bench.reopen();
    bench.recordState(2, nodeId(3));
    bench.syncAll();
    // The file ends with the batch header from the last start, then another batch header, and then
    // the vote.
    const at = bench.disk.size(active) - stateRecordBytes - 2 * batchHeaderRecordBytes + byte;
    const before = must(bench.disk.read(active, at, 1)[0], "the byte exists");
    bench.disk.overwrite(active, at, new Uint8Array([before ^ 4]));
    expect(salvaged(bench.disk).state.hardState).toEqual({ term: term(2), votedFor: nodeId(3) });
  }
});
