/** Mirrors, rate limits, namespaces, and the arguments of all recipes, on a simulated cluster. */
import { expect, test } from "bun:test";
import type { MirrorUpdate, StandardSchema } from "../../../src/index.ts";
import { errorOf, gate, requestsOf, times, useBench } from "./recipe-support.ts";

const t = useBench();
const keysOf = (items: readonly { key: string }[]) => items.map(({ key }) => key);

test("a mirror shows whole revisions, also with a schema that takes time", async () => {
  const slow: StandardSchema<unknown> = {
    "~standard": { validate: (value) => t.cluster.advance(Number(value)).then(() => ({ value })) },
  };
  const mirror = await t.boat.mirror({ prefix: "c/", schema: slow });
  const { revision } = await t.other.txn({
    do: [
      { put: "c/a", value: "1" },
      { put: "c/b", value: "100" },
      { put: "d", value: "" },
    ],
  });
  await t.cluster.advance(50);
  expect([mirror.size, mirror.isCurrent]).toEqual([0, true]);
  await t.cluster.advance(100);
  expect([mirror.revision, mirror.list().map(({ value }) => value)]).toEqual([revision, [1, 100]]);
  mirror.close();
  await t.other.delete("c/a");
  await t.cluster.advance(50);
  expect([mirror.size, mirror.isCurrent]).toEqual([2, false]);
});

test("a mirror says when it is out of date, and lists again after a failover and a compaction", async () => {
  await t.restart({ nodes: 3 });
  for (const key of ["c/same", "c/changed", "c/gone"]) await t.other.put(key, "old");
  const mirror = await t.boat.mirror({ prefix: "c/" });
  const updates: MirrorUpdate[] = [];
  mirror.onChange((update) => updates.push(update));
  t.cluster.partition([t.boat], [1, 2, 3]);
  await t.cluster.killLeader();
  await t.other.put("c/changed", "new");
  await t.other.delete("c/gone");
  const { revision } = await t.other.put("other", "");
  await t.other.compact(revision);
  t.cluster.restart();
  // The nodes keep compacted changes for a watch that they still serve.
  await t.cluster.advance("30s");
  expect([mirror.isCurrent, mirror.size]).toEqual([false, 3]);
  t.cluster.heal();
  await t.cluster.advance("8s");
  expect(updates).toMatchObject([
    {
      revision,
      changes: [
        { type: "put", key: "c/changed" },
        { type: "delete", key: "c/gone" },
      ],
    },
  ]);
  expect([mirror.isCurrent, mirror.error, keysOf(mirror.list())]).toEqual([
    true,
    null,
    ["c/changed", "c/same"],
  ]);
});

test.each(["aborted", "closed"])(
  "`mirror` fails if it is %s while its first values are validated",
  async (code) => {
    await t.boat.put("a", "");
    const aborter = new AbortController();
    const validate = () => {
      if (code === "aborted") aborter.abort();
      else t.boat.close();
      return gate().opened.then(() => ({ value: 0 }));
    };
    const call = t.boat.mirror({ schema: { "~standard": { validate } }, signal: aborter.signal });
    expect((await errorOf(call)).code).toBe(code);
  },
);

test("a schema gets JSON or text, and an invalid value is an error of its key alone", async () => {
  const text: StandardSchema<string> = {
    "~standard": {
      validate: (value) =>
        typeof value === "string" && value.length < 5
          ? { value }
          : { issues: [{ message: "too long", path: [{ key: "a" }, 0] }] },
    },
  };
  for (const [key, value] of Object.entries({ a: "blue", b: "42", c: '"red"', d: "purple" }))
    await t.boat.put(key, value);
  const mirror = await t.boat.mirror({ schema: text });
  expect(["a", "b", "c"].map((key) => mirror.get(key)?.value)).toEqual(["blue", "42", "red"]);
  expect(mirror.get("d")?.issues).toHaveLength(1);
  expect(() => mirror.get("d")?.value).toThrow('the value of "d" is invalid: a.0: too long');
});

test("a rate limit is exact under contention, takes one request, and leaves no key", async () => {
  const rate = { limit: 10, windowMs: 1000 };
  let allowed = 0;
  const call = async (at: number) =>
    void ((await (at % 2 ? t.boat : t.other).rateLimit("api", rate)).allowed && allowed++);
  expect((await requestsOf(() => Promise.all(times(50, call)))).length).toBe(50);
  expect(allowed).toBe(10);
  await t.cluster.advance(1300);
  expect(await t.boat.count()).toBe(0);
});

test("the window of a rate limit slides, and `retryAfterMs` is the time until there is room", async () => {
  const call = (cost: number) => t.boat.rateLimit("api", { limit: 3, windowMs: 1000, cost });
  expect(await call(1)).toEqual({ allowed: true, remaining: 2, retryAfterMs: 0 });
  await t.cluster.advance(600);
  await call(2);
  const [one, two] = await Promise.all([call(1), call(2)]);
  expect([one, two].map(({ retryAfterMs }) => Math.round(retryAfterMs / 100))).toEqual([4, 10]);
  await t.cluster.advance(one.retryAfterMs);
  expect([(await call(1)).allowed, (await call(1)).allowed]).toEqual([true, false]);
});

