/**
 * Tests restarts after a failed sync. The kernel may keep returning bytes that never reached the
 * disk, and a later sync can succeed without writing them. A node that restarts without a power cut
 * must not assume that those bytes are durable.
 */
import { describe, expect, test } from "bun:test";
import type { SimDisk } from "../../../src/simulator/disk.ts";
import type { DiskOperation } from "../../../src/storage/disk.ts";
import { DiskError } from "../../../src/storage/disk.ts";
import { contents, me, open, Workbench } from "./workbench.ts";

/** Creates a journal whose process exited after the sync of its last batch failed. */
function afterFailedSync(): { disk: SimDisk; written: string; durable: string } {
  const bench = new Workbench();
  bench.recordState(1, me);
  bench.recordEntry(new Uint8Array(100).fill(1));
  bench.syncAll();
  const durable = bench.states[bench.durableCount] ?? "";
  bench.recordEntry(new Uint8Array(700).fill(2));
  failNext(bench.disk, "startSync");
  bench.flush();
  expect(() => bench.finishSync()).toThrow(DiskError);
  bench.disk.faults = () => null;
  bench.disk.onProcessExit();
  return { disk: bench.disk, written: bench.states.at(-1) ?? "", durable };
}

function failNext(disk: SimDisk, operation: DiskOperation): void {
  disk.faults = ({ kind }) => (kind === operation ? { kind: "sync-lost" } : null);
}

describe("a node that restarts after a failed sync", () => {
  test("reads all written records if there was no power cut", () => {
    const { disk, written } = afterFailedSync();
    expect(contents(open(disk).recovered)).toBe(written);
  });

  test("keeps those records through a later power cut, because it rewrites them on startup", () => {
    const { disk, written } = afterFailedSync();
    open(disk);
    disk.crash("lose-all");
    expect(contents(open(disk).recovered)).toBe(written);
  });

  test("recovers only the durable records if the power was cut before the restart", () => {
    const { disk, durable } = afterFailedSync();
    disk.crash("lose-all");
    expect(contents(open(disk).recovered)).toBe(durable);
  });

  test("loses nothing if a sync fails again during startup", () => {
    const { disk, written } = afterFailedSync();
    failNext(disk, "sync");
    expect(() => open(disk)).toThrow("cannot open the journal");
    disk.faults = () => null;
    open(disk);
    disk.crash("lose-all");
    expect(contents(open(disk).recovered)).toBe(written);
  });
});
