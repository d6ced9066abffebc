/**
 * Restores backups of a simulated cluster into the same cluster and into others. The backup target
 * is in memory.
 */
import { afterEach, expect, spyOn, test } from "bun:test";
import { BatchWriter } from "../../src/backup/batch-writer.ts";
import { Batches } from "../../src/backup/batches.ts";
import { loadBackup } from "../../src/backup/load.ts";
import { readAheadLimits } from "../../src/backup/read-ahead.ts";
import * as fits from "../../src/backup/restore/fit.ts";
import { abandonRestore, type RestoreOptions } from "../../src/backup/restore/restore.ts";
import { lastSuccessor } from "../../src/backup/stores.ts";
import type { BackupTarget } from "../../src/backup/target.ts";
import { decodeUtf8, encodeUtf8 } from "../../src/base/bytes.ts";
import type { OperatorError } from "../../src/base/error.ts";
import { revision } from "../../src/base/ids.ts";
import { parseNodeStatus } from "../../src/client/status/node-status.ts";
import { listAllKeys, putOperation } from "../../src/operations/command.ts";
import { windowKeyOf } from "../../src/operations/counter-keys.ts";
import { noIdentity } from "../../src/operations/identity.ts";
import { splitLeaseId } from "../../src/operations/lease-tags.ts";
import {
  savedBytes,
  storedBytes,
  usedBytes,
  windowCounterBytes,
} from "../../src/store/space/usage.ts";
import { createSite as createRestoreSite, memoryTarget } from "../support/harness/restore-site.ts";
import { sampled } from "../support/harness/sweep.ts";
import { jobs, putOf } from "../unit/store/job-keys.ts";

const cleanups: (() => unknown)[] = [];
afterEach(async () => {
  for (const cleanup of cleanups.splice(0)) await cleanup();
});

const day = 86_400_000;

async function createSite() {
  const site = await createRestoreSite();
  cleanups.push(() => site.cluster.close());
  return site;
}

type Site = Awaited<ReturnType<typeof createSite>>;

const failureOf = (work: Promise<unknown>) =>
  work.then(
    () => null,
    (error: OperatorError) => error.details ?? error,
  );

/**
 * How many bytes the store grows by in a restore, where the 20 keys of the two granted leases
 * come back with TTLs.
 */
const restoredGrowth = 20 * (80 - (88 + 4)) - 2 * 512;

/** Keeps a full restore from exceeding the quota, so that a test can find the predicted size. */
const withStrictQuota = () => spyOn(fits, "couldHaveHeld").mockReturnValue(false);

const leaseCount = ({ leases }): number => leases.byId.size + [...leases.ttls.freeze()].length;

/**
 * Writes plain keys, keys with their own TTL, and keys that share one of two leases. One of those
 * leases has an etcd-style ID.
 */
async function fill(site: Site, count = 40): Promise<void> {
  const shared = { kind: "lease-grant", ttlMs: 2 * day, lease: 7 } as const;
  const tagged = {
    kind: "lease-grant",
    ttlMs: 3 * day,
    ...splitLeaseId(0x694d_9b5c_0a1e_2f03n),
  } as const;
  for (const grant of [shared, tagged]) await site.send(grant);
  const expiries = [
    null,
    { kind: "ttl", ttlMs: 30 * day },
    { kind: "lease", lease: 7 },
    { kind: "lease", lease: tagged.lease },
  ] as const;
  for (let at = 0; at < count; at++) await site.put(`k${100 + at}`, `v${at}`, expiries[at % 4]);
}

async function savedSite({ hasNoId = false } = {}) {
  const [old, memory] = [await createSite(), memoryTarget()];
  // Write files as the releases did whose stores had no ID.
  if (hasNoId) old.destination.source.identity = async () => noIdentity;
  await fill(old);
  await old.backUp(memory.target);
  return { old, ...memory };
}

// Leases

test("a restore recreates the original leases, and each lease is removed with its last key", async () => {
  const { old, target } = await savedSite();
  const site = await createSite();
  await site.restore(target);
  expect([site.content(), usedBytes(site.store())]).toEqual([
    old.content(),
    usedBytes(old.store()) + restoredGrowth,
  ]);
  const again = await site.restore(target, { overwrites: true });
  expect([again.counts.unchanged, leaseCount(site.store())]).toEqual([40, 12]);
  await site.send({ kind: "delete-range", prefix: "k", from: "", to: "" });
  expect(leaseCount(site.store())).toBe(0);
});

