import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { FileDisk } from "../../src/platform/disk.ts";
import { SimDisk } from "../../src/simulator/disk.ts";
import type { SyncCompleted } from "../../src/storage/disk.ts";
import { shortenTransfers } from "../support/harness/short-transfers.ts";
import { diskContract } from "./disk-contract.ts";

diskContract("the simulated disk", () => {
  const next = Promise.withResolvers<SyncCompleted>();
  const disk: SimDisk = new SimDisk({
    folder: "data",
    onSyncStarted: (operationId) =>
      queueMicrotask(() => next.resolve(disk.finishSync(operationId))),
  });
  return { disk, nextSynced: () => next.promise, dispose: () => {} };
});

function realDisk() {
  const folder = mkdtempSync(join(tmpdir(), "rusty-boat-disk-"));
  const next = Promise.withResolvers<SyncCompleted>();
  const disk = new FileDisk(join(folder, "deep", "data"), next.resolve);
  const dispose = (): void => {
    disk.close();
    rmSync(folder, { recursive: true });
  };
  return { disk, nextSynced: () => next.promise, dispose };
}

diskContract("the real disk", realDisk);

diskContract("the real disk, with short reads and writes", () => {
  const shortTransfers = shortenTransfers();
  const real = realDisk();
  const dispose = (): void => {
    shortTransfers[Symbol.dispose]();
    real.dispose();
  };
  return { ...real, dispose };
});
