/** Reading and writing keys: values, conditions, ranges, history, TTLs and `txn`. */
import { expect } from "bun:test";
import type { Context } from "../context.ts";
import { errorOf, keysOf, test, times } from "../suite.ts";

/** Writes `count` keys named `prefix0000`, `prefix0001` and so on. Each key's value is its name. */
async function fill(t: Context, prefix: string, count: number): Promise<string[]> {
  const keys = times(count, (at) => prefix + `${at}`.padStart(4, "0"));
  for (let at = 0; at < count; at += 400)
    await t.boat.txn({ do: keys.slice(at, at + 400).map((key) => ({ put: key, value: key })) });
  return keys;
}

/**
 * Writes a key and returns its revision, which is an upper bound for all earlier revisions. Even a
 * `test.alone` can see gaps between its revisions, because the leases of earlier tests expire.
 */
const nextRevision = async (t: Context): Promise<number> => (await t.boat.put("next", "")).revision;

test("text, bytes and JSON are read back unchanged", async (t) => {
  const { revision } = await t.boat.put("text", "blau\nü");
  await t.boat.put("bytes", new Uint8Array([0, 255]));
  await t.boat.put("json", { list: [1, null] });
  expect(await t.boat.get("text")).toMatchObject({ key: "text", revision });
  expect((await t.boat.get("text"))?.text()).toBe("blau\nü");
  expect((await t.boat.get("bytes"))?.bytes).toEqual(new Uint8Array([0, 255]));
  expect((await t.boat.get("json"))?.json<unknown>()).toEqual({ list: [1, null] });
  expect(await t.boat.get("missing")).toBeNull();
});

test("put copies bytes at call time, from a Buffer, an ArrayBuffer or a DataView", async (t) => {
  const bytes = Buffer.from("abcd");
  const views = [bytes, bytes.buffer.slice(bytes.byteOffset, bytes.byteOffset + 4)];
  const writes = [...views, new DataView(bytes.buffer, bytes.byteOffset, 4)].map((value, at) =>
    t.boat.put(`${at}`, value),
  );
  bytes.fill(0);
  await Promise.all(writes);
  expect((await t.boat.list()).map((entry) => entry.text())).toEqual(["abcd", "abcd", "abcd"]);
});

test("a byte order mark is preserved in keys and text(), but ignored by json()", async (t) => {
  await t.boat.put("\ufeffid", "\ufeff1");
  const [entry] = await t.boat.list();
  expect([entry?.key, entry?.text(), entry?.json<number>()]).toEqual(["\ufeffid", "\ufeff1", 1]);
});

test("a failed condition throws an error that contains the current revision", async (t) => {
  const { revision } = await t.boat.put("guarded", "1");
  const taken = await errorOf(t.boat.put("guarded", "2", { ifAbsent: true }));
  expect(taken).toMatchObject({ name: "ConditionFailedError", revision, applied: "no" });
  await t.boat.put("guarded", "2", { ifRevision: revision });
  await errorOf(t.boat.put("guarded", "3", { ifRevision: revision }));
  expect((await t.boat.get("guarded"))?.text()).toBe("2");
});

test("a range or a lease that is undefined is an error, but a cursor is not", async (t) => {
  await t.boat.put("k", "kept");
  const missing = undefined as never;
  for (const call of [
    () => t.boat.list({ prefix: missing }),
    () => t.boat.count({ to: missing }),
    () => t.boat.put("k", "new", { lease: missing }),
  ])
    expect(await errorOf(call())).toMatchObject({ code: "invalid-argument" });
  const [entry] = await t.boat.list({ prefix: "k", from: missing }, { limit: missing });
  expect(entry?.text()).toBe("kept");
});

test("a condition that is undefined is an error, and nothing is written", async (t) => {
  await t.boat.put("k", "kept");
  const missing = undefined as never;
  for (const call of [
    () => t.boat.put("k", "new", { ifRevision: missing }),
    () => t.boat.put("k", "new", { ifAbsent: missing }),
    () => t.boat.delete("k", { ifRevision: missing }),
    () => t.boat.delete({ prefix: "k" }, { ifRevision: missing }),
    () => t.boat.txn({ if: missing, do: [{ delete: "k" }] }),
  ])
    expect(await errorOf(call)).toMatchObject({ code: "invalid-argument", applied: "no" });
  expect((await t.boat.get("k"))?.text()).toBe("kept");
});

