/**
 * Tests key TTLs through the library, covering downtime, absolute expiry times, reads that must not
 * see an expired key, and backups.
 */
import { afterEach, expect, spyOn, test } from "bun:test";
import { Backup } from "../../src/backup/backup.ts";
import { BatchWriter } from "../../src/backup/batch-writer.ts";
import { Destination } from "../../src/backup/destination.ts";
import { ExportChecksum, ExportLines, parseExportLine } from "../../src/backup/export-format.ts";
import { restoreBackup } from "../../src/backup/restore/restore.ts";
import { BackupTarget } from "../../src/backup/target.ts";
import { concat } from "../../src/base/bytes.ts";
import { machineOf } from "../../src/connection/client.ts";
import { Connection } from "../../src/connection/connection.ts";
import { timeToLive } from "../../src/gateway/etcd/leases/leases.ts";
import { getOperation, listAllKeys } from "../../src/operations/command.ts";
import { StoreExpiry } from "../../src/store/leases/store-expiry.ts";
import { simulatedEtcd } from "../unit/gateway/simulated-etcd.ts";

const cleanups: (() => void)[] = [];
afterEach(() => {
  for (const cleanup of cleanups.splice(0)) cleanup();
});

const [hourMs, weekMs] = [3_600_000, 604_800_000];

async function start(nodes = 1, level?: number) {
  const world = await simulatedEtcd(nodes, level);
  const { cluster, client, target, boat } = world;
  cleanups.push(() => cluster.close());
  const connection = new Connection(client);
  const send = connection.send.bind(connection);
  connection.send = (...request) => machineOf(target).wait(send(...request));
  const options = { connection, nodes: client, unixMs: () => cluster.timeOfDay };
  const expiries = async () =>
    Object.fromEntries((await boat.list()).map(({ key, expiresAt }) => [key, expiresAt]));
  return { ...world, options, expiries, source: new Destination("the export", options).source };
}

test("every kind of write accepts `expiresAt`, and entries, history and watches report it", async () => {
  const { cluster, boat, expiries } = await start();
  const expiresAt = cluster.timeOfDay + 4 * weekMs;
  const watch = boat.watch({ key: "a" }, { after: 1 });
  await boat.put("a", "1", { expiresAt: new Date(expiresAt) });
  await boat.put("a", "2", { keepLease: true });
  await boat.increment("b", 1, { expiresAt });
  await boat.txn({
    do: [
      { put: "c", value: "", expiresAt },
      { increment: "d", expiresAt },
    ],
  });
  await boat.transact((tx) => tx.put("e", "", { expiresAt }));
  await boat.put("past", "", { expiresAt: Date.UTC(2020, 0) });
  expect(await boat.get("past")).toBeNull();
  expect(await expiries()).toEqual(Object.fromEntries([..."abcde"].map((key) => [key, expiresAt])));
  expect(await boat.history("a")).toMatchObject([{ expiresAt }, { expiresAt }]);
  await cluster.setTimeOfDay(expiresAt - 1000);
  expect(await boat.ttl("a")).toBeWithin(500, 1000);
  await cluster.advance("1s");
  expect(await boat.count()).toBe(0);
  const changes = [];
  for await (const change of watch) if (changes.push(change) === 3) break;
  expect(changes).toMatchObject([{ expiresAt }, { expiresAt }, { type: "delete" }]);
  for (const options of [{ expiresAt: expiresAt / 1000 }, { expiresAt, ttlMs: 1000 }])
    expect(await boat.put("a", "", options).catch(String)).toContain("`expiresAt`");
});

test("after downtime, no request sees an expired key, while locks and leases stay valid", async () => {
  const { cluster, boat } = await start(3);
  const lease = await boat.lease({ ttlMs: 60_000 });
  await boat.put("member", "", { lease });
  const lock = await boat.lock("job", { ttlMs: 60_000 });
  const expiresAt = cluster.timeOfDay + hourMs;
  await boat.txn({
    do: Array.from({ length: 4100 }, (_, at) => ({ put: `s/${at}`, value: "", expiresAt })),
  });
  for (const key of ["read", "stale", "created", "counted", "listed/1"])
    await boat.put(key, "5", { ttlMs: hourMs });
  await boat.put("later", "", { ttlMs: 2 * weekMs });
  for (const node of [1, 2, 3]) cluster.kill(node);
  await cluster.skip("1w");
  cluster.restart();
  const results = await Promise.all([
    boat.get("read"),
    boat.get("stale", { linearizable: false }),
    boat.put("created", "", { ifAbsent: true }).then(() => "written"),
    boat.increment("counted"),
    boat.list({ prefix: "listed/" }),
    boat.count({ prefix: "s/" }),
  ]);
  expect(results).toEqual([null, null, "written", 1, [], 0]);
  expect(await boat.ttl("later")).toBeWithin(weekMs - 10_000, weekMs);
  expect([await boat.count({ prefix: "lock/" }), lock.signal.aborted]).toEqual([1, false]);
  expect(await boat.get("member")).not.toBeNull();
});