test("the calls for keys of a namespace see only its keys, without the prefix", async () => {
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

test("a watch of a namespace reports its keys, with their previous values", async () => {
  const app = t.boat.namespace("app/");
  await app.put("a", "old");
  const watch = app.watch({ previous: true });
  for (const key of ["a", "app/", "app/a"]) await t.boat.put(key, "new");
  const { value: change } = await watch.next();
  expect([change?.key, change?.previous?.key, change?.previous?.text()]).toEqual(["a", "a", "old"]);
});

test("the prefix of a namespace begins the names of its locks, elections, queues and rate limits", async () => {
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

test("the end of a namespace does not end its client", async () => {
  const lock = await t.boat.lock("l");
  {
    await using app = t.boat.namespace("app/");
    await app.put("a", "1");
  }
  t.boat.namespace("app/").close();
  expect([(await t.boat.get("app/a"))?.text(), lock.signal.aborted]).toEqual(["1", false]);
});

test("bad arguments are refused before anything is sent", async () => {
  const boat = t.boat;
  const [queue, work, rate] = [boat.queue("q"), () => undefined, { limit: 1, windowMs: 1000 }];
  const inTx = (call: (tx) => unknown) => () => boat.transact(call);
  const calls: [() => unknown, string][] = [
    [() => boat.transact(), "transact: `work` must be a function"],
    [() => boat.transact(work, { retries: 1 }), "`retries` is unknown"],
    [inTx((tx) => tx.get("")), "tx.get: `key` must be at least 1 byte"],
    [inTx((tx) => tx.put("a", undefined)), "tx.put: `value` is undefined"],
    [inTx((tx) => tx.put("a", "", { ifAbsent: true })), "`ifAbsent` is unknown"],
    [inTx((tx) => tx.list({}, { limit: 0 })), "tx.list: `limit`"],
    [inTx((tx) => tx.add("q", 1)), "tx.add: `queue` must be"],
    [inTx((tx) => times(10_001, (at) => tx.put(`${at}`, ""))), "at most 10000 writes"],
    [() => boat.mirror("c/"), "mirror: the options must be an object"],
    [() => boat.mirror({ schema: {} }), "`schema` must be a Standard Schema"],
    [() => boat.queue(""), "queue: `name` is empty"],
    [() => boat.queue("\ud800"), "without lone surrogates"],
    [() => boat.namespace("a/").queue(":b"), 'must not contain "/:"'],
    [() => boat.queue("x".repeat(977)), "at most 976 bytes"],
    [() => queue.add(), "add: `data` is undefined"],
    [() => queue.add(1, { id: 7 }), "add: `id` must be a string"],
    [() => queue.add(1, { id: "x".repeat(1010) }), "add: `id` must be at most 1008 bytes"],
    [() => queue.add(1, { delayMs: Number.NaN }), "add: `delayMs` must be"],
    [() => queue.add(1, { keepIdMs: Number.NaN }), "add: `keepIdMs` must be"],
    [() => queue.work(work, { concurrency: 0 }), "work: `concurrency`"],
    [() => queue.work(work, { ttlMs: 1 }), "work: `ttlMs`"],
    [() => queue.discard(), "discard: `id` must be"],
    [() => boat.rateLimit("r", { windowMs: 1000 }), "rateLimit: `limit` must be given"],
    [() => boat.rateLimit("r", { ...rate, windowMs: 1 }), "rateLimit: `windowMs`"],
    [() => boat.rateLimit("r", { ...rate, cost: 2 }), "`cost` must be an integer from 1 to 1"],
    [() => boat.namespace("a/").rateLimit(undefined, rate), "rateLimit: `name` must be a string"],
    [() => boat.namespace("a/").lock(""), "lock: `name` is empty"],
    [() => boat.namespace(""), "namespace: `prefix`"],
  ];
  const signal = AbortSignal.abort();
  for (const call of [
    () => boat.transact(work, { signal }),
    () => boat.mirror({ signal }),
    () => boat.queues({ signal }),
    () => boat.rateLimit("r", { ...rate, signal }),
    () => queue.add(1, { signal }),
    () => queue.work(work, { signal }),
    () => queue.counts({ signal }),
    () => queue.failed({ signal }),
    () => queue.retry({ all: true }, { signal }),
  ])
    calls.push([call, "the call was aborted"]);
  const requests = await requestsOf(async () => {
    for (const [call, text] of calls)
      expect(await errorOf(call), text).toMatchObject({
        applied: "no",
        message: expect.stringContaining(text),
      });
  });
  // "work" is the span around the start of a worker, and no request.
  expect(requests.filter((name) => name !== "work")).toEqual([]);
});
