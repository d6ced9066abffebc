/** Tests how `Backup` reacts when the cluster or the target fails or rejects a request. */
import { expect, spyOn, test } from "bun:test";
import { Backup, isClusterUnavailable } from "../../../src/backup/backup.ts";
import { Catalog } from "../../../src/backup/catalog.ts";
import { TargetError } from "../../../src/backup/target.ts";
import { StoreBackup } from "../../../src/backup/writing/store-backup.ts";
import { exitCodes } from "../../../src/base/error.ts";
import { open } from "./fake-store-backup.ts";

test("a backup cannot start if no node reports the cluster ID", async () => {
  const { context, target } = await open();
  context.source.clusterId = async () => null;
  const error = await StoreBackup.open(context, target).catch((error) => error);
  expect(error.details).toEqual({
    code: "no-status",
    message: "cannot read the cluster id",
    reason: "no node has sent its status",
    suggestions: [{ command: "cluster status" }],
    exitCode: exitCodes.unreachable,
    effect: "nothing was written",
  });
  expect(isClusterUnavailable(error)).toBe(true);
});

const source = { throwIfAborted() {}, reportStored() {} };
const down = new TargetError("list", "place", new Error("down"));

test("a one-off backup saves the users before and after the full copy, even if the first cleanup fails", async () => {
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
])("with %d retries, the status counts %d failures", async (retries, failures, kinds) => {
  using _open = spyOn(StoreBackup, "open").mockImplementation(async (_, { onRetry }) => {
    for (let count = 0; count < retries; count++) onRetry(down);
    return { id: 7, restorable: () => null, catalog: new Catalog([]) };
  });
  const events = [];
  const stop = new Error("stop");
  const target = { with: (view) => ({ ...view, removeUnfinished: () => Promise.reject(stop) }) };
  const report = ({ kind }) => events.push(kind);
  const backup = new Backup({ source, target, keepMs: null, report });
  await expect(backup.follow()).rejects.toBe(stop);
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
});
