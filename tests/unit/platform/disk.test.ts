/**
 * Tests FileDisk's file modes and error codes, and reading files while they grow. The contract that
 * all disks share is tested in tests/contract.
 */

import { afterEach, beforeEach, describe, expect, test } from "bun:test";
import { mkdtempSync, readdirSync, rmSync, statSync, symlinkSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { logIndex, millis, nodeId, term } from "../../../src/base/ids.ts";
import {
  diskError,
  FileDisk,
  FsyncPolicy,
  fsyncLimits,
  openFile,
} from "../../../src/platform/disk.ts";
import {
  type DiskErrorCode,
  performDiskEffect,
  type SyncCompleted,
} from "../../../src/storage/disk.ts";
import { openJournal } from "../../../src/storage/open-journal.ts";
import { scanJournal } from "../../../src/storage/scan.ts";
import { restoreStore } from "../../../src/store/snapshot-sections.ts";
import { lacksLinux, lacksPosix, posixTest } from "../../support/harness/skip.ts";

let folder: string;
beforeEach(() => {
  folder = mkdtempSync(join(tmpdir(), "rusty-boat-disk-"));
});
afterEach(() => rmSync(folder, { recursive: true }));

const options = {
  node: nodeId(1),
  cluster: 7,
  create: {
    incarnation: 8,
    configuration: { voters: [nodeId(1)], outgoing: [], learners: [] },
  },
  segmentBytesMax: 4096,
};

const writeSnapshot = (disk: FileDisk) => disk.append("snapshot", encodeUtf8("large"));
const syncSnapshot = (disk: FileDisk) => disk.startSync("snapshot", 0);

// On Windows, a node neither frees files in the background nor syncs folders.
test.skipIf(lacksPosix()).each([
  ["a removed file is freed", [(disk: FileDisk) => disk.remove("snapshot")], []],
  ["another file has unsynced bytes", [writeSnapshot], [syncSnapshot]],
  [
    "another file waits for a blocking sync",
    [writeSnapshot],
    [(disk: FileDisk) => disk.sync("snapshot")],
  ],
  ["another file is synced", [writeSnapshot, syncSnapshot], []],
  ["the folder is synced", [(disk: FileDisk) => disk.startFolderSync(0)], []],
])("a sync does not block the event loop while %s", async (_, startWork, endWork) => {
  const policy = new FsyncPolicy();
  policy.modeFor = (bytes) => (bytes === 0 ? "inline" : "thread-pool");
  let onSynced = (): void => {};
  const disk = new FileDisk(folder, ({ operationId }) => operationId === 1 && onSynced(), policy);
  const isSyncBlocking = (): Promise<boolean> =>
    new Promise((resolve) => {
      let hasReturned = false;
      onSynced = () => resolve(!hasReturned);
      disk.startSync("journal", 1);
      hasReturned = true;
    });
  for (const name of ["journal", "snapshot"]) disk.create(name, encodeUtf8(name));
  expect(await isSyncBlocking()).toBe(true);
  for (const step of startWork) step(disk);
  expect(await isSyncBlocking()).toBe(false);
  for (const step of endWork) step(disk);
  // Once the other work has finished, syncs run in the event loop again.
  while (!(await isSyncBlocking()));
  disk.close();
});

posixTest("files and folders are accessible only to their owner", () => {
  const disk = new FileDisk(join(folder, "data"), () => {});
  disk.create("a", encodeUtf8("secret"));
  expect(statSync(join(folder, "data")).mode & 0o777).toBe(0o700);
  expect(statSync(join(folder, "data", "a")).mode & 0o777).toBe(0o600);
});

test("system errors are mapped to DiskError codes", () => {
  const codes: readonly (readonly [string, DiskErrorCode])[] = [
    ["ENOSPC", "disk-full"],
    ["EDQUOT", "disk-full"],
    ["ENOENT", "missing"],
    ["EEXIST", "exists"],
    ["EACCES", "permission"],
    ["EROFS", "permission"],
    ["EMFILE", "too-many-files"],
    ["EIO", "io"],
  ];
  for (const [code, expected] of codes) {
    const error = diskError("append", "a", Object.assign(new Error(`${code}: said`), { code }));
    expect(error).toMatchObject({ code: expected, operation: "append", file: "a" });
  }
});

/**
 * On Linux, fsync and fdatasync fail for /dev/null and for folders in /proc. An error therefore
 * proves both that the system call was made and that its error is reported.
 */
describe.skipIf(lacksLinux())("the sync system call", () => {
  const fast = new FsyncPolicy();
  for (let sync = 0; sync < fsyncLimits.fastSyncsNeeded.atFirst; sync++) fast.record(0, 0);
  const policies = { "thread pool": new FsyncPolicy(), "event loop": fast } as const;

  for (const [place, policy] of Object.entries(policies)) {
    test(`is made for a file that is synced in the ${place}`, async () => {
      symlinkSync("/dev/null", join(folder, "a"));
      const done = Promise.withResolvers<SyncCompleted>();
      const disk = new FileDisk(folder, done.resolve, policy);
      disk.append("a", encodeUtf8("lost"));
      disk.startSync("a", 7);
      const { operationId, outcome } = await done.promise;
      disk.close();
      expect(operationId).toBe(7);
      const error = { code: "io", operation: "startSync" };
      expect(outcome).toMatchObject({ kind: "failed", error });
    });
  }

  test("is made for a file before a blocking sync returns", () => {
    symlinkSync("/dev/null", join(folder, "a"));
    expect(() => new FileDisk(folder, () => {}).sync("a")).toThrow("sync a: io");
  });

  test("is made for a folder before a blocking sync returns", () => {
    symlinkSync("/proc/self", join(folder, "data"));
    const disk = new FileDisk(join(folder, "data"), () => {});
    expect(() => disk.syncFolder()).toThrow("syncFolder : io");
  });

  test("is made for a folder that is synced in the thread pool", async () => {
    symlinkSync("/proc/self", join(folder, "data"));
    const done = Promise.withResolvers<SyncCompleted>();
    new FileDisk(join(folder, "data"), done.resolve).startFolderSync(7);
    const error = { code: "io", operation: "startFolderSync" };
    expect(await done.promise).toMatchObject({
      operationId: 7,
      outcome: { kind: "failed", error },
    });
  });

  test("may fail for the parent folder if its file system does not support syncs", () => {
    expect(new FileDisk("/proc/self", () => {}).list()).toContain("status");
  });
});

test.skipIf(lacksLinux())(
  "a removed file is unlinked immediately, and its space is freed outside the event loop",
  async () => {
    const isOpen = (): boolean =>
      readdirSync("/proc/self/fd").some((descriptor) => {
        const file = statSync(`/proc/self/fd/${descriptor}`, { throwIfNoEntry: false });
        return file?.ino === ino && file.dev === dev;
      });
    const disk = new FileDisk(folder, () => {});
    disk.create("a", encodeUtf8("old"));
    disk.append("a", encodeUtf8("er"));
    const { ino, dev } = statSync(join(folder, "a"));
    disk.remove("a");
    expect(disk.list()).toEqual([]);
    expect(isOpen()).toBe(true);
    while (isOpen()) await new Promise(setImmediate);
  },
);

test("an error that is not a system error is rethrown unchanged", () => {
  expect(() => diskError("append", "a", new TypeError("a bug"))).toThrow(TypeError);
});

describe("a journal on a real disk", () => {
  test("rotates and syncs its segments, and contains all entries when it is reopened", async () => {
    let synced: (input: SyncCompleted) => void = () => {};
    const disk = new FileDisk(folder, (input) => synced(input));
    const { journal } = openJournal({ restore: restoreStore, ...options, disk });
    journal.recordState({ term: term(1), votedFor: nodeId(1) });
    for (let index = 1; index <= 20; index++) {
      const id = { index: logIndex(index), term: term(1), time: millis(index) };
      journal.recordEntry({ ...id, kind: "command", body: new Uint8Array(900).fill(index) });
      const done = Promise.withResolvers<SyncCompleted>();
      synced = done.resolve;
      for (const effect of journal.flush({ commitIndex: logIndex(0) }))
        performDiskEffect(disk, effect);
      const { operationId, outcome } = await done.promise;
      expect(outcome.kind).toBe("durable");
      expect(journal.onSynced(operationId)).toBe(journal.position);
    }
    disk.close();
    const reopened = new FileDisk(folder, () => {});
    const { recovered } = openJournal({ restore: restoreStore, ...options, disk: reopened });
    reopened.close();
    expect(recovered.segmentCount).toBeGreaterThan(3);
    expect(recovered.entries.map(({ body }) => (body instanceof Uint8Array ? body[0] : 0))).toEqual(
      Array.from({ length: 20 }, (_, at) => at + 1),
    );
  });

  test("can be read while it grows, and through the same descriptor after a rename", () => {
    const disk = new FileDisk(folder, () => {});
    const { journal } = openJournal({ restore: restoreStore, ...options, disk });
    const file = openFile(join(folder, "node1.log"));
    const sourceBefore = file.source();
    journal.recordState({ term: term(1), votedFor: null });
    for (const effect of journal.flush({ commitIndex: logIndex(0) }))
      performDiskEffect(disk, effect);
    disk.rename("node1.log", "node1.000000000000001.log");
    const verify = (source: typeof sourceBefore) =>
      scanJournal([{ name: file.path, role: "active", source }], {
        ...{ from: "any-segment", keep: "nothing" },
      });
    expect(verify(sourceBefore)).toMatchObject({ problem: null, recordCount: 2 });
    expect(verify(file.source())).toMatchObject({ problem: null, recordCount: 4 });
    file.close();
    disk.close();
  });
});
