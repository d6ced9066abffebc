/** Tests `inspect` on the files of a node that rotates its log and deletes files meanwhile. */
import { afterEach, expect, test } from "bun:test";
import { readdirSync, rmSync } from "node:fs";
import { openLogs } from "../../../src/cli/commands/inspect/log-files.ts";
import { scanAsAtStartup } from "../../../src/cli/commands/inspect/log-reader.ts";
import { PinnedFiles } from "../../../src/cli/commands/inspect/pinned-files.ts";
import { findStartError } from "../../../src/cli/commands/inspect/verify.ts";
import { rootCommand } from "../../../src/cli/commands/root.ts";
import { ClusterObserver } from "../../../src/connection/cluster-observer.ts";
import * as disks from "../../../src/platform/disk.ts";
import { DiskError } from "../../../src/storage/disk.ts";
import { restoreStubs, stub } from "../../support/harness/stubs.ts";
import { Folder, inspect, LogWriter, put, register } from "./inspect-support.ts";
import { runArgv } from "./support.ts";

afterEach(restoreStubs);

const { openFile, FileDisk } = disks;
const alone = { voters: [1], outgoing: [], learners: [] };

/** Creates a log that has a snapshot, with closed segments before and after it. */
function busyNode(folder, members = undefined) {
  const disk = Object.assign(new FileDisk(folder.path, () => {}), { sync() {}, syncFolder() {} });
  const log = new LogWriter(1, { disk, segmentBytesMax: 4096, extensionBytes: 4096, members });
  const write = (count) => {
    for (let n = 0; n < count; n++) log.write([put("k", "v".repeat(700))]).advanceCommit();
  };
  const compact = () => {
    const old = disk.list().filter((name) => name.endsWith(".snap"));
    log.snapshot();
    for (const name of old) disk.remove(name);
  };
  log.enterTerm(1).write(["leader", register]);
  write(12);
  log.snapshot({ historyBytes: 1 << 20 });
  write(12);
  return { log, disk, write, compact };
}

/** Runs `work` just before the command's file access with this number. */
function interfereAt(access, work) {
  const state = { accesses: 0 };
  const count = () => void (++state.accesses === access && work());
  stub(disks, "openFile", (path) => {
    count();
    const file = openFile(path);
    const source = () => {
      const { size, read } = file.source();
      return { size, read: (offset, length) => count() ?? read(offset, length) };
    };
    return { ...file, source };
  });
  return state;
}

const modes = [
  ["--verify"],
  ["--summary"],
  ["--key", "k"],
  ["--from", "1", "--brief"],
  ["--diff", "data/node1.log"],
];

test.each(modes.map((flags) => [flags]))(
  "inspect %j succeeds whenever the node replaces its files",
  async (flags) => {
    // Every file is first opened 64 times to reserve descriptors, so most early accesses are alike.
    for (const access of [1, 2, 30, 31, 66, 67, 70, 75, 80]) {
      using folder = new Folder();
      const node = busyNode(folder);
      node.log.write([put("k", "v")]).advanceCommit();
      const seen = interfereAt(access, () => {
        // Only some of the snapshots coincide with a rotation.
        if (access % 2 === 0) node.write(6);
        else node.log.write([put("k", "v")]).advanceCommit();
        node.compact();
      });
      const { exit, stdout, stderr } = await inspect(folder, ["data/node1.log", ...flags]);
      restoreStubs();
      // `--diff` opens the log twice, and may find that the node has deleted all of the first one.
      const isFine = exit === 0 || stderr.includes("nothing-to-compare");
      expect([access, isFine, seen.accesses >= access]).toEqual([access, true, true]);
      expect(stdout).not.toContain("unknown, because");
    }
  },
);

