/**
 * Tests the steps of `StoreBackup` one at a time. Each test controls the clock and decides when the
 * target fails.
 */
import { afterEach, expect, test } from "bun:test";
import { BackupSource } from "../../../src/backup/source.ts";
import { backupLimits, StoreBackup } from "../../../src/backup/writing/store-backup.ts";
import { systemClock } from "../../../src/platform/system.ts";
import { closeWorlds, createWorld } from "../../support/harness/backup-world.ts";

afterEach(closeWorlds);

async function begin({ keepMs = null, ...limits } = {}) {
  const world = await createWorld();
  const state = {
    nowMs: 1_800_000_000_000,
    written: [],
    events: [],
    editIdentity: (identity) => identity,
    reads: [],
  };
  const source = new BackupSource({
    async read(operation) {
      state.reads.push(operation.kind);
      const reply = await world.store.request(operation);
      return reply.kind === "identity"
        ? { ...reply, identity: state.editIdentity(reply.identity) }
        : reply;
    },
    nodes: world.address.client,
    throwIfAborted() {},
  });
  const open = () =>
    StoreBackup.open(
      {
        ...{ source, keepMs, clock: systemClock, limits: { ...backupLimits, ...limits } },
        unixMs: () => state.nowMs,
        report: (event) => state.events.push(event),
        onWritten: (bytes) => state.written.push(bytes),
      },
      world.target,
    );
  await world.put("a", "1");
  const backup = await open();
  const save = async (key: string, value: string) => {
    const revision = await world.put(key, value);
    await backup.fetch(world.target);
    await backup.store(world.target);
    return revision;
  };
  return { ...world, state, backup, open, save };
}

test("a full copy is reported with its revision, key count and size", async () => {
  const { backup, target, put, state, names } = await begin();
  const revision = await put("b", "22");
  expect([backup.isFullDue, backup.isCovered, backup.restorable(), backup.neededFiles()]).toEqual([
    true,
    false,
    null,
    [],
  ]);
  expect(await backup.writeFull(target)).toBe(revision);
  const [bytes] = state.written;
  expect(bytes).toBeGreaterThan(5);
  expect(state.events).toEqual([
    {
      kind: "full",
      path: target.pathOf(names("full")[0]),
      revision,
      keys: 2,
      bytes,
      encrypted: false,
      recipientCount: 0,
    },
  ]);
  expect([backup.isFullDue, backup.isCovered, backup.restorable()?.revision]).toEqual([
    false,
    true,
    revision,
  ]);
});

test.each([
  [{ fullMs: 1000 }, 1000],
  [{ fullMs: 1000, keepMs: 400 }, 400],
  [{ fullMs: 1000, keepMs: 5000 }, 1000],
])(
  "with %j, a full copy is due after %d ms, and only if the store has changed",
  async (limits, dueMs) => {
    const { backup, target, state, save } = await begin(limits);
    await backup.writeFull(target);
    state.nowMs += dueMs + 1;
    expect(backup.isFullDue).toBe(false);
    await save("a", "2");
    expect(backup.isFullDue).toBe(true);
    state.nowMs -= 1;
    expect(backup.isFullDue).toBe(false);
  },
);

test.each([0, 5000])(
  "a full copy is due once the changes exceed both the size of the last full copy and %d bytes",
  async (changeBytesMin) => {
    const { backup, target, save, put, files, names } = await begin({ changeBytesMin });
    await put("b", "x".repeat(1500));
    await backup.writeFull(target);
    await backup.fetch(target);
    await backup.store(target);
    const before = names("changes");
    const bytesOf = (list: string[]) =>
      list.reduce((sum, name) => sum + files.get(name)!.length, 0);
    for (let count = 0; count < 12; count++) {
      await save("a", "x".repeat(400));
      const changes = bytesOf(names("changes")) - bytesOf(before);
      expect(backup.isFullDue).toBe(changes > Math.max(changeBytesMin, bytesOf(names("full"))));
    }
    expect(backup.isFullDue).toBe(true);
  },
);

test.each([
  ["a different ID", { id: 77 }, "store-replaced"],
  ["a restore mark", { restoreMark: {} }, "restore-incomplete"],
])(
  "a store with %s is not read, and data that was already being read is discarded",
  async (_, fields, code) => {
    const { backup, target, put, state, files } = await begin();
    await put("a", "2");
    for (const step of ["writeFull", "fetch", "saveAccess"]) {
      for (const checks of step === "saveAccess" ? [0] : [0, 1]) {
        let left = checks;
        state.reads = [];
        state.editIdentity = (identity) => (left-- > 0 ? identity : { ...identity, ...fields });
        await expect(backup[step](target)).rejects.toMatchObject({ details: { code } });
        if (checks === 0 && step !== "saveAccess") expect(state.reads).toEqual(["identity"]);
      }
    }
    expect([files.size, backup.queuedBytes]).toEqual([0, 0]);
  },
);