test("a restored key keeps its TTL even if its lease was gone before the backup read the change", async () => {
  const { old, target } = await savedSite();
  await old.put("licence", "valid", { kind: "ttl", ttlMs: 30 * day });
  const moment = { kind: "revision", revision: old.store().keys.revision } as const;
  await old.send({ kind: "delete", key: "licence" });
  await old.backUp(target);
  const { warnings } = await old.restore(target, { prefix: "licence", moment });
  expect([old.content().at(-1), warnings]).toEqual([`licence=valid ${30 * day} licence`, []]);
});

test("a restore warns about a TTL that no node remembers", async () => {
  const { old, target } = await savedSite();
  const { lease } = await old.send({ kind: "lease-grant", ttlMs: 30 * day, lease: 0 });
  await old.put("licence", "valid", { kind: "lease", lease });
  const moment = { kind: "revision", revision: old.store().keys.revision } as const;
  await old.send({ kind: "lease-revoke", lease });
  old.store().leases.ended.find = () => new Map();
  await old.backUp(target);
  const { warnings } = await old.restore(target, { prefix: "licence", moment });
  expect(warnings).toEqual([expect.stringMatching(/the TTL of 1 key is unknown.*10s.*"licence"$/)]);
});

test("a copy includes the TTL of a key that is overwritten during the copy", async () => {
  const site = await createSite();
  await site.put("session", "1", { kind: "ttl", ttlMs: day });
  const { source } = site.destination;
  const leasePages = source.leasePages.bind(source);
  source.leasePages = async function* () {
    await site.put("session", "2", { kind: "ttl", ttlMs: day });
    yield* leasePages();
  };
  using copy = await site.wait(source.copy({ ...listAllKeys, includeValues: true }));
  const [item] = [...copy.pages()].flat();
  expect([decodeUtf8(item!.value!), copy.ttlOf(item!.lease)]).toEqual(["1", day]);
});

test("in an import, a key's last value wins, and the other keys of its lease are still written", async () => {
  const site = await createSite();
  const writer = new BatchWriter(site.destination);
  const change = (key: string, value: string, id?: number) => ({
    key,
    value: encodeUtf8(value),
    lease: id === undefined ? undefined : { id, ttlMs: day },
  });
  const batches = [
    [change("a", "1"), change("a", "2", 5), change("b", "1", 6)],
    [change("b", "2")],
    [change("b", "3"), change("c", "1", 6), change("d", "1", 6)],
  ];
  for (const changes of batches) await site.wait(writer.write(changes, { cluster: null }));
  await site.wait(writer.finish());
  expect([site.content(), writer.warnings]).toEqual([
    [`a=2 ${day} a`, "b=3", `c=1 ${day} c`, `d=1 ${day} c`],
    [],
  ]);
});

test("a batch is limited both by its number of keys and by its size", () => {
  const sizes = (valueBytes: number) => {
    const batches = new Batches();
    const value = new Uint8Array(valueBytes);
    return Array.from({ length: 600 }, () => batches.add({ key: "k", value })?.length ?? []).flat();
  };
  expect([sizes(1), sizes(1023)]).toEqual([[512], [256, 256]]);
});

// Restore points

test("a revision inside a revision jump is rejected, while those on either side can be restored", async () => {
  const { old, target } = await savedSite();
  const before = old.store().keys.revision;
  const after = revision(2_000_000_000);
  await old.send({ kind: "jump", revision: after, compactsAlways: false });
  await old.put("later", "1");
  await old.backUp(target);
  const at = (number: number) =>
    failureOf(
      old.restore(target, {
        prefix: "l",
        moment: { kind: "revision", revision: revision(number) },
      }),
    );
  for (const number of [before + 1, after - 1])
    expect(await at(number)).toMatchObject({
      code: "not-in-backup",
      suggestions: expect.arrayContaining([`for the keys before that jump: --at ${before}`]),
    });
  for (const number of [1_798_311_039, 1_798_311_039_000])
    expect((await at(number))?.suggestions[0]).toBe(
      `for the Unix time 2026-12-26T18:50:39.000Z: --at @${number}`,
    );
  expect(old.content()).toContain("later=1");
  expect(await at(after + 1)).toBeNull();
  for (const number of [after, before]) {
    await old.put("later", "1");
    expect(await at(number)).toBeNull();
    expect(old.content()).not.toContain("later=1");
  }
});

