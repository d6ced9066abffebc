/** The files of a backup belong to one store. */
import { afterEach, expect, setSystemTime, test } from "bun:test";
import { chooseStore } from "../../src/backup/target.ts";
import { formatStoreId, type Revision } from "../../src/base/ids.ts";
import { systemRandom } from "../../src/platform/system.ts";
import { chooseSuccessor } from "../../src/store/operations/jump.ts";
import {
  atRevision,
  closeWorlds,
  createWorld,
  until,
  type World,
} from "../harness/backup-world.ts";

afterEach(async () => {
  await closeWorlds();
  setSystemTime();
});

async function idOf({ store }: World): Promise<number> {
  const reply = await store.request({ kind: "identity" });
  return reply.kind === "identity" ? reply.identity.id : Number.NaN;
}

/** Makes the store a successor, as a restore does. Returns the function that ends the restore. */
async function beginRestore({ store }: World, parent: number | null) {
  const knownRevision = 100 as Revision;
  const successor =
    parent === null
      ? null
      : chooseSuccessor({ random: systemRandom(), unixMs: Date.now(), knownRevision, parent });
  const reply = await store.request({ kind: "restore-begin", mark: "test", successor });
  expect(reply.kind).toBe("identity");
  return () => store.request({ kind: "restore-end", mark: "test" });
}

/** A store whose backup has a full copy with a=1, and a change to a=2. */
async function production({ hasNoId = false } = {}) {
  const world = await createWorld();
  world.faults.hasNoId = hasNoId;
  await world.put("customer", "Ann");
  await world.put("a", "1");
  const running = world.follow();
  await running.stored(world.store.revision);
  await running.save("a", "2");
  return { ...world, running };
}

const compact = async ({ store, put }: World): Promise<unknown> => {
  await put("z", "0");
  return store.request({ kind: "compact", revision: await put("z", "1") });
};

/** What another store can look like. */
const strangers: Record<string, (world: World) => Promise<unknown>> = {
  "an empty store": async () => undefined,
  "a store with other values": async ({ put }) => {
    for (const value of "uvwxyz") await put("a", value);
  },
  "a store without history": async (world) => {
    for (const key of "uvwxy") await world.put(key, "1");
    await compact(world);
  },
};

const levels = [
  { theirs: "an id", ours: "an id" },
  { theirs: "an id", ours: "no id" },
  { theirs: "no id", ours: "an id" },
  { theirs: "no id", ours: "no id" },
];
const cases = Object.keys(strangers).flatMap((name) => levels.map((one) => ({ name, ...one })));

test.each(cases)(
  "$name, with $ours, is refused on a target with $theirs",
  async ({ name, theirs, ours }) => {
    const { running, files } = await production({ hasNoId: theirs === "no id" });
    await running.stop();
    const before = [...files.keys()];
    const staging = await createWorld(files);
    staging.faults.hasNoId = ours === "no id";
    await strangers[name]!(staging);
    const refusal = { details: { code: "backup-of-other-store" } };
    await expect(staging.create({ keepMs: 0 }).backup.once()).rejects.toMatchObject(refusal);
    expect(await staging.follow({ keepMs: 0 }).ended).toMatchObject(refusal);
    expect([...files.keys()]).toEqual(before);
  },
);

test.each(Object.keys(strangers))(
  "a running backup waits while %s has replaced its own, and follows the restored one",
  async (name) => {
    const world = await production();
    const [parent, before] = [await idOf(world), [...world.files.keys()]];
    const installed = await createWorld(world.files);
    await strangers[name]!(installed);
    Object.assign(world.address, installed.address);
    await until("it says so", () => world.reports.some((line) => /has a new store/.test(line)));
    expect([world.running.backup.status().lagMs, [...world.files.keys()]]).toEqual([
      Infinity,
      before,
    ]);
    await installed.store.request({ kind: "delete-range", prefix: "", from: "", to: "" });
    await (await beginRestore(installed, parent))();
    await world.running.stored(await installed.put("b", "1"));
    await world.running.stop();
  },
);

