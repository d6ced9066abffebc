/**
 * Tests the parts of the caches' contract that the model (cache-model.test.ts) does not reach: large
 * stores, completed jobs, rights, and what backups and operators see.
 */

import { describe, expect, test } from "bun:test";
import { decodeUtf8, encodeUtf8 } from "../../../src/base/bytes.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { latestLevel, previousReleaseLevel } from "../../../src/machine/feature-level.ts";
import { quotaWarningShare } from "../../../src/machine/quota.ts";
import { childSchema } from "../../../src/operations/access-commands.ts";
import { cachePrefixOf } from "../../../src/operations/cache-keys.ts";
import { getOperation, putOperation } from "../../../src/operations/command.ts";
import { windowKeyOf } from "../../../src/operations/counter-keys.ts";
import { encodeCommand } from "../../../src/operations/encoding.ts";
import { reserveBytesOf } from "../../../src/operations/limits.ts";
import { covers, keyInterval, prefixGrants } from "../../../src/operations/rights.ts";
import { changePageSchema } from "../../../src/operations/watch-messages.ts";
import { fullStatus } from "../../../src/protocol/status.ts";
import { actorOfAuthor } from "../../../src/store/access/actors.ts";
import { capacityFact } from "../../../src/store/facts/capacity.ts";
import { StoreUses } from "../../../src/store/facts/limit-uses.ts";
import { storeDefinition } from "../../../src/store/machine.ts";
import { recoveryJumpEntries } from "../../../src/store/recovery-jump.ts";
import {
  bytesOfKey,
  cacheBytes,
  cacheBytesOfKey,
  usedBytes,
  usedBytesWithCaches,
  windowCounterBytes,
} from "../../../src/store/space/usage.ts";
import { readStore } from "../../../src/store/store.ts";
import { ChangeLog } from "../../../src/store/watches/change-log.ts";
import { readChangePage } from "../../../src/store/watches/change-pages.ts";
import { Queue, times } from "./queue-store.ts";
import { createKey, put } from "./session-store.ts";

const txn = (success, options = {}) => ({
  kind: "txn",
  compare: { kind: "and", operands: [] },
  success,
  failure: [],
  ...options,
});
const ttl = { kind: "ttl", ttlMs: 1e6 };
const entry = (name, cache = "pages") => cachePrefixOf(cache) + name;
const clear = (prefix) => ({ kind: "delete-range", prefix, from: "", to: "", isUnbounded: true });

class Bench extends Queue {
  constructor(level?: number) {
    super(level);
    // The timer is due until the store has an ID.
    this.store.identity = { ...this.store.identity, id: 2 ** 44 };
  }

  override apply(command) {
    const reply = super.apply(command);
    while (this.store.slices.hasWork) this.store.slices.advance();
    return reply;
  }

  setQuota(memoryBytes, historyBytes = 1 << 20) {
    this.apply({ kind: "quota", quota: { memoryBytes, diskBytes: 1e12, historyBytes } });
    return this;
  }

  /** Writes `count` keys in large transactions. */
  fill(prefix, count, valueBytes = 0) {
    const puts = times(count, (at) => put(prefix + String(at).padStart(6, "0"), valueBytes));
    while (puts.length > 0) expect(this.write(txn(puts.splice(0, 2000))).kind).toBe("transacted");
  }

  entries(cache = "pages") {
    const prefix = cachePrefixOf(cache);
    return this.keysBelow(prefix).map((key) => key.slice(prefix.length));
  }

  /** Completes a job with 1,000 bytes of data. */
  complete(finishedAt, queue = "q") {
    const record = { id: `${finishedAt}`, end: { finishedAt }, data: "d".repeat(1000), result: 1 };
    const key = `queue/${queue}/:id/${finishedAt}`;
    return this.write(putOperation(key, encodeUtf8(JSON.stringify(record))));
  }

  /** The finish times of the completed jobs that still have their data. */
  get jobsWithData() {
    return this.keysBelow("queue/")
      .map((key) => JSON.parse(decodeUtf8(this.store.keys.peek(key).value)))
      .flatMap(({ data, end }) => (data === undefined ? [] : end.finishedAt));
  }

  get isTimerDue() {
    return this.machine.timer.dueAt() === 0;
  }
}