/**
 * Runs `write` and restarts the node a day later. The node then deletes only the expired keys that
 * a request is waiting for, as it would with a large backlog.
 */
async function afterDowntime(write: (boat) => Promise<unknown>) {
  const { cluster, boat } = await start();
  await boat.put("plain", "");
  await write(boat);
  await cluster.advance("100ms");
  cluster.kill(1);
  await cluster.skip("1d");
  const { takeExpired } = StoreExpiry.prototype;
  const spy = spyOn(StoreExpiry.prototype, "takeExpired").mockImplementation(function () {
    return takeExpired.call(this, Number.NEGATIVE_INFINITY);
  });
  cleanups.push(() => spy.mockRestore());
  cluster.restart();
  return boat;
}

test("after downtime, neither a transaction's later reads nor a queue's reads see an expired key", async () => {
  const boat = await afterDowntime(async (one) => {
    for (const key of ["get", "list/1", "written", "replaced"])
      await one.put(key, "old", { ttlMs: hourMs });
    await one.put("valid", "old", { ttlMs: weekMs });
    for (const name of ["counts", "list", "get"]) {
      await one.queue(name).add(null, { id: "a", attempts: 1, keepFailedMs: hourMs });
      await one.queue(name).work(() => Promise.reject(new Error("no")), { onError() {} });
    }
  });
  const seen = [];
  const second = (read) =>
    boat.transact(async (tx) => {
      await tx.get("plain");
      const entries = [(await read(tx)) ?? []].flat();
      seen.push(...entries.map((entry) => `${entry.key} ${entry.text()}`));
    });
  const [counts, list, job] = await Promise.all([
    boat.queue("counts").counts(),
    boat.queue("list").list({ state: "failed" }),
    boat.queue("get").get("a"),
    second((tx) => tx.get("get")),
    second((tx) => tx.get("valid")),
    second((tx) => tx.list({ prefix: "list/" })),
    second((tx) => tx.get("written").finally(() => tx.put("out", ""))),
    second(async (tx) => {
      await boat.put("replaced", "new");
      return (await tx.get("replaced"))?.text() === "old" ? tx.get("plain") : null;
    }),
  ]);
  expect([seen, counts.failed, list, job]).toEqual([["valid old"], 0, [], null]);
});

test("a read-only transaction finishes even if keys are constantly refreshed, deleted or expiring", async () => {
  const { boat, cluster } = await start();
  const runsOf = async (change, ttlMs = hourMs) => {
    let runs = 0;
    await boat.transact(async (tx) => {
      await boat.put(`s/${++runs}`, "", { ttlMs });
      await tx.get("plain");
      await change(`s/${runs}`);
      await tx.list({ prefix: "s/" });
    });
    return runs;
  };
  expect(await runsOf((key) => boat.put(key, "", { ttlMs: hourMs }))).toBe(1);
  expect(await runsOf((key) => boat.delete(key))).toBe(1);
  expect(await runsOf(() => cluster.advance(2000), 1000)).toBe(2);
});

test("after downtime, no node serves an expired key before the leader has set the time [slow]", async () => {
  const { cluster, boat, servers } = await start(3);
  await boat.put("token", "", { ttlMs: hourMs });
  const readers = [];
  for (const node of [1, 2]) {
    const reader = await cluster.connect();
    for (const other of [1, 2, 3]) if (other !== node) cluster.partition([reader], [other]);
    await reader.get("token", { linearizable: false });
    readers.push(reader);
  }
  for (const node of [1, 2, 3]) cluster.kill(node);
  await cluster.skip("1w");
  // The two clocks disagree, so the leader waits for the third node's clock.
  servers[0].skewMs = weekMs;
  for (const node of [1, 2]) cluster.restart(node);
  const [end, served] = [cluster.now + 3000, []];
  const poll = async (reader) => {
    while (cluster.now < end) served.push(await reader.get("token", { linearizable: false }));
  };
  await Promise.all(readers.map(poll));
  expect([served.length > 100, served.filter(Boolean)]).toEqual([true, []]);
});

test("a follower that is cut off does not serve a key after its TTL has expired", async () => {
  const { cluster, boat } = await start(3);
  await boat.put("token", "", { ttlMs: 2000 });
  await boat.put("plain", "");
  await cluster.advance("500ms");
  const follower = ((await cluster.leader()) % 3) + 1;
  cluster.partition(
    [follower, boat],
    [1, 2, 3].filter((node) => node !== follower),
  );
  await cluster.advance("1600ms");
  const stale = { linearizable: false, timeoutMs: 3000 };
  expect(await boat.get("plain", stale)).not.toBeNull();
  await expect(boat.get("token", stale)).rejects.toMatchObject({ applied: "no" });
});

