/** Tests `Backup` and `loadBackup` with a simulated node and an in-memory target. */
import { afterEach, expect, setSystemTime, spyOn, test } from "bun:test";
import { backupFileName } from "../../src/backup/backup-file.ts";
import { listingLimits } from "../../src/backup/listing.ts";
import { verifyBackup } from "../../src/backup/load.ts";
import {
  atRevision,
  closeWorlds,
  clusterError,
  createWorld,
  until,
} from "../support/harness/backup-world.ts";
import { sampled } from "../support/harness/sweep.ts";

const limits = { ...listingLimits };

afterEach(async () => {
  Object.assign(listingLimits, limits);
  await closeWorlds();
  setSystemTime();
});

test("a backup resumes after a restart and after a target outage, without a new full copy", async () => {
  const { follow, put, load, faults, events, names } = await createWorld();
  const first = follow();
  expect(first.backup.status().lagMs).toBe(Number.POSITIVE_INFINITY);
  await first.stored(await put("a", "1"));
  await first.save("a", "2");
  await first.stop();
  const whileStopped = await put("b", "1");
  const second = follow();
  await second.stored(whileStopped);
  faults.isDown = true;
  const whileDown = await put("a", "3");
  await until(
    "the lag shows the outage",
    () => second.backup.status().lagMs > 100 && events.includes("failed"),
  );
  faults.isDown = false;
  await second.save("c", "1");
  expect([
    await load(atRevision(whileStopped)),
    await load(atRevision(whileDown)),
    await load(),
  ]).toEqual(["a=2 b=1", "a=3 b=1", "a=3 b=1 c=1"]);
  expect(names("full")).toHaveLength(1);
});

test("a backup that has fallen behind takes a new full copy, and the gap is not reported as damage", async () => {
  const { follow, put, load, store, names, target, events } = await createWorld();
  const first = follow();
  await first.stored(await put("a", "1"));
  const before = await first.save("a", "2");
  await first.stop();
  const lost = await put("a", "3");
  await store.request({ kind: "compact", revision: await put("a", "4") });
  const second = follow();
  await until("there is a new full copy", () => names("full").length === 2);
  await second.save("b", "1");
  expect([await load(atRevision(before)), await load()]).toEqual(["a=2", "a=4 b=1"]);
  await expect(load(atRevision(lost))).rejects.toThrow("does not cover revision");
  expect((await verifyBackup(target, {})).problems).toEqual([]);
  expect(events).toContain("gap");
});

test("both restore and verification report a missing change file", async () => {
  const { follow, put, load, files, names, target } = await createWorld();
  const running = follow();
  await running.stored(await put("a", "0"));
  for (const value of "1234") await running.save("a", value);
  await running.stop();
  files.delete(names("changes").at(-2)!);
  await expect(load()).rejects.toThrow("a file is missing");
  expect((await verifyBackup(target, {})).problems).toHaveLength(1);
});

test.each([2000, 1])(
  "a restore survives a merge and a new full copy (listings are condensed at %d files)",
  async (batchFiles) => {
    Object.assign(listingLimits, { batchFiles });
    const { create, follow, put, load, names, faults } = await createWorld();
    // A condensed listing always keeps the first and the last file, so the merge must be in between.
    for (const value of "xyz") {
      await put("a", value);
      await create().backup.catchUp();
    }
    const earlier = names("changes");
    const running = follow({ partsMax: 3 });
    await running.save("a", "0");
    const wanted = await running.save("a", "1");
    const part = names("changes").find((name) => !earlier.includes(name));
    faults.beforeRead = async () => {
      faults.beforeRead = () => null;
      while (names("changes").includes(part)) await running.save("a", "2");
      await running.stop();
      await put("a", "3");
      await create().backup.catchUp();
      await create().backup.once();
    };
    expect(await load(atRevision(wanted))).toBe("a=1");
  },
);

test("restoring to a time picks the last revision before it, and --keep removes only older files", async () => {
  const { follow, put, load, names } = await createWorld();
  const hour = (count: number): number => Date.UTC(2030, 0, 1) + count * 3_600_000;
  const at = (timeMs: number) => load({ kind: "time", timeMs });
  for (const count of [0, 2, 4, 6]) {
    setSystemTime(hour(count));
    const running = follow({ keepMs: 3 * 3_600_000, fullMs: 3_600_000 });
    await running.save("a", `${count}`);
    await until(
      "there is a new full copy",
      () => running.backup.status().lastFullMs === hour(count),
    );
    setSystemTime(hour(count) + 1000);
    await running.save("a", `${count}+`);
    await running.stop();
  }
  await put("a", "later");
  expect(names("full")).toHaveLength(3);
  expect([
    await at(hour(4) + 999),
    await at(hour(4) + 1000),
    await at(hour(3)),
    await at(hour(6) + 1000),
  ]).toEqual(["a=4", "a=4+", "a=2+ (warning)", "a=6+"]);
  await expect(at(hour(1))).rejects.toThrow("does not cover 2030-01-01T01:00");
  await expect(at(hour(9))).rejects.toThrow("it ends at 2030-01-01T06:00:01");
});