describe("eviction", () => {
  test("below level 9, keys under the prefix are ordinary", () => {
    const bench = new Bench(8).setQuota(10_000);
    const kinds = times(5, (at) => bench.write(put(entry(at), 3000)).kind);
    expect(kinds).toEqual(["written", "written", "written", "store-full", "store-full"]);
    const { revision } = bench.store.keys;
    bench.write(put(entry(0), 1));
    expect(readStore(bench.store, getOperation(entry(0), revision)).value.length).toBe(3000);
    expect(bench.write(put(entry(0), 9000)).kind).toBe("store-full");
    expect(bench.entries()).toEqual(["0", "1", "2"]);
  });

  test("keys that only resemble entries are never evicted", () => {
    const bench = new Bench().setQuota(10_000);
    const similar = ["cache/a", "keyv/a", "~boat-cache", "~boat-cache0", "~boat-cachf/a", "~"];
    for (const key of similar) bench.write(put(key, 1000));
    for (let at = 0; at < 20; at++) bench.write(put(entry(at), 1000));
    expect(similar.filter((key) => !bench.store.keys.has(key))).toEqual([]);
    expect(bench.entries()).toEqual(["18", "19"]);
  });

  test("a large write evicts as many small entries as it needs, in its own revision", () => {
    const bench = new Bench().setQuota(4 << 20);
    bench.fill(entry(""), 16_000);
    const { keys } = bench.store;
    const [{ revision }, evictions] = [keys, keys.caches.evictions];
    const reply = bench.write(txn([put("a", 1_500_000), put("b", 1_500_000)]));
    expect([reply.kind, keys.revision]).toEqual(["transacted", revision + 1]);
    expect(keys.caches.evictions - evictions).toBeGreaterThan(9000);
    expect((4 << 20) - usedBytesWithCaches(bench.store)).toBeWithin(0, 300);
    expect(bench.entries().at(-1)).toBe("015999");
  });

  test("after the quota has fallen, each command evicts a page, and the timer does the rest", () => {
    const bench = new Bench().setQuota(16 << 20);
    bench.fill(entry(""), 10_000, 800);
    expect(bench.isTimerDue).toBe(false);
    const freedBy = (command) => {
      const before = usedBytesWithCaches(bench.store);
      command();
      return before - usedBytesWithCaches(bench.store);
    };
    const page = [1 << 20, (1 << 20) + 1100];
    expect(freedBy(() => bench.setQuota(1 << 20))).toBeWithin(...page);
    expect(freedBy(() => bench.write(put("a", 500_000)))).toBeWithin(...page);
    expect(bench.store.keys.has("a")).toBe(true);
    while (bench.isTimerDue)
      expect(freedBy(() => bench.apply({ kind: "expire", leases: [] }))).toBeWithin(1, page[1]);
    expect((1 << 20) - usedBytesWithCaches(bench.store)).toBeWithin(0, 1100);
  });

  test("the timer also brings the caches back to their share", () => {
    const bench = new Bench().setQuota(16 << 20);
    bench.fill(entry(""), 11_000, 800);
    bench.setQuota(12 << 20);
    expect(usedBytesWithCaches(bench.store)).toBeLessThan(12 << 20);
    expect(bench.isTimerDue).toBe(true);
    bench.apply({ kind: "expire", leases: [] });
    expect(bench.isTimerDue).toBe(false);
    expect(0.75 * (12 << 20) - cacheBytes(bench.store)).toBeWithin(0, 1100);
  });

  test("entries do not use up the reserve, and give way to a lock that needs it", () => {
    const bench = new Bench().setQuota(100_000);
    bench.write(put("other", 99_000));
    bench.write(put(entry("a"), 500));
    expect(bench.write(put(entry("b"), 2000)).kind).toBe("store-full");
    const expiry = { kind: "ttl", ttlMs: 9000 };
    expect(bench.write(put("lock/a/000000000001", 2000, { expiry })).kind).toBe("written");
    expect([bench.entries(), bench.isTimerDue]).toEqual([[], false]);
  });

  test("before the store knows the time, only an entry's TTL is not a lease", () => {
    const bench = new Bench();
    const expiry = { kind: "ttl", ttlMs: 9000 };
    const leasesAfter = (key) =>
      bench.write(put(key, 1, { expiry })) && bench.store.leases.byId.size;
    expect([entry("a"), "other"].map(leasesAfter)).toEqual([0, 1]);
  });

  test("a step can move an entry's value to another key", () => {
    const bench = new Bench();
    const value = new Uint8Array(20_000).fill(7);
    const [prefix, clock] = [entry("waiting/"), "clock"];
    bench.run({ kind: "schedule", prefix, clock, unique: "", delayMs: 0, value });
    bench.run({ kind: "take", prefix, into: "taken/", clock, delayMs: 0, limit: 1 });
    expect(bench.store.keys.get(bench.keysBelow("taken/")[0]).value).toEqual(value);
  });
});

