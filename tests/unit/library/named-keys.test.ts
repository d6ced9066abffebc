/**
 * Tests named keys as an application uses them. The cases for each kind of request are in
 * tests/unit/replica/access.test.ts.
 */
import { expect, spyOn, test } from "bun:test";
import type { Boat } from "../../../src/index.ts";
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

test("a permission error names the key and the missing right, and history records the author", async () => {
  const { operator, billing } = await setUp();
  await operator.put("billing/a", "1");
  await billing.put("billing/a", "2");
  await billing.delete("billing/a");
  const authors = (await billing.history("billing/a")).map(({ author }) => author);
  expect(authors).toEqual(["billing", "billing", undefined]);
  await expect(billing.put("config/a", "1")).rejects.toMatchObject(
    refusal('the key "billing" is not allowed to write "config/a"'),
  );
  await expect(billing.list()).rejects.toMatchObject(refusal("not allowed to read all keys"));
  await expect(billing.namedKeys()).rejects.toMatchObject(refusal("manage named keys"));
  const rights = { write: ["billing/"], read: ["config/"], expiresAt: null };
  expect(await billing.identity()).toEqual({ role: "named", name: "billing", ...rights });
  expect(await operator.namedKeys()).toMatchObject([{ name: "billing", ...rights }]);
  expect(await operator.identity()).toMatchObject({ role: "operator", name: null, write: [""] });
});

test("a prefix also grants access to locks, queues and rate limits under it, including through a namespace", async () => {
  const { billing } = await setUp();
  const calls = {
    lock: (boat: Boat, name: string) => boat.lock(name, () => true),
    semaphore: (boat: Boat, name: string) => boat.semaphore(name, 2, () => true),
    elect: (boat: Boat, name: string) => boat.elect(name, "me", () => true),
    queue: (boat: Boat, name: string) => boat.queue(name).add("job"),
    rateLimit: (boat: Boat, name: string) => boat.rateLimit(name, { limit: 5, windowMs: 1000 }),
  };
  for (const [kind, call] of Object.entries(calls)) {
    expect(await call(billing, "billing/x"), kind).toBeTruthy();
    expect(await call(billing.namespace("billing/"), "y"), kind).toBeTruthy();
    await expect(call(billing, "shop/x"), kind).rejects.toMatchObject({ code: "not-permitted" });
  }
});

test("a forbidden watch fails without affecting other watches on the same subscription", async () => {
  const { operator, billing } = await setUp();
  for (const key of ["secret/a", "billing/a", "config/a"]) await operator.put(key, "1");
  const results = await Promise.allSettled(
    ["billing/", "secret/", "config/", ""].map((prefix) => firstChange(billing, prefix)),
  );
  expect(results).toMatchObject([
    { value: "billing/a" },
    { reason: refusal('not allowed to read the keys under "secret/"') },
    { value: "config/a" },
    { reason: refusal("not allowed to read all keys") },
  ]);
});

test("revoking a key disables its child keys and their watches within a second, even if its name is reused", async () => {
  const { cluster, operator, billing } = await setUp();
  const secret = await billing.childKey({ read: "billing/7/", ttlMs: 60_000 });
  const child = await cluster.connect({ secret });
  const watch = child.watch({ prefix: "billing/7/" });
  await watch.ready;
  let ended: unknown = null;
  watch[Symbol.asyncIterator]()
    .next()
    .catch((error) => (ended = error));
  expect(await operator.revokeKey("billing")).toBe(true);
  await cluster.advance("1s");
  expect(ended).toMatchObject(refusal('the key "billing" was revoked'));
  await operator.createKey("billing", { write: "" });
  for (const boat of [billing, child]) {
    await expect(boat.get("billing/7/a")).rejects.toMatchObject(refusal("was revoked"));
    await expect(boat.put("billing/7/a", "1")).rejects.toMatchObject(refusal("was revoked"));
    await expect(boat.count({ prefix: "billing/7/" })).rejects.toMatchObject(refusal("revoked"));
  }
});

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
  await web.put("web/a", "x".repeat(700));
  for (const boat of [web, await cluster.connect({ secret })])
    await expect(boat.put("web/7/b", "")).rejects.toMatchObject({
      ...{ code: "store-full", applied: "no" },
      message: expect.stringContaining("named key's prefixes would exceed its quota of 1000 bytes"),
    });
  expect(await web.lock("web/deploy", () => "held")).toBe("held");
  await billing.put("billing/a", "x".repeat(5000));
  expect((await operator.namedKeys())[1]).toMatchObject({ quotaBytes: 1000, usedBytes: 870 });
});

test("revoking a key ends its lock waits, held locks and leases", async () => {
  const { cluster, operator, billing } = await setUp();
  await operator.lock("billing/taken");
  const waiting = billing.lock("billing/taken").catch((error) => error);
  const [lock, lease] = [await billing.lock("billing/own"), await billing.lease({ ttlMs: 3000 })];
  await operator.revokeKey("billing");
  expect(await waiting).toMatchObject({ message: expect.stringContaining("was revoked") });
  await cluster.advance("1s");
  expect([lock.signal.aborted, lease.signal.aborted]).toEqual([true, true]);
  await billing.dispose();
});

test("workers, mirrors and transactions need no rights outside the key's prefix", async () => {
  const { cluster, billing } = await setUp();
  const boat = billing.namespace("billing/");
  const queue = boat.queue("mail");
  await queue.add("job");
  const mirror = await boat.mirror({ prefix: "" });
  await queue.work((_job, { tx }) => tx.put("done", "1"));
  await boat.transact(async (tx) => tx.put("copy", `${(await tx.get("missing")) === null}`));
  await cluster.advance("2s");
  expect(["done", "copy"].map((key) => mirror.get(key)?.text())).toEqual(["1", "true"]);
  cluster.close();
});

test("a prefix that would accidentally cover all queues or locks is rejected", async () => {
  const { operator } = await setUp();
  for (const read of ["q", "lock"])
    await expect(operator.createKey("short", { read })).rejects.toThrow("a partial prefix of");
  expect(await operator.createKey("queues", { read: "queue/" })).toBeString();
});

test("a lock survives when another client attaches a key to its lease", async () => {
  const { cluster, operator, billing } = await setUp();
  const lock = await billing.lock("billing/own", { ttlMs: 3000 });
  const [waiter] = await operator.list({ prefix: "lock/billing/own/" });
  await operator.put("shop/x", "", { lease: waiter.lease });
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

test("a prefix that looks like a pattern or a list causes a warning", async () => {
  const { operator, billing } = await setUp();
  using warning = spyOn(process, "emitWarning").mockImplementation(() => {});
  const mistakes = ["*", "a/*", "a/**", "^a/", "a/%", "{a,b}/", "a/,b/", "a/ b/", "'a/'"];
  for (const [at, write] of [...mistakes, "", "a/", "a:b.c-", "é/"].entries())
    await operator.createKey(`k${at}`, { write });
  await billing.childKey({ read: ["billing/1/", "billing/*"], ttlMs: 1000 });
  const named = warning.mock.calls.map(([text]) => /the prefix "(.*?)" covers only/.exec(text)[1]);
  expect(named).toEqual([...mistakes, "billing/*"]);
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