test("of two clients that have read a missing key, one wins the compare-and-swap", async (t) => {
  const clients = [t.boat, t.other];
  const entries = await Promise.all(clients.map((boat) => boat.get("seat")));
  const outcomes = await Promise.allSettled(
    clients.map((boat, at) => boat.put("seat", "", { ifRevision: entries[at]?.revision ?? 0 })),
  );
  expect(outcomes.map(({ status }) => status).sort()).toEqual(["fulfilled", "rejected"]);
});

test("a signal in place of the options is an error", async (t) => {
  const error = await errorOf(t.boat.put("k", "", AbortSignal.abort() as never));
  expect([error.code, await t.boat.get("k")]).toEqual(["invalid-argument", null]);
});

test("a Buffer inside a JSON value is an error", async (t) => {
  const file = Buffer.from("hi");
  const load = (value: object) => () =>
    t.boat.cache("c").getOrLoad("k", () => value, { ttlMs: 1e5 });
  for (const call of [() => t.boat.put("k", { file }), load(file), load({ file })])
    expect(await errorOf(call)).toMatchObject({ code: "value-not-json" });
});

test("a namespace whose prefix would cover its neighbors needs `widePrefixes`", async (t) => {
  await t.boat.put("tenant/12/order", "");
  for (const prefix of ["tenant/1", "tenant", "müller", "租户"])
    expect(await errorOf(() => t.boat.namespace(prefix))).toMatchObject({
      code: "invalid-argument",
    });
  expect(await t.boat.namespace("tenant/1/").list()).toHaveLength(0);
  const wide = t.boat.namespace("tenant/1", { widePrefixes: true });
  expect(keysOf(await wide.list())).toEqual(["2/order"]);
});

test("a copy of a result has all of its fields", async (t) => {
  const limit = await t.boat.rateLimit("api", { limit: 5, windowMs: 60_000 });
  expect(JSON.parse(JSON.stringify(limit)).resetMs).toBeGreaterThan(0);
  await t.boat.put("k", { a: 1 });
  expect({ ...(await t.boat.get("k")) }.changedAt).toBeNumber();
  await using mirror = await t.boat.mirror();
  expect({ ...mirror.get("k") }).toMatchObject({ value: { a: 1 }, changedAt: expect.any(Number) });
});

test("an increment gives its TTL to a permanent counter, but keeps a TTL or a lease", async (t) => {
  const [ttlMs, hourMs] = [600_000, 3_600_000];
  const lease = await t.boat.lease({ ttlMs: hourMs });
  const increments = {
    plain: (key: string) => t.boat.increment(key, 1, { ttlMs }),
    txn: (key: string) => t.boat.txn({ do: [{ increment: key, ttlMs }] }),
    tx: (key: string) => t.boat.transact((tx) => tx.increment(key, 1, { ttlMs })),
  };
  for (const [key, increment] of Object.entries(increments))
    for (const [expiry, leftMs] of [
      [{}, ttlMs],
      [{ ttlMs: hourMs }, hourMs],
      [{ lease }, hourMs],
    ] as const) {
      await t.boat.put(key, "0", expiry);
      await increment(key);
      expect(await t.boat.ttl(key)).toBeWithin(leftMs / 2, leftMs + 1000);
    }
});

test("a delete with ifRevision deletes only that version", async (t) => {
  const { revision } = await t.boat.put("k", "1");
  await t.boat.put("kk", "other");
  expect(await errorOf(t.boat.delete("k", { ifRevision: revision + 9 }))).toMatchObject({
    name: "ConditionFailedError",
    revision,
  });
  expect(await t.boat.delete("k", { ifRevision: revision })).toBe(1);
  expect(await errorOf(t.boat.delete("k", { ifRevision: revision }))).toMatchObject({
    revision: 0,
  });
  expect(await t.boat.delete("k", { ifRevision: 0 })).toBe(0);
});

