/**
 * Tests the folder lock that embedded nodes and the executable share, and the seal that keeps
 * earlier releases out of a folder.
 */
import { Database } from "bun:sqlite";
import { afterEach, beforeEach, expect, spyOn, test } from "bun:test";
import {
  cpSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  renameSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { nodeId } from "../../../src/base/ids.ts";
import { FolderHeldError, lockEmbeddedJournal } from "../../../src/embedded/lock.ts";
import { lockJournal } from "../../../src/platform/locks/file-lock.ts";
import * as sockets from "../../../src/platform/locks/socket-lock.ts";
import { acquireSocketLock, findHolder } from "../../../src/platform/locks/socket-lock.ts";
import * as formats from "../../../src/upgrade/detect-format.ts";
import { lacksLinux, posixTest } from "../../support/harness/skip.ts";
import { LogWriter, register } from "../cli/inspect-support.ts";

const node = nodeId(1);
const name = ".node1.lock";
const local = { isShared: false };
const locked = { details: { code: "folder-locked" } };

let folder: string;
const holders: Bun.Subprocess[] = [];
beforeEach(() => {
  folder = mkdtempSync(join(tmpdir(), "rusty-boat-lock-"));
});
afterEach(() => {
  for (const child of holders.splice(0)) child.kill("SIGKILL");
  rmSync(folder, { recursive: true });
});

async function startHolder(): Promise<Bun.Subprocess> {
  const module = join(import.meta.dir, "../../../src/platform/locks/socket-lock.ts");
  const program = `const { acquireSocketLock } = await import(${JSON.stringify(module)});
    await acquireSocketLock(${JSON.stringify(folder)}, "${name}", {});
    Bun.gc(true);
    console.log("locked");
    setInterval(() => {}, 1000);`;
  const child = Bun.spawn([process.execPath, "-e", program], { stderr: "inherit" });
  holders.push(child);
  await child.stdout.getReader().read();
  return child;
}

/** Leaves behind the lock socket of a killed process, and renames it with `rename`. */
async function leaveSocket(rename: (socket: string) => string): Promise<void> {
  const child = await startHolder();
  child.kill("SIGKILL");
  await child.exited;
  const [socket = ""] = readdirSync(join(folder, name));
  renameSync(join(folder, name, socket), join(folder, name, rename(socket)));
}

/** Locks the journal the way the release at commit f6f3598a does. */
function lockAsRelease(): Database {
  const database = new Database(join(folder, "node1.lock.sqlite"), { create: true });
  try {
    database.run("BEGIN EXCLUSIVE");
  } catch (error) {
    // Windows cannot delete a folder that contains an open file.
    database.close();
    throw error;
  }
  return database;
}

posixTest(
  "exactly one of many contenders takes over a killed process's lock, even if its PID has been reused",
  async () => {
    await leaveSocket((socket) => socket.replace(/^\d+/, `${process.ppid}`));
    const results = await Promise.all(
      Array.from({ length: 20 }, () => acquireSocketLock(folder, name, local)),
    );
    const winners = results.filter((result) => result.kind === "acquired");
    expect(winners).toHaveLength(1);
    expect(await findHolder(folder, name, local)).toEqual({ kind: "running", pid: process.pid });
    winners[0]!.release();
    expect(readdirSync(folder)).toEqual([]);
  },
);

posixTest("a reboot releases the lock, unless the holder could be on another machine", async () => {
  await leaveSocket((socket) => socket.replace(/-\w+-/, "-otherboot-"));
  expect(await acquireSocketLock(folder, name, { isShared: true })).toEqual({ kind: "elsewhere" });
  (await lockEmbeddedJournal(folder, node)).release();
});

test.skipIf(lacksLinux())(
  "a suspended process keeps the lock even when its connection backlog is full",
  async () => {
    const child = await startHolder();
    child.kill("SIGSTOP");
    for (let attempt = 0; attempt < 600; attempt++)
      expect(await findHolder(folder, name, local)).toEqual({ kind: "running", pid: child.pid });
  },
);

test("folders whose paths are too long for a socket address still get separate locks", async () => {
  const [one, other] = ["a", "b"].map((last) => join(folder, "x".repeat(200), last));
  for (const path of [one!, other!]) mkdirSync(path, { recursive: true });
  const locks = [await lockEmbeddedJournal(one!, node), await lockEmbeddedJournal(other!, node)];
  await expect(lockEmbeddedJournal(one!, node)).rejects.toMatchObject(locked);
  for (const lock of locks) lock.release();
});

test("an embedded node and the executable lock each other out, with or without the seal", async () => {
  const first = await lockJournal(folder, node);
  const running = { details: { message: `node 1 is already running on ${folder}` } };
  await expect(lockEmbeddedJournal(folder, node)).rejects.toMatchObject(running);
  first.release();
  rmSync(join(folder, "node1.lock.sqlite"));
  const second = await lockEmbeddedJournal(folder, node);
  await expect(lockJournal(folder, node)).rejects.toMatchObject(running);
  second.release();
  const third = await lockJournal(folder, node);
  await expect(lockEmbeddedJournal(folder, node)).rejects.toMatchObject(running);
  third.release();
});

test("the executable and an earlier release lock each other out", async () => {
  const lock = await lockJournal(folder, node);
  expect(lockAsRelease).toThrow("locked");
  lock.release();
  using _ = lockAsRelease();
  await expect(lockJournal(folder, node)).rejects.toMatchObject(locked);
});

posixTest(
  "an embedded node and an earlier release lock each other out of a new folder",
  async () => {
    const database = lockAsRelease();
    await expect(lockEmbeddedJournal(folder, node)).rejects.toMatchObject({
      details: {
        code: "folder-locked",
        message: `an earlier release may be starting node 1 on ${folder}`,
        reason: "the folder contains the executable's lock file, but no journal yet",
        suggestions: [
          `if no node is running there, remove the file: rm ${folder}/node1.lock.sqlite`,
        ],
      },
    });
    database.close();
    rmSync(join(folder, "node1.lock.sqlite"));
    (await lockEmbeddedJournal(folder, node)).release();
    expect(lockAsRelease).toThrow("not a database");
  },
);

posixTest(
  "an embedded node rejects a level 1 journal and leaves the folder unchanged",
  async () => {
    new LogWriter(1).enterTerm(1, 1).write(["leader", register]).copyTo(folder);
    const names = readdirSync(folder);
    await expect(lockEmbeddedJournal(folder, node)).rejects.toMatchObject({
      details: {
        code: "level-too-low",
        message: `an embedded node cannot open the files of node 1 in ${folder}`,
        reason: expect.stringContaining("below feature level 2"),
        suggestions: [
          expect.stringContaining(`cluster up --data ${folder}`),
          expect.stringContaining("cluster upgrade"),
        ],
      },
    });
    expect(readdirSync(folder)).toEqual(names);
  },
);

test("an embedded node rejects format 1 files, even in a sealed folder", async () => {
  (await lockEmbeddedJournal(folder, node)).release();
  cpSync(join(import.meta.dir, "../../support/fixtures/format-1-log"), folder, { recursive: true });
  await expect(lockEmbeddedJournal(folder, node)).rejects.toMatchObject({
    details: { code: "level-too-low" },
  });
});

posixTest(
  "a stray file that another program left in the lock directory does not count as a lock",
  async () => {
    mkdirSync(join(folder, name));
    writeFileSync(join(folder, name, ".DS_Store"), "");
    (await lockEmbeddedJournal(folder, node)).release();
    expect(readdirSync(folder)).toEqual(["node1.lock.sqlite"]);
  },
);

posixTest(
  "a running executable's folder can be copied without its lock, and the lock is valid only for the process that acquired it",
  async () => {
    const lock = await lockJournal(folder, node);
    const [file = ""] = readdirSync(join(folder, name));
    const identity = await Bun.file(join(folder, name, file)).text();
    const copy = `${folder}-copy`;
    cpSync(folder, copy, { recursive: true });
    (await lockJournal(copy, node)).release();
    rmSync(copy, { recursive: true });
    const holderWith = (text: string) => {
      writeFileSync(join(folder, name, file), text);
      return findHolder(folder, name, local);
    };
    expect(await holderWith(identity)).toEqual({ kind: "running", pid: process.pid });
    expect(await holderWith(`other-${identity}`)).toEqual({ kind: "elsewhere" });
    // This simulates another process that has reused the PID.
    if (process.platform === "linux") expect(await holderWith(`${identity}0`)).toBeNull();
    lock.release();
  },
);

test("FolderHeldError is thrown only for a holder on this machine, and an I/O error includes the lock's path", async () => {
  using acquire = spyOn(sockets, "acquireSocketLock");
  for (const kind of ["running", "elsewhere"]) {
    acquire.mockResolvedValue({ kind, pid: 7 });
    const error = await lockEmbeddedJournal(folder, node).catch((thrown) => thrown);
    expect([error instanceof FolderHeldError, error]).toMatchObject([kind === "running", locked]);
  }
  acquire.mockRejectedValue(new Error("EIO"));
  await expect(lockEmbeddedJournal(folder, node)).rejects.toThrow(`${folder}/${name}`);
});

test("if the journal's feature level has been raised, the seal replaces the executable's lock file", async () => {
  using _ = spyOn(formats, "hasRaisedLevel").mockReturnValue(true);
  new LogWriter(1).enterTerm(1, 1).copyTo(folder);
  lockAsRelease().close();
  (await lockEmbeddedJournal(folder, node)).release();
  expect(lockAsRelease).toThrow("not a database");
});