describe("completed jobs", () => {
  test("a cache at its share evicts only entries", () => {
    const bench = new Bench().setQuota(100_000);
    for (let at = 1; at <= 5; at++) bench.complete(at);
    for (let at = 0; at < 100; at++) bench.write(put(entry(at), 2000));
    expect([bench.jobsWithData, bench.entries().length]).toEqual([[1, 2, 3, 4, 5], 34]);
  });

  test.each([
    ["an entry", entry("new")],
    ["another key", "other"],
  ])("at level 9, %s takes the oldest data of jobs before any entry is evicted", (_, key) => {
    const bench = new Bench(9);
    bench.write(put(entry("old"), 1000));
    for (let at = 1; at <= 9; at++) bench.complete(at);
    bench.write(put("filler", 50_000));
    bench.setQuota(usedBytesWithCaches(bench.store));
    expect(bench.write(put(key, 2500)).kind).toBe("written");
    expect(bench.jobsWithData).toEqual([4, 5, 6, 7, 8, 9]);
    expect(bench.entries()).toContain("old");
    expect(bench.write(put(key, 9500)).kind).toBe("written");
    expect([bench.jobsWithData, bench.entries().includes("old")]).toEqual([[], false]);
    expect(bench.write(put(key, 10_500)).kind).toBe("store-full");
  });

  test.each([
    ["an entry", entry("new")],
    ["another key", "other"],
  ])("at level 10, %s takes the data of jobs only after all older entries", (_, key) => {
    const bench = new Bench(10);
    for (let at = 1; at <= 5; at++) bench.complete(at);
    for (const name of "abc") bench.write(put(entry(name), 1000));
    bench.write(put("filler", 50_000));
    bench.setQuota(usedBytesWithCaches(bench.store));
    const older = () => bench.entries().filter((name) => name !== "new");
    expect(bench.write(put(key, 2000)).kind).toBe("written");
    expect([bench.jobsWithData, older()]).toEqual([[1, 2, 3, 4, 5], ["c"]]);
    expect(bench.write(put(key, 5000)).kind).toBe("written");
    expect([bench.jobsWithData, older()]).toEqual([[3, 4, 5], []]);
  });

  test("a cache that is exactly as large as the data of jobs gives way first", () => {
    const bench = new Bench();
    bench.complete(1);
    bench.write(put(entry("a"), bench.store.queues.droppable.bytes - 160 - 2 * entry("a").length));
    bench.write(put("filler", 50_000));
    bench.setQuota(usedBytesWithCaches(bench.store) - 1);
    expect([bench.jobsWithData, bench.entries()]).toEqual([[1], []]);
  });

  test("the jobs of other applications do not count within a named key's quota", () => {
    const bench = new Bench();
    for (let at = 1; at <= 9; at++) bench.complete(at, "other");
    bench.complete(10, "web/q");
    const write = createKey(bench, "web", ["web/"], 5000);
    for (let at = 0; at < 9; at++) write(put(entry(at, "web/c"), 1000));
    expect([bench.jobsWithData.length, bench.entries("web/c").length]).toEqual([10, 3]);
  });

  test("at level 11, a flood of window counters takes no data of jobs", () => {
    const bench = new Bench(11);
    bench.apply({ kind: "time", unixMs: 2 ** 41, doubtMs: 0 });
    for (let at = 1; at <= 5; at++) bench.complete(at);
    bench.write(put("filler", 500_000));
    bench.setQuota(usedBytesWithCaches(bench.store));
    for (let at = 0; at < 200; at++)
      bench.write({ kind: "incr", key: windowKeyOf(`${at}`), by: 1, ttlMs: 1e6 });
    expect(bench.store.keys.windowCounters.evictions).toBeGreaterThan(0);
    expect(bench.jobsWithData).toEqual([1, 2, 3, 4, 5]);
  });

  test("a job that completes in a full store keeps its data", () => {
    const bench = new Bench();
    bench.write(put("filler", 50_000));
    for (const name of "abc") bench.write(put(entry(name), 1000));
    bench.setQuota(usedBytesWithCaches(bench.store));
    bench.complete(1);
    expect([bench.jobsWithData, bench.entries()]).toEqual([[1], ["b", "c"]]);
  });

  test.each([
    [9, [1, 3], ["a", "b"]],
    [10, [1, 2, 3], ["b"]],
  ])(
    "at level %d, a named key at its quota frees only its own data and entries",
    (level, ...kept) => {
      const bench = new Bench(level);
      bench.complete(1, "other");
      bench.write(put(entry("a", "other"), 100));
      bench.complete(2, "web/q");
      bench.complete(3, "web/q");
      const write = createKey(bench, "web", ["web/"], 5000);
      const putOwn = (name, bytes) => write(put(entry(name, "web/c"), bytes)).kind;
      expect([putOwn("a", 2000), putOwn("b", 1000)]).toEqual(["written", "written"]);
      expect([bench.jobsWithData, bench.entries("web/c")]).toEqual(kept);
      expect([putOwn("c", 4500), putOwn("d", 4800)]).toEqual(["written", "store-full"]);
      expect([bench.jobsWithData, bench.entries("web/c")]).toEqual([[1], ["c"]]);
      expect(bench.entries("other")).toEqual(["a"]);
    },
  );

  test("a lock that uses the reserve evicts all entries, but takes no data of jobs", () => {
    const bench = new Bench();
    bench.complete(1);
    bench.write(put("filler", 50_000));
    bench.write(put(entry("a"), 2000));
    bench.setQuota(usedBytesWithCaches(bench.store));
    expect(bench.write(put("lock/a/000000000001", 5000, { expiry: ttl })).kind).toBe("written");
    expect([bench.jobsWithData, bench.entries()]).toEqual([[1], []]);
  });

  test("a named key without entries keeps its jobs' data while it uses its reserve", () => {
    const bench = new Bench();
    bench.write(put(entry("a", "other"), 100));
    bench.complete(1, "web/q");
    const write = createKey(bench, "web", ["web/"], 1200);
    const expiry = { kind: "ttl", ttlMs: 9000 };
    expect(write(put("lock/web/a/000000000001", 500, { expiry })).kind).toBe("written");
    expect(bench.jobsWithData).toEqual([1]);
  });
});