test("small files are read in parallel, but not all at once [slow]", async () => {
  const { old, target, reads } = await savedSite();
  for (let at = 0; at < readAheadLimits.filesMax + 8; at++) {
    await old.put("k100", `${at}`);
    await old.backUp(target);
  }
  using copy = (await loadBackup(target, { moment: { kind: "latest" }, prefix: "k100" })).copy;
  expect([decodeUtf8([...copy.pages()][0]![0]!.value!), reads.most]).toEqual([
    "39",
    readAheadLimits.filesMax,
  ]);
});

// The restore mark

test("wherever a restore is interrupted, the store is either marked or untouched, and a rerun finishes the restore [slow]", async () => {
  const { old, target } = await savedSite();
  await protect(old);
  await old.backUp(target);
  const access = await old.access();
  for (let entries = 0, isDone = false; !isDone; entries += 3) {
    const site = await createSite();
    let writes = 0;
    const { connection } = site.options;
    const send = connection.send.bind(connection);
    connection.send = async (request, timeoutMs) => {
      const outcome = await send(request, timeoutMs);
      if (outcome.requestId !== null) writes += 1;
      const { keys, access } = site.store();
      expect(keys.size === 0 || access.users.isEnabled).toBe(true);
      return outcome;
    };
    const throwIfAborted = () => {
      if (writes >= entries) throw new Error("interrupted");
    };
    isDone = (await failureOf(site.restore(target, { throwIfAborted }))) === null;
    if (!isDone) {
      expect(site.store().identity.restoreMark !== null).toBe(entries > 0);
      expect((await site.restore(target)).warnings).toEqual([]);
    }
    const { identity } = site.store();
    expect([site.content(), leaseCount(site.store()), await site.access()]).toEqual([
      old.content(),
      12,
      access,
    ]);
    expect(identity).toMatchObject({ parent: old.store().identity.id, restoreMark: null });
  }
});

test("during a restore, other clients wait and are told why, and backups and exports are rejected", async () => {
  const { old, target, files } = await savedSite();
  const site = await createSite();
  await site.interrupt(target, () => site.store().keys.size >= 8);
  const boat = await site.cluster.connect();
  const calls = [
    () => boat.get("k100"),
    () => boat.put("k139", "new"),
    () => boat.list({ prefix: "k" }),
    () => boat.delete("k100"),
  ];
  for (const call of calls)
    expect(await failureOf(call())).toMatchObject({
      code: "busy",
      message: expect.stringContaining("a restore into the store has not finished"),
    });
  const count = files.size;
  expect((await failureOf(site.backUp(target)))?.code).toBe("restore-incomplete");
  expect((await failureOf(site.wait(site.destination.source.copy(listAllKeys))))?.code).toBe(
    "restore-incomplete",
  );
  expect((await failureOf(site.restore(target, { prefix: "k1" })))?.code).toBe(
    "restore-incomplete",
  );
  expect(files.size).toBe(count);
  const waiting = boat.put("mine", "1");
  await site.restore(target);
  await waiting;
  expect(site.content()).toEqual([...old.content(), "mine=1"]);
});

test("a restore continues after its client has to rediscover the leader", async () => {
  const { old, target } = await savedSite();
  const site = await createSite();
  const { connection } = site.options;
  const send = connection.send.bind(connection);
  connection.send = async (request, timeoutMs) => {
    if (request.operation.kind === "restore-end") {
      await site.cluster.kill(1);
      await site.wait(send({ operation: { kind: "identity" } }, 3000));
      await site.cluster.restart(1);
    }
    return send(request, timeoutMs);
  };
  await site.restore(target);
  expect([site.content(), site.store().identity.restoreMark]).toEqual([old.content(), null]);
});

test("a rerun finishes restoring the original revision, even if the backup has grown", async () => {
  const { old, target } = await savedSite();
  const [begun, site] = [old.content(), await createSite()];
  await site.interrupt(target, () => site.store().keys.size >= 8);
  const { id } = site.store().identity;
  await old.put("k100", "changed");
  await old.backUp(target);
  const { warnings } = await site.restore(target);
  expect([site.content(), warnings]).toEqual([
    begun,
    [expect.stringContaining("the backup has since reached")],
  ]);
  expect(site.store().identity.id).toBe(id);
  expect((await failureOf(site.restore(target)))?.code).toBe("cluster-not-empty");
  await site.restore(target, { overwrites: true });
  expect(site.content()).toEqual(old.content());
});

