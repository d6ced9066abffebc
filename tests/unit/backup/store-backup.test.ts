/**
 * Tests how `StoreBackup` interprets existing files and what it writes to new ones. The cluster and
 * the target are stubs.
 */
import { afterEach, expect, mock, test } from "bun:test";
import {
  backupFileName,
  decodeBackupFile,
  parseBackupFileName,
} from "../../../src/backup/backup-file.ts";
import { KeyCopy } from "../../../src/backup/key-copy.ts";
import * as saved from "../../../src/backup/saved-access.ts";
import { storeWord } from "../../../src/backup/stores.ts";
import { BackupTarget } from "../../../src/backup/target.ts";
import { backupLimits, StoreBackup } from "../../../src/backup/writing/store-backup.ts";
import { keyVersion } from "../../support/harness/key-versions.ts";
import { restoreStubs, stub } from "../../support/harness/stubs.ts";

afterEach(restoreStubs);

const file = (kind, to, owner = {}, bytes = 1) => ({
  name: backupFileName({
    kind,
    from: to,
    to,
    timeMs: to,
    owner: { id: 7, parent: null, ...owner },
  }),
  bytes,
});
const unnamed = { id: 0 };
const access = { isAuthEnabled: false, isComplete: true, roles: [], users: [], keys: [] };

/**
 * Opens a backup of store 7 at revision 10 and time 100. `written` records the parsed name and the
 * header of each new file.
 */
async function open(files, { id = 7, keepMs = null, ...limits } = {}) {
  const state = {
    id,
    files,
    restoreMark: null,
    revision: 10,
    nowMs: 100,
    events: [],
    written: [],
    removed: [],
  };
  const stopping = new AbortController();
  const source = {
    identity: async () => ({ id: state.id, restoreMark: state.restoreMark, unnamedUntil: 5 }),
    currentRevision: mock(async () => state.revision),
    clusterId: async () => 3,
    leadMs: async () => 2000,
    changes: mock(async ({ from }, keep) => ({ to: from, pages: [keep(new Uint8Array(10))] })),
    read: async () => ({ items: [] }),
    throwIfAborted: () => stopping.signal.throwIfAborted(),
    async copy() {
      const copy = Object.assign(new KeyCopy(), { revision: state.revision });
      copy.add(keyVersion("a", 2, ""));
      return copy;
    },
  };
  const storage = {
    prepare: mock(async () => {}),
    list: mock(async () => state.files.filter(({ name }) => !state.removed.includes(name))),
    remove: async (name) => state.removed.push(name),
    async write(name, blocks) {
      const { value: header } = await decodeBackupFile([...blocks], {}).next();
      state.written.push({ ...header, ...parseBackupFileName(name) });
    },
  };
  const target = Object.assign(new BackupTarget("b", storage), {
    read: () => [{ kind: "header", cluster: 3 }],
  });
  const now = () => state.nowMs;
  const report = (event) => state.events.push(event);
  const context = {
    source,
    keepMs,
    report,
    limits: { ...backupLimits, ...limits },
    clock: { now },
    unixMs: now,
  };
  stub(saved.AccessReader.prototype, "read", async () => access);
  const backup = await StoreBackup.open(context, target);
  async function run(steps, change = {}) {
    Object.assign(state, change);
    for (const step of steps.split(" "))
      await backup[step](target, new Set(files.map(({ name }) => name)));
  }
  const readAccess = stub(saved, "readAccessFile", async () => access);
  return Object.assign(state, {
    backup,
    source,
    storage,
    stopping,
    run,
    readAccess,
    reopen: () => StoreBackup.open(context, target),
  });
}

test("changes resume after the last file, and each file refers to its predecessor, even after a merge", async () => {
  const files = [file("full", 4), ...[5, 6, 7].map((to) => file("changes", to)), file("full", 8)];
  const { backup, run, written } = await open(files, { partsMax: 2 });
  expect(backup.restorable()).toEqual({ revision: 8, timeMs: 7 });
  for (const revision of [10, 11, 12, 13]) await run("fetch store", { revision });
  expect(written.map(({ previous, from, to }) => `${previous} ${from}-${to}`)).toEqual([
    "7 8-10",
    "10 11-11",
    "7 8-12",
    "12 13-13",
  ]);
  expect(written[0]).toMatchObject({ cluster: 3, leadMs: 2000 });
  expect((await open([file("full", 4)])).backup.fetched).toBe(4);
});

