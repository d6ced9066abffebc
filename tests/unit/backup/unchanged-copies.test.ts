import { expect, test } from "bun:test";
import { backupFileName, encodeBackupFile } from "../../../src/backup/backup-file.ts";
import { listingLimits } from "../../../src/backup/listing.ts";
import { withoutUnchangedCopies } from "../../../src/backup/unchanged-copies.ts";
import { concat } from "../../../src/base/bytes.ts";
import { changePageSchema } from "../../../src/operations/watch-messages.ts";
import { keyVersion } from "../../support/harness/key-versions.ts";
import { memoryTarget } from "../../support/model/memory-target.ts";

type Keys = Record<string, string | null>;
/**
 * Describes a store's backup. Each item in `changes` is one revision, written one second after the
 * previous one.
 */
type Store = { parent?: number; second: number; keys: Keys; changes?: Keys[] };

/**
 * Writes backups of `stores` with the IDs 1, 2, and so on. Returns the IDs that remain after
 * unchanged copies are filtered out.
 */
async function remainingOf(stores: Store[], damage = (_files: Map<string, Uint8Array>) => {}) {
  const files = new Map<string, Uint8Array>();
  for (const [at, { parent = null, second, keys, changes = [] }] of stores.entries()) {
    const owner = { id: at + 1, parent, isUpgraded: false };
    for (const [step, written] of [keys, ...changes].entries()) {
      const to = 100 * owner.id + step;
      const timeMs = Date.UTC(2026, 0) + 1000 * (second + step);
      const kind = step === 0 ? "full" : "changes";
      const name = backupFileName({ kind, from: to, to, timeMs, owner });
      const items = Object.entries(written).map(([key, value]) => ({
        ...keyVersion(key, to, value),
        ...(key.startsWith("session") && value !== null && { lease: 5 }),
      }));
      const bytes = changePageSchema.encode({ to, leases: [], items });
      const pages = [{ notBeforeMs: timeMs, notAfterMs: timeMs, bytes }];
      files.set(name, concat([...encodeBackupFile({ name, cluster: 7, previous: 0 }, pages)]));
    }
  }
  damage(files);
  const target = memoryTarget(files, async () => undefined);
  return (await withoutUnchangedCopies(target, await target.stores())).map(({ owner }) => owner.id);
}

const original = { second: 0, keys: { a: "1", session: "s" }, changes: [{ b: "2" }, { b: "3" }] };
const latest = { a: "1", b: "3", session: "s" };
const restored = (keys: Keys, changes: Keys[] = []) => ({ parent: 1, second: 10, keys, changes });

test.each([
  ["the latest keys", true, restored(latest)],
  ["the keys of the full copy", true, restored(original.keys)],
  ["the keys of an earlier revision", true, restored({ ...latest, b: "2" })],
  ["a key that has expired", true, restored(latest, [{ session: null }])],
  ["a lock", true, restored(latest, [{ "lock/build/0123456789ab": "" }])],
  ["a new key in its first file", false, restored({ ...latest, z: "" })],
  ["a different value", false, restored(latest, [{ a: "2" }])],
  ["a different value with a lease", false, restored(latest, [{ session: "t" }])],
  ["a deleted key", false, restored(latest, [{ a: null }])],
])(
  "whether a successor store with %s counts as an unchanged copy: %p",
  async (_, isCopy, successor) => {
    expect(await remainingOf([original, successor])).toEqual(isCopy ? [1] : [1, 2]);
  },
);

test("a job still counts as unchanged after a restore has corrected its deadline", async () => {
  const job = (due: string, data = "job") => ({
    "queue/q/:id/a": `${due}-000000000002-0000`,
    [`queue/q/:waiting/${due}-000000000002-0000`]: data,
  });
  const parent = { second: 0, keys: { "queue/q/:clock": "", ...job("81b000000000") } };
  expect(await remainingOf([parent, restored(job("81b000000007"))])).toEqual([1]);
  expect(await remainingOf([parent, restored(job("81b000000007", "other"))])).toEqual([1, 2]);
});

test("a chain of copies is ignored unless the last copy has changed", async () => {
  const chain = (keys: Keys) => [original, restored(latest), { parent: 2, second: 20, keys }];
  expect(await remainingOf(chain(latest))).toEqual([1]);
  expect(await remainingOf(chain({ ...latest, z: "" }))).toEqual([1, 2, 3]);
});

test("a successor store is kept if its parent's files are too new or damaged", async () => {
  expect(await remainingOf([{ second: 11, keys: latest }, restored(latest)])).toEqual([2, 1]);
  const damage = (files) => files.values().next().value.fill(0, 40);
  expect(await remainingOf([original, restored(latest)], damage)).toEqual([1, 2]);
});

test("a copy is recognized even if the listing omits the parent's changes", async () => {
  const { batchFiles } = listingLimits;
  using _ = { [Symbol.dispose]: () => Object.assign(listingLimits, { batchFiles }) };
  Object.assign(listingLimits, { batchFiles: 1 });
  const parent = { ...original, changes: [...original.changes, { b: "4" }] };
  expect(await remainingOf([parent, restored(latest)])).toEqual([1]);
});
