/** Backups leave out messages and the entries of caches, but not the same keys below feature level 9. */

import { afterEach, expect, spyOn, test } from "bun:test";
import { Backup } from "../../src/backup/backup.ts";
import { Destination } from "../../src/backup/destination.ts";
import { loadBackup } from "../../src/backup/load.ts";
import { MessageFilter } from "../../src/backup/messages.ts";
import { BackupSource, CompactedError } from "../../src/backup/source.ts";
import type { BackupTarget } from "../../src/backup/target.ts";
import { machineOf } from "../../src/connection/client.ts";
import { Connection } from "../../src/connection/connection.ts";
import { listAllKeys } from "../../src/operations/command.ts";
import { counterKeyOf, windowKeyOf } from "../../src/operations/counter-keys.ts";
import { createSite, memoryTarget } from "../support/harness/restore-site.ts";
import { simulatedEtcd } from "../unit/gateway/simulated-etcd.ts";

const sites: Awaited<ReturnType<typeof createSite>>[] = [];
afterEach(() => {
  for (const site of sites.splice(0)) site.cluster.close();
});

const entry = (key: string | number): string => `~boat-cache/c/:${key}`;
const allKeys = { ...listAllKeys, includeValues: true };

/** Starts a node that has one key below the caches' prefix, two under it, and one above it. */
async function createFilled(level?: number) {
  const site = await createEmpty(level);
  for (const key of ["a", entry(1), entry(2), "~z"]) await site.put(key, "1");
  return site;
}

async function createEmpty(level?: number) {
  sites.push(await createSite(level));
  return sites.at(-1)!;
}

async function keysIn(target: BackupTarget, moment = { kind: "latest" }): Promise<string[]> {
  using copy = (await loadBackup(target, { moment, prefix: "" })).copy;
  return [...copy.pages()].flat().map(({ key }) => key);
}

test.each([
  [9, ["a", "~z"]],
  [8, ["a", entry(1), entry(2), entry(3), "~z"]],
])("at level %d, a full copy and the changes contain %j", async (level, keys) => {
  const [site, { target }] = [await createFilled(level), memoryTarget()];
  await site.backUp(target);
  await site.put(entry(3), "1");
  await site.backUp(target);
  expect(await keysIn(target)).toEqual(keys);
});

test.each([
  [9, ["a", "~z"]],
  [8, ["a", entry(1), entry(2), "~z"]],
])("at level %d, an export from a list or a snapshot contains %j", async (level, keys) => {
  const { destination, wait } = await createFilled(level);
  const { source } = destination;
  const exported = async () =>
    (await wait(Array.fromAsync(source.stream(allKeys)))).flatMap(({ items }) => items);
  expect((await exported()).map(({ key }) => key)).toEqual(keys);
  spyOn(source, "read").mockRejectedValueOnce(new CompactedError("the test"));
  expect((await exported()).map(({ key }) => key)).toEqual(keys);
});

test("a copy for the etcd API has the entries, also from a snapshot", async () => {
  const { destination, wait } = await createFilled();
  for (const isCompacted of [false, true]) {
    if (isCompacted)
      spyOn(destination.source, "read").mockRejectedValueOnce(new CompactedError(""));
    using copy = await wait(destination.source.copy(allKeys));
    expect([...copy.pages()].flat()).toHaveLength(4);
  }
});

test("a copy reads only the first page of a large cache", async () => {
  const site = await createFilled();
  for (let at = 3; at < 30; at++) await site.put(entry(at), "1");
  const read = spyOn(site.destination.source, "read");
  const pages = await site.wait(
    Array.fromAsync(site.destination.source.stream({ ...allKeys, limit: 2 })),
  );
  expect(pages.flatMap(({ items }) => items.map(({ key }) => key))).toEqual(["a", "~z"]);
  expect(read).toHaveBeenCalledTimes(2);
});

test("a backup follows the level when it is raised, and when the store is replaced", async () => {
  const [site, { target }] = [await createEmpty(8), memoryTarget()];
  const restartAt = async (level: number, restart: () => void) => {
    site.cluster.kill(1);
    site.server.changeRelease(level);
    restart();
    await site.cluster.advance("3s");
    await site.wait(site.destination.source.identity());
  };
  const saveTwice = async (to: BackupTarget, key: string) => {
    await site.put("a", "1");
    await site.backUp(to);
    await site.put(key, "1");
    await site.backUp(to);
    return await keysIn(to);
  };
  expect(await saveTwice(target, "b")).toEqual(["a", "b"]);
  await restartAt(9, () => site.cluster.restart(1));
  site.server.push({ kind: "raise-level" });
  expect(await saveTwice(target, entry(1))).toEqual(["a", "b"]);
  await restartAt(8, () => site.cluster.reinstall());
  expect(await saveTwice(memoryTarget().target, entry(1))).toEqual(["a", entry(1)]);
});