test("a rerun with the same relative time uses the same revision, and a different restore point or backup needs --overwrite [slow]", async () => {
  const { old, target } = await savedSite();
  const [first, begun] = [old.store().keys.revision, old.content()];
  await old.put("k100", "changed");
  await old.backUp(target);
  const at = (number: number, text: string) =>
    ({ moment: { kind: "revision", revision: revision(number), text } }) as const;
  const other = await savedSite();
  for (const overwrites of [false, true]) {
    const site = await createSite();
    await site.interrupt(target, () => site.store().keys.size >= 8, at(first, "10m ago"));
    for (const refused of [
      () => site.restore(target, at(first + 1, "5m ago")),
      () => site.restore(other.target),
    ])
      expect((await failureOf(refused()))?.code).toBe("restore-incomplete");
    await site.restore(target, overwrites ? { overwrites } : at(first + 1, "10m ago"));
    expect([site.content(), site.store().identity.restoreMark]).toEqual([
      overwrites ? old.content() : begun,
      null,
    ]);
  }
});

test("a restore into the same store keeps its ID, its live leases and its current access rights", async () => {
  const { old, target } = await savedSite();
  await protect(old);
  await old.backUp(target);
  const [saved, { id }] = [old.content(), old.store().identity];
  await old.boat.revokeKey("worker");
  await old.users({ kind: "delete-user", name: "ann" });
  await old.send({ kind: "delete-range", prefix: "k11", from: "", to: "" });
  await old.put("z", "1");
  const access = await old.access();
  await old.interrupt(target, () => old.store().keys.peek("k110") !== undefined, {
    overwrites: true,
  });
  expect((await old.send({ kind: "lease-keep-alive", lease: 7 })).kind).toBe("lease-renewed");
  await old.restore(target);
  expect([old.content(), old.store().identity.id, await old.access()]).toEqual([saved, id, access]);
  expect(old.store().keys.peek("k110")?.lease).toBe(7);
  expect(old.store().identity.parent).toBe(0);
});

test.each(
  sampled(
    [
      ["before the command", false],
      ["before the command, and the backup has no store id", true],
      ["just before the mark", false],
      ["before an attempt that stops", false],
    ],
    4,
  ),
)(
  "the backup continues after a restore overwrites a key that was written %s",
  async (when, hasNoId) => {
    const { old, target } = await savedSite({ hasNoId });
    const site = await createSite();
    const more: Partial<RestoreOptions> = { overwrites: true };
    if (when === "just before the mark") {
      const { connection } = site.options;
      const send = connection.send.bind(connection);
      connection.send = async (request, timeoutMs) => {
        if (request.operation.kind === "restore-begin")
          await send({ operation: putOperation("heartbeat", encodeUtf8("1")) }, timeoutMs);
        return send(request, timeoutMs);
      };
    } else await site.put("heartbeat", "1");
    if (when === "before an attempt that stops")
      await site.interrupt(target, () => site.store().keys.has("k110"), more);
    await site.restore(target, more);
    const keysOf = ({ store }: Site) => [...store().keys].map(([key]) => key).sort();
    expect(keysOf(site)).toEqual(keysOf(old));
    await site.backUp(target);
    expect(lastSuccessor(await target.stores(), "t")?.owner).toMatchObject({
      id: site.store().identity.id,
      parent: hasNoId ? 0 : old.store().identity.id,
    });
  },
);

test("a store that is overwritten from another store's backup continues its own backup", async () => {
  const [{ target }, staging] = [await savedSite(), await savedSite()];
  await staging.old.restore(target, { overwrites: true });
  await staging.old.backUp(staging.target);
  expect(await staging.target.stores()).toHaveLength(1);
});

test("abandoning a restore lets clients use the keys restored so far", async () => {
  const { target } = await savedSite();
  const site = await createSite();
  await site.interrupt(target, () => site.store().keys.size >= 8);
  expect(await site.wait(abandonRestore(site.options))).toContain('"target":"memory"');
  expect(await site.wait(abandonRestore(site.options))).toBeNull();
  expect((await (await site.cluster.connect()).get("k100"))?.text()).toBe("v0");
});

