/** Tests that increments of counters share the rate limits' part of the quota and of the reserve. */
import { describe, expect, test } from "bun:test";
import { clockKeyOf, counterKeyOf } from "../../../src/operations/counter-keys.ts";
import { reserveBytesOf } from "../../../src/operations/limits.ts";
import { usedBytes } from "../../../src/store/keys/quota.ts";
import { rateLimitIntervals } from "../../../src/store/keys/range-sizes.ts";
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
