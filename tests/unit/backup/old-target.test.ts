/** Tests listings, checks and retention in targets with many files. Only the files' names matter. */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { guardFileName, parseBackupFileName } from "../../../src/backup/backup-file.ts";
import { everyFile, Listing, listingLimits } from "../../../src/backup/listing.ts";
import { RefusedError } from "../../../src/backup/storage.ts";
import { catalogsOf, formatCatalog, lastSuccessor } from "../../../src/backup/stores.ts";
import { BackupTarget, chooseStore } from "../../../src/backup/target.ts";
import { Inventory } from "../../../src/backup/writing/inventory.ts";
import { Retention } from "../../../src/backup/writing/retention.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { memoryListing } from "../../support/harness/memory-listing.ts";
import { file, namesOf } from "./listed-files.ts";

const limits = { ...listingLimits };
beforeAll(() => void Object.assign(listingLimits, { batchFiles: 50, mergedFilesMax: 20 }));
afterAll(() => void Object.assign(listingLimits, limits));

const own = { id: 7, parent: null, isUpgraded: false };
const changes = (from, to = from, owner = own) => file("changes", from, to, to, owner).name;
const full = (at, owner = own) => file("full", at, at, at, owner).name;
const access = file("access", 100, 100, 100, own).name;

/** Each revision has its own file, and is also the time. Every hundredth one has a full copy. */
function history(from, to, owner = own) {
  const names = [full(from, owner)];
  for (let at = from + 1; at <= to; at++) {
    names.push(changes(at, at, owner));
    if (at % 100 === 0) names.push(full(at, owner));
  }
  return names;
}

const orders = {
  sorted: (names) => names.toSorted(),
  reversed: (names) => names.toSorted().reverse(),
  hashed: (names) => names.toSorted((a, b) => Bun.hash.crc32(a) - Bun.hash.crc32(b)),
};
const aged = [access, ...history(100, 1205)];

async function open(names, { keepMs = null, owner = own } = {}) {
  const files = new Map(names.map((name) => [name, { length: 1 }]));
  const state = { now: 0, lists: 0, removals: 0, events: [], refusal: () => null, onListed() {} };
  const listing = memoryListing(() => files);
  const target = new BackupTarget("s3://b", {
    lookUp: listing.lookUp,
    list(...given) {
      state.lists += 1;
      return listing.list(...given).finally(() => state.onListed());
    },
    async remove(name) {
      state.removals += 1;
      const code = state.refusal(name);
      if (code) throw new RefusedError("no", code);
      files.delete(name);
    },
  });
  const context = {
    source: { throwIfAborted() {} },
    report: (event) => state.events.push(event),
    clock: { now: () => state.now },
    unixMs: () => 10_000 + state.now,
    limits: { retryMs: 1000 },
    keepMs,
    owner: () => owner,
    async onUpdated() {},
  };
  const stores = await target.stores({ store: owner.id });
  const catalog = stores.find((store) => store.owner.id === owner.id);
  const inventory = new Inventory(context, catalog, stores);
  const retention = new Retention(context, inventory);
  return Object.assign(state, {
    files,
    target,
    stores,
    catalog,
    inventory,
    names: () => [...files.keys()].sort(),
    remove: () => retention.run(target, true),
    async check(times = 3) {
      for (let count = 0; count < times; count++) await inventory.check(target);
    },
  });
}

/** Returns the retention period that has its cutoff at this time when a test starts. */
const cutoffAt = (timeMs) => ({ keepMs: 10_000 - timeMs });
const expectLocked = (error) => expect(error.isLocked).toBe(true);
const child = { ...own, parent: 2 };
const succession = [
  ...history(100, 290, { ...own, id: 1 }),
  ...history(300, 490, { ...own, id: 2, parent: 1 }),
  ...history(500, 705, child),
];