describe.each(["the store's", "a named key's"])("sharing %s quota", (owner) => {
  const quotaBytes = 400_000;
  const isNamed = owner !== "the store's";

  /** A store in which other data takes `otherShare` of the quota. */
  function createShop(otherShare, level?: number) {
    const bench = new Bench(level).setQuota(isNamed ? 1e9 : quotaBytes);
    bench.apply({ kind: "time", unixMs: 2 ** 41, doubtMs: 0 });
    const write = isNamed
      ? createKey(bench, "web", ["web/"], quotaBytes)
      : (operation) => bench.write(operation);
    const { store } = bench;
    const keyQuota = isNamed ? store.access.byName.get("web").quota : null;
    write(put("web/other", otherShare * quotaBytes));
    let count = 0;
    const job = () => ({ id: "a", end: { finishedAt: count }, data: "d".repeat(4000) });
    return {
      bench,
      write,
      keyQuota,
      putEntry: (bytes = 1000) => write(put(entry(++count, "web/c"), bytes)),
      complete: () =>
        write(putOperation(`queue/web/q/:id/${++count}`, encodeUtf8(JSON.stringify(job())))),
      countVisit: () =>
        write({ kind: "incr", key: windowKeyOf(`web/${++count}`.padEnd(900)), by: 1, ttlMs: 1e6 }),
      entryBytes: () => (isNamed ? cacheBytesOfKey(store, keyQuota) : cacheBytes(store)),
      windowBytes: () => windowCounterBytes(store),
      dataBytes: () => store.queues.droppable.bytes,
      isWarning: () =>
        new StoreUses()
          .measure(store, null, 0)
          .some(({ used, max }) => used >= quotaWarningShare * max),
    };
  }

  test.each([
    ["complete", "putEntry"],
    ["putEntry", "complete"],
  ])(
    "after %s has filled it, %s gets half of the space that other data leaves",
    (first, second) => {
      const shop = createShop(0.4);
      times(250, () => shop[first]());
      expect(Math.max(shop.entryBytes(), shop.dataBytes())).toBeGreaterThan(0.45 * quotaBytes);
      times(second === "complete" ? 40 : 250, () => shop[second]());
      expect(shop.entryBytes() - shop.dataBytes()).toBeWithin(-5500, 5500);
      expect(shop.entryBytes()).toBeGreaterThan(0.2 * quotaBytes);
    },
  );

  test("a busy cache leaves a small history its data", () => {
    const shop = createShop(0.4);
    for (let at = 0; at < 600; at++) at % 60 === 0 ? shop.complete() : shop.putEntry();
    expect(shop.bench.jobsWithData.length).toBe(10);
    expect(shop.entryBytes()).toBeGreaterThan(0.45 * quotaBytes);
  });

  test("a long history leaves a small cache its entries", () => {
    const shop = createShop(0.4);
    times(30, () => shop.putEntry());
    times(200, () => shop.complete());
    expect(shop.bench.entries("web/c").length).toBe(30);
    expect(shop.dataBytes()).toBeGreaterThan(0.4 * quotaBytes);
  });

  test("other data takes its space from the larger part, and then from both", () => {
    const shop = createShop(0);
    times(50, () => shop.putEntry());
    times(60, () => shop.complete());
    expect(shop.write(put("web/a", 200_000)).kind).toBe("written");
    expect(shop.bench.entries("web/c").length).toBe(50);
    expect(shop.write(put("web/b", 140_000)).kind).toBe("written");
    expect(shop.entryBytes() - shop.dataBytes()).toBeWithin(-5500, 5500);
    expect(shop.entryBytes()).toBeGreaterThan(20_000);
  });

  test.each([
    [10, 190_000, 205_000],
    [100, 105_000, 120_000],
  ])("beside %d jobs, one entry gets %d bytes but not %d", (jobs, fitting, tooLarge) => {
    const shop = createShop(0.4);
    times(jobs, () => shop.complete());
    const before = shop.dataBytes();
    expect([shop.putEntry(tooLarge).kind, shop.dataBytes()]).toEqual(["store-full", before]);
    expect(shop.putEntry(fitting).kind).toBe("written");
  });

  test.each([
    ["putEntry", "complete"],
    ["complete", "putEntry"],
  ])("windows outlast %s and %s, which share the rest", (first, second) => {
    const shop = createShop(0.4);
    times(35, () => shop.countVisit());
    for (const write of [first, second])
      times(write === "complete" ? 60 : 250, () => shop[write]());
    expect(shop.bench.store.keys.windowCounters.entries).toBe(35);
    expect(shop.entryBytes() - shop.dataBytes()).toBeWithin(-5500, 5500);
    expect(shop.entryBytes()).toBeGreaterThan(0.2 * quotaBytes);
  });

  test.each([["complete"], ["putEntry"], ["complete", "putEntry"]])(
    "a flood of windows gets its share, and no more, after %s has filled it",
    (...writes) => {
      const shop = createShop(0.4);
      for (const write of writes) times(write === "complete" ? 60 : 250, () => shop[write]());
      times(100, () => shop.countVisit());
      expect(0.2 * quotaBytes - shop.windowBytes()).toBeWithin(0, 2200);
      expect(shop.entryBytes() + shop.dataBytes()).toBeWithin(0.44 * quotaBytes, 0.49 * quotaBytes);
    },
  );

  test("windows give way to ordinary data, after all entries and all data of jobs", () => {
    const shop = createShop(0.4);
    times(35, () => shop.countVisit());
    times(10, () => [shop.complete(), shop.putEntry()]);
    const [windowBytes, reservedBytes] = [shop.windowBytes(), 32 << 10];
    const { store } = shop.bench;
    const otherBytes = isNamed ? bytesOfKey(store, shop.keyQuota) : usedBytes(store);
    const freeBytes = quotaBytes - (otherBytes - shop.dataBytes()) - (72 + "web/a".length);
    const grow = (bytes) => {
      expect(shop.write(put("web/a", bytes)).kind).toBe("written");
      return [shop.entryBytes(), shop.dataBytes(), store.keys.windowCounters.entries];
    };
    expect(grow(freeBytes - windowBytes + reservedBytes)).toEqual([0, 0, 35]);
    expect(grow(freeBytes - windowBytes + reservedBytes + 1)).toEqual([0, 0, 34]);
    expect(grow(freeBytes)).toEqual([0, 0, 15]);
  });

  test("the data of a new job evicts no window, and gives way in the next command", () => {
    const shop = createShop(0.89);
    times(35, () => shop.countVisit());
    expect(shop.complete().kind).toBe("written");
    expect(shop.bench.isTimerDue).toBe(!isNamed);
    if (isNamed) shop.write(put("web/a", 1));
    else shop.bench.apply({ kind: "expire", leases: [] });
    expect([shop.dataBytes(), shop.bench.store.keys.windowCounters.entries]).toEqual([0, 35]);
    expect(shop.bench.isTimerDue).toBe(false);
  });

  test.each([
    ["a put", (key, bytes) => put(key, bytes), "store-full"],
    ["a put with a TTL", (key, bytes) => put(key, bytes, { expiry: ttl }), "store-full"],
    ["a transaction", (key, bytes) => txn([put(key, bytes), put("web/a", 1)]), "transacted"],
  ])("%s does not store an entry that needs the windows' space", (_, write, kind) => {
    const shop = createShop(0.8);
    times(35, () => shop.countVisit());
    const key = entry("page", "web/c");
    // The windows take about 41,000 of the 80,000 free bytes, beyond their reserve.
    shop.write(write(key, 38_000));
    expect(shop.bench.entries("web/c")).toEqual(["page"]);
    expect(shop.write(write(key, 40_000)).kind).toBe(kind);
    expect(shop.bench.entries("web/c")).toEqual([]);
    expect(shop.bench.store.keys.windowCounters.entries).toBe(35);
  });

  test("an entry evicts no window if its own transaction adds windows", () => {
    const shop = createShop(0.8);
    times(35, () => shop.countVisit());
    const visit = { kind: "incr", key: windowKeyOf("web/".padEnd(900)), by: 1, ttlMs: 1e6 };
    shop.write(txn([put(entry("page", "web/c"), 38_000), visit]));
    shop.countVisit();
    expect([shop.entryBytes(), shop.bench.store.keys.windowCounters.entries]).toEqual([0, 37]);
  });

  if (isNamed)
    test.each([
      ["of other applications", "other/", 75_000],
      ["beyond their share", "web/", 30_000],
    ])("windows %s take no space from its entries", (_, prefix, bytes) => {
      const shop = createShop(0.8);
      for (let at = 0; at < 60; at++) {
        const key = windowKeyOf(`${prefix}${at}`.padEnd(900));
        shop.bench.write({ kind: "incr", key, by: 1, ttlMs: 1e6 });
      }
      expect(shop.putEntry(bytes).kind).toBe("written");
    });

  test("at level 11, windows beyond their reserve go before the data of jobs, but not before a larger cache", () => {
    const shop = createShop(0.4, 11);
    const { windowBytes } = shop;
    times(35, () => shop.countVisit());
    const before = windowBytes();
    times(250, () => shop.putEntry());
    expect(windowBytes()).toBe(before);
    times(30, () => shop.complete());
    // Half of the shared space, about 118,000 bytes, holds the data of 29 jobs.
    expect(shop.bench.jobsWithData.length).toBe(29);
    expect(windowBytes()).toBeWithin(30_000, 32 * 1024 + 1);
  });

  test.each([
    [11, ["complete", "countVisit"]],
    [12, ["complete"]],
  ])(
    "at level %d, unless the warning is on, %p leave a cache about a tenth of the quota",
    (level, floods) => {
      const outcomes = new Set();
      for (const otherShare of [0.5, 0.77, 0.79, 0.81, 0.99])
        for (const flood of floods) {
          const shop = createShop(otherShare, level);
          times(60, () => shop[flood]());
          for (let at = 0; at < 100; at++) at % 4 === 3 ? shop[flood]() : shop.putEntry();
          outcomes.add(shop.isWarning());
          if (!shop.isWarning()) expect(shop.entryBytes()).toBeGreaterThan(0.09 * quotaBytes);
        }
      expect(outcomes.size).toBe(2);
    },
  );
});

