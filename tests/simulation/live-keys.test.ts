/**
 * Tests imports and prefix restores alongside the locks, queues and rate limits of running
 * applications.
 */

import { afterEach, expect, test } from "bun:test";
import { RateLimitStore } from "../../src/adapters/express-rate-limit.ts";
import { Backup } from "../../src/backup/backup.ts";
import { BatchWriter } from "../../src/backup/batch-writer.ts";
import type { KeyChange } from "../../src/backup/batches.ts";
import { Destination } from "../../src/backup/destination.ts";
import { LiveKeys } from "../../src/backup/live-keys.ts";
import { restoreBackup } from "../../src/backup/restore/restore.ts";
import { BackupTarget } from "../../src/backup/target.ts";
import { concat, encodeUtf8 } from "../../src/base/bytes.ts";
import { Client, machineOf } from "../../src/connection/client.ts";
import { Connection } from "../../src/connection/connection.ts";
import { keysOfSecret } from "../../src/internal.ts";
import type { Boat } from "../../src/library/boat.ts";
import { listAllKeys, noLease, putOperation } from "../../src/operations/command.ts";
import { sampled } from "../support/harness/sweep.ts";
import { simulatedEtcd } from "../unit/gateway/simulated-etcd.ts";

const cleanups: (() => void)[] = [];
afterEach(() => {
  for (const cleanup of cleanups.splice(0)) cleanup();
});

const rate = { limit: 1, windowMs: 5000 };

async function start(level?: number) {
  const { cluster, boat, target, client, store } = await simulatedEtcd(1, level);
  cleanups.push(() => cluster.close());
  const machine = machineOf(target);
  const optionsOf = (own: Client) => {
    const connection = new Connection(own);
    const send = connection.send.bind(connection);
    connection.send = (...request) => machine.wait(send(...request));
    return { connection, nodes: client };
  };
  const options = optionsOf(client);
  const { source } = new Destination("the export", options);
  const asKey = async (secret: string) =>
    optionsOf(await Client.open({ ...target, keys: keysOfSecret(secret) }));
  async function save(): Promise<KeyChange[]> {
    using copy = await source.copy({ ...listAllKeys, includeValues: true });
    return [...copy.pages()].flat().map(({ key, value, lease: id }) => ({
      ...{ key, value: value!.slice() },
      lease: id === noLease ? undefined : { id, ttlMs: copy.ttlOf(id) },
    }));
  }
  /** Imports the keys in batches of two, and returns the warnings. */
  async function load(keys: KeyChange[], { isOwn = true, ends = true, as = options } = {}) {
    const destination = new Destination("the import", as);
    const live = new LiveKeys(destination);
    const writer = new BatchWriter(destination, { live });
    await writer.jumpOver({ store: null, lastRevision: 0 });
    for (let at = 0; at < keys.length; at += 2)
      await writer.write(keys.slice(at, at + 2), { cluster: isOwn ? target.cluster : null });
    await writer.finish();
    if (ends) await writer.end();
    return writer.warnings;
  }
  async function backUp(): Promise<BackupTarget> {
    const files = new Map<string, Uint8Array>();
    const backup = new BackupTarget("memory", {
      prepare: async () => undefined,
      list: async () => [...files].map(([name, { length }]) => ({ name, bytes: length })),
      async *read({ name }) {
        yield files.get(name)!;
      },
      write: async (name, blocks) => void files.set(name, concat([...blocks])),
      remove: async (name) => void files.delete(name),
    });
    await new Backup({ source, target: backup, keepMs: null, report: () => undefined }).once();
    return backup;
  }
  const versions = async () => (await boat.list()).map(({ key, revision }) => `${key} ${revision}`);
  async function work(): Promise<unknown[]> {
    const seen: unknown[] = [];
    const worker = await boat.queue("q").work(({ data }) => void seen.push(data));
    await cluster.advance("1s");
    await worker.stop();
    return seen;
  }
  return { cluster, boat, store, options, asKey, save, load, backUp, versions, work };
}

