/** Tests the `expiresAt` that a transaction sees for keys that it has written. */
import { expect, test } from "bun:test";
import { errorOf, requestsOf, times, useBench } from "./recipe-support.ts";

const t = useBench();
const hourMs = 3_600_000;

test("after any two writes, a transaction reads the expiry that the store gives the same writes", async () => {
  // The client's clock is a day behind the store's.
  await t.restart({ prepare: (server) => (server.skewMs = 24 * hourMs) });
  const { boat } = t;
  const lease = await boat.lease({ ttlMs: hourMs });
  const now = await boat.now();
  const writes = Object.entries({
    nothing: () => {},
    put: (to, key) => to.put(key, "1"),
    ttl: (to, key) => to.put(key, "2", { ttlMs: 2 * hourMs }),
    date: (to, key) => to.put(key, "3", { expiresAt: new Date(now + 3 * hourMs) }),
    lease: (to, key) => to.put(key, "4", { lease }),
    delete: (to, key) => to.delete(key),
    increment: (to, key) => to.increment(key),
    counter: (to, key) => to.increment(key, 1, { ttlMs: 4 * hourMs }),
  });
  const cases = writes
    .slice(0, 3)
    .flatMap(([a, stored]) =>
      writes.flatMap(([b, first]) =>
        writes.map(([c, second]) => ({ key: `${a} ${b} ${c}`, stored, first, second })),
      ),
    );
  const summarize = (entries) =>
    entries.map(({ key, text, expiresAt }) => ({
      key,
      value: text(),
      minutes: expiresAt && Math.round((expiresAt - now) / 60_000),
    }));
  const [direct, buffered] = [boat.namespace("direct/"), boat.namespace("buffered/")];
  for (const step of ["stored", "first", "second"])
    await Promise.all(cases.map((one) => one[step](direct, one.key)));
  const expected = summarize(await direct.list());

  await Promise.all(cases.map(({ key, stored }) => stored(buffered, key)));
  await buffered.transact(async (tx) => {
    for (const { key, first, second } of cases) for (const write of [first, second]) write(tx, key);
    expect(summarize(await tx.list())).toEqual(expected);
    const entries = await Promise.all(expected.map(({ key }) => tx.get(key)));
    expect(summarize(entries)).toEqual(expected);
    for (const { key, bytes, expiresAt } of entries) tx.put(key, bytes, { expiresAt });
  });
  expect(summarize(await buffered.list())).toEqual(expected);
});

test("a buffered TTL counts from its first read, and all TTLs share one request for the time", async () => {
  const requests = await requestsOf(() =>
    t.boat.transact(async (tx) => {
      for (const at of times(4, String)) tx.put(at, "", { ttlMs: hourMs });
      const [first] = await Promise.all(times(3, (at) => tx.get(String(at))));
      await t.cluster.advance(2000);
      expect((await tx.get("0")).expiresAt).toBe(first.expiresAt);
      expect((await tx.get("3")).expiresAt - first.expiresAt).toBeWithin(1999, 2010);
    }),
  );
  expect(requests).toEqual(["time", "txn"]);
});

test("a job's handler can repeat the read of a buffered TTL after an outage", async () => {
  const queue = t.boat.queue("q");
  const { id } = await queue.add(null);
  await queue.work(
    async (_job, { tx }) => {
      tx.put("key", "", { ttlMs: hourMs });
      t.cluster.kill(1);
      await errorOf(tx.get("key"));
      await t.cluster.restart(1);
      return (await tx.get("key")).expiresAt - (await t.boat.now());
    },
    { attempts: 1, ttlMs: 60_000, onError: () => {} },
  );
  expect(await queue.result(id, { timeoutMs: 60_000 })).toBeWithin(hourMs - 1000, hourMs + 1);
});
