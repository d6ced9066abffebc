/** Tests that increments of counters keep to their shares of the quota and of the reserve. */
import { describe, expect, test } from "bun:test";
import {
  counterKeyOf,
  isRateLimitKeyBytes,
  windowKeyOf,
} from "../../../src/operations/counter-keys.ts";
import { reserveBytesOf } from "../../../src/operations/limits.ts";
import { rateLimitIntervals } from "../../../src/store/keys/range-sizes.ts";
import { mustTrimCaches } from "../../../src/store/space/eviction.ts";
import {
  cacheBytes,
  rateLimitBytes,
  usedBytes,
  windowCounterBytes,
} from "../../../src/store/space/usage.ts";
import { setLevel } from "../../../src/store/store.ts";
import { createKey, put, SessionStore } from "./session-store.ts";

const quotaBytes = 100_000;
const reserveBytes = reserveBytesOf(quotaBytes);
const txn = (...success) => ({
  kind: "txn",
  compare: { kind: "and", operands: [] },
  success,
  failure: [],
});
const incr = (key, by = 1) => ({ kind: "incr", key, by, ttlMs: 1e6 });
/** The key with which the adapters of release 0.11.0 read the clock. */
const clockKeyOf = (key) => `${key}/now`;
const remove = (key) => ({ kind: "delete", key });

function createStore({ level = 9, memoryBytes = quotaBytes, isFull = false } = {}) {
  const bench = new SessionStore(level);
  bench.apply({ kind: "time", unixMs: 2 ** 41, doubtMs: 0 });
  bench.apply({ kind: "quota", quota: { memoryBytes, diskBytes: 1e12, historyBytes: 1e6 } });
  if (!isFull) return bench;
  bench.write(put("filler", 0));
  bench.write(put("filler", memoryBytes - usedBytes(bench.store)));
  return bench;
}

/** Writes until the store refuses, and returns that reply and the number of accepted writes. */
function flood(bench, operationAt) {
  for (let count = 0; ; count++) {
    const reply = bench.write(operationAt(count));
    if (reply.kind === "store-full") return { reply, count };
  }
}

describe.each([
  ["an increment", incr],
  [
    "a transaction",
    (key, by) => txn(incr(key, by), put(clockKeyOf(key), 0), remove(clockKeyOf(key))),
  ],
  ["a replacement", (key, by) => txn(remove(key), incr(key, by))],
])("%s", (_, write) => {
  const create = (at) => write(counterKeyOf(`${at}`), 1);
  const grow = (at) => write(counterKeyOf(`${at}`), 10 ** 14);

  test("creates counters up to a fifth of the quota, and existing ones can still grow", () => {
    const bench = createStore();
    const { reply, count } = flood(bench, create);
    expect(reply).toEqual({ kind: "store-full", resource: "rate-limits", quotaBytes: 20_000 });
    expect(bench.store.keys.sizes.bytesIn(rateLimitIntervals)).toBeWithin(19_900, 20_001);
    bench.restart();
    expect(flood(bench, grow).count).toBe(count);
    expect(bench.write(put("k", 10_000)).kind).toBe("written");
  });

  test("creates counters in a tenth of the reserve, and existing ones can still grow", () => {
    const memoryBytes = 500_000;
    const bench = createStore({ memoryBytes, isFull: true });
    const { reply, count } = flood(bench, create);
    expect(reply.resource).toBe("memory");
    expect(memoryBytes + reserveBytes / 10 - usedBytes(bench.store)).toBeWithin(0, 200);
    expect(flood(bench, grow).count).toBe(count);
  });

  test("is an ordinary write below level 9", () => {
    expect(flood(createStore({ level: 8 }), create).reply.resource).toBe("memory");
    expect(createStore({ level: 8, isFull: true }).write(create(0)).kind).toBe("store-full");
  });

  test("counts toward the quota of a named key whose prefix covers the name", () => {
    const send = createKey(createStore(), "web", ["web/"], 150);
    const kinds = ["web/a", "web/b", "other"].map(
      (name) => send(write(counterKeyOf(name), 1)).kind,
    );
    expect(kinds.slice(1)).toEqual(["store-full", "denied"]);
    expect(["incremented", "transacted"]).toContain(kinds[0]);
  });
});