/** Adds 130 windows, which take about 1 MB. */
function addWindows(bench) {
  bench.apply({ kind: "time", unixMs: 2 ** 41, doubtMs: 0 });
  for (let at = 0; at < 130; at++)
    bench.write({ kind: "incr", key: windowKeyOf(`${at}`.padEnd(4000)), by: 1, ttlMs: 1e6 });
}

test("a new job's data evicts no window, even if it exceeds the reserve", () => {
  const bench = new Bench();
  for (let at = 0; at < 5; at++) bench.write(put(`other${at}`, 1e6));
  addWindows(bench);
  bench.setQuota(usedBytes(bench.store) + windowCounterBytes(bench.store));
  const job = { end: { finishedAt: 1 }, data: "d".repeat(800_000) };
  const reply = bench.write(putOperation("queue/q/:id/1", encodeUtf8(JSON.stringify(job))));
  expect([reply.kind, bench.store.keys.windowCounters.entries]).toEqual(["written", 130]);
});

describe("jobs whose results are far larger than their data", () => {
  function createHistory() {
    const bench = new Bench().setQuota(32 << 20);
    for (let at = 1; at <= 400; at++) {
      const job = { end: { finishedAt: at }, data: "d".repeat(4000), result: "r".repeat(16_000) };
      bench.write(putOperation(`queue/q/:id/${at}`, encodeUtf8(JSON.stringify(job))));
    }
    bench.fill(entry(""), 300, 1000);
    return bench;
  }

  test("give way to a lower quota page by page, and a smaller cache stays", () => {
    const bench = createHistory();
    const quotaBytes = usedBytesWithCaches(bench.store) - 1e6;
    bench.setQuota(quotaBytes);
    expect(bench.isTimerDue).toBe(true);
    for (let page = 0; page < 5; page++) bench.apply({ kind: "expire", leases: [] });
    expect([bench.isTimerDue, bench.entries().length]).toEqual([false, 300]);
  });

  /** Replaces the cache with windows, and lowers the quota to the store's size. */
  function createHistoryWithWindows() {
    const bench = createHistory();
    bench.write(clear(entry("")));
    addWindows(bench);
    const { store } = bench;
    const quotaBytes = usedBytes(store) + windowCounterBytes(store);
    return { bench: bench.setQuota(quotaBytes), quotaBytes, windows: store.keys.windowCounters };
  }

  test.each([
    ["a lower quota", 1.5e6, put("other", 0)],
    ["an entry", 0, put(entry("a"), 780_000)],
    ["an entry under a lower quota", 1.2e6, put(entry("a"), 200_000)],
    ["another key", 0, put("other", 500_000)],
  ])("give way to %s over several commands, and the windows stay", (_, lostBytes, write) => {
    const { bench, quotaBytes, windows } = createHistoryWithWindows();
    bench.setQuota(quotaBytes - lostBytes);
    bench.store.keys.limits = { ...bench.store.keys.limits, listBytesMax: 10_000 };
    expect(bench.write(write).kind).toBe("written");
    expect(bench.isTimerDue).toBe(true);
    for (let page = 0; page < 400 && bench.isTimerDue; page++)
      bench.apply({ kind: "expire", leases: [] });
    expect([bench.isTimerDue, windows.entries]).toEqual([false, 130]);
  });

  test("do not let a write exceed the quota by more than the reserve while windows can give way", () => {
    const bench = new Bench();
    const { store } = bench;
    for (let at = 1; at <= 30; at++) {
      const [data, result] = at <= 20 ? [300, 200_000] : [100_000, 0];
      const job = { end: { finishedAt: at }, data: "d".repeat(data), result: "r".repeat(result) };
      bench.write(putOperation(`queue/q/:id/${at}`, encodeUtf8(JSON.stringify(job))));
    }
    addWindows(bench);
    const totalBytes = () => usedBytes(store) + windowCounterBytes(store);
    const quotaBytes = totalBytes();
    expect(bench.setQuota(quotaBytes).write(put("other", 600_000)).kind).toBe("written");
    // Windows of an eighth of the reserve do not count toward the quota.
    expect(totalBytes() - quotaBytes - (9 / 8) * reserveBytesOf(quotaBytes)).toBeWithin(-9000, 1);
  });

  test("do not let a write exceed the quota while the cache can give way", () => {
    const bench = createHistory();
    const quotaBytes = usedBytesWithCaches(bench.store);
    bench.setQuota(quotaBytes);
    bench.store.keys.limits = { ...bench.store.keys.limits, listBytesMax: 1000 };
    expect(bench.write(put("other", 200_000)).kind).toBe("written");
    expect(usedBytesWithCaches(bench.store)).toBeLessThanOrEqual(quotaBytes);
  });
});

