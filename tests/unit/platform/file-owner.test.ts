/** Tests that files that root creates in another user's folder are owned by that user. */
import { afterAll, describe, expect, test } from "bun:test";
import {
  chmodSync,
  chownSync,
  linkSync,
  lstatSync,
  mkdtempSync,
  readdirSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { nodeId } from "../../../src/base/ids.ts";
import { open } from "../../../src/embedded.ts";
import { inheritOwner } from "../../../src/platform/file-owner.ts";
import { lockJournal, lockSupervisor } from "../../../src/platform/locks/file-lock.ts";
import { createSecret, writeSecrets } from "../../../src/platform/secret-file.ts";
import { lacks } from "../../support/harness/skip.ts";

const base = mkdtempSync(join(tmpdir(), "rusty-boat-owner-"));
afterAll(() => rmSync(base, { recursive: true }));

const user = { uid: 4711, gid: 4712 };
const userName = "4711:4712";
const rootName = "0:0";

function canChangeOwners(): boolean {
  try {
    chownSync(mkdtempSync(join(base, "probe-")), user.uid, user.gid);
    return process.geteuid?.() === 0;
  } catch {
    return false;
  }
}

function createFolder({ uid, gid } = user, mode = 0o755): string {
  const folder = mkdtempSync(join(base, "folder-"));
  chownSync(folder, uid, gid);
  chmodSync(folder, mode);
  return folder;
}

function createFile(path: string, { uid, gid } = { uid: 0, gid: 0 }, mode = 0o600): string {
  writeFileSync(path, "", { mode });
  chownSync(path, uid, gid);
  return path;
}

const ownerOf = (path: string): string => `${lstatSync(path).uid}:${lstatSync(path).gid}`;
const namesIn = (folder: string): string[] =>
  readdirSync(folder, { recursive: true, encoding: "utf8" });
const foreignIn = (folder: string): string[] =>
  namesIn(folder).filter((name) => ownerOf(join(folder, name)) !== userName);

describe.skipIf(lacks("root", canChangeOwners()))("when running as root", () => {
  test("an embedded node's folders, files, socket and backup belong to the folder's owner [slow]", async () => {
    const folder = createFolder();
    const data = join(folder, "var", "state");
    const options = { data, shared: true, timeoutMs: 60_000, log: () => {} };
    {
      await using boat = await open(options);
      await boat.put("key", "value");
      expect(namesIn(data).some((name) => lstatSync(join(data, name)).isSocket())).toBe(true);
      expect(foreignIn(folder)).toEqual([]);
    }
    {
      await using boat = await open({ ...options, backup: join(folder, "backups", "shop") });
      while ((await boat.status()).backup?.revision === 0) await boat.get("key");
    }
    expect(namesIn(join(folder, "backups", "shop"))).not.toEqual([]);
    expect(foreignIn(folder)).toEqual([]);
  });

  test("the executable's lock files and a new secret belong to the folder's owner", async () => {
    const folder = createFolder();
    const locks = [await lockJournal(folder, nodeId(1)), lockSupervisor(folder)];
    writeSecrets(join(folder, "secret"), [createSecret()]);
    const foreign = foreignIn(folder);
    for (const lock of locks) lock.release();
    expect(foreign).toEqual([]);
  });

  test("a replaced secret file keeps its owner, regardless of who owns the folder", () => {
    const ofUser = createFile(join(createFolder({ uid: 0, gid: 0 }), "secret"), user);
    const ofRoot = createFile(join(createFolder(), "secret"));
    for (const path of [ofUser, ofRoot]) writeSecrets(path, [createSecret()]);
    expect([ownerOf(ofUser), ownerOf(ofRoot)]).toEqual([userName, rootName]);
  });

  test.each([
    ["a group-writable volume", 0o775, 0o600, userName],
    ["a volume where the user has no private file", 0o775, 0o644, rootName],
    ["a folder that only root can write to", 0o755, 0o600, rootName],
    ["a folder that all users share", 0o1777, 0o600, rootName],
  ])(
    "in a folder that root owns, a new file's owner is inferred from the permissions and existing files: %s",
    (_, folderMode, fileMode, expected) => {
      const folder = createFolder({ uid: 0, gid: user.gid }, folderMode);
      createFile(join(folder, "node1.log"), user, fileMode);
      const path = createFile(join(folder, "new"));
      inheritOwner(path);
      expect(ownerOf(path)).toBe(expected);
    },
  );

  test.each([
    ["symbolic", symlinkSync],
    ["hard", linkSync],
  ])("the target of a %s link keeps its owner", (kind, link) => {
    const target = createFile(join(base, kind));
    const path = join(createFolder(), "node1.lock");
    link(target, path);
    inheritOwner(path);
    expect(ownerOf(target)).toBe(rootName);
  });
});