const key = counterKeyOf("a");

test.each([
  ["another key under `rate-limit/`", incr("rate-limit/a")],
  ["a key with the mark elsewhere", incr(key.slice(1))],
  ["the key that reads the clock", incr(clockKeyOf(key))],
  ["a put of a counter's key", put(key, 1)],
  ["a counter that is then overwritten", txn(incr(key), put(key, 1000))],
  ["a counter beside another key", txn(incr(key), put("other", 1))],
])("%s may not use the reserve", (_, operation) => {
  expect(createStore({ isFull: true }).write(operation).kind).toBe("store-full");
});

test.each([
  ["increments of other keys", (at) => incr(`rate-limit/${at}`)],
  ["the puts of a restore", (at) => txn(put(counterKeyOf(`${at}`), 1))],
])("the share does not limit %s", (_, operationAt) => {
  expect(flood(createStore(), operationAt).reply.resource).toBe("memory");
});

describe.each([
  ["an increment", incr],
  ["a transaction", (key) => txn(incr(key))],
])("%s of a key without an expiry", (_, write) => {
  test.each([
    [9, "k", false],
    [10, "k", true],
    [10, counterKeyOf("blocked"), false],
  ])("at level %d, gives %s its TTL: %p", (level, key, hasTtl) => {
    const bench = createStore({ level });
    bench.write({ kind: "incr", key, by: 1 });
    bench.write(write(key));
    bench.restart();
    expect(bench.store.keys.peek(key).lease !== 0).toBe(hasTtl);
  });
});

describe("at level 10, the rate limits' share", () => {
  const create = (at) => incr(counterKeyOf(`web/${at}`));
  const grow = (at) => incr(counterKeyOf(`web/${at}`), 10 ** 14);

  test("counts the TTLs, but not the window counters", () => {
    const bench = createStore({ level: 10 });
    for (let at = 0; at < 50; at++) bench.write(incr(windowKeyOf(`${at}`)));
    const { reply, count } = flood(bench, create);
    expect(reply).toEqual({ kind: "store-full", resource: "rate-limits", quotaBytes: 20_000 });
    bench.restart();
    expect(usedBytes(bench.store)).toBeWithin(19_800, 20_001);
    expect(rateLimitBytes(bench.store)).toBe(usedBytes(bench.store));
    expect(flood(bench, grow).count).toBe(count);
    expect(bench.write(incr(windowKeyOf("new"))).kind).toBe("incremented");
    expect(bench.write({ kind: "incr", key: windowKeyOf("no TTL"), by: 1 })).toEqual(reply);
  });

  test("applies within a named key's quota, and counts only that key's counters", () => {
    const bench = createStore({ level: 10 });
    for (let at = 0; at < 20; at++) bench.write(incr(counterKeyOf(`other/${at}`)));
    bench.write(create(0));
    const write = createKey(bench, "web", ["web/"], 10_000);
    const { reply, count } = flood({ write }, create);
    expect([reply.resource, reply.quotaBytes, count]).toEqual(["rate-limits", 2000, 11]);
  });

  test("lets the counters grow that level 9 has admitted", () => {
    const bench = createStore();
    const write = createKey(bench, "web", ["web/"], 30_000);
    const { count } = flood({ write }, create);
    setLevel(bench.store, 10);
    expect(rateLimitBytes(bench.store)).toBeGreaterThan(30_000);
    expect(flood({ write }, grow).count).toBe(count);
  });
});

