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

/** With keys this long, a few hundred are too many to delete in one request. */
const long = "x".repeat(1000);

test("a range too large for one request is deleted only if the caller passes inParts", async () => {
  const keys = await fill(long, 1200);
  const range = { prefix: long, from: keys[1]!, to: keys[1199]! };
  expect(await errorOf(boat.delete(range))).toMatchObject({ code: "range-too-large" });
  expect(await boat.delete(range, { inParts: true })).toBe(1198);
  expect(keysOf(await boat.list())).toEqual([keys[0]!, keys[1199]!]);
});

test("the parts of a delete are small enough even with the prefix of a namespace", async () => {
  const prefix = "ü".repeat(500);
  await fill(prefix, 600);
  expect(
    await boat.namespace(prefix, { widePrefixes: true }).delete({ prefix: "" }, { inParts: true }),
  ).toBe(600);
});

test("a delete that is aborted after some parts does not claim that it had no effect [slow]", async () => {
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

test("the error for an invalid key names `expire` and the argument", async () => {
  expect((await errorOf(boat.expire("", { ttlMs: 1000 }))).message).toStartWith("expire: `key`");
});