test.each(Object.keys(orders))(
  "a %s listing keeps few files, and describes the same stores",
  async (order) => {
    const { stores, catalog, target } = await open(orders[order](succession), { owner: child });
    const complete = catalogsOf(succession.map((name) => ({ name, bytes: 1 })));
    expect(await target.stores(everyFile)).toEqual(complete);
    expect(stores.map(formatCatalog)).toEqual(complete.map(formatCatalog));
    expect(namesOf(catalog.needed)).toEqual(history(700, 705, child));
    expect((await target.with({ store: 7 }).list()).needed).toEqual(catalog.needed);
    expect(stores.map(({ changes }) => changes.length)).toEqual([2, 2, 7]);
    expect(catalog.omitted).toEqual({
      files: 198,
      mergedFiles: 0,
      unencryptedFiles: 198,
      lowestRevision: 502,
    });
  },
);

test("a revision that two large stores have is ambiguous", async () => {
  const { target } = await open([...history(100, 290, { ...own, id: 1 }), ...history(100, 290)]);
  const moment = { kind: "revision", revision: 150 };
  await expect(chooseStore(target, { moment })).rejects.toThrow("2 stores");
});

test("files that are written during a long listing do not look like a gap to a restore", async () => {
  const site = await open([...history(100, 205), changes(207)]);
  site.onListed = () => site.files.set(changes(206), [0]).set(changes(209), [0]);
  const listed = await site.target.with({ store: 7 }).list();
  expect(namesOf(listed.needed)).toEqual(history(200, 207));
});

test("a small target is listed at every check, and a large one after 32 ms for each file", async () => {
  const small = await open(history(100, 300));
  await small.check();
  const large = await open(aged);
  large.now = 32 * (aged.length - 1) - 1;
  await large.check(7);
  expect([small.lists, large.lists]).toEqual([4, 1]);
  large.now += 1;
  await large.check();
  expect([large.lists, large.events]).toEqual([2, []]);
});

test.each([
  ["an emptied target", (files) => files.clear(), 0],
  ["a missing file", (files) => files.delete(changes(1202)), 1201],
  ["a missing newest file", (files) => files.delete(changes(1205)), 1204],
  ["a truncated file", (files) => files.set(changes(1204), []), 1203],
  ["a missing full copy", (files) => files.delete(full(1200)), null],
  ["an archived file", (files) => files.set(changes(1204), { length: 1, isArchived: true }), 1203],
  ["an archived access file", (files) => files.set(access, { length: 1, isArchived: true }), null],
  ["a missing access file", (files) => files.delete(access), null],
])("the checks of a large target notice %s", async (_, harm, restorable) => {
  const site = await open(aged);
  harm(site.files);
  await site.check();
  expect(site.lists).toBeGreaterThan(1);
  expect(site.events).toEqual(
    restorable === null ? [] : [{ kind: "lost", location: "s3://b", restorable }],
  );
});

test("another writer's merge and full copy are noticed without a full listing", async () => {
  const site = await open(aged);
  for (const name of history(1200, 1205).slice(1)) site.files.delete(name);
  site.files.set(changes(1201, 1206), [0]).set(changes(1207, 1207, { ...own, id: 8 }), [0]);
  await site.check();
  expect(namesOf(site.inventory.files.catalog.needed)).toEqual([full(1200), changes(1201, 1206)]);
  site.files.set(full(1206), [0]);
  await site.check();
  expect(namesOf(site.inventory.files.catalog.needed)).toEqual([full(1206)]);
  expect([site.lists, site.events]).toEqual([1, []]);
  site.files.set(`${full(1207)}.age`, [0]);
  await expect(site.check()).rejects.toMatchObject({ details: { code: "backup-key-missing" } });
});

test.each(Object.keys(orders))(
  "retention removes the omitted files of a %s listing",
  async (order) => {
    const unrelated = history(100, 180, { ...own, id: 9 });
    for (const [cutoffMs, first] of [
      [450, full(400, { ...own, id: 2, parent: 1 })],
      [650, full(600, child)],
    ]) {
      const site = await open(orders[order]([...succession, ...unrelated]), {
        owner: child,
        ...cutoffAt(cutoffMs),
      });
      await site.remove();
      const files = succession.indexOf(first);
      expect(site.names()).toEqual([...succession.slice(files), ...unrelated].sort());
      expect([site.events.at(-1), site.removals]).toEqual([{ kind: "removed", files }, files]);
    }
  },
);