test("a node that is down does not delay a copy that leaves out entries", async () => {
  const { cluster, boat, client, target } = await simulatedEtcd(3);
  await using _ = cluster;
  await boat.cache("c").put("k", "");
  cluster.pause(((await cluster.leader()) % 3) + 1);
  const { source } = new Destination("the test", {
    connection: new Connection(client),
    nodes: client,
  });
  const began = cluster.now;
  using copy = await machineOf(target).wait(source.copy(allKeys, { omitsCaches: true }));
  expect([[...copy.pages()], cluster.now - began < 900]).toEqual([[], true]);
});

test("a node that has not applied the level yet does not hide the caches", async () => {
  const statusAt = (level: number): string =>
    `(node 1 (role follower) (term 1) (commit 1) (log (last 1)) (supported-level 9) (level ${level}))`;
  const nodes = {
    now: 0,
    report: () => [8, 9].map((level) => ({ address: level })),
    submitToNode: async ({ address }) => ({
      kind: "node-response",
      response: { kind: "status", text: statusAt(address) },
    }),
  };
  expect(await new BackupSource({ nodes, throwIfAborted() {} }).hasCaches()).toBe(true);
});

test("a revision between many writes to a cache can be restored", async () => {
  const [site, { target }] = [await createFilled(), memoryTarget()];
  await site.backUp(target);
  const moment = { kind: "revision", revision: site.store().keys.revision + 100 };
  await Promise.all(Array.from({ length: 200 }, (_, at) => site.put(entry(at), "")));
  await site.backUp(target);
  expect(await keysIn(target, moment)).toEqual(["a", "~z"]);
});

test("a busy cache and messages cause few files and no lag, and delay no other change", async () => {
  const [site, { target, files }] = [await createFilled(), memoryTarget()];
  const { source, unixMs } = site.destination;
  const clock = site.options.nodes.clock;
  const backup = new Backup({ source, target, keepMs: null, report() {}, clock, unixMs });
  void backup.follow().catch(() => undefined);
  const changes = () => [...files.keys()].filter((name) => name.endsWith(".changes")).length;
  for (let second = 0; second < 25; second++) {
    await site.put(entry(second), "x".repeat(10_000));
    await site.boat.publish("chat", "x".repeat(10_000));
    await site.cluster.advance("1s");
    if (second > 2) expect(backup.status().lagMs).toBeLessThan(500);
  }
  expect(changes()).toBe(3);
  await site.put("b", "1");
  await site.cluster.advance("1300ms");
  expect(await keysIn(target)).toEqual(["a", "b", "~z"]);
  expect([...files.values()].reduce((sum, { length }) => sum + length, 0)).toBeLessThan(5000);
});

test.each([
  ["its own store", true],
  ["a store that has only entries", false],
])("a full restore into %s empties the caches", async (_, isOwn) => {
  const [saved, { target }] = [await createFilled(), memoryTarget()];
  await saved.backUp(target);
  const site = isOwn ? saved : await createEmpty();
  await site.put(entry(3), "1");
  const { counts, warnings } = await site.restore(target, { overwrites: isOwn });
  expect([site.content(), counts.deleted, warnings]).toEqual([["a=1", "~z=1"], 0, []]);
});

test("a dry run and the restore of a prefix leave the caches alone", async () => {
  const [site, { target }] = [await createFilled(), memoryTarget()];
  await site.backUp(target);
  await site.restore(target, { dryRun: () => expect.unreachable() });
  await site.restore(target, { prefix: "~" });
  expect(site.content()).toHaveLength(4);
});

