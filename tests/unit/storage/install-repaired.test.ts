/** Tests the layout and durability of a repaired journal. */

import { expect, test } from "bun:test";
import { logIndex, millis, term } from "../../../src/base/ids.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { snapshotName } from "../../../src/storage/file-names.ts";
import {
  installRepairedJournal,
  type RepairedJournal,
} from "../../../src/storage/install-repaired.ts";
import { readSegment } from "../../../src/storage/scan.ts";
import { findSegmentFiles } from "../../../src/storage/segment-files.ts";
import { encodeSnapshot } from "../../../src/storage/snapshot.ts";
import { storeSections } from "../../../src/store/snapshot-sections.ts";
import { createStore } from "../../../src/store/store.ts";
import { cluster, me, newDisk, open, three } from "./workbench.ts";

const base = { index: logIndex(2), term: term(1) };
const { id, bytes } = encodeSnapshot(
  { last: base, time: millis(0), configuration: three, cluster },
  storeSections(createStore()),
);

const repaired = (bodyBytes: number): RepairedJournal => ({
  ...{ identity: { node: me, cluster, incarnation: 1 }, segment: 1, openCount: 1, base },
  ...{ hardState: { term: term(1), votedFor: me }, peers: new Map(), commitIndex: logIndex(4) },
  ...{ configuration: three, snapshot: { id, bytes: [bytes] }, damagedSnapshots: [] },
  entries: [3, 4, 5, 6, 7].map((index) => ({
    index: logIndex(index),
    term: term(1),
    time: millis(0),
    kind: "command",
    body: new Uint8Array(bodyBytes),
  })),
});

test("a repaired journal is written in batches of about 16 KiB, ends with a trailer and keeps its commit index", () => {
  const disk = newDisk();
  installRepairedJournal(disk, repaired(9000));
  const records = [...readSegment(findSegmentFiles(disk, me).files[0]!)];
  expect(records.map(({ record }) => record.kind).join(" ")).toBe(
    "header batch-header entry entry batch-header entry entry batch-header entry batch-header",
  );
  expect(open(disk).recovered.commitIndex).toBe(logIndex(4));
});

test.each(["fetched", "local"])(
  "a repaired journal and its %s snapshot survive a power cut",
  (origin) => {
    const disk = newDisk();
    if (origin === "local") disk.create(snapshotName(me, id), bytes);
    installRepairedJournal(disk, {
      ...repaired(1),
      snapshot: { id, bytes: origin === "local" ? null : [bytes] },
    });
    disk.crash("lose-all");
    expect(disk.list()).toContain("node1.log");
    expect(open(disk).recovered.snapshot?.id).toEqual(id);
  },
);

test("a power cut never leaves an old segment alongside the repaired active segment", () => {
  const disk = newDisk();
  const closed = "node1.000000000000001.log";
  disk.create(closed, new Uint8Array(8));
  disk.syncFolder();
  disk.faults = () => {
    for (let seed = 0; seed < 40 && disk.list().includes("node1.log"); seed++) {
      const image = disk.copy();
      image.crash(seededRandom(seed));
      expect(image.list()).not.toEqual(expect.arrayContaining([closed, "node1.log"]));
    }
    return null;
  };
  installRepairedJournal(disk, repaired(1));
});

test("each repair keeps the replaced file under a new, unique name", () => {
  const disk = newDisk();
  installRepairedJournal(disk, repaired(1));
  const again = { ...repaired(1), snapshot: { id, bytes: null } };
  const renamed = [1, 2, 3].flatMap(() => installRepairedJournal(disk, again));
  expect(renamed).toEqual([1, 2, 3].map((copy) => `node1.log.damaged-${copy}`));
});