test.alone(
  "a list carries the store's revision, even when empty, and is still a plain array",
  async (t) => {
    const changedAt = expect.any(Number);
    const first = await t.boat.put("a", "1");
    const { revision } = await t.boat.put("b", "2");
    const entries = await t.boat.list({ prefix: "a" });
    const empty = await t.boat.list({ prefix: "none" });
    expect(Object.keys(entries)).toEqual(["0"]);
    expect(await t.boat.list({}, { keysOnly: true })).toStrictEqual([
      { key: "a", revision: first.revision, changedAt },
      { key: "b", revision, changedAt },
    ] as never);
    const next = await nextRevision(t);
    for (const list of [entries, empty]) expect(list.revision).toBeWithin(revision, next);
    if (t.isExact) expect([revision, next]).toEqual([first.revision + 1, first.revision + 2]);
  },
);

test("`limit` and `reverse` work across pages", async (t) => {
  const keys = await fill(t, "k/", 2100);
  await t.boat.put("l", "");
  for (const reverse of [false, true]) {
    for (const limit of [1, 1000, 1001, 2100, 5000]) {
      const entries = await t.boat.list({ prefix: "k/" }, { limit, reverse });
      const expected = (reverse ? keys.toReversed() : keys).slice(0, limit);
      expect(entries.map((entry) => entry.text())).toEqual(expected);
      expect(entries.hasMore).toBe(limit < 2100);
    }
  }
  const range = { from: "k/0005", to: "k/0007" };
  expect(keysOf(await t.boat.list(range, { reverse: true, keysOnly: true }))).toEqual([
    "k/0006",
    "k/0005",
  ]);
  expect(await t.boat.list({ prefix: "none" }, { reverse: true })).toHaveLength(0);
});

for (const reverse of [false, true])
  test(`all pages are read at the same revision (reverse: ${reverse})`, async (t) => {
    await fill(t, "k/", 1500);
    const sizes: number[] = [];
    for await (const page of t.boat.pages({ prefix: "k/" }, { reverse })) {
      sizes.push(page.length);
      await t.boat.delete({ prefix: "k/" });
    }
    expect(sizes).toEqual([1000, 500]);
  });

test("a list that spans several pages is a consistent snapshot", async (t) => {
  await Promise.all(Array.from({ length: 1200 }, (_, at) => t.boat.put(`many/${at}`, "")));
  let isListing = true;
  const write = async (): Promise<void> => {
    for (let value = "1"; isListing; value += "1")
      await t.boat.txn({ do: ["many/", "many/~"].map((put) => ({ put, value })) });
  };
  const writing = write();
  for (let round = 0; round < 20; round++) {
    const entries = await t.boat.list({ prefix: "many/" });
    const [first, last] = [entries[0], entries.at(-1)].map((entry) => entry?.text());
    expect(first).toBe(last!);
  }
  isListing = false;
  await writing;
  expect(await t.boat.delete({ prefix: "many/", from: "many/2", to: "many/3" })).toBe(111);
  expect(await t.boat.list({ prefix: "many/" })).toHaveLength(1202 - 111);
});

test.alone("count and history can read both current and past revisions", async (t) => {
  await fill(t, "k/", 3);
  const { revision } = await t.boat.put("k/0000", "new");
  await t.boat.delete("k/0000");
  expect([await t.boat.count({ prefix: "k/" }), await t.boat.count({}, { at: revision })]).toEqual([
    2, 3,
  ]);
  const versions = await t.boat.history("k/0000");
  expect(versions.map((one) => (one.type === "put" ? one.text() : null))).toEqual([
    null,
    "new",
    "k/0000",
  ]);
  const deletedAt = versions[0]!.revision;
  expect(deletedAt).toBeWithin(revision + 1, await nextRevision(t));
  expect(await t.boat.history("k/0000", { limit: 1 })).toMatchObject([
    { type: "delete", key: "k/0000", revision: deletedAt },
  ]);
});

test.alone("earlier revisions can be read until they are compacted", async (t) => {
  const { revision } = await t.boat.put("k", "1");
  const second = await t.boat.put("k", "2");
  await t.boat.put("other", "");
  expect((await t.boat.get("k", { at: revision }))?.text()).toBe("1");
  expect(await t.boat.list({}, { at: revision })).toHaveLength(1);
  await t.boat.compact(second.revision);
  expect((await t.boat.get("k", { at: second.revision }))?.text()).toBe("2");
  const unavailable = { code: "revision-unavailable", applied: "no" };
  expect(await errorOf(t.boat.get("k", { at: revision }))).toMatchObject(unavailable);
  expect(await errorOf(t.boat.compact(revision + 1000))).toMatchObject(unavailable);
});

