/** Tests namespaces on a simulated cluster. */
import { expect, test } from "bun:test";
import { errorOf, useBench } from "./recipe-support.ts";

const t = useBench();
const keysOf = (items: readonly { key: string }[]) => items.map(({ key }) => key);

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
