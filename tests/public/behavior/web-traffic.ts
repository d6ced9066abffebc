/** What a busy web application needs: renewing TTLs, slow scans, and a limit on failed jobs. */
import { expect } from "bun:test";
import { errorOf, keysOf, test, times } from "../suite.ts";

test("`expire` replaces a key's lease or TTL, keeps its value, and never creates a key", async (t) => {
  expect(await t.boat.expire("k", { ttlMs: 600_000 })).toBe(false);
  const lease = await t.boat.lease({ ttlMs: 60_000 });
  const { revision } = await t.boat.put("k", "v", { lease, ifAbsent: true });
  expect(await t.boat.expire("k", { ttlMs: 600_000 })).toBe(true);
  await lease.revoke();
  expect(await t.boat.ttl("k")).toBeGreaterThan(500_000);
  const entry = (await t.boat.get("k"))!;
  expect(entry.text()).toBe("v");
  for await (const change of t.boat.watch({ prefix: "k", after: revision })) {
    expect(change).toMatchObject({ type: "put", revision: entry.revision });
    break;
  }
  expect(await t.boat.expire("k", { expiresAt: new Date(t.timeOfDay + 200) })).toBe(true);
  await t.within(1000, async () => expect(await t.boat.get("k")).toBeNull());
});

test("`expire` writes nothing unless it gets exactly one valid expiry", async (t) => {
  const { revision } = await t.boat.put("k", "v", { ttlMs: 600_000 });
  for (const [options, text] of [
    [undefined, "expire: `ttlMs` or `expiresAt` is required"],
    [{ ttlMs: undefined }, "is required"],
    [{ ttlMs: 0 }, "`ttlMs` must be"],
    [{ ttlMs: 1000, expiresAt: new Date() }, "mutually exclusive"],
    [{ lease: { id: 1 } }, "`lease` is unknown"],
    [60, "must be an object"],
  ] as const) {
    const error = await errorOf(t.boat.expire("k", options as never));
    expect(error).toMatchObject({ applied: "no", message: t.wording(text) });
  }
  expect(await t.boat.get("k")).toMatchObject({ revision });
});

test.alone("a compaction breaks a `pages` scan, unless the scan is `live`", async (t) => {
  const keys = times(2100, (at) => `u/${1000 + at}`);
  for (let at = 0; at < keys.length; at += 300)
    await t.boat.txn({ do: keys.slice(at, at + 300).map((put) => ({ put, value: "" })) });
  async function scan(options: object): Promise<string[]> {
    const seen: string[] = [];
    for await (const page of t.boat.pages({ prefix: "u/" }, options)) {
      seen.push(...keysOf(page));
      await t.boat.compact((await t.boat.put(seen.at(-1)!, "changed")).revision);
    }
    return seen;
  }
  expect(await scan({ live: true })).toEqual(keys);
  expect(await scan({ live: true, reverse: true, limit: 2050 })).toEqual(keys.slice(50).reverse());
  expect(await errorOf(scan({ live: false }))).toMatchObject({
    code: "revision-unavailable",
    message: t.wording("`live: true`"),
  });
  for (const options of [{ at: 1 }, { signal: AbortSignal.abort() }])
    expect((await errorOf(scan(options))).message).not.toContain("live");
  for (const call of [
    () => scan({ live: true, at: 1 }),
    () => scan({ live: 1 }),
    () => t.boat.list({}, { live: true } as never),
  ])
    expect(await errorOf(call)).toMatchObject({
      code: "invalid-argument",
      message: t.wording("`live`"),
    });
});

test("`keepCompletedCount` and `discard` delete completed jobs, and free their IDs", async (t) => {
  const queue = t.boat.queue("q");
  await using _first = await queue.work(() => 1, { keepCompletedCount: 2 });
  await using _second = await t.other.queue("q").work(() => 1, { keepCompletedCount: 2 });
  for (const id of ["b", "d", "c", "a"]) {
    await queue.add(0, { id, attempts: 4, keepIdMs: 3_600_000 });
    await queue.result(id);
  }
  await t.within(3000, async () =>
    expect(await queue.list({ state: "completed" })).toMatchObject([
      { id: "a", maxAttempts: 4 },
      { id: "c" },
    ]),
  );
  expect(await queue.discard("a")).toBe(1);
  const again = await queue.addMany(["a", "b", "c"].map((id) => ({ id, data: 0 })));
  expect(again.map(({ added }) => added)).toEqual([true, true, false]);
});

test("workers with `keepFailedCount` discard the oldest failed jobs", async (t) => {
  const queue = t.boat.queue("q");
  const fail = () => Promise.reject(new Error("broken"));
  const options = { attempts: 1, keepFailedCount: 2, onError() {} };
  await using _first = await queue.work(fail, options);
  await using _second = await t.other.queue("q").work(fail, options);
  for (const id of ["b", "e", "c", "a", "d"]) {
    await queue.add(0, { id });
    await errorOf(queue.result(id));
    await t.sleep(2);
  }
  await t.within(3000, async () =>
    expect(await queue.failed()).toMatchObject([{ id: "a" }, { id: "d" }]),
  );
});

test.withKeys(
  "`expire` and `keepFailedCount` need only the right to write their prefix",
  async (t) => {
    const boat = await t.connect({
      secret: await t.boat.createKey(t.unique("web"), { write: "web/" }),
    });
    for (const key of ["web/k", "other"]) await t.boat.put(key, "", { ttlMs: 600_000 });
    expect(await boat.expire("web/k", { ttlMs: 60_000 })).toBe(true);
    expect((await errorOf(boat.expire("other", { ttlMs: 60_000 }))).code).toBe("not-permitted");
    const queue = boat.queue("web/q");
    await queue.add(0, { failedWith: new Error("broken") });
    await using _worker = await queue.work(() => undefined, { keepFailedCount: 0 });
    await t.within(3000, async () => expect(await queue.failed()).toEqual([]));
  },
);