test.each(cases.filter((one) => one.theirs === "no id" && one.ours === "no id"))(
  "$name, with $ours, ends a backup under which it replaces the store",
  async ({ name, theirs }) => {
    const world = await production({ hasNoId: theirs === "no id" });
    await world.running.stop();
    const running = world.follow({ unobservedMs: 0 });
    await running.stored(world.store.revision);
    const staging = await createWorld();
    await strangers[name]!(staging);
    const before = [...world.files.keys()];
    Object.assign(world.address, staging.address);
    expect(await running.ended).toMatchObject({ details: { code: "backup-of-other-store" } });
    expect([...world.files.keys()]).toEqual(before);
  },
);

test.each([1, 2, 3, 4, 5, 6, 7, 8])(
  "no file has keys of a store that comes before read %d",
  async (count) => {
    for (const call of ["once", "catchUp"] as const) {
      const world = await production();
      await world.running.stop();
      const staging = await createWorld();
      await strangers["a store with other values"]!(staging);
      let reads = 0;
      world.faults.beforeRequest = () =>
        ++reads === count && Object.assign(world.address, staging.address);
      await world
        .create()
        .backup[call]()
        .catch(({ details }) => expect(details.code).toMatch(/store/));
      expect(await world.load()).toBe("a=2 customer=Ann");
    }
  },
);

test("a store with the same keys at the same revisions is refused", async () => {
  const [first, twin] = [await production(), await production()];
  await first.running.stop();
  Object.assign(first.address, twin.address);
  const [theirs, ours] = [await idOf(first), await idOf(twin)].map(formatStoreId);
  await expect(first.create().backup.once()).rejects.toThrow(
    new RegExp(
      `the backup has store ${theirs}: revisions 3 to 4 .*; the cluster has store ${ours}`,
    ),
  );
});

test("the files of a store that has never had a key do not keep another one out", async () => {
  const blank = await createWorld();
  await blank.create().backup.once();
  const world = await createWorld(blank.files);
  await world.put("a", "1");
  await world.create().backup.once();
  expect([await world.load(), world.events]).toEqual(["a=1", ["full"]]);
});

test.each([false, true])(
  "a running backup follows a successor, apart from its parent (no id: %p)",
  async (hasNoId) => {
    const world = await production({ hasNoId });
    const { files, target, load, faults, events } = world;
    const parent = hasNoId ? 0 : await idOf(world);
    // The last change of the lost store is only in the memory of the backup.
    faults.room = 0;
    const last = await world.put("a", "3");
    await until("the change is fetched", () => events.includes("failed"));
    const successor = await createWorld(files);
    const endRestore = await beginRestore(successor, parent);
    Object.assign(world.address, successor.address);
    faults.hasNoId = false;
    const { failures } = world.running.backup.status();
    await until("it tries again", () => world.running.backup.status().failures > failures + 3);
    faults.room = Number.POSITIVE_INFINITY;
    await until("it waits", () =>
      world.reports.some((line) => /restore.*the backup waits/.test(line)),
    );
    const parentFiles = [...files.keys()];
    await endRestore();
    await world.running.stored(await successor.put("b", "1"));
    await world.running.stop();
    await successor.create({ keepMs: 60_000 }).backup.once();
    expect(successor.events).toEqual(["beside", "full"]);
    expect([...files.keys()].slice(0, parentFiles.length)).toEqual(parentFiles);

    const id = await idOf(successor);
    await expect(load()).rejects.toThrow(`store ${formatStoreId(id)}, successor of`);
    const latest = async (store: number) => load(undefined, await chooseStore(target, { store }));
    expect([await latest(parent), await latest(id)]).toEqual(["a=3 customer=Ann", "b=1"]);
    const moment = atRevision(last);
    expect(await load(moment, await chooseStore(target, { moment }))).toBe("a=3 customer=Ann");

    setSystemTime(Date.now() + 61_000);
    // The first of its two removals takes the parent, and the first copy of the successor.
    await successor.create({ keepMs: 60_000 }).backup.once();
    expect(successor.events.slice(2)).toEqual(["beside", "removed", "full"]);
    expect([parentFiles.filter((name) => files.has(name)), await load()]).toEqual([[], "b=1"]);
  },
);