describe("deleting a range", () => {
  test.each([
    ["alone", (operation) => operation],
    ["in a transaction", (operation) => txn([operation], { isUnbounded: true })],
  ])("clears a large cache %s, and leaves the cache a/b alone", (_, wrap) => {
    const bench = new Bench().setQuota(24 << 20, 1 << 16);
    bench.write(put(entry("k", "a/b"), 1));
    bench.fill(entry("-".repeat(400), "a"), 18_000);
    bench.write(put("filler", 1 << 20));
    expect(bench.write(wrap(clear(cachePrefixOf("a")))).kind).not.toBe("range-too-large");
    expect([bench.entries("a"), bench.entries("a/b")]).toEqual([[], ["k"]]);
  });

  test.each([
    ["alone", 10_000, (operation) => operation],
    ["in a transaction", 5000, (operation) => txn([operation], { isUnbounded: true })],
  ])("evicts entries for the tombstones of other keys %s", (_, count, wrap) => {
    const bench = new Bench().setQuota(16 << 20, 1 << 16);
    bench.fill("k".repeat(1000), count);
    for (let at = 0; at < 160; at++) bench.write(put(entry(at), 100_000));
    const before = cacheBytes(bench.store);
    expect(bench.write(wrap(clear("k"))).kind).not.toBe("range-too-large");
    // The tombstones take about 10.5 MiB, of which a node has 8 MiB to spare.
    expect(before - cacheBytes(bench.store)).toBeWithin(2 << 20, 2.5 * 2 ** 20);
    expect(bench.keysBelow("k")).toEqual([]);
  });

  test("does not evict the entries that it deletes itself", () => {
    const bench = new Bench().setQuota(16 << 20, 1 << 16);
    bench.fill("k".repeat(1000), 10_000);
    bench.write(put(entry("k", "a"), 1));
    for (let at = 0; at < 40; at++) bench.write(put(entry(at), 100_000));
    const reply = bench.write({ ...clear(""), from: "k", to: cachePrefixOf("b") });
    // The tombstones lack 0.64 MB, which takes seven of the other entries.
    expect([reply.keys, bench.entries("a"), bench.entries().length]).toEqual([10_001, [], 33]);
  });

  test("a restore takes a store with only entries for empty, and deletes them", () => {
    const bench = new Bench();
    bench.fill(entry(""), 3000);
    const successor = { id: 2 ** 44, parent: 0, revision: 1000 };
    const begin = { kind: "restore-begin", mark: "mark", successor };
    bench.write(put("other", 1));
    expect(bench.write(begin)).toMatchObject({ reason: "not-empty" });
    bench.write({ kind: "delete", key: "other" });
    expect(bench.write(begin).kind).toBe("identity");
    const { size, revision, compactRevision } = bench.store.keys;
    expect([size, revision, compactRevision]).toEqual([0, 1000, 1000]);
  });
});

