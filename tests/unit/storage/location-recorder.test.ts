/**
 * Tests that a running node keeps its location file up to date with the end of the journal, so that
 * the next start can detect if the disk has lost synced writes.
 */
import { describe, expect, test } from "bun:test";
import { seededRandom } from "../../../src/base/random.ts";
import { SimClock } from "../../../src/simulator/clock.ts";
import { SimDisk } from "../../../src/simulator/disk.ts";
import { checkNotCopied, recordLocation } from "../../../src/storage/copy-detection.ts";
import { LocationRecorder, locationOperationId } from "../../../src/storage/location-recorder.ts";
import { me, Workbench } from "./workbench.ts";

const file = "node1.log";

function runningNode({ syncMs = 5, isPaused = () => false } = {}) {
  const clock = new SimClock();
  const updates: number[] = [];
  const warnings: string[] = [];
  let timers = 0;
  const disk: SimDisk = new SimDisk({
    folder: "data",
    onSyncStarted(id) {
      if (id !== locationOperationId) return;
      if (disk.list().includes("node1.location.new")) updates.push(clock.now());
      clock.after(syncMs, () => recorder.onSynced(disk.finishSync(id)));
    },
  });
  const bench = new Workbench(disk, 4096);
  bench.recordState(1, me);
  bench.syncAll();
  const { journal } = bench;
  recordLocation(disk, me, journal.end);
  const recorder = new LocationRecorder({
    disk,
    journal,
    node: me,
    isPaused,
    warn: (text) => warnings.push(text),
    clock: {
      now: () => clock.now(),
      scheduleAt(time, callback) {
        timers += 1;
        return clock.scheduleAt(time, callback);
      },
    },
  });
  let lastWriteAt = 0;
  function write(): void {
    lastWriteAt = journal.end.bytes;
    bench.recordEntry(null);
    bench.syncAll();
    recorder.onTurn();
  }
  return {
    ...{ clock, disk, recorder, updates, warnings, write },
    timers: () => timers,
    writeEvery(ms: number, count: number): void {
      for (let done = 0; done < count; done++) {
        write();
        clock.advance(ms);
      }
    },
    /** Returns whether the next start would detect that the last write was lost in a power cut. */
    noticesLoss(leaves: "zeros" | "nothing" = "zeros"): boolean {
      const left = disk.copy();
      left.crash("lose-all");
      left.loseEnd(file, lastWriteAt, leaves);
      try {
        checkNotCopied(left, me);
        return false;
      } catch (error) {
        expect(error.details.code).toBe("journal-rolled-back");
        return true;
      }
    },
  };
}

test.each(["zeros", "nothing"])(
  "after a node goes idle, a restart detects a lost write that leaves %s behind",
  (leaves) => {
    const node = runningNode();
    for (let time = 0; time < 3; time++) {
      node.write();
      expect(node.noticesLoss(leaves)).toBe(false);
      node.clock.advance(250);
      expect(node.noticesLoss(leaves)).toBe(true);
      node.clock.advance(1000);
    }
    expect(node.disk.list()).toEqual(["node1.location-4", file]);
  },
);

test("a write does not touch the location file immediately, and an idle node sets no timers", () => {
  const node = runningNode();
  node.write();
  expect(node.disk.list()).toEqual(["node1.location-1", file]);
  node.clock.advance(1000);
  const before = [node.timers(), node.disk.operationCount];
  node.recorder.onTurn();
  node.clock.advance(3_600_000);
  node.recorder.recordNow();
  expect([node.timers(), node.disk.operationCount]).toEqual(before);
});

test("a busy node records the end of its journal every three seconds", () => {
  const node = runningNode();
  node.writeEvery(50, 200);
  expect(node.updates.map((ms) => Math.floor(ms / 1000))).toEqual([3, 6, 9]);
});

test("a slow series of writes causes at most one update per second", () => {
  const node = runningNode();
  node.writeEvery(300, 12);
  expect(node.updates.length).toBeGreaterThanOrEqual(3);
  for (const [at, time] of node.updates.slice(1).entries())
    expect(time - node.updates[at]).toBeGreaterThanOrEqual(1000);
});

test("a write during an update is recorded by the next update, without needing another replica turn", () => {
  const node = runningNode({ syncMs: 100 });
  node.writeEvery(250, 2);
  expect(node.noticesLoss()).toBe(false);
  node.clock.advance(1500);
  expect(node.noticesLoss()).toBe(true);
});

test("a power cut during an update leaves a valid location file", () => {
  const node = runningNode();
  node.write();
  for (const ms of [200, 5, 5]) {
    node.clock.advance(ms);
    for (let seed = 1; seed <= 30; seed++) {
      const left = node.disk.copy();
      left.crash(seededRandom(seed));
      expect(() => checkNotCopied(left, me)).not.toThrow();
    }
  }
});

test.each([0, 200, 205])(
  "a shutdown %i ms after a write records that write, and no updates follow",
  (ms) => {
    const node = runningNode();
    node.writeEvery(ms, 1);
    node.recorder.recordNow();
    expect(node.noticesLoss()).toBe(true);
    const files = node.disk.list();
    node.writeEvery(5000, 1);
    expect(node.disk.list()).toEqual(files);
  },
);

describe.each([
  ["create", { kind: "refused", code: "disk-full" }],
  ["startSync", { kind: "sync-lost" }],
  ["startFolderSync", { kind: "sync-lost" }],
])("if %s fails", (failing, fault) => {
  const fail = ({ kind, file: name }) => (kind === failing && name !== file ? fault : null);

  test("the node warns once per outage and catches up afterward", () => {
    const node = runningNode();
    for (const outages of [1, 2]) {
      node.disk.faults = fail;
      node.writeEvery(2000, 2);
      expect(node.warnings).toHaveLength(outages);
      expect(node.noticesLoss()).toBe(false);
      node.disk.faults = () => null;
      node.writeEvery(2000, 1);
      expect(node.noticesLoss()).toBe(true);
      expect(node.disk.list()).toHaveLength(2);
    }
    expect(node.warnings[0]).toStartWith("n1 cannot update the location file of its journal: ");
  });

  test("the update is retried at shutdown", () => {
    const node = runningNode();
    node.disk.faults = fail;
    node.writeEvery(2000, 1);
    node.disk.faults = () => null;
    node.recorder.recordNow();
    expect(node.noticesLoss()).toBe(true);
  });
});

test("a paused recorder writes nothing, and catches up afterwards", () => {
  let isPaused = true;
  const node = runningNode({ isPaused: () => isPaused });
  node.writeEvery(5000, 1);
  expect(node.updates).toEqual([]);
  isPaused = false;
  node.clock.advance(250);
  expect(node.noticesLoss()).toBe(true);
  isPaused = true;
  node.write();
  node.recorder.recordNow();
  expect(node.noticesLoss()).toBe(false);
});