describe("window counters", () => {
  const hit = (name) => incr(windowKeyOf(name));
  const has = (bench, name) => bench.store.keys.has(windowKeyOf(name));
  function hitMany(write, count, prefix = "") {
    for (let at = 0; at < count; at++) expect(write(hit(prefix + at)).kind).toBe("incremented");
  }
  const isJustBelow = (bytes, limit) => expect(limit - bytes).toBeWithin(0, 320);

  test("use a fifth of the quota, and the one that was written longest ago is evicted", () => {
    const bench = createStore({ level: 10 });
    hitMany((operation) => bench.write(operation), 60);
    bench.write(hit("0"));
    bench.restart();
    hitMany((operation) => bench.write(operation), 30, "later");
    expect(["0", "1", "59"].map((name) => has(bench, name))).toEqual([true, false, true]);
    isJustBelow(windowCounterBytes(bench.store), 20_000);
    const { entries, evictions } = bench.store.keys.windowCounters;
    expect([entries + evictions, usedBytes(bench.store)]).toEqual([90, 0]);
  });

  test("are ordinary counters at level 9, and are evicted once the level rises", () => {
    const bench = createStore();
    const { reply, count } = flood(bench, (at) => hit(`${at}`));
    expect(reply.resource).toBe("rate-limits");
    setLevel(bench.store, 10);
    expect([usedBytes(bench.store), mustTrimCaches(bench.store)]).toEqual([0, true]);
    bench.apply({ kind: "expire", leases: [] });
    expect([has(bench, "0"), has(bench, `${count - 1}`)]).toEqual([false, true]);
    isJustBelow(windowCounterBytes(bench.store), 20_000);
  });

  describe.each(["the store's", "a named key's"])("within %s quota", (owner) => {
    const bytes = 1_000_000;
    function setUp() {
      const isNamed = owner === "a named key's";
      const bench = createStore({ level: 10, memoryBytes: isNamed ? 10 * bytes : bytes });
      if (isNamed) bench.write(hit("other"));
      const otherBytes = windowCounterBytes(bench.store);
      const write = isNamed
        ? createKey(bench, "web", ["web/"], bytes)
        : (operation) => bench.write(operation);
      const ownBytes = () => windowCounterBytes(bench.store) - otherBytes;
      hitMany(write, 700, "web/");
      return { bench, write, ownBytes, isNamed };
    }

    test("give way to other data after the caches, down to their reserve", () => {
      const { bench, write, ownBytes, isNamed } = setUp();
      const reservedBytes = reserveBytesOf(bytes) / 8;
      isJustBelow(ownBytes(), 200_000);
      write(put("~boat-cache/web/:a", 100_000));
      write(put("web/data", 800_000));
      expect(cacheBytes(bench.store)).toBe(0);
      isJustBelow(ownBytes(), 200_000);
      write(put("web/data", 900_000 - 80));
      isJustBelow(ownBytes(), 100_000 + reservedBytes);
      expect(write(put("web/data", bytes - 80)).kind).toBe("written");
      hitMany(write, 200, "web/full");
      isJustBelow(ownBytes(), reservedBytes);
      expect(write(hit("web/full150")).value).toBe(2);
      expect(write(put("web/more", 1)).kind).toBe("store-full");
      expect(has(bench, "other")).toBe(isNamed);
    });
  });

  test("keep their reserve in a store that is beyond its quota, without endless trimming", () => {
    const bench = createStore({ level: 10, memoryBytes: 1_000_000, isFull: true });
    hitMany((operation) => bench.write(operation), 200);
    bench.write(incr(counterKeyOf("block")));
    expect(usedBytes(bench.store)).toBeGreaterThan(1_000_000);
    isJustBelow(windowCounterBytes(bench.store), reserveBytesOf(1_000_000) / 8);
    expect(mustTrimCaches(bench.store)).toBe(false);
  });

  test("that a restore puts are never refused", () => {
    const bench = createStore({ level: 10, isFull: true });
    const expiry = { kind: "ttl", ttlMs: 1e6 };
    for (let at = 0; at < 100; at++)
      expect(bench.write(txn({ ...put(windowKeyOf(`${at}`), 1), expiry })).kind).toBe("transacted");
    isJustBelow(windowCounterBytes(bench.store), 20_000);
  });
});

test("a key's bytes are not read beyond its end", () => {
  const bytes = Buffer.from("rate-limit/name");
  expect([10, 11].map((to) => isRateLimitKeyBytes({ bytes, from: 0, to }))).toEqual([false, true]);
});