test("revisions written by a restore are skipped without reporting a gap, and make a full copy due", async () => {
  const { backup, run, events, reopen } = await open([file("full", 10)]);
  await run("fetch", { revision: 11 });
  const details = {
    message: "cannot back up the store",
    reason: "a restore into it has not finished",
    suggestions: ["wait for the restore to finish, or run it again if it has stopped"],
    effect: "nothing from the incomplete store was added to the backup",
  };
  await run("writeFull");
  await expect(run("fetch", { restoreMark: "m" })).rejects.toMatchObject({ details });
  await expect(reopen()).rejects.toMatchObject({ details });
  await run("fetch", { restoreMark: null, revision: 12, nowMs: 200 });
  await run("fetch", { revision: 13 });
  expect([backup.queuedBytes, backup.isCovered, backup.isFullDue, events.length]).toEqual([
    20,
    false,
    true,
    1,
  ]);
  expect(backup.restorable()).toEqual({ revision: 11, timeMs: 100 });
});

test("a lower revision is reported as an older store, unless the store's ID has changed in the meantime", async () => {
  const world = await open([]);
  await expect(world.run("fetch", { revision: 9 })).rejects.toThrow(
    "revision 10, and the cluster is at revision 9",
  );
  world.source.currentRevision.mockImplementation(
    async () => Object.assign(world, { id: 8 }).revision,
  );
  await expect(world.run("fetch")).rejects.toMatchObject({
    details: {
      message: "cannot finish the backup",
      reason: "the cluster's store was replaced in the meantime",
      suggestions: ["run the command again"],
    },
  });
});

test("after an upgrade, file names include the store ID, and are marked as upgraded up to the first full copy", async () => {
  const files = [file("full", 9, unnamed), file("access", 9, unnamed)];
  const { backup, run, written, events, removed } = await open(files);
  await run("list");
  expect([backup.isFullDue, events]).toEqual([true, []]);
  await run("saveAccess writeFull fetch store");
  expect(written.map(({ owner }) => owner.isUpgraded)).toEqual([true, true, false]);
  expect([backup.isFullDue, removed]).toEqual([false, [files[1].name]]);
  for (const kind of ["full", "changes"]) {
    const { backup } = await open([...files, file(kind, 10, { isUpgraded: true })]);
    expect(backup.isFullDue).toBe(kind === "changes");
  }
});

test("every other store that has keys in the target is reported once", async () => {
  const files = [file("full", 1, { id: 1 }), file("full", 2, { id: 2 }), file("full", 10)];
  const { run, events, storage } = await open(files);
  await run("list list", { files: [...files, file("full", 3, unnamed)] });
  const beside = (...ids) => ({ kind: "beside", store: storeWord(7), others: ids.map(storeWord) });
  expect(events.splice(0)).toEqual([beside(2), beside(2, 0)]);
  await run("list", { files: [file("full", 3, unnamed)] });
  expect(events).toEqual([{ kind: "lost", location: expect.any(String), restorable: 0 }]);
  expect(storage.prepare).toHaveBeenCalledTimes(1);
});

test("the access file is read once, and is rewritten if a later listing does not include it", async () => {
  const files = [2, 3, 4].map((to) => file("access", to));
  const { run, written, readAccess, storage, removed } = await open(files);
  await run("saveAccess list saveAccess");
  expect([readAccess.mock.calls.map(([, { to }]) => to), written]).toEqual([[4], []]);
  await run("list", { files: [] });
  storage.list.mockImplementation(() => run("saveAccess").then(() => []));
  await run("list saveAccess");
  expect([written, removed, readAccess.mock.calls.length]).toMatchObject([
    [{ timeMs: 100 }],
    [],
    1,
  ]);
});

test("obsolete files are removed exactly once, including the files of earlier stores", async () => {
  const earlier = [
    file("access", 2, { id: 1 }),
    file("full", 2, { id: 1 }),
    file("full", 3, { id: 1 }),
  ];
  const own = [8, 10].map((to) => file("full", to, { parent: 1 }));
  const { run, removed, events } = await open([...earlier, ...own], { keepMs: 97 });
  for (const nowMs of [100, 107]) await run("removeObsolete removeObsolete", { nowMs });
  expect(removed).toEqual([earlier[1], earlier[0], earlier[2], own[0]].map(({ name }) => name));
  expect(events.slice(1)).toEqual([1, 3].map((files) => ({ kind: "removed", files })));
});

test.each([
  [24 * 3_600_000, 64 << 20, false],
  [24 * 3_600_000 + 1, 1, true],
  [0, (64 << 20) + 1, true],
])(
  "whether a full copy is due after %d ms and %d bytes of changes: %p",
  async (ageMs, bytes, isDue) => {
    const world = await open([file("changes", 9), file("full", 9), file("changes", 10, {}, bytes)]);
    world.nowMs = 9 + ageMs;
    expect(world.backup.isFullDue).toBe(isDue);
  },
);

test.each(["verify", "writeFull", "removeObsolete"])("an abort interrupts %s", async (step) => {
  const { run, stopping } = await open([file("full", 9), file("full", 10)], { keepMs: 1 });
  stopping.abort("why");
  await expect(run(step)).rejects.toBe("why");
});