test("a clock that is a year ahead does not hide keys from stale reads", async () => {
  const { cluster, boat, servers } = await start(3);
  await boat.put("token", "", { ttlMs: hourMs });
  const follower = ((await cluster.leader()) % 3) + 1;
  servers[follower - 1].skewMs = 52 * weekMs;
  await cluster.advance("1s");
  for (const node of [1, 2, 3]) if (node !== follower) cluster.partition([boat], [node]);
  expect(await boat.get("token", { linearizable: false })).not.toBeNull();
});

test("etcd clients and named keys can see the lease behind a TTL, within their rights", async () => {
  const { cluster, boat, store } = await start();
  const own = await cluster.connect({ secret: await boat.createKey("web", { write: "web/" }) });
  const steps = Array.from({ length: 10_000 }, (_, at) => ({
    put: `x/${at}`,
    value: "",
    ttlMs: hourMs + at,
  }));
  await own.put("web/first", "", { ttlMs: hourMs });
  await boat.txn({ do: steps });
  await own.put("web/second", "", { ttlMs: hourMs });
  expect(await own.ttl("web/second")).toBeWithin(hourMs - 1000, hourMs);
  const { lease: ID } = await store.request(getOperation("web/first"));
  const expected = { grantedTTL: 3600, TTL: 3599, keys: ["web/first"] };
  expect(await timeToLive(store, { ID, keys: true })).toMatchObject(expected);
});

async function backUp(source): Promise<BackupTarget> {
  const files = new Map<string, Uint8Array>();
  const target = new BackupTarget("memory", {
    prepare: async () => undefined,
    list: async () => [...files].map(([name, { length }]) => ({ name, bytes: length })),
    async *read({ name }) {
      yield files.get(name)!;
    },
    write: async (name, blocks) => void files.set(name, concat([...blocks])),
    remove: async (name) => void files.delete(name),
  });
  await new Backup({ source, target, keepMs: null, report: () => undefined }).once();
  return target;
}

async function writeSessions() {
  const old = await start();
  await old.boat.put("s/short", "", { ttlMs: hourMs });
  await old.boat.txn({ do: ["s/a", "s/b"].map((put) => ({ put, value: "", ttlMs: weekMs })) });
  const { "s/short": _, ...remaining } = await old.expiries();
  return { old, remaining };
}

const leftOut = (name: string) => [`${name} skips 1 key whose TTL has expired: "s/short"`];

test("a restore preserves expiry times, and reports the keys that have expired since the backup", async () => {
  const { old, remaining } = await writeSessions();
  const target = await backUp(old.source);
  const { cluster, boat, options, expiries } = await start();
  await cluster.skip("2h");
  const { counts, warnings } = await restoreBackup({ ...options, target });
  expect([counts.added, warnings, await expiries()]).toEqual([
    2,
    leftOut("the restore"),
    remaining,
  ]);
  await boat.put("s/a", "", { ttlMs: weekMs });
  await boat.put("s/short", "newer");
  const again = await restoreBackup({ ...options, target, prefix: "s/" });
  expect(again.counts).toMatchObject({ changed: 1, deleted: 1, unchanged: 1 });
  expect(await expiries()).toEqual(remaining);
});

test("an import preserves the remaining TTLs", async () => {
  const { old, remaining } = await writeSessions();
  using copy = await old.source.copy({ ...listAllKeys, includeValues: true });
  const lines = new ExportLines();
  const texts = [...copy.pages()]
    .flat()
    .map((item) => JSON.stringify(lines.key(item, (id) => copy.ttlOf(id))));
  const matches = (edited: readonly string[]) => {
    const checksum = new ExportChecksum();
    for (const text of edited) checksum.addKey(parseExportLine(text));
    return checksum.matches(lines.last());
  };
  expect([matches(texts), matches(texts.map((text) => text.replace("2030", "2031")))]).toEqual([
    true,
    false,
  ]);
  const { cluster, boat, options } = await start(1);
  await cluster.skip("2h");
  const writer = new BatchWriter(new Destination("the import", options));
  const byHand = JSON.stringify({ key: "s/c", value: "", expiresAt: remaining["s/a"] });
  await writer.write(
    [...texts, byHand].map((text) => parseExportLine(text)),
    { cluster: null },
  );
  await writer.finish();
  expect([writer.warnings, await boat.count()]).toEqual([leftOut("the import"), 3]);
  for (const key of ["s/a", "s/b", "s/c"])
    expect((await boat.ttl(key))! + cluster.timeOfDay - remaining["s/a"]).toBeWithin(-1, 200);
});