test.each(
  sampled(
    [
      ["the folder", (name: string) => name !== ""],
      ["the full copy", (name: string) => name.endsWith(".full")],
      ["the first changes", (name: string, changes: string[]) => name === changes[0]],
      ["the last changes", (name: string, changes: string[]) => name === changes.at(-1)],
    ],
    4,
  ),
)(
  "after losing %s, the backup reports the lag of the remaining files until it has a new full copy",
  async (what, isLost) => {
    const { follow, put, load, files, faults, names, events } = await createWorld();
    const running = follow();
    await running.stored(await put("a", "0"));
    const revisions = [running.backup.status().revision];
    for (const value of "12") revisions.push(await running.save("a", value));
    const changes = names("changes").slice(-2);
    const changedAtMs = Date.now();
    faults.room = 0;
    for (const name of [...files.keys()]) if (isLost(name, changes)) files.delete(name);
    faults.hasFolder = what !== "the folder";
    await until("the loss is reported", () => events.includes("lost"));
    await until("the lag grows", () => running.backup.status().lagMs > 100);
    const rest = { "the first changes": revisions[0], "the last changes": revisions[1] }[what] ?? 0;
    const [now, { revision, lagMs }] = [Date.now(), running.backup.status()];
    expect<unknown>([revision, Number.isFinite(lagMs)]).toEqual([rest, rest > 0]);
    expect(lagMs).toBeGreaterThanOrEqual(now - changedAtMs);
    faults.room = Number.POSITIVE_INFINITY;
    await running.stored(revisions[2]!);
    await until("the lag is small", () => running.backup.status().lagMs < 100);
    expect([await load(), running.backup.status().fullCopies]).toEqual(["a=2", 2]);
  },
);

test("a new full copy replaces a file that is truncated while the backup runs, or damaged while it is stopped", async () => {
  const { follow, put, load, files, names } = await createWorld();
  const first = follow();
  await first.stored(await put("a", "0"));
  await first.save("a", "1");
  const [last] = names("changes").slice(-1);
  files.set(last!, files.get(last!)!.subarray(0, -1));
  await until("there is a second copy", () => names("full").length === 2);
  await first.stop();
  expect(await load()).toBe("a=1");
  const full = files.get(names("full")[1]!)!;
  full[full.length - 30]! ^= 1;
  follow();
  await until("there is a third copy", () => names("full").length === 3);
  expect(await load()).toBe("a=1");
});

test("the lag of an idle store grows while the target is unavailable", async () => {
  const { follow, put, faults } = await createWorld();
  const { backup, stored } = follow();
  await stored(await put("a", "1"));
  faults.isDown = true;
  await until("the lag grows", () => backup.status().lagMs > 200);
  expect(backup.status().error?.message).toContain("cannot list memory");
  faults.isDown = false;
  await until("all is well", () => backup.status().lagMs < 100 && backup.status().error === null);
});

test.each(["once", "follow"] as const)(
  "when the target is full, %s first removes the files that --keep does not need",
  async (mode) => {
    const { create, follow, put, load, faults, files, names, events } = await createWorld();
    for (const value of "123") {
      await put("a", value);
      await create().backup.once();
    }
    faults.room = [...files.values()].reduce((sum, { length }) => sum + length, 50);
    const revision = await put("a", "4");
    await expect(create().backup.once()).rejects.toThrow("ENOSPC");
    setSystemTime(Date.now() + 10_000);
    if (mode === "once") await create({ keepMs: 1000 }).backup.once();
    else await follow({ keepMs: 1000 }).stored(revision);
    await until("there is a new copy", () => events.filter((kind) => kind === "full").length === 4);
    expect([await load(), names("full").length]).toEqual(["a=4", 2]);
  },
);

test("full copies are still written to a target that forbids deletes", async () => {
  const { create, follow, put, faults, names } = await createWorld();
  for (const _ of "12") await create().backup.once();
  await put("a", "1");
  await create().backup.once();
  const count = names("full").length;
  faults.canRemove = false;
  setSystemTime(Date.now() + 10_000);
  await expect(create({ keepMs: 1000 }).backup.once()).rejects.toThrow("cannot remove");
  setSystemTime(Date.now() + 10_000);
  await put("a", "2");
  follow({ keepMs: 1000 });
  await until("there are two more copies", () => names("full").length === count + 2);
});