test("a restore that exceeds the quota writes nothing, and one that just fits succeeds", async () => {
  using _ = withStrictQuota();
  const { old, target } = await savedSite();
  const needed = usedBytes(old.store()) + restoredGrowth;
  for (const [quota, prefix, code, surchargeBytes] of [
    [needed - 1, "", "store-full"],
    [needed, "", undefined],
    [needed + 499, "", "store-full", 500],
    [needed + 500, "", undefined, 500],
    [needed, "k", "store-full"],
    [needed + 1000, "k", undefined],
  ] as const) {
    const site = await createSite();
    await site.put("k-replaced", "x".repeat(2000));
    await site.put("other", "1");
    const capacity = { memoryBytes: quota, diskBytes: 1 << 30, historyBytes: 1 << 20 };
    site.server.capacity = capacity;
    await site.cluster.advance("3s");
    site.server.capacity = { ...capacity, surchargeBytes };
    await site.cluster.advance("3s");
    const { revision } = site.store().keys;
    expect((await failureOf(site.restore(target, { prefix, overwrites: true })))?.code).toBe(code);
    expect(site.store().keys.revision === revision).toBe(code !== undefined);
    const { breakdown } = parseNodeStatus(site.server.replica.describe()).space;
    expect(breakdown?.savedBytes).toBe(surchargeBytes && savedBytes(site.store()));
    expect(site.store().identity.restoreMark).toBeNull();
  }
});

test("a restore that only fits without some data of completed jobs succeeds, with a warning", async () => {
  using _ = withStrictQuota();
  const [old, site, { target }] = [await createSite(), await createSite(), memoryTarget()];
  for (let at = 10; at < 30; at++) {
    const job = { id: `${at}`, failures: 0, end: { finishedAt: at }, data: "d".repeat(1000) };
    await old.put(`queue/q/:id/${at}`, JSON.stringify(job));
  }
  await old.backUp(target);
  const memoryBytes = usedBytes(old.store()) - 2500;
  site.server.capacity = { memoryBytes, diskBytes: 1 << 30, historyBytes: 1 << 20 };
  await site.cluster.advance("3s");
  const warnings: string[] = [];
  await site.restore(target, { onWarning: (text) => void warnings.push(text) });
  expect(warnings).toEqual([
    expect.stringContaining("the oldest completed jobs lose about 2.4 KiB"),
  ]);
  expect(site.content().map((line) => line.includes('"data"'))).toEqual(
    Array.from({ length: 20 }, (_, at) => at >= 3),
  );
});

test("a restore warns if the limiters' windows take the place of the data of completed jobs", async () => {
  using _ = withStrictQuota();
  const [old, site, { target }] = [await createSite(), await createSite(), memoryTarget()];
  for (let at = 10; at < 30; at++) {
    const job = { id: `${at}`, failures: 0, end: { finishedAt: at }, data: "d".repeat(11_000) };
    await old.put(`queue/q/:id/${at}`, JSON.stringify(job));
    await old.put(windowKeyOf(`${at}`.padEnd(900)), "1", { kind: "ttl", ttlMs: 1e7 });
  }
  await old.backUp(target);
  const windowBytes = windowCounterBytes(old.store());
  const memoryBytes = usedBytes(old.store()) + windowBytes - (32 << 10) - 2500;
  site.server.capacity = { memoryBytes, diskBytes: 1 << 30, historyBytes: 1 << 20 };
  await site.cluster.advance("3s");
  // The second restore replaces the windows of the first.
  for (const overwrites of [false, true]) {
    const warnings: string[] = [];
    await site.restore(target, { overwrites, onWarning: (text) => void warnings.push(text) });
    expect(warnings).toContainEqual(
      expect.stringContaining("the oldest completed jobs lose about 2.4 KiB"),
    );
  }
  expect(site.content().filter((line) => line.includes('"data"'))).toHaveLength(19);
  expect(windowCounterBytes(site.store())).toBe(windowBytes);
});

/** Writes jobs with a long group name each, so that their index exceeds the part that is free. */
async function addJobs(site: Site, queue: string, kinds = Object.values(jobs), count = 2400) {
  for (let first = 0; first < count; first += 300) {
    const success = Array.from({ length: 300 }, (_, at) =>
      putOf(kinds[at % kinds.length](first + at, queue, `${"g".repeat(200)}${first + at}`, 1)),
    );
    await site.send({ kind: "txn", compare: { kind: "and", operands: [] }, success, failure: [] });
  }
}

/** Restores under a quota. A restore that is refused must not have written anything. */
async function restoreWithin(site: Site, from: BackupTarget, quota, options = {}) {
  site.server.capacity = { diskBytes: 1 << 30, historyBytes: 1 << 20, ...quota };
  await site.cluster.advance("3s");
  const { revision } = site.store().keys;
  const failure = await failureOf(site.restore(from, { batchKeysMax: 100, ...options }));
  expect(site.store().identity.restoreMark).toBeNull();
  if (failure !== null) expect(site.store().keys.revision).toBe(revision);
  return failure?.message ?? "restored";
}

