/** Tests what counts as a lost file, at times that are hard to hit with a real node. */
import { expect, spyOn, test } from "bun:test";
import { rmSync } from "node:fs";
import { temporaryFolder } from "../../../scripts/shared/leftovers.ts";
import * as guards from "../../../src/node/folder-guard.ts";
import { FolderKeeper } from "../../../src/node/folder-keeper.ts";
import { NeededFiles } from "../../../src/node/needed-files.ts";
import { FileDisk } from "../../../src/platform/disk.ts";
import { performDiskEffect } from "../../../src/storage/disk.ts";
import { posixTest } from "../../support/harness/skip.ts";

const bytes = new Uint8Array(16).fill(1);

/** One of two members, whose snapshot covers the first two of its three closed segments. */
function createNode() {
  const disk = new FileDisk(temporaryFolder(), () => {});
  for (const name of ["a", "b", "c", "snapshot", "node1.log", "node1.location-1"])
    disk.create(name, bytes);
  const closed = ["a", "b", "c"].map((name, at) => ({ name, bytes: 16, lastIndex: 1 + at }));
  return {
    disk,
    journal: { identity: { node: 1 }, index: { closed }, isRotating: false },
    replica: {
      isAsleep: false,
      snapshots: { current: { file: "snapshot", id: { last: { index: 2 }, bytes: 16 } } },
      state: { membership: { current: { voters: [1, 2], outgoing: [], learners: [] } } },
    },
    log: { warn() {} },
    push() {},
    [Symbol.dispose]: () => disk.close(),
  };
}

test.each([
  ["a", "deleted", null],
  ["a", "truncated", { kind: "gap", obsolete: ["a"] }],
  ["b", "deleted", { kind: "gap", obsolete: ["a"] }],
  ["c", "deleted", { kind: "segment", replacedAt: 3 }],
  ["snapshot", "deleted", { kind: "snapshot", replacedAt: 3 }],
])("if the file %s is %s, the loss is %j", (name, cause, loss) => {
  using node = createNode();
  if (cause === "deleted") node.disk.remove(name);
  else node.disk.truncate(name, 15);
  expect(new NeededFiles(node).findLosses()).toEqual(loss ? [{ name, cause, ...loss }] : []);
});

test("a segment is not lost while its rotation is waiting for the disk", () => {
  using node = createNode();
  const files = new NeededFiles(node);
  node.journal.isRotating = true;
  node.disk.remove("c");
  expect(files.findLosses()).toEqual([]);
  node.disk.create("c", bytes);
  expect(files.findLosses()).toEqual([]);
  node.disk.remove("c");
  expect(files.findLosses()).toMatchObject([{ name: "c" }]);
});

test("it is not an error if an obsolete file has already been deleted", () => {
  using node = createNode();
  expect(performDiskEffect(node.disk, { kind: "remove", file: "absent" })).toBeNull();
  expect(() => performDiskEffect(node.disk, { kind: "remove", file: "." })).toThrow();
});

test.each(["falls asleep", "is woken"])("a node checks its files when it %s", async (event) => {
  using node = createNode();
  let watchers = 0;
  using watch = spyOn(guards, "watchFolder").mockImplementation(() => {
    watchers += 1;
    return () => watchers--;
  });
  const keeper = new FolderKeeper(node, () => {});
  keeper.beforeTurn(0, []);
  node.disk.remove("c");
  keeper.afterTurn();
  expect(keeper.mayBeDeleted).toBe(false);
  if (event === "is woken") keeper.beforeTurn(1, [{ kind: "datagram" }, { kind: "tick" }]);
  else node.replica.isAsleep = true;
  keeper.afterTurn();
  keeper.afterTurn();
  expect(keeper.mayBeDeleted).toBe(true);
  expect(watch).toHaveBeenCalledTimes(Number(node.replica.isAsleep));
  await keeper.finish(new Error("after a bug, the store is not saved"));
  expect(watchers).toBe(0);
});

posixTest("a node whose folder is gone has nothing to wait for or to save", async () => {
  using node = createNode();
  const keeper = new FolderKeeper(node, () => {});
  rmSync(node.disk.folder, { recursive: true });
  expect(keeper.mayBeDeleted).toBe(true);
  await keeper.prepareStop(new Promise(() => {}));
  await keeper.finish(null);
  expect(() => node.disk.list()).toThrow();
});