test.each(["isDown", "hasNoLeader"] as const)(
  "at startup, the backup waits during the fault %s and reports it once",
  async (fault) => {
    const { follow, put, load, faults, events, reports } = await createWorld();
    const revision = await put("a", "1");
    faults[fault] = true;
    const { backup, stored } = follow();
    await until("it has tried again", () => backup.status().failures > 2);
    expect(reports).toEqual([expect.stringMatching(/; the backup waits$/)]);
    faults[fault] = false;
    await stored(revision);
    expect([await load(), ...events.slice(0, 3)]).toEqual([
      "a=1",
      "failed",
      "recovered",
      "following",
    ]);
  },
);

test("rejected target credentials stop the backup at startup, but not later", async () => {
  const { follow, put, faults, events } = await createWorld();
  faults.isRefused = true;
  expect((await follow().ended).message).toContain("AccessDenied");
  faults.isRefused = false;
  const running = follow();
  await running.stored(await put("a", "1"));
  faults.isRefused = true;
  await until("it has failed", () => events.includes("failed"));
  faults.isRefused = false;
  await running.save("a", "2");
});

test("catching up stores the latest writes, and takes a full copy only if needed", async () => {
  const { create, put, load, names, store } = await createWorld();
  const catchUp = async () => {
    await create({ queueBytesMax: 1 }).backup.catchUp();
    return [await load(), names("full").length];
  };
  await put("a", "1");
  expect(await catchUp()).toEqual(["a=1", 1]);
  await put("a", "2");
  expect(await catchUp()).toEqual(["a=2", 1]);
  await put("a", "3");
  await store.request({ kind: "compact", revision: await put("a", "4") });
  expect(await catchUp()).toEqual(["a=4", 2]);
});

test("catching up stores all changes, even if they do not fit in its memory [slow]", async () => {
  const { create, put, target } = await createWorld();
  await create().backup.once();
  let last = 0;
  for (const key of "abcd") last = await put(key, "x".repeat(600_000));
  await create({ queueBytesMax: 1, fileBytes: 1 }).backup.catchUp();
  expect((await target.list()).spans()).toMatchObject([{ from: 1, to: last }]);
});

test("the backup fails at startup if the cluster rejects its key", async () => {
  const { follow, faults } = await createWorld();
  faults.beforeRequest = () => Promise.reject(clusterError("not-permitted"));
  expect((await follow().ended).details.code).toBe("not-permitted");
});

test("with condensed listings, every revision is restored, even if the newest copies are damaged", async () => {
  Object.assign(listingLimits, { batchFiles: 1 });
  const { create, put, load, files, names, target } = await createWorld();
  const points = [];
  for (let value = 0; value < 20; value++) {
    const timeMs = Date.UTC(2030, 0, 1 + value);
    setSystemTime(timeMs);
    points.push({ value, timeMs, revision: await put("a", `${value}`) });
    await create().backup.catchUp();
    if (value % 3 === 2) await create().backup.once();
  }
  expect((await target.list()).omitted.files).toBeGreaterThan(10);
  for (const { value, timeMs, revision } of points)
    for (const moment of [atRevision(revision), { kind: "time", timeMs } as const])
      expect(await load(moment)).toBe(`a=${value}`);
  expect(await verifyBackup(target, {})).toMatchObject({ files: 26, problems: [] });
  for (const name of names("full").slice(1).reverse()) {
    files.set(name, new Uint8Array(1));
    expect(await load()).toBe("a=19 (warning)");
  }
  files.set(names("changes").at(-1)!, new Uint8Array(1));
  await expect(load()).rejects.toThrow("damaged");
});

test.each([false, true])(
  "the final backup lists a large target only if files are missing (%p)",
  async (isEmptied) => {
    const { create, put, load, files, target } = await createWorld();
    await put("a", "1");
    await create().backup.once();
    const [full] = (await target.list()).fulls;
    for (let timeMs = 0; timeMs < 1000; timeMs++)
      files.set(backupFileName({ ...full!, timeMs }), new Uint8Array(1));
    const earlier = create().backup;
    await earlier.catchUp();
    await put("a", "2");
    if (isEmptied) files.clear();
    using stores = spyOn(target, "stores");
    await create().backup.catchUp(earlier);
    expect([stores.mock.calls.length, await load()]).toEqual([Number(isEmptied), "a=2"]);
  },
);
