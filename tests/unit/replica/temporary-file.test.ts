/** Tests the temporary file that a snapshot is written to before it is renamed. */
import { describe, expect, test } from "bun:test";
import { snapshotLimits, TemporaryFile } from "../../../src/replica/snapshots/snapshot-file.ts";
import type { DiskEffect } from "../../../src/storage/disk.ts";

function operationIds(): () => number {
  let last = 0;
  return () => ++last;
}

const kinds = (effects: readonly DiskEffect[]): readonly string[] =>
  effects.map((effect) =>
    "operationId" in effect ? `${effect.kind} ${effect.operationId}` : effect.kind,
  );

describe("a temporary file", () => {
  const newFile = (): TemporaryFile => new TemporaryFile("n.snap.new", operationIds());

  test("is synced every few megabytes, not after every write", () => {
    const file = newFile();
    file.append(new Uint8Array(snapshotLimits.syncBytes));
    expect(kinds(file.drainDiskEffects())).toEqual(["create", "append", "sync 1"]);
    file.onSynced(1);
    file.append(new Uint8Array(1));
    expect(kinds(file.drainDiskEffects())).toEqual(["append"]);
  });

  test("is renamed only after its last write is synced, and is durable only after the folder is synced", () => {
    const file = newFile();
    file.append(new Uint8Array(snapshotLimits.syncBytes));
    expect(kinds(file.drainDiskEffects())).toEqual(["create", "append", "sync 1"]);
    file.append(new Uint8Array(1));
    file.finish("n.snap");
    expect(kinds(file.drainDiskEffects())).toEqual(["append"]);
    file.onSynced(1);
    expect(file.state).toBe("complete");
    expect(kinds(file.drainDiskEffects())).toEqual(["sync 2"]);
    file.onSynced(2);
    expect(kinds(file.drainDiskEffects())).toEqual(["rename", "sync-folder 3"]);
    expect(file.state).toBe("renamed");
    file.onSynced(3);
    expect(file.state).toBe("durable");
  });

  test("accepts a limited number of bytes until its pending fsync completes", () => {
    const file = newFile();
    file.append(new Uint8Array(snapshotLimits.syncBytes));
    file.drainDiskEffects();
    file.append(new Uint8Array(snapshotLimits.syncBytes - 1));
    expect(file.canAppend()).toBe(true);
    file.append(new Uint8Array(1));
    file.onSynced(99);
    expect(file.canAppend()).toBe(false);
    file.onSynced(1);
    expect(file.canAppend()).toBe(true);
  });

  test("that is discarded does not start an fsync", () => {
    const file = newFile();
    file.append(new Uint8Array(snapshotLimits.syncBytes));
    file.discard();
    expect(kinds(file.drainDiskEffects())).toEqual(["create", "append", "remove"]);
  });

  test("that is discarded after it was renamed is removed under its final name", () => {
    const file = newFile();
    file.finish("n.snap");
    file.drainDiskEffects();
    file.onSynced(1);
    file.drainDiskEffects();
    file.discard();
    file.onSynced(2);
    expect(file.drainDiskEffects()).toEqual([{ kind: "remove", file: "n.snap" }]);
  });

  test("that is discarded during an fsync is removed only after that fsync completes", () => {
    const file = newFile();
    file.finish("n.snap");
    expect(kinds(file.drainDiskEffects())).toEqual(["create", "sync 1"]);
    file.discard();
    expect(kinds(file.drainDiskEffects())).toEqual([]);
    file.onSynced(1);
    expect(kinds(file.drainDiskEffects())).toEqual(["remove"]);
    expect(file.state).toBe("removed");
  });
});
