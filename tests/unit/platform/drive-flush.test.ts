/**
 * Tests how the drive's cache is flushed on macOS. On Linux, the tests use `fcntl(F_GETFD)` as a
 * stand-in for the flush.
 */
import { afterAll, expect, test } from "bun:test";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { FileDisk, FsyncPolicy } from "../../../src/platform/disk.ts";
import { type DriveFlush, FcntlFlush } from "../../../src/platform/drive-flush.ts";
import type { SyncCompleted } from "../../../src/storage/disk.ts";
import { lacksLinux, posixTest } from "../../support/harness/skip.ts";

const folder = mkdtempSync(join(tmpdir(), "drive-flush-"));
afterAll(() => rmSync(folder, { recursive: true }));

test.skipIf(lacksLinux())(
  "the result of the fcntl call is reported, whether it runs inline or in the worker",
  async () => {
    const call = { library: "libc.so.6", errnoFunction: "__errno_location", command: 1 };
    const flush = new FcntlFlush(call);
    const [open, closed] = [1, 60_000];
    const results = [open, closed, open].map(
      (file) => new Promise((done) => flush.start(file, done)),
    );
    expect(await Promise.all(results)).toMatchObject([null, { code: "EBADF" }, null]);
    expect(() => flush.now(closed)).toThrow("EBADF");
    // An unsupported command is not an error, because it means that the file system offers nothing
    // stronger than fsync.
    expect(() => new FcntlFlush({ ...call, command: 9999 }).now(open)).not.toThrow();
  },
);

posixTest(
  "a sync waits for the drive flush outside the event loop, and fails if the flush fails",
  async () => {
    const error = Object.assign(new Error("EIO"), { code: "EIO" });
    const failing: DriveFlush = {
      now: () => {
        throw error;
      },
      start: (_, onDone) => onDone(error),
    };
    const fastDisk = new FsyncPolicy();
    for (let count = 0; count < 100; count++) fastDisk.record(0.1, 1);
    let onSynced = (_: SyncCompleted): void => {};
    const disk = new FileDisk(folder, (synced) => onSynced(synced), fastDisk, failing);
    disk.create("file", new Uint8Array(1));
    for (const start of [() => disk.startSync("file", 1), () => disk.startFolderSync(2)]) {
      const { promise, resolve } = Promise.withResolvers<SyncCompleted>();
      onSynced = resolve;
      start();
      expect((await promise).outcome).toMatchObject({ kind: "failed", error: { code: "io" } });
    }
    expect(() => disk.sync("file")).toThrow("EIO");
    disk.close();
  },
);