const doesNotFit = "the restore does not fit into the quota";
const inOwnQueue = (at, _, group, rank) => jobs.grouped(at, `q${at}`, group, rank);
const undroppable = [jobs.grouped, jobs.groupedDelayed, jobs.failed, jobs.paused, jobs.ranked];

test("the quota check counts the queues' index to the byte, also for a prefix next to other queues [slow]", async () => {
  using _ = withStrictQuota();
  const [old, site, { target }] = [await createSite(), await createSite(), memoryTarget()];
  for (const queue of ["a", "b"]) await addJobs(old, queue, undroppable);
  await old.backUp(target);
  const bytes = usedBytes(old.store());
  expect(bytes - storedBytes(old.store())).toBeGreaterThan(1 << 20);
  const within = (memoryBytes, options?) => restoreWithin(site, target, { memoryBytes }, options);
  expect([await within(bytes - 1), await within(bytes)]).toEqual([doesNotFit, "restored"]);
  await site.send({ kind: "delete-range", prefix: "queue/b/:failed/", from: "", to: "" });
  const prefix = { prefix: "queue/b/" };
  expect(await within(bytes - 1, prefix)).toBe(doesNotFit);
  expect(await within(bytes, { overwrites: true })).toBe("restored");
  expect(usedBytes(site.store())).toBe(bytes);
});

test("the quota check does not count an index that fits in the memory beyond a disk quota [slow]", async () => {
  const [old, site, { target }] = [await createSite(), await createSite(), memoryTarget()];
  await addJobs(old, "a", undroppable);
  await old.backUp(target);
  expect(usedBytes(old.store())).toBeGreaterThan(storedBytes(old.store()));
  const quota = { memoryBytes: 1 << 26, diskBytes: storedBytes(old.store()) };
  expect(await restoreWithin(site, target, quota)).toBe("restored");
});

test("the quota check counts on the data of completed jobs that the restore does not replace", async () => {
  const [old, site, { target }] = [await createSite(), await createSite(), memoryTarget()];
  await old.put("large", "v".repeat(50_000));
  await old.backUp(target);
  await addJobs(site, "a", [jobs.completed], 300);
  const bytes =
    usedBytes(site.store()) - site.store().queues.droppable.bytes + usedBytes(old.store());
  const within = (memoryBytes) => restoreWithin(site, target, { memoryBytes }, { prefix: "l" });
  expect([await within(bytes - 1), await within(bytes)]).toEqual([doesNotFit, "restored"]);
});

test("the quota check leaves space for the data of the last batch, which cannot drop its own data", async () => {
  using _ = withStrictQuota();
  const [old, site, { target }] = [await createSite(), await createSite(), memoryTarget()];
  await addJobs(old, "a", [jobs.completed], 300);
  await old.backUp(target);
  const bytes = usedBytes(old.store()) - (old.store().queues.droppable.bytes * 2) / 3;
  const within = (memoryBytes) => restoreWithin(site, target, { memoryBytes });
  expect([await within(bytes - 1), await within(bytes)]).toEqual([doesNotFit, "restored"]);
});

test("the quota check leaves out keys that have expired since the backup", async () => {
  const [old, { target }] = [await createSite(), memoryTarget()];
  await old.put("cached", "v".repeat(50_000), { kind: "ttl", ttlMs: 2000 });
  await old.put("kept", "v");
  await old.backUp(target);
  expect(await restoreWithin(old, target, { memoryBytes: 1000 }, { prefix: "c" })).toBe("restored");
  expect(old.content()).toEqual(["kept=v"]);
});

// Users and named keys

const hash = (letter: string): string => `$2b$04$${letter.repeat(53)}`;

async function protect(site: Site, { isEnabled = true } = {}): Promise<string> {
  await site.users(
    { kind: "add-user", name: "root", passwordHash: hash("r") },
    { kind: "add-role", role: "root" },
    { kind: "grant-role", name: "root", role: "root" },
    { kind: "add-role", role: "readers" },
    {
      kind: "grant-permission",
      role: "readers",
      permission: { access: "read", key: "k", rangeEnd: "l" },
    },
    { kind: "add-user", name: "ann", passwordHash: hash("a") },
    { kind: "grant-role", name: "ann", role: "readers" },
    { kind: "add-user", name: "by-certificate", passwordHash: null },
    ...(isEnabled ? [{ kind: "enable-auth" } as const] : []),
  );
  const quota = site.store().level < 3 ? {} : { quotaBytes: 1 << 20 };
  return site.boat.createKey("worker", { write: ["k/", "jobs/"], ...quota });
}

