/** Tests the charges of feature level 6, and the change to them when the level is raised. */
import { expect, test } from "bun:test";
import { predictFit, Size } from "../../../src/backup/restore/fit.ts";
import { featureLevel } from "../../../src/base/ids.ts";
import { smallestMemory } from "../../../src/machine/quota.ts";
import { budgetsFor } from "../../../src/node/budgets.ts";
import type { Operation, TxnOperation } from "../../../src/operations/command.ts";
import { levelOfCommand } from "../../../src/operations/levels.ts";
import {
  extraBytesOf,
  itemBytesBy,
  sizeRulesAt,
} from "../../../src/operations/sizes/size-rules.ts";
import { lockIntervals } from "../../../src/store/keys/range-sizes.ts";
import { Slices } from "../../../src/store/keys/slices.ts";
import { tombstoneBytes, unboundedDeletionBytesMax } from "../../../src/store/space/tombstones.ts";
import { savedBytes, storedBytes, usedBytes } from "../../../src/store/space/usage.ts";
import { readStore } from "../../../src/store/store.ts";
import { createKey, put, SessionStore } from "./session-store.ts";

const setQuota = (bench: SessionStore, memoryBytes: number) =>
  bench.apply({ kind: "quota", quota: { memoryBytes, diskBytes: memoryBytes, historyBytes: 999 } });
const batch = (...success: TxnOperation[]) =>
  ({ kind: "txn", compare: { kind: "and", operands: [] }, success, failure: [] }) as const;
const onLease = (key: string, bytes: number) =>
  put(key, bytes, { expiry: { kind: "lease", lease: 77 } });

function finish({ store: { slices } }: SessionStore): void {
  while (slices.hasWork) slices.advance();
}

test.each<[string, number, Operation]>([
  ["a new key", 72 + 3 + 5, put("new", 5)],
  ["a longer value", 1, put("plain", 11)],
  ["a new key with a lease", 160 + 2 * 3, onLease("new", 0)],
  ["attaching a key to a lease", 88 + 5, onLease("plain", 10)],
  ["a longer value without the lease", 200 - (88 + 8), put("attached", 210)],
  ["a transaction", 88 + 5, batch({ kind: "delete", key: "plain" }, onLease("other", 10))],
])("%s needs %d bytes of quota", (_, bytes, operation) => {
  const bench = new SessionStore();
  bench.write({ kind: "lease-grant", ttlMs: 5000, lease: 77 });
  bench.write(batch(put("plain", 10), onLease("attached", 10)));
  bench.restart();
  const before = 512 + (72 + 5 + 10) + (160 + 2 * 8 + 10);
  expect(usedBytes(bench.store)).toBe(before);
  // A large ordinary key keeps the write from using the reserve.
  const write = () => bench.write(batch(operation as TxnOperation, put("large", 2000))).kind;
  setQuota(bench, before + bytes + 2077 - 1);
  expect(write()).toBe("store-full");
  setQuota(bench, before + bytes + 2077);
  expect(write()).toBe("transacted");
  expect(usedBytes(bench.store)).toBe(before + bytes + 2077);
  bench.write({ kind: "lease-revoke", lease: 77 });
  expect(bench.store.leases.attachedBytes).toBe(0);
});

test("raising the level recounts every size in slices, and gives the sizes of a level 6 store", () => {
  const sizesAfter = (firstLevel: number) => {
    const bench = new SessionStore(featureLevel(firstLevel));
    createKey(bench, "web", ["web/"], 1e6);
    for (const prefix of ["web/", "lock/a/", "queue/a/:waiting/", "queue/b/:failure/", "queue/"])
      for (let at = 0; at < 5; at++) bench.write(put(prefix + at, at));
    bench.store.slices = new Slices(2);
    bench.machine.setLevel(featureLevel(6));
    expect(bench.machine.pacing.hasWork).toBe(firstLevel < 6);
    finish(bench);
    const { keys, queues, access } = bench.store;
    return {
      store: usedBytes(bench.store),
      locks: keys.sizes.bytesIn(lockIntervals),
      namedKey: keys.sizes.bytesIn(access.byName.get("web")!.quota!.intervals),
      queues: [...queues.byName.inOrder()].map(({ open, failed }) => [open, failed]),
      prefixes: readStore(bench.store, { kind: "sizes", prefix: "", from: "", to: "", after: "" }),
    };
  };
  const raised = sizesAfter(5);
  expect(raised).toEqual(sizesAfter(6));
  expect(raised.namedKey).toBe(5 * (72 + 5) + 10);
  expect(raised.prefixes).toMatchObject({ items: { 2: { prefix: "web/", bytes: 395 } } });
});

