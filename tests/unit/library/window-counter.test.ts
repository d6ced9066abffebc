/** Tests `incrementWindow`, the public call for the counters that the store may evict. */
import { expect, spyOn, test } from "bun:test";
import { createHash } from "node:crypto";
import { RateLimitStore } from "../../../src/adapters/express-rate-limit.ts";
import { StoreTime } from "../../../src/library/host/store-time.ts";
import { fillStore, restartWithQuota } from "../patterns/support.ts";
import { errorOf, requestsOf, times, useBench } from "./recipe-support.ts";

const t = useBench();
const minute = { windowMs: 60_000 };

test("the first call starts a window, which later calls of any client do not extend", async () => {
  await t.boat.incrementWindow("a", minute);
  await t.cluster.advance("20s");
  const { count, resetMs } = await t.other.incrementWindow("a", minute);
  expect(count).toBe(2);
  expect(resetMs).toBeWithin(39_800, 40_001);
  await t.cluster.advance("41s");
  expect((await t.boat.incrementWindow("a", minute)).count).toBe(1);
});

test("concurrent calls keep their order, and share one reading of the clock", async () => {
  const burst = async () => {
    const calls = times(20, () => t.boat.namespace("app/").incrementWindow("a", minute));
    expect((await Promise.all(calls)).map(({ count }) => count)).toEqual(times(20, (at) => at + 1));
  };
  expect((await requestsOf(burst)).toSorted()).toEqual(["time", ...times(20, () => "txn")]);
});

test("a named key in a namespace shares a counter with an adapter, even under a long name", async () => {
  const secret = await t.boat.createKey("app", { write: "app/" });
  const named = await t.cluster.connect({ secret });
  const name = "é".repeat(5000);
  await new RateLimitStore(t.boat.namespace("app/"), { prefix: "" }).increment(name);
  expect((await named.namespace("app/").incrementWindow(name, minute)).count).toBe(2);
  const hash = createHash("sha256").update(name).digest("base64url");
  expect((await t.boat.list()).map(({ key }) => key)).toEqual([
    `rate-limit/app/${name.slice(0, 200)}${hash}~window~boat-count`,
  ]);
  expect((await errorOf(named.incrementWindow("a", minute))).code).toBe("not-permitted");
});

test("a flood of names cannot fill the store, and a full store still counts", async () => {
  await restartWithQuota(t);
  await Promise.all(times(1000, (at) => t.boat.incrementWindow(`address/${at}`, minute)));
  expect(await t.boat.count()).toBeLessThan(300);
  await t.boat.put("session", "x".repeat(100_000));
  await fillStore(t.boat);
  for (const count of [1, 2])
    expect(await t.boat.incrementWindow("a", minute)).toMatchObject({ count });
});

test.each([
  ["fails", () => Promise.reject(new Error("down"))],
  ["takes too long", () => new Promise(() => {})],
])("a call that was counted succeeds if reading the clock %s", async (_, msUntil) => {
  using _spy = spyOn(StoreTime.prototype, "msUntil").mockImplementation(msUntil);
  const result = t.boat.incrementWindow("a", { ...minute, timeoutMs: 500 });
  await t.cluster.advance("1s");
  expect(await result).toEqual({ count: 1, resetMs: 60_000 });
});

test.each([
  [7, minute, "`name` must be a string"],
  ["", minute, "`name` is empty"],
  ["a", undefined, "`windowMs` is required"],
  ["a", { windowMs: 10 }, "`windowMs` must be a duration"],
  ["a", { ttlMs: 1000 }, "`windowMs`"],
])("the name %j with %j is refused", async (name, options, text) => {
  expect((await errorOf(t.boat.incrementWindow(name, options))).message).toContain(text);
});
