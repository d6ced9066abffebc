/** Runs a random journal workload on a faulty disk, and checks what can be recovered afterward. */
import { OperatorError } from "../../../src/base/error.ts";
import { seededRandom } from "../../../src/base/random.ts";
import type { Entry } from "../../../src/raft/types.ts";
import { type DiskFaultPlan, PowerCut, type SimDisk } from "../../../src/simulator/disk.ts";
import { DiskError } from "../../../src/storage/disk.ts";
import {
  contents,
  entryPicture,
  newDisk,
  open,
  performRandomStep,
  Workbench,
} from "./workbench.ts";

const stepCount = 240;

/**
 * Runs a workload until it completes or a fault stops it. Returns null if the fault occurred before
 * the journal was created. If the seed is even, the active segment is preallocated with zeros. If
 * it is a multiple of 7, the disk mostly counts as slow, so that rotations are prepared.
 */
export function runWorkload(seed: number, faults: DiskFaultPlan): Workbench | null {
  const disk = newDisk();
  disk.faults = faults;
  let bench: Workbench | null = null;
  try {
    bench = new Workbench(disk, seed % 2 === 0 ? 4096 : 0);
    const random = seededRandom(seed);
    for (let step = 0; step < stepCount; step++) {
      bench.isDiskSlow = seed % 7 === 0 && step % 8 > 0;
      performRandomStep(bench, random);
    }
    bench.syncAll();
  } catch (error) {
    const isPlanned =
      error instanceof PowerCut || error instanceof DiskError || error instanceof OperatorError;
    if (!isPlanned) throw error;
  }
  disk.faults = () => null;
  return bench;
}

export const powerCutAt =
  (cutAt: number): DiskFaultPlan =>
  ({ count }) =>
    count === cutAt ? { kind: "power-cut" } : null;

/**
 * Opens the journal and compares it with the model in `bench`. Returns a description of the first
 * problem, or null if there is none.
 */
export function findProblem(bench: Workbench, disk: SimDisk): string | null {
  const { recovered } = open(disk);
  const found = contents(recovered);
  const count = bench.states.lastIndexOf(found);
  if (count === -1) return `the journal never had this state: ${found.slice(0, 200)}`;
  if (count < bench.durableCount)
    return `${bench.durableCount} records were durable, but only ${count} were recovered`;
  if (recovered.commitIndex > bench.commitIndex) return "the commit index is too high";
  if (recovered.commitIndex < (recovered.snapshot?.id.last.index ?? 0))
    return "the entries of the snapshot are not committed";
  const from = bench.snapshot?.last.index ?? 0;
  const isCommitted = ({ index }: Entry): boolean => index > from && index <= recovered.commitIndex;
  const committed = recovered.entries.filter(isCommitted).map(entryPicture);
  const expected = bench.entries.filter(isCommitted).map(entryPicture);
  if (committed.join() !== expected.join()) return "a committed entry has changed";
  return null;
}

/** Returns a copy of the disk after a power cut. `image` selects which unsynced changes survive. */
export function afterPowerCut(disk: SimDisk, image: number): SimDisk {
  const left = disk.copy();
  left.crash(image === 0 ? "lose-all" : seededRandom(image));
  return left;
}