test("an unbounded delete is refused if its tombstones would not fit in memory, from level 6 on [slow]", () => {
  const deleteAll = (prefix: string) =>
    ({ kind: "delete-range", prefix, from: "", to: "", isUnbounded: true }) as const;
  const filled = (level: number) => {
    const bench = new SessionStore(featureLevel(level));
    // Deleting the keys under one prefix needs 6 MB, and a small store may always use 8 MiB.
    for (const prefix of ["a/1/", "a/2/"])
      for (let at = 0; at < 60; at++) bench.write(put(`${prefix}${at}`.padEnd(100_000), 0));
    setQuota(bench, usedBytes(bench.store));
    return bench;
  };
  expect(filled(5).write(deleteAll("a/"))).toMatchObject({ keys: 120 });
  const bench = filled(6);
  const both = { ...batch(deleteAll("a/1/"), deleteAll("a/2/")), isUnbounded: true } as const;
  for (const operation of [deleteAll("a/"), both])
    expect(bench.write(operation)).toEqual({ kind: "range-too-large" });
  expect(bench.store.keys.size).toBe(120);
  expect(bench.write(deleteAll("a/1/"))).toMatchObject({ keys: 60 });
  const roomy = filled(6);
  setQuota(roomy, 3 * usedBytes(roomy.store));
  expect(roomy.write(both).kind).toBe("transacted");
});

test.each([5, 100, 4000])(
  "one range delete empties a store that level 5 has filled with keys of %d bytes",
  (keyLength) => {
    // With this much memory, the two levels have almost the same quota.
    const machine = { memoryBytes: 2 ** 36, diskBytes: Infinity, segmentBytesMax: 2 ** 26 };
    const { earlierStoreBytes, storeBytes, historyBytes } = budgetsFor(machine);
    const count = Math.floor(earlierStoreBytes / itemBytesBy(sizeRulesAt(5), keyLength, 0));
    const { store } = new SessionStore();
    store.quota = { memoryBytes: storeBytes, diskBytes: storeBytes, historyBytes };
    const spareBytes =
      unboundedDeletionBytesMax(store) - count * itemBytesBy(sizeRulesAt(6), keyLength, 0);
    expect(count * tombstoneBytes(keyLength)).toBeLessThan(spareBytes);
  },
);

test("an unbounded delete can use the memory that its keys free in their leases [slow]", () => {
  const bench = new SessionStore();
  bench.write({ kind: "lease-grant", lease: 77, ttlMs: 60_000 });
  for (let at = 0; at < 100; at++) bench.write(onLease(`a/${at}`.padEnd(100_000), 0));
  setQuota(bench, usedBytes(bench.store));
  const range = { kind: "delete-range", prefix: "a/", from: "", to: "", isUnbounded: true };
  expect(bench.write(range)).toMatchObject({ keys: 100 });
});

test("an unbounded delete of many keys takes one revision, and leaves the keys around its range", () => {
  const bench = new SessionStore();
  for (const key of ["a", "b/", "c"]) bench.write(put(key, 0));
  for (let at = 0; at < 700; at++) bench.write(put(`b/${at}`, 0));
  bench.store.slices = new Slices(100);
  const range = { kind: "delete-range", prefix: "b/", from: "b/0", to: "", isUnbounded: true };
  const before = bench.store.keys.revision;
  expect(bench.write(range)).toEqual({ kind: "range-deleted", revision: before + 1, keys: 700 });
  finish(bench);
  expect([...bench.store.keys.keysFrom("")]).toEqual(["a", "b/", "c"]);
  expect(bench.write(range)).toEqual({ kind: "range-deleted", revision: before + 1, keys: 0 });
});

