/**
 * Tests that code that needs complete reads and writes still works when the operating system
 * transfers only part of the data. The disk contract also runs under these conditions.
 */
import { afterEach, beforeEach, expect, test } from "bun:test";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Spool } from "../../../src/backup/spool.ts";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { FileDisk } from "../../../src/platform/disk.ts";
import { readJournalCluster } from "../../../src/platform/journal-cluster.ts";
import { DiskQueue, diskRetryMs } from "../../../src/storage/disk-queue.ts";
import { shortenTransfers } from "../../support/harness/short-transfers.ts";
import { cluster, open } from "../storage/workbench.ts";

let folder: string;
let disk: FileDisk;
beforeEach(() => {
  folder = mkdtempSync(join(tmpdir(), "rusty-boat-short-"));
  disk = new FileDisk(folder, () => {});
});
afterEach(() => {
  disk.close();
  rmSync(folder, { recursive: true });
});

test("an append that hits a full disk twice resumes where it stopped each time", () => {
  const text = "abcdefghijklmnopqrstuvwxyz";
  disk.create("a", encodeUtf8("0123"));
  disk.extend("a", 32);
  const queue = new DiskQueue({ disk, canWait: () => true, report: () => {} });
  using transfers = shortenTransfers({ roomBytes: 11 });
  queue.perform(0, [{ kind: "append", file: "a", bytes: encodeUtf8(text), offset: 4 }]);
  transfers.room.bytes = 7;
  queue.perform(diskRetryMs, []);
  expect(readFileSync(join(folder, "a"), "latin1")).toBe(
    `0123${text.slice(0, 18)}`.padEnd(32, "\0"),
  );
  transfers.room.bytes = 100;
  queue.perform(2 * diskRetryMs, []);
  expect(readFileSync(join(folder, "a"), "latin1")).toBe(`0123${text}\0\0`);
});

test("extending a file by several pages reaches the full size despite short writes", () => {
  disk.create("a", encodeUtf8("x"));
  using _ = shortenTransfers();
  disk.extend("a", 3 * 4096);
  expect(readFileSync(join(folder, "a"), "latin1")).toBe("x".padEnd(3 * 4096, "\0"));
});

test("a journal can be created, reopened and identified despite short reads and writes", () => {
  using _ = shortenTransfers();
  open(disk);
  expect(open(disk).recovered).toMatchObject({ openCount: 2, truncatedTail: null });
  expect(readJournalCluster(folder)).toBe(cluster);
});

test("a restore's temporary file returns the appended data despite short reads", () => {
  const parts = [1, 2, 3].map((seed) => Uint8Array.from({ length: 900 }, (_, at) => at * seed));
  using spool = new Spool(100);
  for (const part of parts) spool.append(part);
  using _ = shortenTransfers();
  const read = spool.reader(1000);
  for (const [at, part] of parts.entries()) expect(read(at * 900, 900)).toEqual(part);
});
