/**
 * Tests that a node notices when its files disappear, and that it detects a data folder that a
 * build would delete.
 */

import { afterAll, expect, test } from "bun:test";
import {
  cpSync,
  mkdirSync,
  mkdtempSync,
  renameSync,
  rmSync,
  truncateSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { millis, nodeId } from "../../../src/base/ids.ts";
import { findBuildOutput, guardFolder, watchFolder } from "../../../src/node/folder-guard.ts";
import { FileDisk } from "../../../src/platform/disk.ts";
import { posixTest } from "../../support/harness/skip.ts";

const root = mkdtempSync(join(tmpdir(), "rusty-boat-guard-"));
afterAll(() => rmSync(root, { recursive: true, force: true }));
const [synced, datagram] = [[{ kind: "synced" }], [{ kind: "datagram" }]] as const;
const header = new Uint8Array(16).fill(1);
const alone = { isReplicated: () => false, rescue: () => new Error("rescued") };

const losses: Record<string, (folder: string) => void> = {
  deleted: (folder) => rmSync(folder, { recursive: true }),
  emptied: (folder) => rmSync(join(folder, "node1.log")),
  moved: (folder) => renameSync(folder, `${folder}.old`),
  replaced(folder) {
    cpSync(folder, `${folder}.copy`, { recursive: true });
    rmSync(folder, { recursive: true });
    cpSync(`${folder}.copy`, folder, { recursive: true });
  },
};

test.each(Object.keys(losses))(
  "if its folder is %s, the node stops before it acknowledges a write, or otherwise within a second",
  (name) => {
    const disk = new FileDisk(join(root, name), () => {});
    disk.create("node1.log", header);
    const check = guardFolder(disk, nodeId(1), alone);
    // A segment rotation must not be mistaken for a lost file.
    disk.rename("node1.log", "closed");
    disk.create("node1.log", header);
    check(millis(0), synced);
    losses[name]!(disk.folder);
    check(millis(999), datagram);
    expect(() => check(millis(999), synced)).toThrow("have disappeared from");
    expect(() => check(millis(1999), [])).toThrow("have disappeared from");
    disk.close();
  },
);

test.each([
  [true, 50],
  [false, 1000],
])(
  "1,000 syncs in one second (other voters: %p) cause %p folder checks",
  (isReplicated, expected) => {
    let checks = 0;
    const check = guardFolder({ folder: root, check: () => ++checks && "intact" }, nodeId(1), {
      isReplicated: () => isReplicated,
    });
    checks = 0;
    for (let ms = 0; ms < 1000; ms++) check(millis(ms), synced);
    expect(checks).toBe(expected);
  },
);

test.each([
  ["app/.next/standalone/state", "app/.next"],
  ["app/node_modules/.cache/state", "app/node_modules"],
  ["app/dist/state", "app/dist"],
  ["build/app/state", null],
  ["app/state", null],
])("the build output folder that contains %s is %p", (folder, output) => {
  mkdirSync(join(root, "app"), { recursive: true });
  writeFileSync(join(root, "app", "package.json"), "{}");
  expect(findBuildOutput(join(root, folder))).toBe(output && join(root, output));
});

for (const [name, lose] of Object.entries(losses))
  posixTest(`an idle node is woken when its folder is ${name}`, async () => {
    const folder = join(root, `sleeping-${name}`);
    mkdirSync(folder);
    writeFileSync(join(folder, "node1.log"), "");
    const { promise, resolve } = Promise.withResolvers();
    const stop = watchFolder(folder, () => resolve("woken"));
    lose(folder);
    expect(await promise).toBe("woken");
    stop();
  });

const batch = Uint8Array.from({ length: 32 }, (_, at) => Number(at < 16));
const sequels: Record<string, (disk: FileDisk) => void> = {
  nothing: () => {},
  "an append": (disk) => disk.append("node1.log", batch, 48),
  padding: (disk) => disk.extend("node1.log", 4096),
  "a rotation"(disk) {
    disk.rename("node1.log", "closed");
    disk.create("node1.log", header);
  },
};

test.each(Object.keys(sequels))("a truncation is noticed if %s follows it", (name) => {
  for (const size of [0, 20, 48]) {
    const disk = new FileDisk(join(root, `${name}-${size}`), () => {});
    disk.create("node1.log", header);
    const check = guardFolder(disk, nodeId(1), alone);
    disk.append("node1.log", batch, 16);
    disk.append("node1.log", new Uint8Array(100), 48);
    if (name !== "nothing") check(millis(0), synced);
    truncateSync(join(disk.folder, "node1.log"), size);
    sequels[name]!(disk);
    // The loss of zeros at the end does no harm.
    if (size === 48) check(millis(1), synced);
    else expect(() => check(millis(1), synced)).toThrow("rescued");
    disk.close();
  }
});