test("the names of past named keys and users count toward the quota once there are 20,000", () => {
  const bench = new SessionStore();
  for (let at = 1; at < 20_000; at++) bench.store.access.addAuthor(`past-${at}`);
  setQuota(bench, 200);
  const addUser = (name: string) =>
    bench.write({
      kind: "access",
      change: { kind: "users", change: { kind: "add-user", name, passwordHash: null } },
    }).kind;
  expect(["free", "charged", "refused", "past-1"].map(addUser)).toEqual([
    ...["access", "access", "store-full", "access"],
  ]);
  bench.restart();
  expect(usedBytes(bench.store)).toBe(160);
});

test("a key whose lease becomes a TTL when the level is raised is no longer charged as attached", () => {
  const bench = new SessionStore(featureLevel(2));
  bench.write(put("key", 5, { expiry: { kind: "ttl", ttlMs: 60_000 } }));
  bench.machine.setLevel(featureLevel(6));
  finish(bench);
  bench.apply({ kind: "time", unixMs: 1.8e12, doubtMs: 0 });
  finish(bench);
  expect(usedBytes(bench.store)).toBe(72 + 3 + 5 + 80);
});

const surcharged = (memoryBytes: number, surchargeBytes: number) =>
  ({
    kind: "quota",
    quota: { memoryBytes, diskBytes: memoryBytes, historyBytes: 999, surchargeBytes },
  }) as const;

test("a surcharge takes back the savings of level 6, up to its limit, and survives a restart", () => {
  const [before, bench] = [5, 6].map((level) => {
    const one = new SessionStore(featureLevel(level));
    one.apply({ kind: "time", unixMs: 1.8e12, doubtMs: 0 });
    one.write({ kind: "lease-grant", lease: 77, ttlMs: 60_000 });
    one.write(put("plain", 5));
    one.write(onLease("attached", 5));
    one.write(put("expiring", 5, { expiry: { kind: "ttl", ttlMs: 60_000 } }));
    expect(one.store.keys.size).toBe(3);
    return one;
  });
  bench.apply(surcharged(1e6, 1000));
  expect(usedBytes(bench.store)).toBe(usedBytes(before.store));
  bench.apply(surcharged(1e6, 100));
  bench.restart();
  expect(usedBytes(bench.store)).toBe(storedBytes(bench.store) + 100);
  expect(levelOfCommand(surcharged(1e6, 100))).toBe(6);
});

test.each([
  [2 * (160 + 2 + 5), 1000, "transacted"],
  [2 * (160 + 2 + 5) - 1, 1000, "store-full"],
  [2 * (72 + 1 + 5) + 50, 50, "transacted"],
  [2 * (72 + 1 + 5) + 49, 50, "store-full"],
])("with a quota of %d and a surcharge of %d, two small keys are %s", (quota, surcharge, kind) => {
  const bench = new SessionStore();
  bench.apply(surcharged(quota, surcharge));
  expect(bench.write(batch(put("a", 5), put("b", 5))).kind).toBe(kind);
});

test.each([30, 1000])("a restore predicts a surcharge of at most %d bytes", (surchargeBytes) => {
  const bench = new SessionStore();
  const { quota } = surcharged(1e6, surchargeBytes);
  bench.apply({ kind: "quota", quota });
  const sizeOf = (...keys: string[]) => {
    const size = new Size({ level: 6, becomesTtl: () => false });
    size.add(keys.map((key) => ({ key, value: new Uint8Array(5), lease: 0 })));
    return size;
  };
  for (const key of ["kept", "old"]) bench.write(put(key, 5));
  const breakdown = {
    ...{ storedBytes: storedBytes(bench.store), savedBytes: savedBytes(bench.store) },
    ...{ indexBytes: 0, droppableBytes: 0, droppableIndexBytes: 0 },
  };
  const fit = predictFit(
    { quota, breakdown },
    { saved: sizeOf("a", "b"), replaced: sizeOf("old") },
  );
  expect(fit.currentBytes).toBe(usedBytes(bench.store));
  bench.write(batch({ kind: "delete", key: "old", revision: 0 }, put("a", 5), put("b", 5)));
  expect(fit.neededBytes).toBe(usedBytes(bench.store));
});

