/** Tests a backup target's file operations and errors. */

import { expect, spyOn, test } from "bun:test";
import * as syncFs from "node:fs";
import { mkdtempSync, readdirSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import * as fs from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { temporaryFolder } from "../../../scripts/shared/leftovers.ts";
import { isTargetLocation } from "../../../src/backup/location.ts";
import { BucketStorage } from "../../../src/backup/s3/bucket-storage.ts";
import {
  BackupTarget,
  folderStorage,
  readFileChunks,
  TargetError,
} from "../../../src/backup/target.ts";
import { targetType } from "../../../src/cli/commands/cluster/backup.ts";
import * as drives from "../../../src/platform/drive-flush.ts";
import * as owners from "../../../src/platform/file-owner.ts";
import { readFolderNames } from "../../../src/platform/folder-names.ts";
import * as libc from "../../../src/platform/libc.ts";
import { lacksLinux, posixTest } from "../../support/harness/skip.ts";
import { full } from "./listed-files.ts";

const bucketAdvice = "check the bucket, S3_ENDPOINT, S3_REGION and the credentials";
const folderAdvice = "check the path, its permissions and the free space";

test.each([
  ["s3://b", "NoSuchKey", "gone", "NoSuchKey: gone", bucketAdvice, true],
  ["b", "ENOENT", "ENOENT: gone", "ENOENT: gone", folderAdvice, true],
  ["b", undefined, "down", "down", folderAdvice, false],
])(
  "an error from the target %s with the code %s has the right reason and suggestion",
  (location, code, text, reason, advice, isMissing) => {
    const error = new TargetError("read", location, Object.assign(new Error(text), { code }));
    expect(error).toMatchObject({
      isMissing,
      isRefused: false,
      details: { message: `cannot read ${location}`, reason, suggestions: [advice] },
    });
  },
);

test("every failure and retry message names the action and the path", async () => {
  const retried = [];
  const fail = async (...given) => {
    given.find((one) => one.onRetry)?.onRetry(new Error("slow"));
    throw new Error("down");
  };
  const storage = { prepare: fail, list: fail, write: fail, remove: fail, removeUnfinished: fail };
  const onRetry = ({ details }) => retried.push(details.message);
  const target = new BackupTarget("b//", storage).with({ onRetry }).with({ store: 1 });
  const calls = [
    target.stores(),
    target.write("f", []),
    target.remove("f"),
    target.prepare(),
    target.removeUnfinished(1),
  ];
  const messages = await Promise.all(calls.map((call) => call.catch((e) => e.details.message)));
  expect(retried).toEqual(["cannot list b//", "cannot write b/f", "cannot remove b/f"]);
  expect(messages).toEqual([...retried, "cannot write to b//", "cannot write to b//"]);
});

test("a store without an ID still finds its files after an upgrade", async () => {
  const count = async (store, isUpgraded) => {
    const list = async () => [full(1, 1000, { id: 7, parent: null, isUpgraded })];
    return (await new BackupTarget("b", { list }, { store }).list()).files.length;
  };
  const counts = [count(0, true), count(0, false), count(8, true), count(7, false)];
  expect(await Promise.all(counts)).toEqual([1, 0, 0, 1]);
});

posixTest(
  "a folder lists only complete backup files, and a failed write leaves nothing behind",
  async () => {
    const folder = mkdtempSync(join(tmpdir(), "target-"));
    using _ = { [Symbol.dispose]: () => rmSync(folder, { recursive: true }) };
    const target = new BackupTarget(folder);
    const failure = new Error("no more blocks");
    function* failing() {
      yield new Uint8Array(1);
      throw failure;
    }
    await expect(target.write(full(1).name, failing())).rejects.toBe(failure);
    expect(readdirSync(folder)).toEqual([]);
    const written = await target.write(full(1).name, [new Uint8Array(2), new Uint8Array(3)]);
    expect(written).toEqual({ name: full(1).name, bytes: 5 });
    writeFileSync(join(folder, "notes"), "");
    symlinkSync("gone", join(folder, full(2).name));
    expect(await folderStorage(folder).list()).toEqual([written]);
    await target.remove(written.name);
    await target.remove(written.name);
    expect(await folderStorage(folder).list()).toEqual([]);
  },
);

test.skipIf(lacksLinux())(
  "a file is synced before it is renamed, and its folder is synced afterwards",
  async () => {
    const steps = [];
    const step = (name) => async () => void steps.push(name);
    using _open = spyOn(fs, "open").mockImplementation(async (_, flags) => ({
      appendFile: step("append"),
      sync: step(`sync ${flags}`),
      async [Symbol.asyncDispose]() {},
    }));
    using _rename = spyOn(fs, "rename").mockImplementation(step("rename"));
    using _owner = spyOn(owners, "inheritOwner").mockImplementation(step("owner"));
    await folderStorage("/no/folder").write("f", [new Uint8Array(1)]);
    expect(steps).toEqual(["owner", "append", "sync wx", "rename", "sync r"]);
  },
);

test("a failure to stat or read a file is reported as a target error", async () => {
  const folder = temporaryFolder();
  writeFileSync(join(folder, full(1).name), "");
  using _stat = spyOn(fs, "stat").mockImplementation(() => Promise.reject(new Error("EIO")));
  const target = new BackupTarget(folder);
  await expect(target.stores()).rejects.toThrow("EIO");
  await expect(target.read({ name: "f" }).next()).rejects.toThrow(`cannot read ${folder}/f`);
});

test("a read retry is reported with the file name, and the retry listener is optional", async () => {
  const retried = [];
  function* read(_, { onRetry }) {
    onRetry(new Error("slow"));
    yield new Uint8Array();
  }
  for (const view of [{}, { onRetry: ({ message }) => retried.push(message) }])
    await expect(new BackupTarget("b", { read }, view).read({ name: "f" }).next()).rejects.toThrow(
      "b/f is damaged",
    );
  expect(retried).toEqual(["cannot read b/f (slow)"]);
});

test("a location is a bucket only if it starts with s3:// and a bucket name", async () => {
  expect(["s3://b", "xs3://b", "s3:///b"].filter(isTargetLocation)).toEqual(["s3://b"]);
  using _list = spyOn(BucketStorage.prototype, "list").mockResolvedValue([full(2)]);
  expect(await new BackupTarget("s3://b").stores()).toHaveLength(1);
});

posixTest(
  "on systems where fsync does not flush the drive's cache, a write flushes it explicitly",
  async () => {
    const folder = mkdtempSync(join(tmpdir(), "target-"));
    using _ = { [Symbol.dispose]: () => rmSync(folder, { recursive: true }) };
    const results = [null, new Error("EIO")];
    using flush = spyOn(drives, "systemDriveFlush");
    flush.start = (_, onDone) => onDone(results.shift());
    await folderStorage(folder).write("f", []);
    await expect(folderStorage(folder).write("f", [])).rejects.toThrow("EIO");
  },
);

test("a URL that is not a valid S3 URL is rejected instead of being treated as a folder", () => {
  for (const word of ["", "s3://", "s3:/b", "S3://b", "gs://b", "https://b/c"])
    expect(targetType.parse(word)).toBeNull();
  for (const word of ["b", "/b", "./gs://b", "C:/b"]) expect(targetType.parse(word)).not.toBeNull();
});

test("a file that is larger than one chunk is read completely", async () => {
  const path = join(temporaryFolder(), "large");
  await Bun.write(path, new Uint8Array(5 << 20));
  const sizes = (await Array.fromAsync(readFileChunks(path))).map(({ length }) => length);
  expect(sizes.length).toBeGreaterThan(1);
  expect(sizes.reduce((sum, size) => sum + size)).toBe(5 << 20);
});

test.each([
  ["RequestTimeTooSkewed", "clock"],
  ["CERT_NOT_YET_VALID", "clock"],
  ["DEPTH_ZERO_SELF_SIGNED_CERT", "NODE_EXTRA_CA_CERTS"],
  ["UNABLE_TO_VERIFY_LEAF_SIGNATURE", "NODE_EXTRA_CA_CERTS"],
  ["no response within 10 s", "delete markers"],
])("the advice for %s mentions the %s", (code, advice) => {
  const error = new TargetError("list", "s3://b", Object.assign(new Error("failed"), { code }));
  expect(error.details.suggestions[0]).toContain(advice);
});

posixTest("the names in a large folder are read in pages, even if other files vanish", async () => {
  const folder = temporaryFolder();
  const names = Array.from({ length: 900 }, (_, at) => `é${at}`.padEnd(240, "x"));
  for (const name of names) writeFileSync(join(folder, name), "");
  const pages = await Array.fromAsync(readFolderNames(folder));
  expect(pages.length).toBeGreaterThan(1);
  expect(pages.flat().sort()).toEqual(names.sort());

  // This is how Node.js reads a folder if the file system reports no file types.
  let failure = { code: "ENOENT", syscall: "lstat" };
  using _library = spyOn(libc, "linuxFolders").mockReturnValue(null);
  using _size = spyOn(fs, "stat").mockResolvedValue({ size: 2 ** 20 });
  using _entries = spyOn(fs, "opendir").mockImplementation(async (_, { bufferSize }) => {
    const unread = names.flatMap((name, at) => (at % 77 === 0 ? ["vanished", name] : name));
    let buffer = [];
    const readSync = () => {
      if (buffer.length === 0) buffer = unread.splice(0, bufferSize);
      if (!buffer.includes("vanished"))
        return buffer.length === 0 ? null : { name: buffer.shift() };
      buffer.length = buffer.indexOf("vanished");
      throw Object.assign(new Error("failed"), failure);
    };
    return { readSync, close() {} };
  });
  expect((await Array.fromAsync(readFolderNames(folder))).flat()).toEqual(names);
  failure = { code: "EIO", syscall: "lstat" };
  await expect(Array.fromAsync(readFolderNames(folder))).rejects.toMatchObject(failure);
});

test.each(["ENOENT", "NoSuchKey"])("%s does not make a bucket look empty", (code) => {
  const cause = Object.assign(new Error("failed"), { code });
  expect(new TargetError("list", "s3://b", cause).isMissing).toBe(false);
  expect(new TargetError("read", "s3://b/file", cause).isMissing).toBe(code === "NoSuchKey");
});

test("a look-up in a folder also returns the later files if a wanted file is missing", async () => {
  const target = new BackupTarget(temporaryFolder());
  for (const at of [1, 2, 4]) writeFileSync(target.pathOf(full(at).name), "x");
  const find = async (...wanted) => [...(await target.lookUp(wanted)).found.values()];
  expect(await find(full(2))).toMatchObject([full(2)]);
  expect(await find(full(2), full(3))).toMatchObject([full(2), full(4)]);
});

posixTest(
  "root does not list a large shared folder to find the owner of each new file",
  async () => {
    const target = new BackupTarget(temporaryFolder());
    for (let at = 1; at < 40; at++) writeFileSync(target.pathOf(full(at).name), "");
    await target.stores();
    using _user = spyOn(process, "geteuid").mockReturnValue(0);
    using _folder = spyOn(syncFs, "statSync").mockReturnValue({ uid: 0, mode: 0o770 });
    using listing = spyOn(syncFs, "readdirSync");
    using examined = spyOn(syncFs, "lstatSync");
    for (const at of [40, 41]) await target.write(full(at).name, []);
    expect(listing).not.toHaveBeenCalled();
    expect(examined).toHaveBeenCalled();
  },
);