test("keys under the prefix are restored below level 9, and otherwise renamed", async () => {
  const [saved, { target }] = [await createFilled(8), memoryTarget()];
  await saved.backUp(target);
  expect(await saved.restore(target, { overwrites: true })).toMatchObject({
    counts: { added: 0, unchanged: 4 },
    warnings: [],
  });
  expect(saved.content()).toHaveLength(4);
  const site = await createEmpty();
  const { counts, warnings } = await site.restore(target);
  const renamed = ["a=1", "~boat-cache_c/:1=1", "~boat-cache_c/:2=1", "~z=1"];
  expect([site.content(), counts.added]).toEqual([renamed, 4]);
  expect(warnings).toEqual([expect.stringMatching(/~boat-cache_ replaces that prefix in 2 keys$/)]);
  for (const selection of [{ key: entry(1) }, { prefix: "~boat-cache/c" }, { prefix: "~boat-c" }]) {
    await site.put("~boat-cache_c/:1", "2");
    expect((await site.restore(target, selection)).counts).toMatchObject({ added: 0, changed: 1 });
    expect(site.content()).toEqual(renamed);
  }
});

test("a renamed key never replaces another saved key", async () => {
  const [saved, site, { target }] = [await createFilled(8), await createEmpty(), memoryTarget()];
  await saved.put("~boat-cache_c/:1", "2");
  await saved.backUp(target);
  const refusal = await site.restore(target).catch(({ details }) => details.code);
  expect([refusal, site.content()]).toEqual(["reserved-keys", []]);
  await site.restore(target, { prefix: "~boat-cache/" });
  expect(site.content()).toHaveLength(2);
});

test("old keys under the channels' prefix are restored, and stay in later backups", async () => {
  const [saved, site] = [await createEmpty(8), await createEmpty()];
  const [old, later] = [memoryTarget().target, memoryTarget().target];
  await saved.put("~boat-channel/a/", "1");
  await saved.put("~boat-channel/b", "1", { kind: "ttl", ttlMs: 60_000 });
  await saved.backUp(old);
  await site.restore(old);
  await site.backUp(later);
  for (const name of ["d", "c"]) await site.put(`~boat-channel/${name}/`, "1");
  await site.boat.delete("~boat-channel/d/");
  await site.put("~boat-channel/e/", "1");
  await site.boat.delete("~boat-channel/e/");
  const moment = { kind: "revision", revision: site.store().keys.revision - 1 };
  await site.backUp(later);
  expect(await keysIn(later)).toEqual(["~boat-channel/a/", "~boat-channel/b", "~boat-channel/c/"]);
  expect(await keysIn(later, moment)).toContain("~boat-channel/e/");
  // A message deletes its channel's key.
  await site.boat.publish("a", "text");
  await site.backUp(later);
  expect(await keysIn(later)).toEqual(["~boat-channel/b", "~boat-channel/c/"]);
});

test("a backup has no trace of a message, even of one that fills a page", async () => {
  const [site, { target, files }] = [await createFilled(), memoryTarget()];
  await site.backUp(target);
  for (const length of [1, 1 << 20]) await site.boat.publish("chat", "private".padEnd(length));
  await site.put("b", "1");
  await site.backUp(target);
  expect(await keysIn(target)).toEqual(["a", "b", "~z"]);
  expect(Buffer.concat([...files.values()]).toString("latin1")).not.toMatch(/private|chat/);
});

test("a backup that has messages, as earlier releases wrote it, is restored without them", async () => {
  const [saved, site] = [await createFilled(), await createEmpty()];
  const { target, files } = memoryTarget();
  await saved.backUp(target);
  await saved.boat.publish("chat", "private");
  using _ = spyOn(MessageFilter.prototype, "filter").mockImplementation((changes) => changes);
  await saved.backUp(target);
  expect(Buffer.concat([...files.values()]).includes("private")).toBe(true);
  await site.restore(target);
  expect(site.content()).toEqual(["a=1", "~z=1"]);
});

test("a restore keeps the blocks and as many window counters as fit, and needs no space for those", async () => {
  const [from, to, { target }] = [await createEmpty(), await createEmpty(), memoryTarget()];
  const count = (key: string) => from.send({ kind: "incr", key, by: 3, ttlMs: 1e9 });
  const long = "x".repeat(2000);
  await count(counterKeyOf("blocked"));
  for (let at = 0; at < 300; at++) await count(windowKeyOf(long + at));
  await from.backUp(target);
  to.server.capacity = { memoryBytes: 100_000, diskBytes: 1e9, historyBytes: 1 << 20 };
  to.cluster.kill(1);
  to.cluster.restart(1);
  await to.cluster.advance("5s");
  await to.restore(target);
  const { keys } = to.store();
  expect([keys.has(counterKeyOf("blocked")), keys.windowCounters.entries]).toEqual([true, 4]);
});
