/** Checks that a backup never mixes the files of different stores. */
import { afterEach, expect, setSystemTime, test } from "bun:test";
import { chooseStore } from "../../src/backup/target.ts";
import { formatStoreId, type Revision } from "../../src/base/ids.ts";
import { chooseSuccessor } from "../../src/operations/revision-jump.ts";
import { systemRandom } from "../../src/platform/system.ts";
import {
  atRevision,
  closeWorlds,
  createWorld,
  until,
  type World,
} from "../support/harness/backup-world.ts";
import { sampled } from "../support/harness/sweep.ts";

afterEach(async () => {
  await closeWorlds();
  setSystemTime();
});

async function idOf({ store }: World): Promise<number> {
  const reply = await store.request({ kind: "identity" });
  return reply.kind === "identity" ? reply.identity.id : Number.NaN;
}

/**
 * Starts a restore, which makes the store a successor of `parent` unless that is null. Returns a
 * function that finishes the restore.
 */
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

/**
 * Creates a store with a running backup, which contains a full copy with a=1 and a change to a=2.
 */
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

/** Functions that set up different kinds of unrelated store. */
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

const cases = Object.keys(strangers).flatMap((name) =>
  ["an id", "no id"].map((theirs) => ({ name, theirs })),
);

test.each(sampled(cases, 5))(
  "$name is rejected by a target whose store has $theirs",
  async ({ name, theirs }) => {
    const { running, files } = await production({ hasNoId: theirs === "no id" });
    await running.stop();
    const before = [...files.keys()];
    const staging = await createWorld(files);
    await strangers[name]!(staging);
    const refusal = { details: { code: "backup-of-other-store" } };
    await expect(staging.create({ keepMs: 0 }).backup.once()).rejects.toMatchObject(refusal);
    expect(await staging.follow({ keepMs: 0 }).ended).toMatchObject(refusal);
    expect([...files.keys()]).toEqual(before);
  },
);

test.each(sampled(Object.keys(strangers), 3))(
  "a running backup waits if %s replaces its store, and resumes after a restore",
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

test.each(sampled([1, 2, 3, 4, 5, 6, 7, 8], 5))(
  "if the store is replaced just before read %d, none of the new store's keys reach the backup",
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

test("a different store is rejected even if it has the same keys at the same revisions", async () => {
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

test("the backup of a store that never had a key does not block another store", async () => {
  const blank = await createWorld();
  await blank.create().backup.once();
  const world = await createWorld(blank.files);
  await world.put("a", "1");
  await world.create().backup.once();
  expect([await world.load(), world.events]).toEqual(["a=1", ["full"]]);
});

test.each([false, true])(
  "a running backup follows a successor store and keeps its files separate from the parent's (no ID: %p)",
  async (hasNoId) => {
    const world = await production({ hasNoId });
    const { files, target, load, faults, events } = world;
    const parent = hasNoId ? 0 : await idOf(world);
    // The lost store's last change exists only in the backup's memory.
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
    // This run prunes twice. The first pass removes the parent's files and the successor's first
    // copy.
    await successor.create({ keepMs: 60_000 }).backup.once();
    expect(successor.events.slice(2)).toEqual(["beside", "removed", "full"]);
    expect([parentFiles.filter((name) => files.has(name)), await load()]).toEqual([[], "b=1"]);
  },
);

test("no backup runs during a restore, and the revisions written midway are not restore points", async () => {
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

test("a backup without a store ID continues after the cluster is upgraded", async () => {
  const world = await production({ hasNoId: true });
  const { load, names, faults } = world;
  const before = world.store.revision;
  await world.running.stop();
  faults.hasNoId = false;
  const running = world.follow();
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
});

test("catching up fails if a store with an ID is replaced in the meantime", async () => {
  const [world, other] = [await createWorld(), await createWorld()];
  let requests = 0;
  world.faults.beforeRequest = (kind) => {
    if (kind === "identity" && ++requests === 2) Object.assign(world.address, other.address);
  };
  await expect(world.create().backup.catchUp()).rejects.toThrow("store was replaced");
  expect(world.names("")).toEqual([]);
});

test.each([
  ["an upgraded store", 4, "continued"],
  ["a store that has always had an id", 0, "backup-of-other-store"],
])(
  "after a gap in a backup without an ID, %s that shares a key with it (no ID until revision %p) yields: %s",
  async (_, until, end) => {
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
  },
);

/**
 * Creates a backup in which all keys of the full copy have been deleted, and whose last file
 * contains only deletes.
 */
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

test.each(
  sampled(
    [
      { kept: ["color"], isCompacted: false },
      { kept: ["color"], isCompacted: true },
      { kept: [], isCompacted: false },
      { kept: [], isCompacted: true },
    ],
    4,
  ),
)(
  "a backup that ends with a delete continues after an upgrade: %j",
  async ({ kept, isCompacted }) => {
    const world = await endingWithDelete(kept);
    if (isCompacted) await compact(world);
    Object.assign(world.faults, { hasNoId: false, unnamedUntil: world.store.revision });
    await world.create().backup.once();
    expect(world.names("-upgraded.full")).toHaveLength(1);
  },
);

test.each([false, true])(
  "a backup that ends with a delete rejects another store (compacted: %p)",
  async (isCompacted) => {
    const { files } = await endingWithDelete(["color"]);
    const other = await createWorld(files);
    other.faults.unnamedUntil = 2;
    for (const value of "stuvwxyz") await other.put("color", value);
    if (isCompacted) await compact(other);
    const refusal = { details: { code: "backup-of-other-store" } };
    await expect(other.create().backup.once()).rejects.toMatchObject(refusal);
  },
);
