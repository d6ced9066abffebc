/** File locks of journals: one process at a time, and no stale locks. */
import { afterEach, beforeEach, describe, expect, test } from "bun:test";
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { OperatorError } from "../../../src/base/error.ts";
import { nodeId } from "../../../src/base/ids.ts";
import { lockJournal, lockSupervisor } from "../../../src/platform/locks/file-lock.ts";

const node = nodeId(1);
const lockModule = join(import.meta.dir, "../../../src/platform/locks/file-lock.ts");

let folder: string;
beforeEach(() => {
  folder = mkdtempSync(join(tmpdir(), "rusty-boat-lock-"));
});
/** Processes to stop after each test, even if it fails. */
const holders: Bun.Subprocess[] = [];
afterEach(() => {
  for (const child of holders.splice(0)) child.kill("SIGKILL");
  rmSync(folder, { recursive: true });
});

/** Starts a process that acquires the lock and holds it until it ends. */
async function startHolder(): Promise<Bun.Subprocess> {
  const program = `
    import { lockJournal } from ${JSON.stringify(lockModule)};
    await lockJournal(${JSON.stringify(folder)}, 1);
    Bun.gc(true);
    console.log("locked");
    setInterval(() => {}, 1000);
  `;
  const child = Bun.spawn([process.execPath, "-e", program], { stdout: "pipe", stderr: "inherit" });
  holders.push(child);
  await child.stdout.getReader().read();
  return child;
}

async function lockError(): Promise<OperatorError["details"]> {
  try {
    await lockJournal(folder, node);
  } catch (error) {
    if (error instanceof OperatorError) return error.details;
    throw error;
  }
  throw new Error("the lock was acquired");
}

describe("the lock", () => {
  test("is refused while another process holds it, and the error names that process", async () => {
    const child = await startHolder();
    expect(await lockError()).toMatchObject({
      code: "folder-locked",
      exitCode: 7,
      message: `node 1 is already running on ${folder}`,
      reason: `process ${child.pid} holds ${join(folder, "node1.lock.sqlite")}`,
    });
    child.kill("SIGKILL");
    await child.exited;
  });

  test("ends when its process is killed", async () => {
    const child = await startHolder();
    child.kill("SIGKILL");
    await child.exited;
    expect(readFileSync(join(folder, ".node1.pid"), "utf8")).toBe(`${child.pid}\n`);
    (await lockJournal(folder, node)).release();
  });

  test("ignores the pid in the file, even if that process is running", async () => {
    writeFileSync(join(folder, "node1.lock"), `${process.ppid}\n`);
    (await lockJournal(folder, node)).release();
  });

  test("is refused to a second caller in the same process until it is released", async () => {
    const first = await lockJournal(folder, node);
    expect((await lockError()).code).toBe("folder-locked");
    first.release();
    (await lockJournal(folder, node)).release();
  });

  test("shows only the file that earlier releases lock", async () => {
    const locks = [await lockJournal(folder, node), lockSupervisor(folder)];
    const visible = readdirSync(folder).filter((name) => !name.startsWith("."));
    expect(visible.sort()).toEqual(["cluster.lock.sqlite", "node1.lock.sqlite"]);
    expect(() => lockSupervisor(folder)).toThrow(`process ${process.pid} supervises it`);
    for (const lock of locks) lock.release();
  });

  test("has its pid where an earlier release reads it, if that has used the folder", async () => {
    writeFileSync(join(folder, ".node1.pid"), "1\n");
    writeFileSync(join(folder, "node1.lock"), "");
    const lock = await lockJournal(folder, node);
    expect(readFileSync(join(folder, "node1.lock"), "utf8")).toBe(`${process.pid}\n`);
    expect((await lockError()).reason).toStartWith(`process ${process.pid} holds`);
    lock.release();
  });

  test("of one node does not block another node", async () => {
    const first = await lockJournal(folder, node);
    (await lockJournal(folder, nodeId(2))).release();
    first.release();
  });
});

test("a lock file that cannot be created is an operator error", async () => {
  await expect(lockJournal(join(folder, "nowhere"), node)).rejects.toThrow(OperatorError);
});