test("retention lists a large target only when a copy expires, and does not rely on a lost copy", async () => {
  const site = await open(aged, cutoffAt(-4700));
  await site.remove();
  site.now = 4000;
  await site.remove();
  expect(site.lists).toBe(1);
  site.files.delete(full(300));
  site.now = 5000;
  await site.remove();
  expect(site.names()).toEqual(
    [access, ...history(200, 1205)].filter((name) => name !== full(300)).sort(),
  );
  const { lists } = site;
  site.now = 5099;
  await site.remove();
  expect(site.lists).toBe(lists);
});

test("a copy that is lost while earlier stores are being removed makes no files obsolete", async () => {
  const site = await open(succession, { owner: child, ...cutoffAt(650) });
  site.refusal = () => {
    site.now = 5000;
    site.files.delete(full(600, child));
  };
  await site.remove();
  expect(site.names()).toEqual(expect.arrayContaining(history(500, 599, child)));
});

test.each([
  ["exists", [0], 5],
  ["is truncated", [], 0],
  ["is missing", null, 0],
])(
  "small files are removed only if the merged file is intact: it %s",
  async (_, bytes, removals) => {
    const site = await open(aged);
    site.inventory.files.onWritten({ name: changes(1201, 1206), bytes: 1 });
    if (bytes !== null) site.files.set(changes(1201, 1206), bytes);
    site.now = 5000;
    await site.remove();
    expect([site.removals, site.lists]).toEqual([removals, 1]);
  },
);

test("small files are kept if the merged file is known to be damaged", async () => {
  const site = await open([...aged, changes(501, 560), changes(601, 660)].sort());
  site.inventory.files.onDamaged(changes(501, 560));
  await site.remove();
  expect([501, 560, 601, 660].map((at) => site.files.has(changes(at)))).toEqual([
    true,
    true,
    false,
    false,
  ]);
});

test("locked files cause an error but few requests, and are removed after the lock ends", async () => {
  const site = await open([...aged, changes(301, 1200)].sort(), cutoffAt(300));
  site.refusal = (name) => name > changes(300).replace("-", "~") && "ObjectLockedByBucketPolicy";
  for (const _ of "12") {
    const { details } = await site.remove().catch((error) => error);
    expect(details.suggestions[0]).toContain("the bucket locks this file");
  }
  expect(site.names().slice(0, 3)).toEqual([access, full(300), changes(301)]);
  expect(site.events.map(({ kind }) => kind)).toEqual(["removed"]);
  expect(site.removals).toBeLessThan(202 + 100);
  site.refusal = () => null;
  site.now = 100_000;
  await site.check(1);
  await site.remove();
  expect(site.names()).toEqual([access, ...history(1200, 1205)].sort());
});

test.each([
  ["a file of changes stays alone", changes(150), [changes(150), ...history(400, 405)]],
  [
    "a full copy keeps its changes",
    full(200),
    history(200, 405).filter((name) => name !== full(300)),
  ],
])("if its removal is denied, %s, and retries back off", async (_, denied, left) => {
  const site = await open(history(100, 405), cutoffAt(400));
  const attempts = [];
  site.refusal = (name) => name === denied && attempts.push(site.now) && "AccessDenied";
  for (; site.now < 8000; site.now += 500) await expect(site.remove()).rejects.toThrow(denied);
  expect([site.names(), attempts]).toEqual([left.toSorted(), [0, 1000, 3000, 7000]]);
  Object.assign(site, { refusal: () => null, now: 15_000 });
  await site.remove();
  expect(site.names()).toEqual(history(400, 405));
});

