/**
 * Tests the file locks that protect journals. Only one process can hold a lock at a time, and a
 * lock never goes stale.
 */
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
/** Processes to kill after each test, even if the test fails. */
const holders: Bun.Subprocess[] = [];
afterEach(() => {
  for (const child of holders.splice(0)) child.kill("SIGKILL");
  rmSync(folder, { recursive: true });
});

/** Starts a process that acquires the lock and holds it until the process exits. */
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

describe("a journal's lock", () => {
  test("cannot be acquired while another process holds it, and the error names that process", async () => {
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

  test("is released when its process is killed", async () => {
    const child = await startHolder();
    child.kill("SIGKILL");
    await child.exited;
    expect(readFileSync(join(folder, ".node1.pid"), "utf8")).toBe(`${child.pid}\n`);
    (await lockJournal(folder, node)).release();
  });

  test("ignores the PID in the lock file, even if that process is running", async () => {
    writeFileSync(join(folder, "node1.lock"), `${process.ppid}\n`);
    (await lockJournal(folder, node)).release();
  });

  test("cannot be acquired a second time in the same process until it is released", async () => {
    const first = await lockJournal(folder, node);
    expect((await lockError()).code).toBe("folder-locked");
    first.release();
    (await lockJournal(folder, node)).release();
  });

  test("hides all of its files except the one that earlier releases lock", async () => {
    const locks = [await lockJournal(folder, node), lockSupervisor(folder)];
    const visible = readdirSync(folder).filter((name) => !name.startsWith("."));
    expect(visible.sort()).toEqual(["cluster.lock.sqlite", "node1.lock.sqlite"]);
    expect(() => lockSupervisor(folder)).toThrow(`process ${process.pid} supervises it`);
    for (const lock of locks) lock.release();
  });

  test("writes its PID where earlier releases look for it, if one of them has used the folder", async () => {
    writeFileSync(join(folder, ".node1.pid"), "1\n");
    writeFileSync(join(folder, "node1.lock"), "");
    const lock = await lockJournal(folder, node);
    expect(readFileSync(join(folder, "node1.lock"), "utf8")).toBe(`${process.pid}\n`);
    expect((await lockError()).reason).toStartWith(`process ${process.pid} holds`);
    lock.release();
  });

  test("does not block the journal of another node", async () => {
    const first = await lockJournal(folder, node);
    (await lockJournal(folder, nodeId(2))).release();
    first.release();
  });
});

test("failing to create the lock file throws an OperatorError", async () => {
  await expect(lockJournal(join(folder, "nowhere"), node)).rejects.toThrow(OperatorError);
});
