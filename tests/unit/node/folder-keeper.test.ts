/** Tests what counts as a lost file and when it is replaced, at times that are hard to hit with a real node. */
import { expect, spyOn, test } from "bun:test";
import { rmSync } from "node:fs";
import { temporaryFolder } from "../../../scripts/shared/leftovers.ts";
import { FolderKeeper } from "../../../src/node/folder-keeper.ts";
import { NeededFiles } from "../../../src/node/needed-files.ts";
import * as watching from "../../../src/node/watch-folder.ts";
import { FileDisk } from "../../../src/platform/disk.ts";
import { systemClock } from "../../../src/platform/system.ts";
import { SimClock } from "../../../src/simulator/clock.ts";
import { DiskError, performDiskEffect } from "../../../src/storage/disk.ts";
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
  ["snapshot", "truncated", { kind: "snapshot", replacedAt: 3 }],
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
  using watch = spyOn(watching, "watchFolder").mockImplementation(() => {
    watchers += 1;
    return () => watchers--;
  });
  const keeper = new FolderKeeper(node, { clock: systemClock });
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
  const keeper = new FolderKeeper(node, { clock: systemClock });
  rmSync(node.disk.folder, { recursive: true });
  expect(keeper.mayBeDeleted).toBe(true);
  await keeper.prepareStop(new Promise(() => {}));
  await keeper.finish(null);
  expect(() => node.disk.list()).toThrow();
});

/** Runs a keeper on a simulated clock, and records what it does about lost files. */
function startKeeper(node) {
  const clock = new SimClock();
  const [actions, warnings] = [new Set(), []];
  node.log.warn = (text) => warnings.push(text);
  node.push = (input) => {
    if (input.kind === "tick") keeper.beforeTurn(clock.now(), [input]);
    else actions.add(`${input.kind} ${input.index}`);
  };
  spyOn(node.disk, "syncFolder").mockImplementation(() => actions.add("sync"));
  const keeper = new FolderKeeper(node, { clock, rewriteLocation: () => actions.add("location") });
  const lose = (name: string): void => {
    node.disk.remove(name);
    node.push({ kind: "tick" });
  };
  return { keeper, clock, actions, warnings, lose };
}

test("nothing is written until no further file has been lost for a second", () => {
  using node = createNode();
  const { keeper, clock, actions, warnings, lose } = startKeeper(node);
  const names = ["snapshot", "b", "node1.location-1", "node1.unneeded"];
  node.disk.create("node1.unneeded", bytes);
  for (let round = 0; round < 2; round++) {
    for (const name of names) {
      lose(name);
      clock.advance(999);
      expect([...actions, ...warnings]).toEqual([]);
      expect([keeper.mayBeDeleted, node.disk.list().includes("a")]).toEqual([true, true]);
    }
    clock.advance(2);
    expect([...actions]).toEqual(["snapshot-needed 3", "sync", "location"]);
    expect([keeper.mayBeDeleted, node.disk.list().includes("a")]).toEqual([false, false]);
    actions.clear();
    // A folder that cannot be read proves neither a further loss nor a repair.
    const list = spyOn(node.disk, "list").mockImplementation(() => {
      throw new DiskError({ code: "io", operation: "list", file: "" });
    });
    clock.advance(500);
    list.mockRestore();
    expect([keeper.mayBeDeleted, warnings.length]).toEqual([false, 1]);
    for (const name of ["a", ...names]) node.disk.create(name, bytes);
    clock.advance(500);
    expect(warnings.splice(0)).toEqual([
      expect.stringMatching(/needs .*snapshot .* was deleted/),
      expect.stringContaining("can start"),
    ]);
  }
});

test("during a replacement, only the loss of a needed file makes the node wait again", async () => {
  using node = createNode();
  node.disk.create("node1.obsolete", bytes);
  const { keeper, clock, actions, lose } = startKeeper(node);
  lose("snapshot");
  clock.advance(1000);
  lose("node1.obsolete");
  expect(keeper.mayBeDeleted).toBe(false);
  actions.clear();
  lose("c");
  clock.advance(999);
  expect([...actions]).toEqual([]);
  clock.advance(2);
  expect([...actions]).toEqual(["snapshot-needed 3"]);
  actions.clear();
  await keeper.finish(new Error("a bug"));
  clock.advance(1000);
  expect([...actions]).toEqual([]);
  expect(() => node.push({ kind: "tick" })).toThrow("only a serving node");
});
