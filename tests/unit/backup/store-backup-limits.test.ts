/** Tests the queue and file size limits of `StoreBackup`, using a fake cluster and target. */
import { expect, spyOn, test } from "bun:test";
import { AccessReader } from "../../../src/backup/saved-access.ts";
import { open } from "./fake-store-backup.ts";

test("changes are fetched until the queue is full, and are stored in files of the configured size", async () => {
  const { backup, state, target, fetchTo } = await open({ fileBytes: 20, queueBytesMax: 40 });
  await fetchTo(9);
  expect([backup.fetched, backup.queuedBytes]).toEqual([5, 40]);
  for (const revision of [9, 10, 11, 11]) {
    await backup.store(target);
    await fetchTo(revision);
  }
  expect(state.files).toEqual(["2-3", "4-5", "6-7", "8-9", "10-10", "10-11"]);
});

test("a gap in the changes starts a new file", async () => {
  const { backup, state, target, fetchTo } = await open();
  state.compacted = 4;
  await fetchTo(5);
  await fetchTo(7);
  await backup.store(target);
  expect([state.files, state.events]).toEqual([["2-3", "6-7"], [{ kind: "gap", from: 4, to: 5 }]]);
});

test("a backup that cannot read the users warns once, and writes an access file only if it has new information", async () => {
  const partial = { isAuthEnabled: false, isComplete: false, roles: [], users: [], keys: [] };
  using read = spyOn(AccessReader.prototype, "read");
  const { backup, state, target } = await open();
  for (const [access, files] of [
    [partial, 1],
    [{ ...partial, isComplete: true }, 2],
    [partial, 2],
    [{ ...partial, isAuthEnabled: true }, 3],
  ]) {
    read.mockResolvedValue(access);
    await backup.saveAccess(target);
    expect(state.files).toHaveLength(files);
  }
  expect(state.events).toEqual([{ kind: "access-unreadable" }]);
});

test("during an outage of the target, polls become rarer and then stop, and no change is skipped", async () => {
  const { backup, state, target, fetchTo } = await open({ queuePagesMax: 8 });
  const polledAt = [];
  for (; state.now < 60_000; state.now += 100) {
    const before = backup.fetched;
    await fetchTo(before + 1);
    if (backup.fetched > before) polledAt.push(state.now);
  }
  expect(polledAt).toEqual([0, 100, 400, 1100, 2600, 5700, 12_000, 24_700]);
  for (const _ of [1, 2, 3]) {
    await backup.store(target);
    await fetchTo(20);
  }
  expect([state.files, state.events, backup.queuedBytes]).toEqual([
    ["2-9", "10-17", "18-20"],
    [],
    0,
  ]);
});

test("small files are merged before the pages that are kept for the merge become too many", async () => {
  const { backup, state, target, fetchTo } = await open({ queuePagesMax: 16 });
  for (const revision of [4, 5, 6]) {
    await fetchTo(revision);
    await Promise.all([backup.store(target), backup.store(target)]);
  }
  expect(state.files).toEqual(["2-4", "2-5", "6-6"]);
});
