/** Named keys and child keys, as an application uses them. */
import { expect } from "bun:test";
import type { Boat } from "../../../src/index.ts";
import type { Context } from "../context.ts";
import { errorOf, test } from "../suite.ts";

async function setUp(t: Context) {
  const name = t.unique("billing");
  const secret = await t.boat.createKey(name, { write: "billing/", read: "config/" });
  return { name, operator: t.boat, billing: await t.connect({ secret }) };
}

const refusal = (t: Context, text: string) => ({
  code: "not-permitted",
  applied: "no",
  message: t.wording(text),
});

const firstChange = async (boat: Boat, prefix: string, after: number) => {
  for await (const change of boat.watch({ prefix, after })) return change.key;
};

test.withKeys(
  "a permission error names the key and the missing right, and history records the author",
  async (t) => {
    const { name, operator, billing } = await setUp(t);
    await operator.put("billing/a", "1");
    await billing.put("billing/a", "2");
    await billing.delete("billing/a");
    const authors = (await billing.history("billing/a")).map(({ author }) => author);
    expect(authors).toEqual([name, name, undefined]);
    await expect(billing.put("config/a", "1")).rejects.toMatchObject(
      refusal(t, 'the key "billing" is not allowed to write "config/a"'),
    );
    await expect(billing.list()).rejects.toMatchObject(refusal(t, "not allowed to read all keys"));
    await expect(billing.namedKeys()).rejects.toMatchObject(refusal(t, "manage named keys"));
    const rights = {
      write: [`${t.prefix}billing/`],
      read: [`${t.prefix}config/`],
      expiresAt: null,
    };
    expect(await billing.identity()).toEqual({ role: "named", name, ...rights });
    const keys = await operator.namedKeys();
    expect(keys.filter((key) => key.name.startsWith(t.unique("")))).toMatchObject([
      { name, ...rights },
    ]);
    expect(await operator.identity()).toMatchObject({ role: "operator", name: null, write: [""] });
  },
);

test.withKeys(
  "a prefix also grants access to locks, queues and rate limits under it, including through a namespace",
  async (t) => {
    const { billing } = await setUp(t);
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
  },
);

test.withKeys(
  "a forbidden watch fails without affecting other watches on the same subscription",
  async (t) => {
    const { operator, billing } = await setUp(t);
    const { revision } = await operator.list();
    for (const key of ["secret/a", "billing/a", "config/a"]) await operator.put(key, "1");
    const results = await Promise.allSettled(
      ["billing/", "secret/", "config/", ""].map((prefix) =>
        firstChange(billing, prefix, revision),
      ),
    );
    expect(results).toMatchObject([
      { value: "billing/a" },
      { reason: refusal(t, 'not allowed to read the keys under "secret/"') },
      { value: "config/a" },
      { reason: refusal(t, "not allowed to read all keys") },
    ]);
  },
);

test.withKeys(
  "revoking a key disables its child keys and their watches within a second, even if its name is reused",
  async (t) => {
    const { name, operator, billing } = await setUp(t);
    const secret = await billing.childKey({ read: "billing/7/", ttlMs: 60_000 });
    const child = await t.connect({ secret });
    const watch = child.watch({ prefix: "billing/7/" });
    await watch.ready;
    let ended: unknown = null;
    watch[Symbol.asyncIterator]()
      .next()
      .catch((error) => (ended = error));
    expect(await operator.revokeKey(name)).toBe(true);
    await t.within(1000, () =>
      expect(ended).toMatchObject(refusal(t, 'the key "billing" was revoked')),
    );
    await operator.createKey(name, { write: "" });
    for (const boat of [billing, child]) {
      await expect(boat.get("billing/7/a")).rejects.toMatchObject(refusal(t, "was revoked"));
      await expect(boat.put("billing/7/a", "1")).rejects.toMatchObject(refusal(t, "was revoked"));
      await expect(boat.count({ prefix: "billing/7/" })).rejects.toMatchObject(
        refusal(t, "revoked"),
      );
    }
  },
);

test.withKeys("revoking a key ends its lock waits, held locks and leases", async (t) => {
  const { name, operator, billing } = await setUp(t);
  await operator.lock("billing/taken");
  const waiting = billing.lock("billing/taken").catch((error) => error);
  const lock = await billing.lock("billing/own");
  // The lease ends at its first renewal, after a third of its TTL. A slow grant needs a longer TTL.
  const lease = await billing.lease({ ttlMs: t.isExact ? 3000 : 6000 });
  await operator.revokeKey(name);
  expect(await waiting).toMatchObject({ message: t.wording("was revoked") });
  await t.within(1000, () =>
    expect([lock.signal.aborted, lease.signal.aborted]).toEqual([true, true]),
  );
  await billing.dispose();
});

test.withKeys(
  "workers, mirrors and transactions need no rights outside the key's prefix",
  async (t) => {
    const { billing } = await setUp(t);
    const boat = billing.namespace("billing/");
    const queue = boat.queue("mail");
    await queue.add("job");
    const mirror = await boat.mirror({ prefix: "" });
    await queue.work((_job, { tx }) => tx.put("done", "1"));
    await boat.transact(async (tx) => tx.put("copy", `${(await tx.get("missing")) === null}`));
    await t.within(2000, () =>
      expect(["done", "copy"].map((key) => mirror.get(key)?.text())).toEqual(["1", "true"]),
    );
  },
);

test.withKeys(
  "a named key's quota rejects only its own writes, until it deletes keys",
  async (t) => {
    const secret = await t.boat.createKey(t.unique("web"), { write: "web/", quotaBytes: 3000 });
    const web = await t.connect({ secret });
    const value = "x".repeat(2000);
    await web.put("web/a", value);
    expect(await errorOf(web.put("web/b", value))).toMatchObject({
      code: "store-full",
      applied: "no",
    });
    await t.boat.put("elsewhere", value);
    await web.delete("web/a");
    await web.put("web/b", value);
  },
);
