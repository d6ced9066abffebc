/** Tests that a node notices in time when its active segment disappears or is truncated. */

import { afterAll, expect, spyOn, test } from "bun:test";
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
import { millis } from "../../../src/base/ids.ts";
import { FolderKeeper } from "../../../src/node/folder-keeper.ts";
import { watchFolder } from "../../../src/node/watch-folder.ts";
import { FileDisk } from "../../../src/platform/disk.ts";
import { SimClock } from "../../../src/simulator/clock.ts";
import { posixTest } from "../../support/harness/skip.ts";

const root = mkdtempSync(join(tmpdir(), "rusty-boat-guard-"));
afterAll(() => rmSync(root, { recursive: true, force: true }));
const [synced, datagram] = [[{ kind: "synced" }], [{ kind: "datagram" }]] as const;
const header = new Uint8Array(16).fill(1);

/** Returns the check that a node without closed segments or a snapshot runs before each turn. */
function createCheck(disk: FileDisk, voters = [1]) {
  disk.create("node1.location-1", header);
  const node = {
    disk,
    journal: { identity: { node: 1 }, index: { closed: [] } },
    replica: {
      snapshots: { current: null },
      state: { membership: { current: { voters, outgoing: [], learners: [] } } },
    },
  };
  return new FolderKeeper(node, { clock: new SimClock() }).beforeTurn;
}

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

const lastChances = [
  ["before it acknowledges a write", 999, synced],
  ["within a second if it is idle", 1000, datagram],
] as const;

test.each(Object.keys(losses).flatMap((name) => lastChances.map((chance) => [name, ...chance])))(
  "if its folder is %s, the node stops %s",
  (name, _, ms, inputs) => {
    const disk = new FileDisk(join(root, `${name}-${ms}`), () => {});
    disk.create("node1.log", header);
    const check = createCheck(disk);
    // A segment rotation must not be mistaken for a lost file.
    disk.rename("node1.log", "closed");
    disk.create("node1.log", header);
    check(millis(0), synced);
    losses[name]!(disk.folder);
    check(millis(999), datagram);
    expect(() => check(millis(ms), inputs)).toThrow("have disappeared from");
    disk.close();
  },
);

test.each([
  [true, 50],
  [false, 1000],
])(
  "1,000 syncs in one second (other voters: %p) cause %p folder checks",
  (isReplicated, expected) => {
    const disk = new FileDisk(join(root, `counted-${expected}`), () => {});
    disk.create("node1.log", header);
    const check = createCheck(disk, isReplicated ? [1, 2] : [1]);
    const [checks, listings] = [spyOn(disk, "check"), spyOn(disk, "list")];
    for (let ms = 0; ms < 1000; ms++) check(millis(ms), synced);
    expect(checks).toHaveBeenCalledTimes(expected);
    expect(listings).toHaveBeenCalledTimes(1);
    disk.close();
  },
);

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
    const check = createCheck(disk);
    disk.append("node1.log", batch, 16);
    disk.append("node1.log", new Uint8Array(100), 48);
    if (name !== "nothing") check(millis(0), synced);
    truncateSync(join(disk.folder, "node1.log"), size);
    sequels[name]!(disk);
    // The loss of zeros at the end does no harm.
    if (size === 48) check(millis(1), synced);
    else expect(() => check(millis(1), synced)).toThrow("node1.log was truncated");
    disk.close();
  }
});
