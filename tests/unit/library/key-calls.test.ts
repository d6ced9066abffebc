/** Tests lists, counts, TTLs, deletes and ranges in transactions on a simulated cluster. */
import { afterEach, beforeEach, expect, test } from "bun:test";
import { KeyvBoat } from "../../../src/adapters/keyv.ts";
import { boatDriver } from "../../../src/adapters/unstorage.ts";
import type { Boat } from "../../../src/index.ts";
import { type TestCluster, testCluster } from "../../../src/testing.ts";

let cluster: TestCluster;
let boat: Boat;

beforeEach(async () => {
  cluster = await testCluster({ nodes: 1 });
  boat = await cluster.connect();
});

afterEach(() => cluster.close());

/** Writes `count` keys named `prefix0000`, `prefix0001` and so on. Each key's value is its name. */
async function fill(prefix: string, count: number): Promise<string[]> {
  const keys = Array.from({ length: count }, (_, at) => prefix + `${at}`.padStart(4, "0"));
  for (let at = 0; at < count; at += 400)
    await boat.txn({ do: keys.slice(at, at + 400).map((key) => ({ put: key, value: key })) });
  return keys;
}

const keysOf = (items: readonly { key: string }[]) => items.map(({ key }) => key);
const errorOf = (call: Promise<unknown>) =>
  call.then(
    () => expect.unreachable(),
    (error) => error,
  );

test("a list carries the store's revision, even when empty, and is still a plain array", async () => {
  await boat.put("a", "1");
  const { revision } = await boat.put("b", "2");
  const entries = await boat.list({ prefix: "a" });
  expect([entries.revision, Object.keys(entries)]).toEqual([revision, ["0"]]);
  expect((await boat.list({ prefix: "none" })).revision).toBe(revision);
  expect(await boat.list({}, { keysOnly: true })).toStrictEqual([
    { key: "a", revision: 2 },
    { key: "b", revision: 3 },
  ] as never);
});

test("`limit` and `reverse` work across pages", async () => {
  const keys = await fill("k/", 2100);
  await boat.put("l", "");
  for (const reverse of [false, true]) {
    for (const limit of [1, 1000, 1001, 2100, 5000]) {
      const entries = await boat.list({ prefix: "k/" }, { limit, reverse });
      const expected = (reverse ? keys.toReversed() : keys).slice(0, limit);
      expect(entries.map((entry) => entry.text())).toEqual(expected);
      expect(entries.hasMore).toBe(limit < 2100);
    }
  }
  const range = { from: "k/0005", to: "k/0007" };
  expect(keysOf(await boat.list(range, { reverse: true, keysOnly: true }))).toEqual([
    "k/0006",
    "k/0005",
  ]);
  expect(await boat.list({ prefix: "none" }, { reverse: true })).toHaveLength(0);
});

test.each([false, true])(
  "all pages are read at the same revision (reverse: %p)",
  async (reverse) => {
    await fill("k/", 1500);
    const sizes: number[] = [];
    for await (const page of boat.pages({ prefix: "k/" }, { reverse })) {
      sizes.push(page.length);
      await boat.delete({ prefix: "k/" });
    }
    expect(sizes).toEqual([1000, 500]);
  },
);

test("count and history can read both current and past revisions", async () => {
  await fill("k/", 3);
  const { revision } = await boat.put("k/0000", "new");
  await boat.delete("k/0000");
  expect([await boat.count({ prefix: "k/" }), await boat.count({}, { at: revision })]).toEqual([
    2, 3,
  ]);
  const versions = await boat.history("k/0000");
  expect(versions.map((one) => (one.type === "put" ? one.text() : null))).toEqual([
    null,
    "new",
    "k/0000",
  ]);
  expect(await boat.history("k/0000", { limit: 1 })).toEqual([
    { type: "delete", key: "k/0000", revision: revision + 1 },
  ]);
});

test("a counter's TTL starts when the key is created, and later increments do not extend it", async () => {
  const hit = () => boat.increment("rate", 1, { ttlMs: 10_000 });
  expect((await Promise.all([hit(), hit(), hit()])).sort()).toEqual([1, 2, 3]);
  await cluster.advance("7s");
  expect(await hit()).toBe(4);
  expect(await boat.ttl("rate")).toBeWithin(2500, 3200);
  await cluster.advance("4s");
  await boat.put("rate-2", "");
  expect([await boat.ttl("rate"), await boat.ttl("rate-2")]).toEqual([
    null,
    Number.POSITIVE_INFINITY,
  ]);
  expect(await hit()).toBe(1);
});

test("writes in a transaction accept a lease or a TTL", async () => {
  const lease = await boat.lease({ ttlMs: 60_000 });
  const hit = { increment: "n", ttlMs: 5000 };
  const puts = [
    { put: "a", value: "", ttlMs: 1000 },
    { put: "b", value: "", lease },
  ];
  expect((await boat.txn({ do: [...puts, hit, hit] })).results).toEqual([null, null, 1, 2]);
  await cluster.advance("2s");
  expect(keysOf(await boat.list())).toEqual(["b", "n"]);
  await lease.revoke();
  await cluster.advance("4s");
  expect(await boat.count()).toBe(0);
});

test("a delete with ifRevision deletes only that version", async () => {
  const { revision } = await boat.put("k", "1");
  await boat.put("kk", "other");
  expect(await errorOf(boat.delete("k", { ifRevision: 9 }))).toMatchObject({
    name: "ConditionFailedError",
    revision,
  });
  expect(await boat.delete("k", { ifRevision: revision })).toBe(1);
  expect(await errorOf(boat.delete("k", { ifRevision: revision }))).toMatchObject({ revision: 0 });
  expect(await boat.delete("k", { ifRevision: 0 })).toBe(0);
});