test("the restorable time is the start of the latest fetch whose changes have all been stored", async () => {
  const { backup, target, put, state } = await begin();
  const first = await backup.writeFull(target);
  state.nowMs += 100;
  await backup.fetch(target);
  const idleAtMs = state.nowMs;
  expect(backup.restorable()).toEqual({ revision: first, timeMs: idleAtMs });
  const second = await put("a", "2");
  state.nowMs += 100;
  await backup.fetch(target);
  expect([backup.fetched, backup.isCovered]).toEqual([second, true]);
  expect(backup.restorable()).toEqual({ revision: first, timeMs: idleAtMs });
  await backup.store(target);
  expect([backup.restorable(), backup.queuedBytes]).toEqual([
    { revision: second, timeMs: state.nowMs },
    0,
  ]);
});

test("the cluster is not queried while the queue is full", async () => {
  const { backup, target, put, state } = await begin({ queueBytesMax: 1 });
  const fetched = await put("a", "2");
  await backup.fetch(target);
  await put("a", "3");
  state.reads = [];
  await backup.fetch(target);
  expect([backup.fetched, state.reads]).toEqual([fetched, []]);
});

test("each write creates a small file, until there are enough of them to merge", async () => {
  const { backup, target, save, names, load, state } = await begin({ partsMax: 2 });
  const first = (await backup.writeFull(target)) + 1;
  for (const value of "23456") await save("a", value);
  const ranges = () =>
    names("changes").map((name) =>
      name
        .split(".")[0]
        .split("-")
        .map((text) => +text - first)
        .join("-"),
    );
  expect(ranges()).toEqual(["0-0", "0-2", "1-1", "3-3", "4-4"]);
  state.events = [];
  await backup.removeObsolete(target);
  // Removing files that have been merged loses nothing, so it is not reported.
  expect([ranges(), state.events, await load()]).toEqual([["0-2", "3-3", "4-4"], [], "a=6"]);
});

test("verification throws if a file cannot be read, but not if it is missing or damaged", async () => {
  const { backup, target, save, files, names, faults, state } = await begin();
  const full = await backup.writeFull(target);
  await save("a", "2");
  const [all, [name]] = [new Set(files.keys()), names("changes")];
  state.events = [];
  faults.beforeRead = () => Promise.reject(new Error("down"));
  await expect(backup.verify(target, all)).rejects.toMatchObject({ isMissing: false });
  await backup.verify(target, new Set());
  faults.beforeRead = () => null;
  const bytes = files.get(name)!;
  files.delete(name);
  await backup.verify(target, all);
  expect(state.events).toEqual([]);
  files.set(name, bytes.slice(0, -1));
  await backup.verify(target, all);
  expect(state.events).toMatchObject([
    { kind: "failed", work: "full" },
    { kind: "lost", location: expect.any(String), restorable: full },
  ]);
  expect([backup.isFullDue, backup.restorable()?.revision]).toEqual([true, full]);
});

test("unchanged users and named keys are written again only if their file is missing or damaged", async () => {
  const { backup, open, target, files, names, faults } = await begin();
  await backup.writeFull(target);
  await backup.saveAccess(target);
  const [first] = names("access");
  for (const one of [backup, await open()]) await one.saveAccess(target);
  expect(names("access")).toEqual([first]);

  const failing = await open();
  faults.beforeRead = () => Promise.reject(new Error("down"));
  await expect(failing.saveAccess(target)).rejects.toMatchObject({ isMissing: false });
  faults.beforeRead = () => null;
  for (const harm of [
    (name) => files.delete(name),
    (name) => files.set(name, files.get(name)!.slice(0, -1)),
  ]) {
    const [restarted, [name]] = [await open(), names("access")];
    harm(name);
    await restarted.saveAccess(target);
    expect(names("access").map((other) => other > name)).toEqual([true]);
  }
});

test("a listing reports lost files and recreates a missing folder", async () => {
  const { backup, target, save, files, names, faults, state } = await begin();
  const full = await backup.writeFull(target);
  await save("a", "2");
  state.events = [];
  await backup.list(target);
  files.delete(names("changes")[0]);
  faults.isDown = true;
  await expect(backup.list(target)).rejects.toMatchObject({ isMissing: false });
  faults.isDown = false;
  await backup.list(target);
  faults.hasFolder = false;
  await backup.list(target);
  expect(state.events).toEqual(
    [full, 0].map((restorable) => ({ kind: "lost", location: expect.any(String), restorable })),
  );
  expect(faults.hasFolder).toBe(true);
});