test("no backup takes a store during a restore, and its revisions cannot be restored", async () => {
  const world = await production();
  const { running, files, load } = world;
  const endRestore = await beginRestore(world, null);
  await until("the backup pauses", () => running.backup.status().error !== null);
  const half = await world.restorePut("a", "half");
  const before = [...files.keys()];
  await expect(world.create().backup.once()).rejects.toThrow("a restore into it has not finished");
  await until("the lag grows", () => running.backup.status().lagMs > 100);
  expect([...files.keys()]).toEqual(before);
  const whole = await world.restorePut("a", "whole");
  await endRestore();
  await running.stored(whole);
  await running.save("b", "1");
  expect([await load(), running.backup.status().gaps]).toEqual(["a=whole b=1 customer=Ann", 0]);
  expect(world.names("full")).toHaveLength(2);
  await expect(load(atRevision(half))).rejects.toThrow("does not cover revision");
});

test.each(["runs", "is stopped"])(
  "files without an id are continued after an upgrade while the backup %s",
  async (when) => {
    const world = await production({ hasNoId: true });
    const { load, names, faults } = world;
    const before = world.store.revision;
    if (when !== "runs") await world.running.stop();
    faults.hasNoId = false;
    const running = when === "runs" ? world.running : world.follow();
    await until("a copy names the store", () => names("-upgraded.full").length === 1);
    await running.save("a", "3");
    await running.stop();
    expect([await load(), await load(atRevision(before))]).toEqual([
      "a=3 customer=Ann",
      "a=2 customer=Ann",
    ]);
    const id = formatStoreId(await idOf(world));
    setSystemTime(Date.now() + 10_000);
    await world.create({ keepMs: 0 }).backup.once();
    expect(names("")).toEqual(
      ["access", "full"].map((kind) => expect.stringContaining(`.${id}.${kind}`)),
    );
  },
);

test("a store without an id continues its files after a gap, because it still has one of their keys", async () => {
  const world = await production({ hasNoId: true });
  await world.running.stop();
  await world.store.request({ kind: "delete", key: "a" });
  await world.put("customer", "Bob");
  await compact(world);
  await world.follow().stored(world.store.revision);
  expect(await world.load()).toBe("customer=Bob z=1");
});

test.each([
  ["an upgraded store", 4, "continued"],
  ["a store that has always had an id", 0, "backup-of-other-store"],
])("after a gap, %s with a key of files without an id: %p, %s", async (_, until, end) => {
  const world = await production({ hasNoId: true });
  await world.running.stop();
  await compact(world);
  Object.assign(world.faults, { hasNoId: false, unnamedUntil: until });
  const once = world.create().backup.once();
  expect(
    await once.then(
      () => "continued",
      ({ details }) => details.code,
    ),
  ).toBe(end);
});

/** The keys of the full copy are gone, and the last file has only deletes. */
async function endingWithDelete(kept: readonly string[]) {
  const world = await production({ hasNoId: true });
  for (const key of kept) await world.running.save(key, "1");
  for (const key of ["customer", "a"]) {
    await world.store.request({ kind: "delete", key });
    await world.running.stored(world.store.revision);
  }
  await world.running.stop();
  return world;
}

test.each([
  { kept: ["color"], isCompacted: false },
  { kept: ["color"], isCompacted: true },
  { kept: [], isCompacted: false },
  { kept: [], isCompacted: true },
])(
  "files that end with a delete are continued after an upgrade: %j",
  async ({ kept, isCompacted }) => {
    const world = await endingWithDelete(kept);
    if (isCompacted) await compact(world);
    Object.assign(world.faults, { hasNoId: false, unnamedUntil: world.store.revision });
    await world.create().backup.once();
    expect(world.names("-upgraded.full")).toHaveLength(1);
  },
);

test.each([false, true])(
  "files that end with a delete refuse another store (compacted: %p)",
  async (isCompacted) => {
    const { files } = await endingWithDelete(["color"]);
    const other = await createWorld(files);
    other.faults.hasNoId = true;
    for (const value of "stuvwxyz") await other.put("color", value);
    if (isCompacted) await compact(other);
    const refusal = { details: { code: "backup-of-other-store" } };
    await expect(other.create().backup.once()).rejects.toMatchObject(refusal);
  },
);
