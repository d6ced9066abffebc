/** Copied and restored journals are rejected. A journal that crashed is never rejected. */
import { describe, expect, test } from "bun:test";
import { OperatorError } from "../../../src/base/error.ts";
import { nodeId } from "../../../src/base/ids.ts";
import { type Random, seededRandom } from "../../../src/base/random.ts";
import { PowerCut, SimDisk } from "../../../src/simulator/disk.ts";
import { acceptCopy, checkNotCopied, recordLocation } from "../../../src/storage/copy-detection.ts";
import type { FileIdentity } from "../../../src/storage/disk.ts";
import { me, newDisk, open, Workbench } from "./workbench.ts";

/** Starts a node: checks, opens and records the location. */
function start(disk: SimDisk): Workbench {
  checkNotCopied(disk, me);
  const bench = new Workbench(disk);
  recordLocation(disk, me, bench.journal.end);
  return bench;
}

/** Writes durable entries. */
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

/** Copies all files: `cp -r`, `tar`, or a backup that is restored into an empty folder. */
function copied(disk: SimDisk): SimDisk {
  const copy = newDisk();
  for (const name of disk.list()) copy.create(name, disk.read(name, 0, disk.size(name)));
  return copy;
}

/** Overwrites the files with older ones, like `cp`. Other files remain. */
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
  test("is opened after a clean stop and after a kill", () => {
    const disk = stoppedJournal();
    for (let time = 0; time < 5; time++) {
      const bench = start(disk);
      work(bench);
      if (time % 2 === 0) stop(bench);
      else disk.onProcessExit();
    }
    expect(disk.list().filter((name) => name.includes("location"))).toHaveLength(1);
  });

  test("is opened if the system reports creation times, and if it does not", () => {
    const disk = new DatedDisk();
    stop(start(disk));
    disk.born = 1_797_488_559_331_535_347n;
    stop(start(disk));
    disk.born = 0n;
    expect(errorCodeOf(() => start(disk))).toBe("none");
  });

  test("is never rejected after a power cut at any time", () => {
    for (let seed = 1; seed <= 80; seed++) {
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

/** Writes, rotates and records the location at random times until the power cut. */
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
  test("is rejected in another folder without changes", () => {
    const copy = copied(stoppedJournal());
    const before = copy.operationCount;
    expect(errorCodeOf(() => start(copy))).toBe("journal-copied");
    expect(errorCodeOf(() => start(copy))).toBe("journal-copied");
    expect(copy.operationCount).toBe(before);
  });

  test("is rejected if its location file has the inode number of the original", () => {
    const disk = new DatedDisk();
    disk.born = 1n;
    stop(start(disk));
    disk.born = 2n;
    expect(errorCodeOf(() => start(disk))).toBe("journal-copied");
  });

  test("is rejected without a location file", () => {
    const disk = stoppedJournal();
    for (const name of disk.list().filter((file) => file.includes("location"))) disk.remove(name);
    expect(errorCodeOf(() => start(disk))).toBe("journal-copied");
  });

  test("that overwrites newer files is rejected at every start", () => {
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

  test("that was made while the node ran is rejected after the node has stopped", () => {
    const disk = newDisk();
    const bench = start(disk);
    work(bench);
    const backup = copied(disk);
    work(bench, 1);
    stop(bench);
    overwriteWith(disk, backup);
    expect(errorCodeOf(() => start(disk))).toBe("journal-rolled-back");
  });

  test("that was made before a segment rotation is rejected", () => {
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
});

describe("a copy that an operator accepts", () => {
  test("is treated as the original, and a copy of it is rejected again", () => {
    const moved = copied(stoppedJournal());
    expect(acceptCopy(moved, me)).toBe(true);
    const bench = start(moved);
    work(bench);
    stop(bench);
    expect(errorCodeOf(() => start(copied(moved)))).toBe("journal-copied");
  });

  test("is still rejected if an older backup overwrites it before its first start", () => {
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

  test("is not changed again; an original or missing journal is not changed either", () => {
    const disk = stoppedJournal();
    const before = disk.operationCount;
    expect(acceptCopy(disk, me)).toBe(false);
    expect(acceptCopy(disk, nodeId(2))).toBe(false);
    expect(disk.operationCount).toBe(before);
  });
});

test("location files of other nodes are ignored", () => {
  const disk = stoppedJournal();
  checkNotCopied(disk, nodeId(11));
  expect(errorCodeOf(() => start(disk))).toBe("none");
  open(disk);
});

/** A file system that can report creation times. */
class DatedDisk extends SimDisk {
  born = 0n;

  constructor() {
    super({ folder: "data", onSyncStarted: () => {} });
  }

  override identity(name: string): FileIdentity {
    return { ...super.identity(name), birthTime: this.born };
  }
}

describe("a journal whose end is lost together with its trailer", () => {
  const file = "node1.log";
  const losses: Record<string, (disk: SimDisk, from: number) => void> = {
    "journal-rolled-back": (disk, from) => disk.truncate(file, from),
    "log-damaged": (disk, from) =>
      disk.overwrite(file, from, new Uint8Array(disk.size(file) - from)),
  };

  test.each(Object.entries(losses))(
    "is rejected if a recorded vote is missing: %s",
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

  test("is left to the repair only if the last batch is intact", () => {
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
