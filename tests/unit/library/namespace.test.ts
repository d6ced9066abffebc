/** Tests namespaces on a simulated cluster. */
import { expect, test } from "bun:test";
import { errorOf, times, useBench } from "./recipe-support.ts";

const t = useBench();
const keysOf = (items: readonly { key: string }[]) => items.map(({ key }) => key);

test("key calls in a namespace see only its keys, with the prefix stripped", async () => {
  const app = t.boat.namespace("é/").namespace("app/");
  const outside = ["a", "é/app", "é/app/", "é/app0"];
  for (const key of outside) await t.boat.put(key, "outside");
  const lease = await app.lease({ ttlMs: 5000 });
  await app.put("a", "1", { lease });
  await app.put("a", "2", { keepLease: true });
  expect([await app.increment("n"), await app.count(), keysOf(await app.history("a"))]).toEqual([
    1,
    2,
    ["a", "a"],
  ]);
  expect(await app.ttl("a")).toBeWithin(4000, 5001);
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

test("a watch in a namespace reports only its keys, including their previous values", async () => {
  const app = t.boat.namespace("app/");
  await app.put("a", "old");
  const watch = app.watch({ previous: true });
  for (const key of ["a", "app/", "app/a"]) await t.boat.put(key, "new");
  const { value: change } = await watch.next();
  expect([change?.key, change?.previous?.key, change?.previous?.text()]).toEqual(["a", "a", "old"]);
});

test("a namespace prefixes the names of its locks, elections, queues and rate limits", async () => {
  const app = t.boat.namespace("app/");
  const [lock] = [await app.lock("l"), await app.semaphore("s", 2)];
  for (const boat of [app, t.boat])
    expect((await boat.txn({ if: [{ ...lock.isHeld }], do: [] })).succeeded).toBe(true);
  await app.elect("e", "me", async () => {
    expect([
      await app.leader("e"),
      await t.other.leader("app/e"),
      (await app.observe("e").next()).value,
    ]).toEqual(["me", "me", "me"]);
  });
  await app.rateLimit("r", { limit: 1, windowMs: 9000 });
  await app.transact((tx) => tx.add(app.queue("q"), 0, { id: "1", keepIdMs: 0 }));
  await app.queue("q").work(
    async (_, { tx }) => {
      tx.put("listed", `${(await tx.list()).length}`);
      await t.cluster.advance(300);
    },
    { ttlMs: 300 },
  );
  await t.cluster.advance(500);
  expect(keysOf(await t.boat.list()).map((key) => key.replace(/\w{12}$/, ""))).toEqual([
    "app/listed",
    "lock/app/l/",
    "queue/app/q/:clock",
    "queue/app/q/:totals",
    "rate-limit/app/r",
    "semaphore/app/s/",
  ]);
  expect([
    await app.queues(),
    await t.boat.queues(),
    (await app.mirror()).get("listed")?.value,
  ]).toEqual([["q"], ["app/q"], 0]);
  await t.boat.dispose();
  expect([(await errorOf(app.get("a"))).code, await t.other.count({ prefix: "lock/" })]).toEqual([
    "closed",
    0,
  ]);
});

test("closing a namespace does not close its client", async () => {
  const lock = await t.boat.lock("l");
  {
    await using app = t.boat.namespace("app/");
    await app.put("a", "1");
  }
  t.boat.namespace("app/").close();
  expect([(await t.boat.get("app/a"))?.text(), lock.signal.aborted]).toEqual(["1", false]);
});