test("a transaction runs either its `do` steps or its `else` steps", async (t) => {
  const claim = (value: string) =>
    t.boat.txn({
      if: [{ key: "owner", exists: false }],
      do: [{ put: "owner", value }, { increment: "owners" }, { delete: "missing" }],
      else: [{ get: "owner" }],
    });
  expect(await claim("a")).toMatchObject({ succeeded: true, results: [null, 1, false] });
  const second = await claim("b");
  expect(second.succeeded).toBe(false);
  expect(second.results).toMatchObject([{ key: "owner" }]);
});

test("a transaction can compare, list and delete ranges", async (t) => {
  await fill(t, "q/", 3);
  const { revision } = await t.boat.list();
  const range = { prefix: "q/" };
  const { results } = await t.boat.txn({
    if: [
      { ...range, exists: true },
      { ...range, maxRevision: revision },
    ],
    do: [{ list: range, limit: 2 }, { delete: range }],
  });
  expect(results).toMatchObject([[{ key: "q/0000" }, { key: "q/0001" }], 3]);
  expect(results[0]).toHaveProperty("hasMore", true);
  await t.boat.put("q/new", "");
  expect((await t.boat.txn({ if: [{ ...range, maxRevision: revision }], do: [] })).succeeded).toBe(
    false,
  );
});

test("writes in a transaction accept a lease or a TTL", async (t) => {
  const lease = await t.boat.lease({ ttlMs: 60_000 });
  const hit = { increment: "n", ttlMs: t.isExact ? 5000 : 3_600_000 };
  const puts = [
    { put: "a", value: "", ttlMs: 500 },
    { put: "b", value: "", lease },
  ];
  expect((await t.boat.txn({ do: [...puts, hit, hit] })).results).toEqual([null, null, 1, 2]);
  await t.within(2000, async () => expect(keysOf(await t.boat.list())).toEqual(["b", "n"]));
  await lease.revoke();
  await t.within(4000, async () => expect(await t.boat.count()).toBe(t.isExact ? 0 : 1));
});

test.simulated(
  "a counter's TTL starts when the key is created, and later increments do not extend it",
  async (t) => {
    const hit = () => t.boat.increment("rate", 1, { ttlMs: 10_000 });
    expect((await Promise.all([hit(), hit(), hit()])).sort()).toEqual([1, 2, 3]);
    await t.sleep(7000);
    expect(await hit()).toBe(4);
    expect(await t.boat.ttl("rate")).toBeWithin(2500, 3200);
    await t.sleep(4000);
    await t.boat.put("rate-2", "");
    expect([await t.boat.ttl("rate"), await t.boat.ttl("rate-2")]).toEqual([
      null,
      Number.POSITIVE_INFINITY,
    ]);
    expect(await hit()).toBe(1);
  },
);

// A watch of another test could hold these writes back until after the abort.
test.alone(
  "`settle` on a delete with `ifRevision` reports whether the key was deleted",
  async (t) => {
    const { revision } = await t.boat.put("k", "1");
    for (const ifRevision of [revision + 1, revision]) {
      const stop = new AbortController();
      const failed = t.boat
        .delete("k", { ifRevision, signal: stop.signal })
        .catch((error) => error);
      stop.abort();
      expect(await (await failed).settle()).toMatchObject({ applied: ifRevision === revision });
    }
  },
);

test.alone("a failed call can be settled after an abort", async (t) => {
  const stop = new AbortController();
  const call = errorOf(t.boat.put("k", "1", { signal: stop.signal }));
  stop.abort();
  expect(await (await call).settle()).toEqual({ applied: true });
  expect((await t.boat.get("k"))?.text()).toBe("1");
});

test("a negative timeout counts as already expired", async (t) => {
  expect(await errorOf(t.boat.get("k", { timeoutMs: -1 }))).toMatchObject({ name: "TimeoutError" });
  expect(await t.boat.lock("free", { waitMs: -1 }, () => "held")).toBe("held");
});