test("an import or a prefix restore into the same store leaves its locks, queues and rate limits unchanged", async () => {
  const { cluster, boat, store, options, save, load, backUp, versions, work } = await start();
  const [held, released] = [await boat.lock("a"), await boat.semaphore("b", 2)];
  const { id: lease } = await boat.lease({ ttlMs: 60_000 });
  const expiry = { kind: "lease", lease } as const;
  await store.request(putOperation(`etcd/${lease.toString(16)}`, encodeUtf8(""), { expiry }));
  await boat.queue("q").add(1);
  await boat.rateLimit("r", rate);
  const [saved, target] = [await save(), await backUp()];
  await released.release();
  await work();
  await cluster.advance("5s");
  const later = [
    await boat.lock("c"),
    await boat.rateLimit("s", rate),
    await boat.queue("q").add(2),
  ];
  const before = await versions();
  expect(await load(saved)).toEqual([
    'the import skips 3 keys of locks, which belong to running processes: lock "etcd", lock "a", semaphore "b"',
    'the import skips 2 keys of queues that exist in this store: "q"; to replace a queue, first delete it with `rusty-boat client queue remove NAME`',
    'the import skips 1 key of rate limits that are in use: "r"',
  ]);
  for (const prefix of ["lock/", "semaphore/", "queue/", "rate-limit/"]) {
    for (const dryRun of [() => expect.unreachable(), undefined]) {
      const how = {
        prefix,
        dryRun,
        skipsExistingQueues: true,
        confirm: () => expect.unreachable(),
      };
      const { counts, warnings } = await restoreBackup({ ...options, target, ...how });
      expect([counts, warnings.length]).toMatchObject([{ added: 0, changed: 0, deleted: 0 }, 1]);
    }
  }
  expect(await versions()).toEqual(before);
  await restoreBackup({ ...options, target, overwrites: true });
  await cluster.advance("1s");
  expect([held, later[0] as typeof held].map(({ signal }) => signal.aborted)).toEqual([
    false,
    false,
  ]);
});

test("a prefix restore that would leave out saved jobs fails before it writes", async () => {
  const [old, { boat, options, versions, work }] = [await start(), await start()];
  await old.boat.put("q", "1");
  await old.boat.queue("q").add(1);
  const restore = { ...options, target: await old.backUp(), prefix: "q" };
  await boat.queue("q").repeat("yearly", 0, { cron: "0 0 1 12 *" });
  const before = await versions();
  await expect(restoreBackup(restore)).rejects.toMatchObject({ details: { code: "queue-exists" } });
  expect(await versions()).toEqual(before);
  for (const { key } of await boat.list()) await boat.delete(key);
  await restoreBackup(restore);
  // A newer job is no reason to fail, because no saved job is missing.
  await boat.queue("q").add(2);
  await restoreBackup(restore);
  expect(await work()).toEqual([1, 2]);
});

test("a prefix restore fails if an application creates one of its queues after the check", async () => {
  const [old, { boat, options }] = [await start(), await start()];
  await old.boat.put("q", "saved");
  await old.boat.queue("q").add(1);
  await boat.put("q", "new");
  const { send } = options.connection;
  options.connection.send = async (request) => {
    if (JSON.stringify(request.operation).includes('"kind":"put"'))
      await boat.queue("q").add(2, { id: "late" });
    return send(request);
  };
  await expect(
    restoreBackup({ ...options, target: await old.backUp(), prefix: "q", overwrites: true }),
  ).rejects.toMatchObject({ details: { code: "queue-exists", applied: "yes" } });
});

test("a restore does not rewind a limiter's counter, but another store receives it", async () => {
  const { boat, options, save, backUp } = await start();
  const hit = async (client: Boat) => (await new RateLimitStore(client).increment("a")).totalHits;
  await hit(boat);
  await boat.put("rate-limit/note", "at 1:2", { ttlMs: 60_000 });
  const [saved, target] = [await save(), await backUp()];
  await hit(boat);
  await boat.delete("rate-limit/note");
  await restoreBackup({ ...options, target, prefix: "rate-limit/" });
  expect(await hit(boat)).toBe(3);
  expect(await boat.get("rate-limit/note")).not.toBeNull();
  const other = await start();
  await other.load(saved, { isOwn: false });
  expect(await hit(other.boat)).toBe(2);
});

test("a queue is imported completely into another store, and rerunning the import does not bring back completed jobs", async () => {
  const old = await start();
  for (const job of [1, 2, 3, 4, 5]) await old.boat.queue("q").add(job, { keepIdMs: 0 });
  await old.boat.rateLimit("r", rate);
  await old.boat.put("lock/door/a4cf12345678", "a key that only looks like an entry");
  const saved = await old.save();
  const { boat, load, work } = await start();
  // The first eight keys are a lock entry, five job IDs and two jobs.
  await load(saved.slice(0, 8), { isOwn: false, ends: false });
  expect(await work()).toEqual([1, 2]);
  expect(await load(saved, { isOwn: false })).toEqual([]);
  expect((await boat.rateLimit("r", rate)).allowed).toBe(false);
  expect(await work()).toEqual([3, 4, 5]);
  expect((await boat.list()).map(({ key }) => key)).toEqual([
    "lock/door/a4cf12345678",
    "queue/q/:clock",
    "queue/q/:totals",
    "rate-limit/r",
  ]);
});

