/** `Backup` and `StoreBackup` with stand-ins for the cluster and the target: their limits, failures and order of work. */
import { expect, spyOn, test } from "bun:test";
import { Backup, isClusterAway } from "../../../src/backup/backup.ts";
import { Catalog } from "../../../src/backup/catalog.ts";
import { AccessReader } from "../../../src/backup/saved-access.ts";
import { TargetError } from "../../../src/backup/target.ts";
import * as ownership from "../../../src/backup/writing/ownership.ts";
import { backupLimits, StoreBackup } from "../../../src/backup/writing/store-backup.ts";
import { exitCodes } from "../../../src/base/error.ts";

/** A store at revision 1. The changes of each later revision have 10 bytes. */
async function open(limits = {}, id = 7) {
  const state = { revision: 1, now: 0, compacted: 0, files: [], events: [] };
  const source = {
    identity: async () => ({ id, restoreMark: null }),
    currentRevision: async () => state.revision,
    clusterId: async () => 3,
    leadMs: async () => 0,
    changes: async ({ from }) =>
      from === state.compacted ? null : { to: from, pages: [new Uint8Array(10)] },
  };
  const target = {
    prepare() {},
    stores: async () => [],
    remove: () => Promise.reject(new Error("not allowed")),
    async write(name) {
      state.files.push(name.split(".")[0].replaceAll(/\b0+/g, ""));
      return { name, bytes: 1 };
    },
  };
  const found = { owner: { id, parent: null, isUpgraded: false }, catalog: new Catalog([]) };
  using _found = spyOn(ownership, "findOwnFiles").mockResolvedValue(found);
  const context = {
    source,
    keepMs: null,
    report: (event) => state.events.push(event),
    limits: { ...backupLimits, ...limits },
    clock: { now: () => state.now },
    unixMs: () => 1000,
  };
  const backup = await StoreBackup.open(context, target);
  const fetchTo = (revision) => {
    state.revision = revision;
    return backup.fetch(target);
  };
  return { backup, state, target, context, fetchTo };
}

test("changes are fetched until the queue is full, and stored in files of the set size", async () => {
  const { backup, state, target, fetchTo } = await open({ fileBytes: 20, queueBytesMax: 40 });
  await fetchTo(9);
  expect([backup.fetched, backup.queuedBytes]).toEqual([5, 40]);
  for (const revision of [9, 10, 11, 11]) {
    await backup.store(target);
    await fetchTo(revision);
  }
  expect(state.files).toEqual(["2-3", "4-5", "6-7", "8-9", "10-10", "10-11"]);
});

test("a file ends at a gap", async () => {
  const { backup, state, target, fetchTo } = await open();
  state.compacted = 4;
  await fetchTo(5);
  await fetchTo(7);
  await backup.store(target);
  expect([state.files, state.events]).toEqual([["2-3", "6-7"], [{ kind: "gap", from: 4, to: 5 }]]);
});

test("a store without an id is checked after more than two seconds without a look", async () => {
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

test("a backup that cannot read the users says so once, and writes only what is news", async () => {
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

test("a backup needs the id of the cluster", async () => {
  const { context, target } = await open();
  context.source.clusterId = async () => null;
  const error = await StoreBackup.open(context, target).catch((error) => error);
  expect(error.details).toEqual({
    code: "no-status",
    message: "cannot read the id of the cluster",
    reason: "no node has sent its status",
    suggestions: [{ command: "cluster status" }],
    exitCode: exitCodes.unreachable,
    effect: "nothing was written",
  });
  expect(isClusterAway(error)).toBe(true);
});

const down = new TargetError("list", "place", new Error("down"));
const source = { throwIfAborted() {}, reportStored() {}, servingNodes: async () => [] };

test("a single copy has the users before and after it, also on a target that allows no removal", async () => {
  const steps = [];
  let failure = down;
  using _open = spyOn(StoreBackup, "open").mockResolvedValue({
    saveAccess: () => steps.push("access"),
    writeFull: () => steps.push("full"),
    async removeObsolete() {
      if (steps.push("remove") === 1) throw failure;
    },
  });
  const target = { removeUnfinished() {} };
  const once = () => new Backup({ source, target, keepMs: null, report() {} }).once();
  await once();
  expect(steps.splice(0)).toEqual(["remove", "access", "full", "access", "remove"]);
  failure = new Error("aborted");
  await expect(once()).rejects.toBe(failure);
});

test.each([
  [1, 0, []],
  [3, 2, ["failed"]],
])(
  "%d retries are %d failures, and the first release cannot be followed",
  async (retries, failures, kinds) => {
    using _open = spyOn(StoreBackup, "open").mockImplementation(async (_, { onRetry }) => {
      for (let count = 0; count < retries; count++) onRetry(down);
      return { id: 0, restorable: () => null, catalog: new Catalog([]) };
    });
    const events = [];
    const target = { with: (view) => ({ ...view, removeUnfinished() {} }) };
    const report = ({ kind }) => events.push(kind);
    const backup = new Backup({ source, target, keepMs: null, report });
    expect(await backup.follow().catch(({ details }) => details)).toEqual({
      code: "release-too-old",
      message: "cannot follow the changes of the cluster",
      reason: "no node of release 0.2.0 or later responds",
      suggestions: ["upgrade the nodes", "for a single full copy, leave out --follow"],
      exitCode: exitCodes.negative,
      effect: "nothing was written",
    });
    expect(events).toEqual(kinds);
    expect(backup.status()).toEqual({
      lagMs: Number.POSITIVE_INFINITY,
      revision: 0,
      lastFullMs: 0,
      fullCopies: 0,
      gaps: 0,
      failures,
      error: failures === 0 ? null : down,
    });
  },
);