test("an opened log does not show a snapshot that the node records in its preallocated space", () => {
  using folder = new Folder();
  const node = busyNode(folder);
  node.write(4);
  node.compact();
  node.write(1);
  const [log] = openLogs([folder.file("node1.log")], "log");
  const { last } = node.log;
  for (const _ of [1, 2]) {
    node.log.write([put("k", "v")]).advanceCommit();
    node.compact();
  }
  const scan = scanAsAtStartup(log);
  expect([scan.last.index, findStartError(scan)]).toEqual([last, null]);
  log.close();
});

test("a snapshot and a state stay readable after the node has deleted their files", async () => {
  for (const words of [
    ["data/node1.000000000000014.snap", "--verify"],
    ["data/node1.log", "--at", "20"],
  ]) {
    using folder = new Folder();
    const node = busyNode(folder);
    const expected = await inspect(folder, words);
    const { source } = PinnedFiles.prototype;
    stub(PinnedFiles.prototype, "source", function (path) {
      if (node.disk.list().includes("node1.000000000000014.snap")) node.compact();
      return source.call(this, path);
    });
    expect(await inspect(folder, words)).toEqual({ ...expected, exit: 0 });
    restoreStubs();
  }
});

test.each([[[]], [["--verify"]]])(
  "with %j, a pattern may match the oldest segment just before it is deleted",
  async (flags) => {
    using folder = new Folder();
    busyNode(folder);
    const paths = readdirSync(folder.path)
      .filter((name) => name.endsWith(".log"))
      .sort()
      .map((name) => folder.file(name));
    rmSync(paths[0]);
    expect((await inspect(folder, [...paths, ...flags])).exit).toBe(0);
    expect((await inspect(folder, [...paths.slice(0, -1), ...flags])).exit).toBe(2);
    rmSync(paths[2]);
    expect((await inspect(folder, [...paths, ...flags])).exit).toBe(2);
  },
);

test.each([
  ["the only member", alone, ["data/node1.log"], 2],
  ["the only member", alone, ["data/node1.000000000000001.log", "data/node1.log"], 2],
  ["a member of a larger cluster", undefined, ["data/node1.log"], 1],
])(
  "the records of %s include a segment that it closed early only once (%#)",
  async (_, members, paths, segments) => {
    const log = new LogWriter(1, { segmentBytesMax: 4 << 20, members }).enterTerm(1);
    log.write(Array(4).fill(put("k", new Uint8Array(1 << 20)))).write(["leader"]);
    using folder = Folder.of(log);
    const { stdout } = await inspect(folder, [...paths, "--kind", "header,noop", "--json"]);
    expect(stdout.match(/"kind":"header"/g)).toHaveLength(segments);
  },
);

test("a log with more segments than the process may open is still read", async () => {
  using folder = new Folder();
  busyNode(folder);
  const open = new Set();
  stub(disks, "openFile", (path) => {
    if (open.size >= 67)
      throw new DiskError({ code: "too-many-files", operation: "read", file: path });
    const file = openFile(path);
    open.add(file);
    return { ...file, close: () => open.delete(file) && file.close() };
  });
  expect([(await inspect(folder, ["data/node1.log", "--verify"])).exit, open.size]).toEqual([0, 0]);
});

test.each([
  ["the only member", alone, true],
  ["a member of a larger cluster", undefined, false],
])(
  "--verify and doctor report damage in the oldest segment of %s, and whether the node can start",
  async (_, members, canStart) => {
    using folder = new Folder();
    const { log } = busyNode(folder, members);
    await Bun.write(folder.file("node1.000000000000001.log"), "noise");
    const { exit, stderr } = await inspect(folder, ["data/node1.log", "--verify"]);
    expect([exit, stderr.includes("the node can still start")]).toEqual([6, canStart]);
    stub(ClusterObserver.prototype, "observe", async () => []);
    const { stdout } = await runArgv(rootCommand, [
      "cluster",
      "doctor",
      "--data",
      folder.path,
      "--nodes",
      "127.0.0.1:1",
    ]);
    expect(stdout).toContain(canStart ? "node 1 can start" : "node 1 cannot start");
    if (canStart) log.restart();
    else expect(() => log.restart()).toThrow("damaged");
  },
);
