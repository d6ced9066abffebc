import { expect, test } from "bun:test";
import { readdirSync } from "node:fs";
import { nodeId } from "../../../src/base/ids.ts";
import { rootCommand } from "../../../src/cli/commands/root.ts";
import { readClusterFile } from "../../../src/devcluster/cluster-file.ts";
import { isDataFile } from "../../../src/node/data-folder.ts";
import { acceptCopy, recordLocation } from "../../../src/storage/copy-detection.ts";
import type { Disk } from "../../../src/storage/disk.ts";
import {
  acceptCopyOfAnyFormat,
  detectFormat,
  filesOf,
  nodesInFolder,
} from "../../../src/upgrade/detect-format.ts";
import { copyFixture, fixtures } from "../../support/harness/released-data.ts";
import { Folder, sampleLog } from "../cli/inspect-support.ts";
import { runArgv } from "../cli/support.ts";
import { copyFiles, diskOf, fixtureDisk, newDisk } from "./support.ts";

const formatsOf = (disk: Disk) => [
  ...new Set(nodesInFolder(disk.list()).map((node) => detectFormat(filesOf(disk), node))),
];

const node = nodeId(1);

for (const { name, release } of fixtures) {
  const format = release === "c388a25" ? 1 : 2;

  test.each([
    ["all files", /./],
    ["only logs and snapshots", /\.(log|snap)$/],
  ])(
    `${name} is detected as format ${format} from %s, even after the copy has been accepted`,
    (_, pattern) => {
      for (const accept of [acceptCopyOfAnyFormat, acceptCopy]) {
        const disk = fixtureDisk(name, pattern);
        expect(formatsOf(disk)).toEqual([format]);
        for (const id of nodesInFolder(disk.list())) accept(disk, id);
        expect(formatsOf(disk)).toEqual([format]);
      }
    },
  );
}

test("the format of a log of plain puts is determined by its location file, even in an accepted copy", () => {
  const current = sampleLog().disk;
  recordLocation(current, node);
  for (const [disk, format] of [
    [diskOf(sampleLog()), 1],
    [current, 2],
  ] as const) {
    const copy = newDisk();
    copyFiles(disk, copy);
    expect(acceptCopyOfAnyFormat(copy, node)).toBe(true);
    expect(formatsOf(copy)).toEqual([format]);
    expect(copy.list().filter((name) => name.includes("location"))).toHaveLength(format - 1);
  }
});

test("a log with both location files is format 2 once a node has written to it in that format", () => {
  const disk = diskOf(sampleLog());
  acceptCopy(disk, node);
  expect(formatsOf(disk)).toEqual([1]);
  recordLocation(disk, node, { segment: 1, bytes: disk.size("node1.log") });
  expect(formatsOf(disk)).toEqual([2]);
});

test("a log that contains a feature level is detected as format 2 without any other files", () => {
  expect(formatsOf(sampleLog().disk)).toEqual([null]);
  expect(formatsOf(sampleLog().write(["level-2"]).disk)).toEqual([2]);
});

test("without a location file, a log has the same format as cluster.json", () => {
  const disk = fixtureDisk("format-1-log", /json/);
  copyFiles(sampleLog().disk, disk);
  expect(formatsOf(disk)).toEqual([1]);
});

test("if the format cannot be detected, --accept-copied-data explains how to declare format 1", async () => {
  using folder = Folder.of(sampleLog());
  const accept = ["node", "--id", "1", "--accept-copied-data", "--data", folder.path];
  const { stderr } = await runArgv(rootCommand, accept);
  await Bun.write(/touch (\S+),/.exec(stderr)![1]!, "");
  expect(await runArgv(rootCommand, accept)).toMatchObject({ exit: 0, stderr: "" });
  const { stdout } = await runArgv(rootCommand, ["inspect", "--verify", folder.file("node1.log")]);
  expect(stdout).toContain("format 1");
});

test("a format 1 cluster.json lists both initial and later members, and --fresh recognizes all of the files", () => {
  using folder = new Folder();
  copyFixture("format-1-snapshots", folder.path);
  expect(readClusterFile(folder.path)).toMatchObject({
    initialNodeCount: 3,
    highestNodeId: 5,
    nodes: [null, null, "voter", "learner"].map((joinedAs) => ({ joinedAs })),
  });
  const names = [...readdirSync(folder.path), "converted.snap", "node1.log.converted"];
  expect(names.filter((name) => !isDataFile(name))).toEqual([]);
});

test("the nodes in a folder are sorted numerically by ID", () => {
  expect(nodesInFolder(["node10.log", "node100.log.repaired", "node9.log"])).toEqual([9, 10, 100]);
});
