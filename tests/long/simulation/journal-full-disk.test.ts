/**
 * Makes each disk operation of a workload fail in turn, as a partial write on a full disk, a sync
 * that loses its bytes, or an operation that has no effect. The failure stops the node. After a
 * restart, with or without a power cut, the journal must recover all durable records and no others.
 */
import { describe, expect, test } from "bun:test";
import type { DiskFaultPlan, SimDisk } from "../../../src/simulator/disk.ts";
import { afterPowerCut, findProblem, runWorkload } from "../../unit/storage/random-workload.ts";
import { contents, open } from "../../unit/storage/workbench.ts";

const imagesPerFault = 2;
/**
 * The number of bytes that a failed write leaves behind: nothing, part of a frame, part of the
 * batch header, or several records.
 */
const partialBytes = [0, 3, 40, 300] as const;

const failAtOperation =
  (failAt: number, bytes: number): DiskFaultPlan =>
  ({ count, kind }) => {
    if (count !== failAt) return null;
    if (kind === "sync" || kind === "startSync") return { kind: "sync-lost" };
    if (kind === "create" || kind === "append" || kind === "extend")
      return { kind: "partial-write", code: "disk-full", bytes };
    return { kind: "refused", code: "io" };
  };

/** Returns a copy of the disk as it is after the process exits without a power cut. */
function afterProcessExit(disk: SimDisk): SimDisk {
  const left = disk.copy();
  left.onProcessExit();
  return left;
}

describe("after a disk error", () => {
  for (const seed of [1, 3, 6]) {
    test(`in any operation, all durable records are recovered (workload ${seed})`, () => {
      /**
       * For each operation, whether it writes bytes and can therefore fail with a partial write.
       */
      const writes: boolean[] = [];
      const uninterrupted = runWorkload(seed, ({ kind }) => {
        writes.push(kind === "create" || kind === "append" || kind === "extend");
        return null;
      })!;
      expect(uninterrupted.disk.list().some((name) => name.endsWith(".snap"))).toBe(true);
      let lives = 0;
      for (const [at, isWrite] of writes.entries()) {
        const failAt = at + 1;
        for (const bytes of isWrite ? partialBytes : [0]) {
          const bench = runWorkload(seed, failAtOperation(failAt, bytes));
          if (bench === null) continue;
          lives += 1;
          const disks = Array.from({ length: imagesPerFault }, (_, at) =>
            afterPowerCut(bench.disk, at),
          );
          const started = afterProcessExit(bench.disk);
          for (const [image, disk] of [started, ...disks].entries()) {
            const wrong = findProblem(bench, disk);
            expect({ failAt, bytes, image, wrong }).toEqual({ failAt, bytes, image, wrong: null });
          }
          // Once a node has started, all the records that it recovered must be durable.
          const found = contents(open(started).recovered);
          expect(contents(open(afterPowerCut(started, 0)).recovered)).toBe(found);
        }
      }
      expect(lives).toBeGreaterThan(150);
    });
  }
});