test.each([
  [{ memoryBytes: 36 }, { memoryBytes: 32, surchargeBytes: 8 }],
  [{ memoryBytes: 30 }, { memoryBytes: 30, surchargeBytes: 6 }],
  [{ memoryBytes: 24 }, { memoryBytes: 24 }],
])("a member with a surcharge and one with %j have the quota %j", (other, expected) => {
  expect(smallestMemory([other, { memoryBytes: 32, surchargeBytes: 8 }])).toEqual(expected);
});

test.each([
  [5, 160 + 2 + 5 + 40],
  [6, 72 + 1 + 5 + 80],
])("at level %d, a transaction that writes a key with a TTL needs %d bytes", (level, bytes) => {
  const kindWith = (quotaBytes: number) => {
    const bench = new SessionStore(featureLevel(level));
    bench.apply({ kind: "time", unixMs: 1.8e12, doubtMs: 0 });
    setQuota(bench, quotaBytes);
    return bench.write(batch(put("k", 5, { expiry: { kind: "ttl", ttlMs: 60_000 } }))).kind;
  };
  expect([bytes - 1, bytes].map(kindWith)).toEqual(["store-full", "transacted"]);
});

test.each([5, 6])("at level %d, a restore counts an attached key as the store does", (level) => {
  const bench = new SessionStore(featureLevel(level));
  bench.write({ kind: "lease-grant", lease: 77, ttlMs: 60_000 });
  bench.write(onLease("key", 5));
  const size = new Size({ level, becomesTtl: () => false });
  size.add([{ key: "key", value: new Uint8Array(5), lease: 77 }]);
  expect(size.bytes).toBe(usedBytes(bench.store));
});

test("a restore counts the charged part of the index toward the store's current size", () => {
  const empty = new Size({ level: 6, becomesTtl: () => false });
  const quota = { memoryBytes: 1e9, diskBytes: 1e9 };
  const breakdown = {
    storedBytes: 7,
    indexBytes: 3 << 20,
    droppableBytes: 0,
    droppableIndexBytes: 0,
  };
  const fit = predictFit({ quota, breakdown }, { saved: empty, replaced: empty });
  expect(fit.currentBytes).toBe(7 + (2 << 20));
});

test.each([
  [6, 300, 500, 800],
  [7, 300, 500, 500],
  [7, 700, 500, 700],
  [7, 300, 9 << 20, (8 << 20) + 300],
  [7, 7 << 20, 7 << 20, 12 << 20],
])(
  "at level %d, a charged index of %d bytes and savings of %d bytes count as %d bytes",
  (level, chargedBytes, savedBytes, bytes) => {
    const parts = { indexBytes: (1 << 20) + chargedBytes, savedBytes };
    expect(extraBytesOf(parts, sizeRulesAt(level), surcharged(1e6, 8 << 20).quota)).toBe(bytes);
  },
);

test.each([
  [6, '{"suspendsQuota":true}', "store-full"],
  [7, "{}", "store-full"],
  [7, '{"suspendsQuota":true}', "written"],
])("at level %d with the restore mark %s, a put beyond the quota is %s", (level, mark, kind) => {
  const bench = new SessionStore(featureLevel(level));
  setQuota(bench, 1000);
  bench.write({ kind: "restore-begin", mark, successor: null });
  bench.restart();
  expect(bench.write(put("large", 200_000)).kind).toBe(kind);
  bench.write({ kind: "restore-end", mark });
  expect(bench.write(put("next", 2000)).kind).toBe("store-full");
  // The restored keys have used up the jobs' part of the reserve, but locks still have theirs.
  const control = bench.write(put("queue/q/:limit/1", 2000)).kind;
  expect(control).toBe(kind === "written" ? "store-full" : "written");
  const lock = put("lock/a/1", 9, { expiry: { kind: "ttl", ttlMs: 5000 } });
  expect(bench.write(lock).kind).toBe("written");
});