test("a named key can import and restore keys under its prefixes", async () => {
  const { boat, asKey, save, load, backUp } = await start();
  const created: unknown = await boat.createKey("app", { write: ["a/"] });
  const as = await asKey(
    typeof created === "string" ? created : (created as { secret: string }).secret,
  );
  await boat.put("a/1", "x", { ttlMs: 60_000 });
  await boat.queue("a/q").add(1);
  const [saved, target] = [await save(), await backUp()];
  for (const { key } of saved) await boat.delete(key);
  expect(await load(saved, { as })).toEqual([]);
  expect(await boat.count()).toBe(3);
  await boat.put("a/1", "y");
  await restoreBackup({ ...as, target, prefix: "a/" });
  expect((await boat.get("a/1"))?.text()).toBe("x");
  await expect(load([{ key: "b", value: encodeUtf8("") }], { as })).rejects.toMatchObject({
    details: { code: "not-permitted" },
  });
});

test("a restore preserves a queue's schedules, its paused state and its jobs' run times", async () => {
  const old = await start();
  const queue = old.boat.queue("q");
  await queue.add(1, { id: "a", runAt: old.cluster.timeOfDay + 86_400_000 });
  await queue.add(2, { id: "b", priority: 1 });
  await queue.repeat("hourly", 3, { cron: "0 * * * *" });
  await queue.pause();
  const look = (one: typeof queue) => Promise.all([one.get("a"), one.get("b"), one.schedules()]);
  const [before, target] = [await look(queue), await old.backUp()];
  const { cluster, boat, options, work } = await start();
  await cluster.skip("30m");
  await restoreBackup({ ...options, target });
  expect([await look(boat.queue("q")), await work()]).toEqual([before, []]);
  await boat.queue("q").resume();
  await cluster.skip("1d");
  expect((await work()).toSorted()).toEqual([1, 2, 3]);
});

test.each(
  sampled(
    [
      ["no clock was wrong", 0, 0, ""],
      ["the clocks of the saved store were set back", 365, 0, ""],
      ["the clocks of the new store were set back", 0, 365, ""],
      ["only the queues are restored", 30, 365, "queue/"],
    ],
    4,
  ),
)("a restored job keeps its run time if %s", async (_, savedDays, newDays, prefix) => {
  const dayMs = 86_400_000;
  const [old, fresh] = [await start(), await start()];
  const today = old.cluster.timeOfDay;
  for (const [{ cluster }, days] of [
    [old, savedDays],
    [fresh, newDays],
  ] as const) {
    await cluster.skip(days * dayMs);
    await cluster.setTimeOfDay(today);
  }
  await old.boat.queue("q").add("later", { runAt: today + 10 * dayMs });
  await old.boat.queue("q").add("missed", { delayMs: dayMs });
  const target = await old.backUp();
  await fresh.cluster.skip(2 * dayMs);
  await restoreBackup({ ...fresh.options, target, prefix });
  expect(await fresh.work()).toEqual(["missed"]);
  await fresh.cluster.setTimeOfDay(today + 10 * dayMs - 2000);
  expect(await fresh.work()).toEqual([]);
  await fresh.cluster.advance(1000);
  expect(await fresh.work()).toEqual(["later"]);
});

test("an imported running job without a clock key is due in a store whose cluster time is lower", async () => {
  const [old, fresh] = [await start(), await start()];
  const [running, time] = ["queue/q/:running/", "cluster"] as const;
  await old.boat.txn({ do: [{ schedule: running, value: "job", delayMs: 86_400_000, time }] });
  await fresh.load(await old.save(), { isOwn: false });
  const { results } = await fresh.boat.txn({ do: [{ take: running, into: "taken/" }] });
  expect(results).toMatchObject([{ entries: [{ bytes: encodeUtf8("job") }] }]);
});