test("a key with a TTL expires, and `ttl` reports the time that is left", async (t) => {
  await t.boat.put("long", "", { ttlMs: 3_600_000 });
  await t.boat.put("long", "changed", { keepLease: true });
  await t.boat.increment("short", 1, { ttlMs: 300 });
  await t.boat.put("forever", "");
  await t.within(600, async () => expect(await t.other.get("short")).toBeNull());
  expect(await t.other.ttl("long")).toBeWithin(3_500_000, 3_600_000);
  expect(await t.other.ttl("short")).toBeNull();
  expect(await t.other.ttl("forever")).toBe(Number.POSITIVE_INFINITY);
});

test("concurrent increments from two clients each return a different number", async (t) => {
  const counts = await Promise.all(times(40, (at) => (at % 2 ? t.boat : t.other).increment("n")));
  expect(counts.toSorted((a, b) => a - b)).toEqual(times(40, (at) => at + 1));
  await t.boat.put("text", "x");
  const error = await errorOf(t.boat.increment("text"));
  expect(error).toMatchObject({ code: "not-an-integer", applied: "no" });
});

test("a value of 1 MB is stored, and a key or value beyond the limits is rejected", async (t) => {
  const value = new Uint8Array(1_000_000).map((_, at) => at % 251);
  await t.boat.put("large", value);
  expect((await t.other.get("large"))?.bytes).toEqual(value);
  const calls = {
    "value-too-long": () => t.boat.put("k", new Uint8Array(2 << 20)),
    "key-too-long": () => t.boat.put("k".repeat(2 << 20), ""),
    "key-empty": () => t.boat.get(""),
    "invalid-argument": () => t.boat.put("k", "", { ttl: 500 }),
  };
  for (const [code, call] of Object.entries(calls))
    expect(await errorOf(call)).toMatchObject({ name: "BoatError", code, applied: "no" });
  expect(await t.boat.delete({ prefix: "" })).toBe(1);
});
test("key calls in a namespace see only its keys, with the prefix stripped", async (t) => {
  const app = t.boat.namespace("é/").namespace("app/");
  const outside = ["a", "é/app", "é/app/", "é/app0"];
  for (const key of outside) await t.boat.put(key, "outside");
  const lease = await app.lease({ ttlMs: 500_000 });
  await app.put("a", "1", { lease });
  await app.put("a", "2", { keepLease: true });
  expect([await app.increment("n"), await app.count(), keysOf(await app.history("a"))]).toEqual([
    1,
    2,
    ["a", "a"],
  ]);
  expect(await app.ttl("a")).toBeWithin(t.isExact ? 499_000 : 400_000, 500_001);
  expect(keysOf(await app.list({}, { reverse: true }))).toEqual(["n", "a"]);
  expect(await errorOf(app.delete("a", { ifRevision: 1 }))).toMatchObject({
    revision: (await app.get("a"))?.revision,
  });
  const { results } = await app.txn({
    if: [
      { key: "a", value: "2" },
      { prefix: "", count: 2 },
    ],
    do: [{ get: "a" }, { list: { from: "b", to: "z" } }],
  });
  expect(results).toMatchObject([{ key: "a" }, [{ key: "n" }]]);
  for (const part of [0, 1, 2])
    await app.txn({ do: times(400, (at) => ({ put: `k${part}/${at}`, value: "" })) });
  expect(new Set(keysOf(await app.list({ prefix: "k" }))).size).toBe(1200);
  expect(await app.delete({ prefix: "" }, { inParts: true })).toBe(1202);
  expect(keysOf(await t.boat.list())).toEqual(outside);
  expect((await errorOf(app.put("k".repeat((3 << 19) - 3), ""))).code).toBe("key-too-long");
});

test("closing a namespace does not close its client", async (t) => {
  const lock = await t.boat.lock("l", { ttlMs: 60_000 });
  {
    await using app = t.boat.namespace("app/");
    await app.put("a", "1");
  }
  t.boat.namespace("app/").close();
  expect([(await t.boat.get("app/a"))?.text(), lock.signal.aborted]).toEqual(["1", false]);
});
