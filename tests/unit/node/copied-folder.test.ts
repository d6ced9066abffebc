/** Tests the detection of copied and restored journals on the real file system. */

import { afterEach, beforeEach, expect, test } from "bun:test";
import {
  cpSync,
  mkdtempSync,
  readdirSync,
  renameSync,
  rmSync,
  statSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { OperatorError } from "../../../src/base/error.ts";
import { nodeId } from "../../../src/base/ids.ts";
import { acceptCopiedNode } from "../../../src/node/process-host.ts";
import { FileDisk } from "../../../src/platform/disk.ts";
import { lockJournal } from "../../../src/platform/locks/file-lock.ts";
import { checkNotCopied, recordLocation } from "../../../src/storage/copy-detection.ts";
import { openJournal } from "../../../src/storage/open-journal.ts";
import { restoreStore } from "../../../src/store/snapshot-sections.ts";

const me = nodeId(1);
let folder: string;
let data: string;
beforeEach(() => {
  folder = mkdtempSync(join(tmpdir(), "rusty-boat-home-"));
  data = join(folder, "data");
});
afterEach(() => rmSync(folder, { recursive: true }));

/** Opens and closes the journal the same way that a node does, without running a node. */
function run(where: string): void {
  const disk = new FileDisk(where, () => {});
  try {
    checkNotCopied(disk, me);
    const configuration = { voters: [me], outgoing: [], learners: [] };
    const create = { incarnation: 7, configuration };
    const { journal } = openJournal({ restore: restoreStore, disk, node: me, cluster: 1, create });
    recordLocation(disk, me, journal.end);
  } finally {
    disk.close();
  }
}

function refusal(where: string): string {
  try {
    run(where);
  } catch (error) {
    if (error instanceof OperatorError) return error.details.code;
    throw error;
  }
  return "none";
}

test("a renamed folder is accepted", () => {
  run(data);
  renameSync(data, join(folder, "elsewhere"));
  expect(refusal(join(folder, "elsewhere"))).toBe("none");
});

/**
 * Waits until a new file would get a later creation time than the existing files. This is needed
 * because file system timestamps are coarse.
 */
function waitForNextTimestamp(): void {
  const probe = join(folder, "probe");
  const born = (): bigint => {
    writeFileSync(probe, "");
    const { birthtimeNs } = statSync(probe, { bigint: true });
    rmSync(probe);
    return birthtimeNs;
  };
  for (const now = born(); now !== 0n && born() === now;);
}

test("a copied folder is rejected, even if its files have the same inode numbers as the originals", () => {
  run(data);
  waitForNextTimestamp();
  const copy = join(folder, "copy");
  cpSync(data, copy, { recursive: true, preserveTimestamps: true });
  expect(refusal(copy)).toBe("journal-copied");
  for (let time = 0; time < 20; time++) {
    // File systems may reuse the inode numbers of deleted files.
    rmSync(data, { recursive: true });
    cpSync(copy, data, { recursive: true, preserveTimestamps: true });
    expect(refusal(data)).toBe("journal-copied");
  }
});

test("overwriting the files with an older copy is detected", () => {
  run(data);
  const copy = join(folder, "copy");
  cpSync(data, copy, { recursive: true });
  for (let time = 0; time < 3; time++) run(data);
  cpSync(copy, data, { recursive: true });
  expect(refusal(data)).toBe("journal-rolled-back");
});

test("a copied folder can be explicitly accepted, but not while a node is using it", async () => {
  run(data);
  const copy = join(folder, "copy");
  cpSync(data, copy, { recursive: true });
  const lock = await lockJournal(copy, me);
  await expect(acceptCopiedNode(copy, me)).rejects.toThrow(OperatorError);
  lock.release();
  expect(await acceptCopiedNode(copy, me)).toBe(true);
  expect(await acceptCopiedNode(copy, me)).toBe(false);
  expect(refusal(copy)).toBe("none");
  expect(await acceptCopiedNode(join(folder, "nowhere"), me)).toBe(false);
  expect(readdirSync(folder).sort()).toEqual(["copy", "data"]);
});