test("whichever file cannot be removed, a restore still finds the latest store", async () => {
  const unnamed = history(10, 12, { ...own, id: 0 });
  const upgraded = (id) => [
    ...unnamed,
    full(13, { ...own, id, isUpgraded: true }),
    ...history(14, 16, { ...own, id }),
  ];
  for (const [owner, names] of [
    [own, [...upgraded(7), full(30)]],
    [child, [...upgraded(1), ...history(20, 22, { ...own, id: 2, parent: 1 }), full(30, child)]],
  ]) {
    for (const locked of names) {
      const site = await open(names, { owner, ...cutoffAt(30) });
      site.refusal = (name) => name === locked && "RetentionPolicyNotMet";
      await site.remove().catch(expectLocked);
      expect(lastSuccessor(await site.target.stores(), "b").owner.id, locked).toBe(7);
      Object.assign(site, { refusal: () => null, now: 5000 });
      await site.check(1);
      await site.remove();
      expect(site.names(), locked).toEqual(names.slice(-1));
    }
  }
});

/** Returns the revisions that can be restored from the full copies at `first` or later. */
function restorableFrom(first, names) {
  const files = names.map(parseBackupFileName);
  const has = (kind, at) =>
    files.some((one) => one.kind === kind && one.from <= at && at <= one.to);
  const revisions = [];
  for (let at = first; at < 400; at++)
    if (has("full", at) || (revisions.at(-1) === at - 1 && has("changes", at))) revisions.push(at);
  return revisions;
}

test("with overlapping, lost and locked files, retention keeps every restore point after the cutoff [slow]", async () => {
  for (let seed = 1; seed <= 12; seed++) {
    const random = seededRandom(seed);
    const names = history(100, 350);
    for (let from = 101; from < 340; from += 1 + random.below(30))
      names.push(changes(from, from + 1 + random.below(40)));
    const cutoffMs = 50 + random.below(300);
    const site = await open(Object.values(orders)[seed % 3](names), cutoffAt(cutoffMs - 5000));
    site.now = 5000;
    for (const name of names) {
      const { kind, from, to } = parseBackupFileName(name);
      if (random.below(kind === "full" || from < to ? 4 : 200) === 0) site.files.delete(name);
    }
    const base = [300, 200].find((at) => at <= cutoffMs && site.files.has(full(at))) ?? 0;
    const before = restorableFrom(base, site.names());
    site.refusal = () => random.below(20) === 0 && "RetentionPolicyNotMet";
    await site.remove().catch(expectLocked);
    expect(restorableFrom(base, site.names()), `seed ${seed}`).toEqual(before);
  }
});

test("merged files that cannot be removed do not pile up in memory", async () => {
  const site = await open([...history(100, 199), changes(101, 200)]);
  const { files } = site.inventory;
  expect(files.catalog.merged.length).toBe(20);
  for (const name of history(100, 199)) files.onWritten({ name, bytes: 1 });
  site.refusal = () => "RetentionPolicyNotMet";
  await expect(site.remove()).rejects.toThrow("cannot remove");
  expect(files.catalog.merged.length).toBe(20);
});

test("old full copies are not sorted again after a write, but retention still sees them", async () => {
  const copies = Array.from({ length: 40 }, (_, at) => full(1 + at));
  const site = await open(copies, cutoffAt(5));
  expect(site.inventory.files.catalog.fulls.length).toBe(16);
  await site.remove();
  expect(namesOf(site.inventory.stores[0].files)).toEqual(copies.slice(4));
  // The next copy to expire is truncated, so it cannot replace the one before it.
  site.files.set(full(6), []);
  site.now = 1;
  await site.remove();
  expect(site.names()).toEqual(copies.slice(4));
  site.now = 2;
  await site.remove();
  expect(site.names()).toEqual(copies.slice(5));
});

test("a listing keeps the guard file, but no unrelated files", async () => {
  const listing = new Listing({});
  await listing.add(["notes", guardFileName].map((name) => ({ name, bytes: 1 })));
  expect(namesOf(await listing.finish())).toEqual([guardFileName]);
});

test("another writer's file counts if it extends a known file or replaces a missing one", async () => {
  const site = await open(aged);
  const twin = file("changes", 1203, 1203, 1204, own).name;
  site.files.set(twin, [0]).set(changes(1205, 1206), [0]).delete(changes(1203));
  await site.check();
  expect([site.lists, site.inventory.files.catalog.spans().at(-1).to]).toEqual([1, 1206]);
});