test("users and named keys come from the end of the backup, regardless of the restore point", async () => {
  const { old, target, files } = await savedSite();
  const secret = await protect(old);
  await old.boat.createKey("leaked", { write: ["k/"] });
  await old.put("k/1", "early");
  await old.backUp(target);
  const moment = { kind: "revision", revision: old.store().keys.revision } as const;
  await old.put("k/1", "late");
  await old.backUp(target);
  await old.boat.revokeKey("leaked");
  await old.users({ kind: "change-password", name: "ann", passwordHash: hash("b") });
  await old.backUp(target);
  expect([...files.keys()].filter((name) => name.endsWith(".access"))).toHaveLength(1);
  const site = await createSite();
  const { access, warnings } = await site.restore(target, { moment });
  expect([access, warnings]).toEqual([
    { users: 3, roles: 2, namedKeys: 1, isAuthEnabled: true },
    [],
  ]);
  const { users, byName } = site.store().access;
  expect([...byName.keys()].sort()).toEqual(["ann", "by-certificate", "root", "worker"]);
  expect(byName.get("worker")!.quota?.bytes).toBe(1 << 20);
  expect(users.byName.get("ann")).toMatchObject({ passwordHash: hash("b"), roles: ["readers"] });
  expect(users.byName.get("by-certificate")?.passwordHash).toBeNull();
  expect(users.roles).toEqual(old.store().access.users.roles);
  expect((await (await site.cluster.connect({ secret })).get("k/1"))?.text()).toBe("early");
});

test("access that is revoked between two restore attempts is removed by the second", async () => {
  const { old, target } = await savedSite();
  await protect(old);
  await old.backUp(target);
  const site = await createSite();
  await site.interrupt(target, () => site.store().keys.size >= 8);
  await old.boat.revokeKey("worker");
  await old.users(
    { kind: "delete-user", name: "by-certificate" },
    { kind: "revoke-role", name: "ann", role: "readers" },
    { kind: "revoke-permission", role: "readers", key: "k", rangeEnd: "l" },
    { kind: "change-password", name: "root", passwordHash: hash("s") },
  );
  await old.backUp(target);
  await site.restore(target);
  expect(await site.access()).toEqual(await old.access());
});

test("with authentication off, a restore keeps the password hashes", async () => {
  const [old, { target }] = [await createSite(), memoryTarget()];
  await protect(old, { isEnabled: false });
  await old.put("a", "1");
  await old.backUp(target);
  const site = await createSite();
  const { warnings } = await site.restore(target);
  const { users } = site.store().access;
  expect([users.byName.get("ann")?.passwordHash, users.isEnabled, warnings]).toEqual([
    hash("a"),
    false,
    [],
  ]);
});

test("a restore keeps a cluster's existing named keys, and leaves access unchanged if the cluster is in use", async () => {
  const { old, target } = await savedSite();
  await protect(old);
  await old.backUp(target);
  for (const isInUse of [false, true]) {
    const site = await createSite();
    for (const name of ["worker", "extra"]) await site.boat.createKey(name, { read: ["x/"] });
    const own = site.store().access.byName.get("worker");
    if (isInUse) await site.put("a", "1");
    if (isInUse) {
      const refused = await failureOf(site.restore(target, { overwrites: true }));
      expect([refused?.code, site.content()]).toEqual(["access-not-restored", ["a=1"]]);
    }
    const { warnings } = await site.restore(target, { overwrites: true, withoutAuth: isInUse });
    expect(warnings).toEqual(
      (isInUse
        ? ["3 users, 2 roles and 1 named key in the backup were not restored"]
        : ['another user or key: "worker"', 'and were kept: "extra"']
      ).map((text) => expect.stringContaining(text)),
    );
    expect(site.store().access.byName.get("worker")).toBe(own!);
    expect(site.store().access.users.isEnabled).toBe(!isInUse);
  }
});

test("a restore warns if the backup has no users", async () => {
  const { old, target, files } = await savedSite();
  await protect(old);
  await old.backUp(target);
  const first = await createSite();
  for (const name of files.keys()) if (name.endsWith(".access")) files.delete(name);
  const { warnings } = await first.restore(target, { batchKeysMax: undefined });
  expect(warnings[0]).toStartWith("the backup contains no etcd users or named keys");
  expect(first.content()).toEqual(old.content());
});

