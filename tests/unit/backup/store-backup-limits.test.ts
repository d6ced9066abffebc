/** Tests the queue and file size limits of `StoreBackup`, using a fake cluster and target. */
import { expect, spyOn, test } from "bun:test";
import { AccessReader } from "../../../src/backup/saved-access.ts";
import * as ownership from "../../../src/backup/writing/ownership.ts";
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

test("a store without an ID is compared with its files again if more than two seconds pass between fetches", async () => {
  using check = spyOn(ownership, "checkContinues").mockResolvedValue();
  const { state, fetchTo } = await open({}, 0);
  for (const [now, checks] of [
    [2000, 0],
    [4000, 0],
    [6001, 1],
  ]) {
    state.now = now;
    await fetchTo(1);
    expect(check).toHaveBeenCalledTimes(checks);
  }
});

test("a backup that cannot read the users warns once, and writes an access file only if it has new information", async () => {
  const partial = { isAuthEnabled: false, isComplete: false, roles: [], users: [], keys: [] };
  using read = spyOn(AccessReader.prototype, "read");
  const { backup, state, target } = await open();
  for (const [access, files] of [
    [null, 0],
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
