/**
 * Tests that a journal is rejected if it was copied or restored from a backup, but never because of
 * a crash.
 */
import { describe, expect, test } from "bun:test";
import { OperatorError } from "../../../src/base/error.ts";
import { nodeId } from "../../../src/base/ids.ts";
import { type Random, seededRandom } from "../../../src/base/random.ts";
import { PowerCut, SimDisk } from "../../../src/simulator/disk.ts";
import { acceptCopy, checkNotCopied, recordLocation } from "../../../src/storage/copy-detection.ts";
import type { FileIdentity } from "../../../src/storage/disk.ts";
import { sweep } from "../../support/harness/sweep.ts";
import { me, newDisk, open, Workbench } from "./workbench.ts";

/**
 * Performs a node's startup: checks that the journal is not a copy, opens it and records its
 * location.
 */
function start(disk: SimDisk): Workbench {
  checkNotCopied(disk, me);
  const bench = new Workbench(disk);
  recordLocation(disk, me, bench.journal.end);
  return bench;
}

/** Writes a new term, a vote and some entries, and syncs them. */
function work(bench: Workbench, entries = 5): void {
  const term = bench.recovered.hardState.term + bench.states.length;
  bench.recordState(term, me);
  for (let entry = 0; entry < entries; entry++) bench.recordEntry(new Uint8Array(100));
  bench.syncAll();
}

function stop(bench: Workbench): void {
  bench.syncAll();
  recordLocation(bench.disk, me, bench.journal.end);
  bench.disk.onProcessExit();
}

/**
 * Copies all files to a new disk, like `cp -r`, `tar`, or restoring a backup into an empty folder.
 */
function copied(disk: SimDisk): SimDisk {
  const copy = newDisk();
  for (const name of disk.list()) copy.create(name, disk.read(name, 0, disk.size(name)));
  return copy;
}

/**
 * Overwrites files in place with the versions from `older`, like `cp`. Files that are not in
 * `older` are kept.
 */
function overwriteWith(disk: SimDisk, older: SimDisk): void {
  for (const name of older.list()) {
    const bytes = older.read(name, 0, older.size(name));
    if (!disk.list().includes(name)) disk.create(name, bytes);
    else {
      disk.truncate(name, 0);
      disk.append(name, bytes);
    }
  }
}

function errorCodeOf(act: () => unknown): string {
  try {
    act();
  } catch (error) {
    if (error instanceof OperatorError) return error.details.code;
    throw error;
  }
  return "none";
}

function stoppedJournal(): SimDisk {
  const bench = start(newDisk());
  work(bench);
  stop(bench);
  return bench.disk;
}

describe("an original journal", () => {
  test("opens after both a clean shutdown and a kill", () => {
    const disk = stoppedJournal();
    for (let time = 0; time < 5; time++) {
      const bench = start(disk);
      work(bench);
      if (time % 2 === 0) stop(bench);
      else disk.onProcessExit();
    }
    expect(disk.list().filter((name) => name.includes("location"))).toHaveLength(1);
  });

  test("opens whether or not the file system reports creation times", () => {
    const disk = new DatedDisk();
    stop(start(disk));
    disk.born = 1_797_488_559_331_535_347n;
    stop(start(disk));
    disk.born = 0n;
    expect(errorCodeOf(() => start(disk))).toBe("none");
  });

  test("is never rejected after a power cut, no matter when it happens", () => {
    for (let seed = 1; seed <= sweep({ sample: 30, whole: 80 }); seed++) {
      const random = seededRandom(seed);
      const disk = newDisk();
      for (let run = 0; run < 8; run++) {
        const cutAt = disk.operationCount + 1 + random.below(run % 2 === 0 ? 30 : 200);
        disk.faults = ({ count }) => (count === cutAt ? { kind: "power-cut" } : null);
        const errorCode = errorCodeOf(() => untilPowerCut(disk, random));
        expect({ seed, run, errorCode }).toEqual({ seed, run, errorCode: "none" });
        disk.faults = () => null;
        disk.crash(random.below(4) === 0 ? "lose-all" : random);
      }
    }
  });

  test("is not rejected if only the last batch header is missing", () => {
    const disk = stoppedJournal();
    start(disk);
    disk.onProcessExit();
    disk.truncate("node1.log", disk.size("node1.log") - 17);
    expect(errorCodeOf(() => start(disk))).toBe("none");
  });
});

/** Writes entries, rotates segments and records the location at random, until the power is cut. */
function untilPowerCut(disk: SimDisk, random: Random): void {
  try {
    const bench = start(disk);
    for (let term = bench.recovered.hardState.term + 1; ; term++) {
      bench.recordState(term, me);
      bench.recordEntry(new Uint8Array(random.below(900)));
      const steps = [
        () => bench.finishSync(),
        () => bench.flush(),
        () => bench.writeTrailer(),
        () => recordLocation(disk, me, bench.journal.end),
      ];
      for (const step of steps) if (random.below(2) === 0) step();
    }
  } catch (error) {
    if (!(error instanceof PowerCut)) throw error;
  }
}

