/**
 * Tests named keys as an application uses them. The cases for each kind of request are in
 * tests/unit/replica/access.test.ts.
 */

import { expect, spyOn, test } from "bun:test";
import type { Boat } from "../../../src/index.ts";
import { SimCluster } from "../../../src/simulator/cluster.ts";
import { storeOf } from "../../../src/simulator/server.ts";
import { testCluster } from "../../../src/testing.ts";

async function setUp() {
  const cluster = await testCluster();
  const operator = await cluster.connect();
  const secret = await operator.createKey("billing", { write: "billing/", read: "config/" });
  const billing = await cluster.connect({ secret });
  return { cluster, operator, billing, secret };
}

const refusal = (message: string) => ({
  code: "not-permitted",
  applied: "no",
  message: expect.stringContaining(message),
});

const firstChange = async (boat: Boat, prefix: string) => {
  for await (const change of boat.watch({ prefix, after: 1 })) return change.key;
};

test("a child key has only its own rights, is created without a write, and expires", async () => {
  const { cluster, operator, billing } = await setUp();
  const commits = async () => (await operator.status()).nodes.map((node) => node.commit);
  await cluster.advance("2s");
  const before = await commits();
  const secret = await billing.namespace("billing/").childKey({ write: "7/", ttlMs: 10_000 });
  expect(await commits()).toEqual(before);
  const child = await cluster.connect({ secret });
  await child.put("billing/7/a", "1");
  await expect(child.get("billing/8/a")).rejects.toMatchObject(
    refusal('this child of the key "billing" is not allowed to read "billing/8/a"'),
  );
  await expect(firstChange(child, "billing/8/")).rejects.toMatchObject(
    refusal("this child of the key"),
  );
  await expect(child.childKey({ read: "billing/7/", ttlMs: 1000 })).rejects.toThrow("only a named");
  await expect(billing.childKey({ write: "config/", ttlMs: 1000 })).rejects.toMatchObject(
    refusal('not allowed to write the keys under "config/"'),
  );
  await cluster.advance("10s");
  await expect(child.get("billing/7/a")).rejects.toMatchObject(
    refusal('this child of the key "billing" has expired'),
  );
});

test("createKey validates its arguments and rejects a duplicate name", async () => {
  const { operator } = await setUp();
  const create = (name: string, options: object) => operator.createKey(name, options);
  await expect(create("a b", { read: "" })).rejects.toThrow("a name must have 1 to 64");
  await expect(create("a", {})).rejects.toThrow("must specify a prefix");
  await expect(create("a", { read: [undefined] })).rejects.toThrow("`read` must be a string");
  await expect(create("a", { read: Array(65).fill("x") })).rejects.toThrow("at most 64 prefixes");
  await expect(create("billing", { read: "" })).rejects.toMatchObject({ code: "key-exists" });
  expect(await operator.revokeKey("other")).toBe(false);
});

test("a quota applies to a named key and its children, but not to its locks or to other named keys", async () => {
  const { cluster, operator, billing } = await setUp();
  const create = (options: object) => operator.createKey("web", options);
  await expect(create({ read: "web/", quotaBytes: 1 })).rejects.toThrow("needs `write`");
  for (const quotaBytes of [0, 1.5, "1MiB", 2 ** 48])
    await expect(create({ write: "web/", quotaBytes })).rejects.toThrow("a whole number from 1");
  const web = await cluster.connect({ secret: await create({ write: "web/", quotaBytes: 1000 }) });
  const secret = await web.childKey({ write: "web/7/", ttlMs: 60_000 });
  await web.put("web/a", "x".repeat(900));
  for (const boat of [web, await cluster.connect({ secret })])
    await expect(boat.put("web/7/b", "")).rejects.toMatchObject({
      ...{ code: "store-full", applied: "no" },
      message: expect.stringContaining("named key's prefixes would exceed its quota of 1000 bytes"),
    });
  expect(await web.lock("web/deploy", () => "held")).toBe("held");
  await billing.put("billing/a", "x".repeat(5000));
  expect((await operator.namedKeys())[1]).toMatchObject({ quotaBytes: 1000, usedBytes: 977 });
});

test("a prefix that would accidentally cover all queues or locks is rejected", async () => {
  const { operator } = await setUp();
  for (const read of ["q", "lock"])
    await expect(operator.createKey("short", { read })).rejects.toThrow("a partial prefix of");
  expect(await operator.createKey("queues", { read: "queue/", widePrefixes: true })).toBeString();
});

test("a lock survives when another client attaches a key to its lease", async () => {
  using start = spyOn(SimCluster.prototype, "start");
  const { cluster, operator, billing } = await setUp();
  const lock = await billing.lock("billing/own", { ttlMs: 3000 });
  const [waiter] = await operator.list({ prefix: "lock/billing/own/" });
  const { keys } = storeOf(start.mock.contexts[0].leaders()[0].replica);
  await operator.put("shop/x", "", { lease: { id: keys.leaseOf(waiter.key) } });
  await cluster.advance("10s");
  expect(lock.signal.aborted).toBe(false);
});

test("the error for a lease requested with a read-only key names the missing right", async () => {
  const { cluster, operator } = await setUp();
  const reader = await cluster.connect({ secret: await operator.createKey("r", { read: "" }) });
  await expect(reader.lease({ ttlMs: 1000 })).rejects.toMatchObject(
    refusal("that requires write access to some keys"),
  );
});

test("a pattern, a list or a wide prefix is refused, unless the caller passes `widePrefixes`", async () => {
  const { operator, billing } = await setUp();
  const mistakes = ["*", "a/*", "a/**", "^a/", "a/%", "{a,b}/", "a/,b/", "a/ b/", "'a/'"];
  const wide = ["a/1", "a/é", "a/e\u0301", "queue/", "~boat-cache/", "~"];
  const refused = { code: "invalid-argument", message: expect.stringContaining("widePrefixes") };
  for (const prefix of [...mistakes, ...wide])
    for (const options of [{ write: prefix }, { read: ["b/", prefix] }])
      await expect(operator.createKey("k", options)).rejects.toMatchObject(refused);
  expect((await operator.namedKeys()).map(({ name }) => name)).toEqual(["billing"]);
  for (const [at, write] of [...mistakes, ...wide].entries())
    await operator.createKey(`meant${at}`, { write, widePrefixes: true });
  for (const [at, write] of ["", "a/", "a:b.c-", "é/", "Ann Lee/", "a|1/", "{a}:"].entries())
    await operator.createKey(`k${at}`, { write });

  const child = { read: "1", ttlMs: 1000 };
  await expect(billing.namespace("billing/").childKey(child)).rejects.toMatchObject(refused);
  await billing.namespace("billing/").childKey({ ...child, widePrefixes: true });
});

test("calls and watches suggest `key reissue` for a named key derived from another secret", async () => {
  const { cluster, billing, secret } = await setUp();
  const child = await billing.childKey({ read: "billing/", ttlMs: 60_000 });
  for (const text of [secret, child]) {
    const boat = await cluster.connect({ secret: text.slice(0, -64) + "0".repeat(64) });
    const errors = [];
    for (const call of [boat.get("billing/a"), firstChange(boat, "billing/")])
      call.catch((error) => errors.push(error.message));
    await cluster.advance(12_000);
    const advice = expect.stringContaining("`rusty-boat cluster key reissue billing` prints");
    expect(errors).toEqual([advice, advice]);
  }
});
