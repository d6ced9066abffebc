/**
 * Cuts the power at every disk operation of a workload, and tests several of the disk states that
 * each cut can leave. The journal must always open, contain every durable record, and contain no
 * record that was never written.
 */
import { describe, expect, test } from "bun:test";
import { seededRandom } from "../../../src/base/random.ts";
import { PowerCut, type SimDisk } from "../../../src/simulator/disk.ts";
import { sweep } from "../../support/harness/sweep.ts";
import { afterPowerCut, findProblem, powerCutAt, runWorkload } from "./random-workload.ts";
import { newDisk, open } from "./workbench.ts";

const imagesPerCut = sweep({ sample: 3, whole: 5 });

const uncut = 0;

function openUntilPowerCut(disk: SimDisk): "power-cut" | "opened" {
  try {
    open(disk);
    return "opened";
  } catch (error) {
    if (error instanceof PowerCut) return "power-cut";
    throw error;
  }
}

describe("after a power cut", () => {
  for (const seed of sweep({ sample: [6], whole: [1, 6, 14] })) {
    test(`during any disk operation, all durable records are recovered (workload ${seed})`, () => {
      const uninterrupted = runWorkload(seed, powerCutAt(uncut))!;
      expect(uninterrupted.disk.list().some((name) => name.endsWith(".snap"))).toBe(true);
      expect(uninterrupted.removed).toBeGreaterThan(0);
      expect(uninterrupted.recovered.openCount).toBeGreaterThan(0);
      for (let cutAt = 1; cutAt <= uninterrupted.disk.operationCount; cutAt++) {
        const bench = runWorkload(seed, powerCutAt(cutAt));
        if (bench === null) continue;
        for (let image = 0; image < imagesPerCut; image++) {
          const wrong = findProblem(bench, afterPowerCut(bench.disk, image));
          expect({ cutAt, image, wrong }).toEqual({ cutAt, image, wrong: null });
        }
      }
    });
  }

  test("while a journal is being created, the next start succeeds with an empty journal", () => {
    for (let cutAt = 1; cutAt <= 9; cutAt++) {
      for (let image = 0; image < imagesPerCut; image++) {
        const disk = newDisk();
        disk.faults = powerCutAt(cutAt);
        expect(() => open(disk)).toThrow(PowerCut);
        disk.faults = () => null;
        disk.crash(image === 0 ? "lose-all" : seededRandom(image));
        expect(open(disk).recovered.entries).toEqual([]);
        expect(disk.list().filter((name) => name.endsWith(".new"))).toEqual([]);
      }
    }
  });

  test("during the restart that follows a process exit, all durable records are recovered", () => {
    const whole = runWorkload(6, powerCutAt(uncut))!;
    for (
      let exitAt = 1;
      exitAt <= whole.disk.operationCount;
      exitAt += sweep({ sample: 7, whole: 1 })
    ) {
      const bench = runWorkload(6, powerCutAt(exitAt));
      if (bench === null) continue;
      for (let cutAt = 1; ; cutAt++) {
        // Only the process exited, so the next start sees every written byte, whether or not it was
        // synced.
        const restarted = bench.disk.copy();
        restarted.faults = powerCutAt(cutAt);
        const outcome = openUntilPowerCut(restarted);
        restarted.faults = () => null;
        for (let image = 0; image < imagesPerCut; image++) {
          const drawn = image === 0 ? 0 : (exitAt * 100 + cutAt) * imagesPerCut + image;
          const wrong = findProblem(bench, afterPowerCut(restarted, drawn));
          expect({ exitAt, cutAt, image, wrong }).toEqual({ exitAt, cutAt, image, wrong: null });
        }
        if (outcome === "opened") break;
      }
    }
  });

  test("and a second power cut during recovery, nothing durable is lost", () => {
    const uninterrupted = runWorkload(5, powerCutAt(uncut))!;
    const random = seededRandom(99);
    for (let round = 0; round < sweep({ sample: 15, whole: 60 }); round++) {
      const bench = runWorkload(
        5,
        powerCutAt(10 + random.below(uninterrupted.disk.operationCount - 10)),
      )!;
      const disk = afterPowerCut(bench.disk, 1 + round);
      for (let cutAt = 1; ; cutAt++) {
        const again = disk.copy();
        again.faults = powerCutAt(cutAt);
        if (openUntilPowerCut(again) === "opened") break;
        again.faults = () => null;
        again.crash(seededRandom(cutAt));
        expect({ round, cutAt, wrong: findProblem(bench, again) }).toEqual({
          round,
          cutAt,
          wrong: null,
        });
      }
    }
  });
});