describe("the history", () => {
  test("does not keep the values of a busy cache, in its budget or in memory", () => {
    const bench = new Bench().setQuota(1 << 20, 1 << 20);
    const { keys } = bench.store;
    for (let at = 0; at < 1000; at++) bench.write(put(entry(at % 200), 10_000));
    expect(keys.compactRevision).toBe(1);
    expect(keys.allocatedBytes).toBeLessThan(1.25 * 2 ** 20);
  });

  /** The revisions are 2: a and other, 3: b, 4: a again, 5: b deleted. */
  function withChanges() {
    const bench = new Bench();
    bench.write(txn([put(entry("a"), 1), put("other", 2)]));
    bench.write(put(entry("b"), 3));
    bench.write(put(entry("a"), 4));
    bench.write({ kind: "delete", key: entry("b") });
    return bench;
  }
  const brief = ({ key, value, revision }) =>
    `${revision} ${key.split(":").at(-1)} ${value?.length ?? "-"}`;

  test.each([false, true])(
    "a watch omits the puts whose values are gone (compacted: %p)",
    (compacts) => {
      const { keys } = withChanges().store;
      const log = new ChangeLog(keys, { isNeeded: () => true, keptBytesMax: 1e6 });
      log.need(2);
      if (compacts) keys.compact(5);
      const part = { position: 0, changesMax: 10, bytesMax: 1e6 };
      const changes = [2, 3, 4, 5].flatMap((at) => log.changesAt(at, part, () => true).changes);
      expect(changes.map(brief)).toEqual(["2 other 2", "4 a 4", "5 b -"]);
    },
  );

  test("a backup gets them as deletions, or asks for no entries at all", () => {
    const bench = withChanges();
    bench.write(txn([put(entry("c"), 1), put("x", 1), put(entry("d"), 1), put("y", 1)]));
    const read = (kind, from, to, skip = 0) =>
      changePageSchema
        .decode(readChangePage(bench.store, { kind, from, to, skip }).bytes)
        .items.map(brief);
    expect(read("changes", 2, 5)).toEqual(["2 a -", "2 other 2", "3 b -", "4 a 4", "5 b -"]);
    expect(read("changes", 6, 6, 2)).toEqual(["6 d 1", "6 y 1"]);
    expect(read("changes-without-caches", 2, 6)).toEqual(["2 other 2", "6 x 1", "6 y 1"]);
    expect(read("changes-without-caches", 6, 6, 1)).toEqual(["6 y 1"]);
  });

  test.each([entry("a"), "~boat-channel/a"])(
    "the raise compacts the history of %s, which would be misread, and keeps the later history",
    (key) => {
      const bench = new Bench(8);
      const { keys } = bench.store;
      const log = new ChangeLog(keys, { isNeeded: () => true, keptBytesMax: 1 << 20 });
      log.need(2);
      const [{ revision: first }] = [bench.write(put(key, 1)), bench.write(put(key, 2))];
      bench.write({ kind: "delete", key });
      const { revision: later } = bench.write(put("~boat-d", 1));
      const answerTo = (kind, from) =>
        readChangePage(bench.store, { kind, from, to: later, skip: 0 }).kind;
      // A node that has not applied the raise cannot tell which changes a backup may leave out.
      expect(answerTo("changes-without-caches", first)).toBe("pending");
      expect(answerTo("changes", first)).toBe("data");
      bench.setLevel(9);
      expect([answerTo("changes", later - 1), answerTo("changes", later)]).toEqual([
        "gone",
        "data",
      ]);
      const part = { position: 0, changesMax: 9, bytesMax: 99 };
      expect(log.changesAt(first, part, () => true).changes).toMatchObject([{ key }]);
      bench.restart();
      expect(bench.store.keys.firstKnownRevision).toBe(later);
    },
  );

  test("the raise keeps the history of a store that never used the reserved prefixes", () => {
    const bench = new Bench(8);
    for (const key of ["~boat-cache", "~boat-cache0", "~boat-channel0"]) {
      bench.write(put(key, 1));
      bench.write({ kind: "delete", key });
    }
    bench.setLevel(9);
    expect(bench.store.keys.compactRevision).toBe(1);
  });

  test("a snapshot keeps the history from before the store had caches", () => {
    const bench = new Bench(8);
    bench.write(put(entry("a"), 5000));
    bench.write(put(entry("a"), 3000));
    bench.setLevel(9);
    expect(cacheBytes(bench.store)).toBeGreaterThan(3000);
    bench.write({ kind: "delete", key: entry("a") });
    const { historyBytes } = bench.store.keys;
    bench.restart();
    expect([bench.store.keys.historyBytes, cacheBytes(bench.store)]).toEqual([historyBytes, 0]);
  });
});