describe("a copy of a journal", () => {
  test("in another folder is rejected and left unchanged", () => {
    const copy = copied(stoppedJournal());
    const before = copy.operationCount;
    expect(errorCodeOf(() => start(copy))).toBe("journal-copied");
    expect(errorCodeOf(() => start(copy))).toBe("journal-copied");
    expect(copy.operationCount).toBe(before);
  });

  test("is rejected even if its location file has the same inode number as the original", () => {
    const disk = new DatedDisk();
    disk.born = 1n;
    stop(start(disk));
    disk.born = 2n;
    expect(errorCodeOf(() => start(disk))).toBe("journal-copied");
  });

  test("is rejected if it has no location file", () => {
    const disk = stoppedJournal();
    for (const name of disk.list().filter((file) => file.includes("location"))) disk.remove(name);
    expect(errorCodeOf(() => start(disk))).toBe("journal-copied");
  });

  test("that overwrites newer files is rejected on every start", () => {
    const disk = stoppedJournal();
    const backup = copied(disk);
    const bench = start(disk);
    work(bench, 1);
    disk.onProcessExit();
    start(disk);
    disk.onProcessExit();
    overwriteWith(disk, backup);
    for (let time = 0; time < 9; time++) {
      expect(errorCodeOf(() => start(disk))).toBe("journal-rolled-back");
    }
    expect(errorCodeOf(() => acceptCopy(disk, me))).toBe("journal-rolled-back");
  });

  test("that was taken while the node was running is rejected if it is restored after shutdown", () => {
    const disk = newDisk();
    const bench = start(disk);
    work(bench);
    const backup = copied(disk);
    work(bench, 1);
    stop(bench);
    overwriteWith(disk, backup);
    expect(errorCodeOf(() => start(disk))).toBe("journal-rolled-back");
  });

  test("that was taken before a segment rotation is rejected", () => {
    const disk = newDisk();
    const bench = start(disk);
    work(bench);
    const backup = copied(disk);
    for (let time = 0; time < 20; time++) work(bench, 10);
    expect(disk.list()).toContain("node1.000000000000001.log");
    stop(bench);
    overwriteWith(disk, backup);
    expect(errorCodeOf(() => start(disk))).toBe("journal-rolled-back");
  });

  test("whose segment is an earlier one is rejected even if it is longer than the latest", () => {
    const disk = newDisk();
    const bench = start(disk);
    work(bench, 20);
    const [backup, backupEnd] = [copied(disk), bench.journal.end];
    while (bench.journal.end.segment === backupEnd.segment) work(bench, 1);
    stop(bench);
    expect(bench.journal.end.bytes).toBeLessThan(backupEnd.bytes);
    for (const name of disk.list().filter((file) => file.endsWith(".log"))) disk.remove(name);
    overwriteWith(disk, backup);
    expect(errorCodeOf(() => start(disk))).toBe("journal-rolled-back");
  });
});

describe("accepting a copied journal", () => {
  test("makes it the original, so that further copies of it are rejected", () => {
    const moved = copied(stoppedJournal());
    expect(acceptCopy(moved, me)).toBe(true);
    const bench = start(moved);
    work(bench);
    stop(bench);
    expect(errorCodeOf(() => start(copied(moved)))).toBe("journal-copied");
  });

  test("does not allow an older backup to overwrite it before its first start", () => {
    const disk = newDisk();
    const bench = start(disk);
    work(bench);
    const backup = copied(disk);
    work(bench, 1);
    stop(bench);
    const moved = copied(disk);
    expect(acceptCopy(moved, me)).toBe(true);
    overwriteWith(moved, backup);
    expect(errorCodeOf(() => start(moved))).toBe("journal-rolled-back");
  });

  test("changes nothing if the journal is already the original or does not exist", () => {
    const disk = stoppedJournal();
    const before = disk.operationCount;
    expect(acceptCopy(disk, me)).toBe(false);
    expect(acceptCopy(disk, nodeId(2))).toBe(false);
    expect(disk.operationCount).toBe(before);
  });
});

test("location files that belong to other nodes are ignored", () => {
  const disk = stoppedJournal();
  checkNotCopied(disk, nodeId(11));
  expect(errorCodeOf(() => start(disk))).toBe("none");
  open(disk);
});

/** A simulated disk that reports `born` as the creation time of every file. */
class DatedDisk extends SimDisk {
  born = 0n;

  constructor() {
    super({ folder: "data", onSyncStarted: () => {} });
  }

  override identity(name: string): FileIdentity {
    return { ...super.identity(name), birthTime: this.born };
  }
}

describe("a journal that has lost its end, including the trailer,", () => {
  const file = "node1.log";
  const losses: Record<string, (disk: SimDisk, from: number) => void> = {
    "journal-rolled-back": (disk, from) => disk.truncate(file, from),
    "log-damaged": (disk, from) =>
      disk.overwrite(file, from, new Uint8Array(disk.size(file) - from)),
  };

  test.each(Object.entries(losses))(
    "is rejected with %s if a recorded vote is missing",
    (code, lose) => {
      for (let lostBytes = 0; lostBytes <= 160; lostBytes += 8) {
        const bench = start(newDisk());
        for (let vote = 0; vote < 2; vote++) work(bench, 0);
        const { disk } = bench;
        const trailerAt = disk.size(file);
        bench.writeTrailer();
        stop(bench);
        lose(disk, trailerAt - lostBytes);
        expect(
          errorCodeOf(() => start(disk)),
          `${lostBytes} bytes`,
        ).toBe(lostBytes === 0 ? "none" : code);
      }
    },
  );

  test("is passed on to the repair only if its last batch is intact", () => {
    const bench = start(newDisk());
    const { disk } = bench;
    work(bench, 0);
    disk.flipBit(file, 8 * disk.size(file) - 1);
    work(bench, 0);
    stop(bench);
    expect(errorCodeOf(() => checkNotCopied(disk, me))).toBe("none");
    disk.flipBit(file, 8 * disk.size(file) - 1);
    expect(errorCodeOf(() => checkNotCopied(disk, me))).toBe("log-damaged");
  });
});