test("a transaction can compare, list and delete ranges", async () => {
  await fill("q/", 3);
  const { revision } = await boat.list();
  const range = { prefix: "q/" };
  const { results } = await boat.txn({
    if: [
      { ...range, exists: true },
      { ...range, maxRevision: revision },
    ],
    do: [{ list: range, limit: 2 }, { delete: range }],
  });
  expect(results).toMatchObject([[{ key: "q/0000" }, { key: "q/0001" }], 3]);
  expect(results[0]).toHaveProperty("hasMore", true);
  await boat.put("q/new", "");
  expect((await boat.txn({ if: [{ ...range, maxRevision: revision }], do: [] })).succeeded).toBe(
    false,
  );
});

/** With keys this long, a few hundred are too many to delete in one request. */
const long = "x".repeat(1000);

test("a range too large for one request is deleted only if the caller passes inParts", async () => {
  const keys = await fill(long, 1200);
  const range = { prefix: long, from: keys[1]!, to: keys[1199]! };
  expect(await errorOf(boat.delete(range))).toMatchObject({ code: "range-too-large" });
  expect(await boat.delete(range, { inParts: true })).toBe(1198);
  expect(keysOf(await boat.list())).toEqual([keys[0]!, keys[1199]!]);
});

test("a delete that is aborted after some parts does not claim that it had no effect", async () => {
  await fill(long, 2000);
  const stop = new AbortController();
  const deletion = errorOf(boat.delete({ prefix: long }, { inParts: true, signal: stop.signal }));
  while ((await boat.count()) > 1000);
  stop.abort();
  const error = await deletion;
  expect(error).toMatchObject({ name: "AbortError", applied: "unknown" });
  expect(error.message).toMatch(/^delete: \d+ keys were deleted/);
  expect(await error.settle()).toEqual({ applied: true });
});

test("the Keyv and unstorage adapters can clear more keys than one request can delete", async () => {
  await fill(`keyv/${long}`, 600);
  await fill(`unstorage/${long}`, 600);
  await new KeyvBoat(boat).clear();
  await boatDriver({ boat }).clear();
  expect(await boat.count()).toBe(0);
});

const wrong = (value: unknown) => value as never;

test("the error for an invalid argument names the call and the field, and nothing is sent", async () => {
  const calls: readonly (readonly [string, () => Promise<unknown>])[] = [
    ["get: `key`", () => boat.get(wrong(7))],
    ["get: `at`", () => boat.get("k", { at: -1 })],
    ["get: `linearizable`", () => boat.get("k", { linearizable: wrong("false") })],
    ["put: `key`", () => boat.put("", "v")],
    ["put: `value`", () => boat.put("k", new Uint8Array((3 << 19) + 1))],
    ["put: `ttlMs`", () => boat.put("k", "v", { ttlMs: wrong("5s") })],
    ["put: `ttl`", () => boat.put("k", "v", wrong({ ttl: 500 }))],
    ["put: `lease`", () => boat.put("k", "v", { lease: wrong(Promise.resolve()) })],
    ["put: `lease`", () => boat.put("k", "v", { lease: wrong(null) })],
    ["put: `timeoutMs`", () => boat.put("k", "v", { timeoutMs: Number.NaN })],
    ["delete: `ifRevision`", () => boat.delete({ prefix: "k" }, { ifRevision: 2 })],
    ["delete: `keys`", () => boat.delete(wrong(undefined))],
    ["list: `limit`", () => boat.list({}, { limit: 0 })],
    ["list: `prefix`", () => boat.list({ prefix: "k".repeat(2 << 20) })],
    ["list: the range", () => boat.list(wrong("k/"))],
    ["increment: `by`", () => boat.increment("k", wrong({ ttlMs: 500 }))],
    ["compact: `revision`", () => boat.compact(1.5)],
    ["txn: `do`", () => boat.txn(wrong({}))],
    ["txn: `else[0]`", () => boat.txn({ do: [], else: [wrong(null)] })],
    ["txn: `do[0].value`", () => boat.txn({ do: [{ put: "k", value: new Set() }] })],
    ["txn: `do[0].delete`", () => boat.txn({ do: [{ delete: {} }] })],
    ["txn: `if[0]`", () => boat.txn({ if: [{ exists: true }], do: [] })],
    ["txn: `if[0].key`", () => boat.txn({ if: [{ key: wrong(undefined), exists: true }], do: [] })],
    [
      "txn: `if[0].exists`",
      () => boat.txn({ if: [{ key: "k", exists: wrong(undefined) }], do: [] }),
    ],
    ["txn: a transaction can have", () => boat.txn({ do: Array(10_001).fill({ get: "k" }) })],
  ];
  const { now } = cluster;
  for (const [start, call] of calls) expect((await errorOf(call())).message).toStartWith(start);
  expect(cluster.now).toBe(now);
});

test("`settle` on a delete with `ifRevision` reports whether the key was deleted", async () => {
  await using own = await testCluster();
  const client = await own.connect();
  const { revision } = await client.put("k", "1");
  for (const ifRevision of [revision + 1, revision]) {
    const stop = new AbortController();
    const failed = client.delete("k", { ifRevision, signal: stop.signal }).catch((error) => error);
    stop.abort();
    expect(await (await failed).settle()).toEqual({ applied: ifRevision === revision });
  }
});