test.each([
  [365, 0],
  [0, 365],
])(
  "restored jobs can be found by ID if the two stores' clocks were set back by %d and %d days",
  async (...days) => {
    const [old, fresh] = [await start(), await start()];
    const today = old.cluster.timeOfDay;
    for (const [at, { cluster }] of [old, fresh].entries()) {
      await cluster.skip(days[at]! * 86_400_000);
      await cluster.setTimeOfDay(today);
    }
    const jobs = {
      running: {},
      "ranked running": { priority: -1 },
      waiting: {},
      ranked: { priority: 1 },
      delayed: { delayMs: 9e6 },
      "ranked delayed": { delayMs: 9e6, priority: 1 },
    };
    const [ids, before, after] = [Object.keys(jobs), old.boat.queue("q"), fresh.boat.queue("q")];
    for (const [id, options] of Object.entries(jobs)) await before.add(id, { id, ...options });
    await before.work(() => new Promise(() => undefined), { concurrency: 2, ttlMs: 500 });
    await old.cluster.advance(50);
    await before.pause();
    const look = (queue: typeof before) => Promise.all(ids.map((id) => queue.get(id)));
    const saved = await look(before);
    await fresh.cluster.advance(500);
    await restoreBackup({ ...fresh.options, target: await old.backUp() });
    expect(await look(after)).toEqual(saved);
    // A worker requeues the running jobs.
    await fresh.work();
    expect((await look(after)).map((job) => job?.state)).toEqual([
      ...["waiting", "waiting", "waiting", "waiting", "delayed", "delayed"],
    ]);
    for (const id of ids) expect([id, await after.cancel(id)]).toEqual([id, true]);
  },
);

test.each(["an import", "a restore"])(
  "an idle worker notices the schedules and running jobs added by %s",
  async (how) => {
    const [old, fresh] = [await start(), await start()];
    const [queue, seen] = [old.boat.queue("q"), []];
    await queue.repeat("hourly", "tick", { cron: "0 * * * *" });
    await queue.add("running");
    await queue.work(() => new Promise(() => undefined), { ttlMs: 500 });
    await queue.cancel((await queue.add("cancelled")).id);
    await fresh.cluster.skip(3_590_000);
    await fresh.boat.queue("q").work(({ data }) => void seen.push(data), { ttlMs: 500 });
    await fresh.cluster.advance("2s");
    if (how === "an import") await fresh.load(await old.save(), { isOwn: false });
    else await restoreBackup({ ...fresh.options, target: await old.backUp() });
    await fresh.cluster.advance("12s");
    expect(seen).toEqual(["running", "tick"]);
  },
);

test("a worker follows a schedule that a restore has rolled back", async () => {
  const { cluster, boat, options, backUp } = await start();
  const seen: string[] = [];
  await boat.queue("q").repeat("hourly", 0, { cron: "0 * * * *" });
  await boat.queue("q").work(({ id }) => void seen.push(id));
  const target = await backUp();
  await cluster.skip("1h");
  await restoreBackup({ ...options, target, overwrites: true });
  await cluster.advance("2s");
  expect(seen).toEqual(Array(2).fill("hourly@2030-01-01T01:00:00.000Z"));
});

test.each(sampled(["an import", "a restore", "a restore over later changes"], 3))(
  "%s preserves a queue's limits, the round-robin order of its groups, and a running job's slot",
  async (how) => {
    const old = await start();
    const queue = old.boat.queue("q");
    await queue.setLimits({ runningPerGroup: 1 });
    for (const id of ["c1", "c2", "b1", "b2", "a1"]) await queue.add(id, { id, group: id[0] });
    await queue.add("a2", { id: "a2", group: "a", delayMs: 9e6 });
    const stuck = await queue.work(() => new Promise(() => undefined), { ttlMs: 3000 });
    await old.cluster.advance(50);
    const saved = await old.save();
    const target = await old.backUp();
    await stuck.stop({ timeoutMs: 0 });
    await old.work();
    const { boat, cluster, options, load, save, work } = how.endsWith("changes")
      ? old
      : await start();
    if (how === "an import") await load(saved, { isOwn: false });
    else await restoreBackup({ ...options, target, overwrites: true });
    expect((await save()).map(({ key }) => key)).toEqual(saved.map(({ key }) => key));
    expect(await boat.queue("q").get("a2")).toMatchObject({ state: "delayed", group: "a" });
    expect(await work()).toEqual(["b1", "a1", "b2"]);
    await cluster.advance("3s");
    expect(await work()).toEqual(["c1", "c2"]);
  },
);

test("an idle worker starts a job once a restore has ended its group's pause", async () => {
  const { cluster, boat, options, backUp } = await start();
  const [queue, seen] = [boat.queue("q"), []];
  await queue.add(0, { id: "a", group: "g" });
  const target = await backUp();
  await queue.pause({ group: "g" });
  await queue.work(({ id }) => void seen.push(id));
  await cluster.advance("1s");
  expect(seen).toEqual([]);
  await restoreBackup({ ...options, target, overwrites: true });
  await cluster.advance("1s");
  expect(seen).toEqual(["a"]);
});