describe("rights", () => {
  const mayWrite = (actor, key) => covers(actor.rights.write, keyInterval(key));

  test("an existing named key covers its caches from level 9 on, also after a restart", () => {
    const bench = new Bench(8);
    const write = createKey(bench, "web", ["web/"], 5000);
    expect(write(put(entry("k", "web/c"), 1)).kind).toBe("denied");
    bench.setLevel(9);
    for (const _ of ["before", "after"]) {
      const kinds = ["web/c", "web", "other"].map((cache) => write(put(entry("k", cache), 1)).kind);
      // The keys of the cache "web" begin with "web/:", as those of such a queue do.
      expect(kinds).toEqual(["written", "written", "denied"]);
      expect(write(getOperation(entry("k", "config/c"))).kind).toBe("absent");
      expect(write(put(entry("k", "config/c"), 1)).kind).toBe("denied");
      bench.restart();
    }
  });

  test("a child key stays valid, and covers caches only as far as its parent does", () => {
    const bench = new Bench(8);
    const key = (id) => ({ id: id.repeat(32), secret: 1, createdAt: 0, expiresAt: null });
    const everythingElse = [{ access: "readwrite", from: "", to: "~", coversNames: false }];
    const parents = { a: prefixGrants({ read: [], write: ["web/"] }), b: everythingElse };
    for (const [name, grants] of Object.entries(parents))
      bench.write({ kind: "access", change: { kind: "create-key", name, grants, key: key(name) } });
    const grants = prefixGrants({ read: [], write: ["web/x/"] });
    const child = childSchema.encode({ grants, expiresAt: 2 ** 45, nonce: 1 });
    const rightsOfChild = (name) => {
      const { access } = bench.store;
      const actor = actorOfAuthor(access, { serial: access.byName.get(name).serial, name, child });
      return ["web/x/k", entry("k", "web/x/c"), entry("k", "web/y")].map((one) =>
        mayWrite(actor, one),
      );
    };
    expect(rightsOfChild("a")).toEqual([true, false, false]);
    bench.setLevel(9);
    expect(rightsOfChild("a")).toEqual([true, true, false]);
    expect(rightsOfChild("b")).toEqual([true, false, false]);
  });
});

test("a recovery does not turn existing keys into entries", () => {
  const position = { index: 5, term: 1, time: 0 };
  const request = { kind: "request", session: 1, sequence: 1, acknowledged: 1 };
  const written = (key) => ({
    ...position,
    kind: "command",
    body: encodeCommand({ ...request, operation: put(key, 1) }),
  });
  const levelAfter = (log, snapshot?) =>
    recoveryJumpEntries(log, {
      snapshotRevision: 1,
      snapshot,
      unixMs: 2e12,
      random: seededRandom(1),
    })[0].body;
  const [old, current] = [new Bench(8), new Bench()];
  for (const bench of [old, current]) bench.write(put(entry("a"), 1));
  expect([
    levelAfter([written("a")]),
    levelAfter([written(entry("a"))]),
    levelAfter([{ ...position, kind: "level", body: 9 }, written(entry("a"))]),
    levelAfter([written("a")], old.store),
    levelAfter([written(entry("a"))], current.store),
  ]).toEqual([previousReleaseLevel, 8, 9, 8, latestLevel]);
});

describe("what operators see", () => {
  const status = (bench) => fullStatus.format(storeDefinition().describeInFull(bench.machine));

  test("the status has the caches' size and evictions, or the keys that block level 9", () => {
    const [current, old] = [new Bench(9).setQuota(4000), new Bench(8)];
    expect(status(old)).toBe("(node)");
    for (const bench of [current, old])
      for (const name of "abc") bench.write(put(entry(name), 1000));
    const bytes = 2 * (160 + 2 * entry("a").length + 1000);
    expect(status(current)).toBe(`(node (caches (bytes ${bytes}) (entries 2) (evictions 1)))`);
    expect(status(old)).toBe("(node (reserved-keys 3))");
    const { pacing } = current.machine;
    expect([pacing.memoryBytes(), pacing.evictableBytes()]).toEqual([bytes, bytes]);
  });

  test("the breakdown of the space, which a restore relies on, leaves the caches out", () => {
    const bench = new Bench().setQuota(100_000);
    const space = () =>
      fullStatus.format(
        capacityFact(
          { machine: () => bench.machine, members: () => [1] },
          () => bench.store.quota,
        ).describe(),
      );
    bench.write(put("a", 27));
    expect(space()).not.toContain("breakdown");
    bench.write(put(entry("a"), 5000));
    expect(space()).toContain("(breakdown (stored 100) (index 0)");
  });

  test("caches raise no warning, and are not blamed for a store that other data fills", () => {
    const bench = new Bench().setQuota(100_000);
    const write = createKey(bench, "web", ["web/"], 20_000);
    bench.write(put("a/1", 30_000));
    for (let at = 0; at < 100; at++) bench.write(put(entry(at), 1000));
    for (let at = 0; at < 100; at++) write(put(entry(at, "web/c"), 1000));
    const uses = () => new StoreUses().measure(bench.store, null, 0);
    const shares = uses().flatMap(({ limit, used, max }) =>
      ["bytes", "named-key"].includes(limit) ? used / max : [],
    );
    expect(shares).toEqual([0.75, 0.75]);

    bench.write({ kind: "delete", key: "a/1" });
    for (const prefix of "abcdefghi") bench.write(put(`${prefix}/1`, prefix === "c" ? 9900 : 9000));
    expect(cacheBytes(bench.store)).toBeGreaterThan(15_000);
    expect(uses()[0].used).toBe(usedBytes(bench.store));
    expect(uses()[0].findTop().name).toBe('prefix "c/"');
  });
});