test("a damaged access file stops a restore before its first write, and the next backup replaces the file", async () => {
  const { old, target, files } = await savedSite();
  const name = [...files.keys()].find((one) => one.endsWith(".access"))!;
  files.set(name, files.get(name)!.subarray(0, -1));
  const site = await createSite();
  expect(await failureOf(site.restore(target))).toMatchObject({
    code: "backup-damaged",
    suggestions: [expect.stringContaining(".access")],
  });
  expect([site.content(), site.store().identity.restoreMark]).toEqual([[], null]);
  await old.backUp(target);
  expect((await site.restore(target)).warnings).toEqual([]);
});

test("without an operator key, a backup omits the users and a restore cannot protect the keys, so it needs consent", async () => {
  const { old, target } = await savedSite();
  await protect(old);
  await old.backUp(target);
  // A simulated cluster has no role keys, so imitate a client key by changing the reply to the
  // "self" query.
  const asClient = ({ options: { connection } }: Site) => {
    const send = connection.send.bind(connection);
    connection.send = async (request, timeoutMs) => {
      const outcome = await send(request, timeoutMs);
      if (outcome.reply?.answer?.kind !== "self") return outcome;
      return {
        ...outcome,
        reply: { kind: "access", answer: { ...outcome.reply.answer, role: "client" } },
      };
    };
  };
  const site = await createSite();
  for (const one of [old, site]) asClient(one);
  expect(await failureOf(site.restore(target))).toMatchObject({
    code: "access-not-restored",
    reason: "this requires an operator key",
  });
  expect(site.content()).toEqual([]);
  expect((await failureOf(old.backUp(target)))?.code).toBe("not-permitted");
  const { target: other } = memoryTarget();
  await old.backUp(other);
  expect((await failureOf(site.restore(other)))?.code).toBe("access-not-restored");
  expect(site.content()).toEqual([]);
  expect((await site.restore(other, { withoutAuth: true })).warnings).toEqual([
    expect.stringContaining("it ran without an operator key"),
  ]);
});

test("the restore of one key fails if the key has expired, and leaves a newer value alone", async () => {
  const [site, { target }] = [await createSite(), memoryTarget()];
  await site.put("session", "saved", { kind: "ttl", ttlMs: 1000 });
  await site.backUp(target);
  await site.cluster.advance("2s");
  await site.put("session", "new");
  const failure = await failureOf(site.restore(target, { key: "session" }));
  expect([failure?.reason, site.content()]).toEqual([
    expect.stringContaining("whose TTL has expired"),
    ["session=new"],
  ]);
});

test("restoring some protected keys into another cluster needs authentication there, or consent", async () => {
  const [old, open, guarded] = [await createSite(), await createSite(), await createSite()];
  const { target } = memoryTarget();
  await old.put("card", "4111");
  for (const site of [old, guarded]) await protect(site);
  await old.backUp(target);
  for (const selection of [{ key: "card" }, { prefix: "c" }])
    expect((await failureOf(open.restore(target, selection)))?.code).toBe("access-not-restored");
  expect(open.content()).toEqual([]);
  await open.restore(target, { key: "card", withoutAuth: true });
  await guarded.restore(target, { key: "card" });
  for (const site of [open, guarded]) expect(site.content()).toEqual(["card=4111"]);
  await old.users({ kind: "disable-auth" });
  expect((await old.restore(target, { key: "card" })).counts.unchanged).toBe(1);
});

test.each([
  ["was using its reserve", jobs.plain, usedBytes],
  ["did not count its queues", inOwnQueue, (store) => storedBytes(store) + savedBytes(store)],
])(
  "a backup of a store that %s restores whole, but a larger one does not",
  async (_, job, size) => {
    const [old, site, { target }] = [await createSite(), await createSite(), memoryTarget()];
    await addJobs(old, "a", [job]);
    await old.backUp(target);
    // The limit is the quota, a sixteenth of it for jobs that have grown, and the reserve.
    const memoryBytes = Math.ceil(((size(old.store()) - (256 << 10)) * 16) / 17);
    expect(await restoreWithin(site, target, { memoryBytes: memoryBytes - 1 })).toBe(doesNotFit);
    expect(await restoreWithin(site, target, { memoryBytes }, { prefix: "queue/" })).toBe(
      doesNotFit,
    );
    await site.interrupt(target, () => site.store().keys.size > 0, { batchKeysMax: 100 });
    const { warnings } = await site.restore(target, { batchKeysMax: 100 });
    expect(warnings).toEqual([expect.stringContaining("exceeds its quota")]);
    expect(site.content()).toEqual(old.content());
    expect((await site.put("more", "x")).kind).toBe("store-full");
  },
);
