/** Tests the adapters for rate limiting libraries, with the real libraries, on a simulated cluster. */
import "reflect-metadata";
import { describe, expect, setSystemTime, spyOn, test } from "bun:test";
import { Reflector } from "@nestjs/core";
import { ThrottlerGuard } from "@nestjs/throttler";
import { rateLimit } from "express-rate-limit";
import rateLimit6 from "express-rate-limit-6";
import * as flexible from "rate-limiter-flexible";
import * as flexible2 from "rate-limiter-flexible-2";
import { RateLimitStore } from "../../../src/adapters/express-rate-limit.ts";
import { BoatThrottlerStorage } from "../../../src/adapters/nestjs-throttler.ts";
import { RateLimiterBoat } from "../../../src/adapters/rate-limiter-flexible.ts";
import { Boat } from "../../../src/index.ts";
import { floodCountersAtQuota } from "../../support/harness/level-10-limiters.ts";
import { atLevel, useWarnings } from "../library/jobs/support.ts";
import { errorOf, requestsOf, times, useBench } from "../library/recipe-support.ts";
import { fillStore } from "../patterns/support.ts";
import { loadWithPackage, serve } from "./limiter-support.ts";

const t = useBench();
const warnings = useWarnings();
const keys = async () => (await t.boat.list()).map(({ key }) => key);
const secondsOf = (ms) => Math.round(ms / 1000);

/** Returns the simulated time that a call takes. */
async function durationOf(call) {
  const start = t.cluster.now;
  await call.catch(() => undefined);
  return t.cluster.now - start;
}

describe.each([
  [6, rateLimit6],
  [8, rateLimit],
])("express-rate-limit %d", (version, create) => {
  const limiterOf = (boat, options = {}) =>
    create({
      ...{ windowMs: 60_000, max: 2, standardHeaders: true, validate: false },
      ...{ keyGenerator: () => "ann", store: new RateLimitStore(boat), ...options },
    });

  test("two instances share a fixed window", async () => {
    const [first, second] = [limiterOf(t.boat), limiterOf(t.other)];
    expect((await serve(first)).headers["RateLimit-Reset"]).toBe("60");
    await t.cluster.skip("20s");
    expect(await serve(second)).toMatchObject({
      status: 200,
      headers: { "RateLimit-Reset": "40" },
    });
    expect(await serve(first)).toMatchObject({ status: 429, headers: { "Retry-After": "40" } });
    await t.cluster.skip("40s");
    expect((await serve(second)).headers["RateLimit-Remaining"]).toBe("1");
  });

  test("`resetKey` forgets the hits, and skipped requests are taken back", async () => {
    const limiter = limiterOf(t.boat, { max: 1, skipFailedRequests: true });
    const statuses = [(await serve(limiter, 500)).status];
    for (let at = 0; at < 2; at++) statuses.push((await serve(limiter)).status);
    await limiter.resetKey("ann");
    expect([...statuses, (await serve(limiter)).status]).toEqual([500, 200, 429, 200]);
  });

  test.each([
    { windowMs: 3_600_000 },
    { max: 1 },
    { max: () => 2 },
    { message: "Too many logins" },
    { message: { error: "Too many logins" } },
    { skipSuccessfulRequests: true },
    { keyGenerator: (request) => request.user ?? "ann" },
  ])("without a prefix, a limiter with %p has its own counters", async (options) => {
    const limiter = limiterOf(t.boat);
    for (let at = 0; at < 2; at++) await serve(limiter);
    expect((await serve(limiterOf(t.boat, options))).status).toBe(200);
    expect((await serve(limiterOf(t.other, { message: undefined }))).status).toBe(429);
  });

  test("limiters whose JSON messages differ have their own counters", async () => {
    const limiterWith = (error) => limiterOf(t.boat, { max: 1, message: { error } });
    const statuses = [];
    for (const error of ["login", "signup", "login"])
      statuses.push((await serve(limiterWith(error))).status);
    expect(statuses).toEqual([200, 200, 429]);
  });

  test("limiters with the same prefix share their counters", async () => {
    const storeOf = () => new RateLimitStore(t.boat, { prefix: "rl:" });
    await serve(limiterOf(t.boat, { store: storeOf() }));
    expect((await serve(limiterOf(t.boat, { store: storeOf(), max: 1 }))).status).toBe(429);
  });

  test("in an outage, a request fails unless `passOnStoreError` is set", async () => {
    t.cluster.kill(1);
    expect((await errorOf(serve(limiterOf(t.boat)))).name).toBe("TimeoutError");
    if (version < 8) return;
    const logger = { error: () => undefined, warn: () => undefined };
    expect((await serve(limiterOf(t.boat, { passOnStoreError: true, logger }))).status).toBe(200);
  });
});

describe("the store for express-rate-limit", () => {
  const storeOf = (boat = t.boat, options = {}, windowMs = 60_000) => {
    const store = new RateLimitStore(boat, options);
    store.init({ windowMs });
    return store;
  };

  test("a store without a limiter needs a prefix to read or reset a counter", async () => {
    await storeOf(t.boat, { prefix: "login:" }).increment("ann");
    for (const call of ["get", "resetKey"])
      expect((await errorOf(new RateLimitStore(t.boat)[call]("ann"))).message).toContain(
        "`prefix`",
      );
    expect((await new RateLimitStore(t.boat, { prefix: "login:" }).get("ann")).totalHits).toBe(1);
  });

  test("a prefix does not run into the client's key", async () => {
    await storeOf(t.boat, { prefix: "api2" }).increment("1");
    expect((await storeOf(t.boat, { prefix: "api" }).increment("21")).totalHits).toBe(1);
  });

  test("`get` and `decrement` do not start a window", async () => {
    const store = storeOf();
    await store.decrement("a");
    expect([await store.get("a"), await keys()]).toEqual([undefined, []]);
    await store.increment("a");
    expect((await store.get("a")).totalHits).toBe(1);
  });

  test("a failed `decrement` is a warning, because the library does not catch it", async () => {
    t.cluster.kill(1);
    await storeOf().decrement("a");
    expect(warnings).toMatchObject([{ text: expect.stringContaining("taken back a hit") }]);
  });

  test("the time until the reset does not depend on the application's clock", async () => {
    const store = storeOf();
    await store.increment("a");
    await t.cluster.skip("20s");
    setSystemTime(0);
    const hits = await Promise.all([store.increment("a"), store.get("a")]).finally(setSystemTime);
    expect(hits.map(({ resetTime }) => secondsOf(resetTime.getTime()))).toEqual([40, 40]);
  });

  test("setting the store's clock back does not change the time until the reset", async () => {
    const store = storeOf();
    await store.increment("a");
    await t.cluster.setTimeOfDay(new Date((await t.boat.now()) - 3_600_000));
    for (const call of ["get", "increment"])
      expect((await store[call]("a")).resetTime - Date.now()).toBeWithin(50_000, 60_000);
  });

  test("the counter's name includes the namespace and the prefix", async () => {
    const store = storeOf(t.boat.namespace("app/"), { prefix: "login:" });
    await Promise.all([store.increment("a"), storeOf().increment(7)]);
    expect(await keys()).toEqual([
      "rate-limit/app/login:a~window~boat-count",
      expect.stringMatching(/^rate-limit\/rl:.{8}:7~window~boat-count$/),
    ]);
    expect(store.prefix).toBe("app/login:");
  });

  test("long and odd keys get small counters of their own", async () => {
    const long = "x".repeat(200);
    const odd = ["", "\ud800", "é\0/", "a", "a~boat-count", "a~boat-count/now", "a~window"];
    const names = [...odd, long, `${long}a`, `${long}b`, long.repeat(1e4), `a${"😀".repeat(200)}`];
    const store = storeOf(t.boat, { prefix: "rl:" });
    for (const round of [1, 2])
      for (const name of names) expect((await store.increment(name)).totalHits).toBe(round);
    expect(await keys()).toContain(`rate-limit/rl:${long}~window~boat-count`);
    expect(Math.max(...(await keys()).map((key) => key.length))).toBeLessThan(300);
  });

  test.each([
    [1, 100],
    ["5000", 5000],
    [1e15, 9e12],
  ])("a window of %p ms lasts %d ms", async (windowMs, ms) => {
    const store = storeOf(t.boat, {}, windowMs);
    setSystemTime(0);
    const { resetTime } = await store.increment("a").finally(setSystemTime);
    expect(resetTime.getTime()).toBeWithin(ms - 90, ms + 1);
  });

  test.each([8, 9])("it works at feature level %d", async (level) => {
    await t.restart(atLevel(level));
    const store = storeOf();
    await store.increment("a");
    await t.cluster.advance("2s");
    const { totalHits, resetTime } = await store.increment("a");
    expect([totalHits, secondsOf(resetTime - Date.now())]).toEqual([2, 58]);
  });

  test("`timeoutMs` limits the wait", async () => {
    const store = storeOf(t.boat, { timeoutMs: 100 });
    t.cluster.kill(1);
    for (let round = 0; round < 2; round++)
      for (const ms of await Promise.all(times(2, () => durationOf(store.increment("a")))))
        expect(ms).toBeWithin(100, 150);
  });
});

describe.each([
  [2, flexible2, () => loadWithPackage("rate-limiter-flexible", "rate-limiter-flexible-2")],
  [11, flexible, async () => ({ RateLimiterBoat })],
])("rate-limiter-flexible %d", async (_, library, load) => {
  const { RateLimiterBoat: Limiter } = await load();
  const limiterOf = (options = {}) =>
    new Limiter({ storeClient: t.boat, keyPrefix: "rlflx", points: 3, duration: 60, ...options });
  /** Returns whether the call was allowed, the used and remaining points, and the seconds left. */
  const outcomeOf = async (call) => {
    const [isAllowed, result] = await call.then(
      (value) => [true, value],
      (value) => [false, value],
    );
    expect(result).toBeInstanceOf(library.RateLimiterRes);
    const { consumedPoints, remainingPoints, msBeforeNext } = result;
    return [
      isAllowed,
      consumedPoints,
      remainingPoints,
      msBeforeNext < 0 ? msBeforeNext : secondsOf(msBeforeNext),
    ];
  };

  test("`consume`, `penalty` and `reward` share a fixed window across instances", async () => {
    const [first, second] = [limiterOf(), limiterOf({ storeClient: t.other })];
    expect(await first.get("a")).toBeNull();
    expect((await first.consume("a", 2)).isFirstInDuration).toBe(true);
    await t.cluster.skip("20s");
    expect((await second.consume("a")).isFirstInDuration).toBe(false);
    expect(await outcomeOf(first.penalty("a", "2"))).toEqual([true, 5, 0, 40]);
    expect(await outcomeOf(second.consume("a"))).toEqual([false, 6, 0, 40]);
    expect(await outcomeOf(first.reward("a", 4))).toEqual([true, 2, 1, 40]);
    expect(await outcomeOf(first.reward("a", 0))).toEqual([true, 2, 1, 40]);
    expect(await outcomeOf(second.get("a"))).toEqual([true, 2, 1, 40]);
    expect([await first.delete("a"), await first.delete("a")]).toEqual([true, false]);
  });

  test("`block` and `blockDuration` replace the window", async () => {
    const limiter = limiterOf({ blockDuration: 300 });
    await limiter.consume("a", 3);
    expect(await outcomeOf(limiter.consume("a"))).toEqual([false, 4, 0, 300]);
    await t.cluster.skip("100s");
    expect(await outcomeOf(limiter.consume("a"))).toEqual([false, 5, 0, 200]);
    await limiter.block("a", 10);
    expect(await outcomeOf(limiter.get("a"))).toEqual([true, 4, 0, 10]);
  });

  test.each([9, 10])("at level %d, `block(key, 0)` lasts until `delete`", async (level) => {
    await t.restart(atLevel(level));
    const limiter = limiterOf();
    await limiter.consume("a");
    await limiter.block("a", 0);
    expect(await outcomeOf(limiter.consume("a"))).toEqual([false, 5, 0, -1]);
    await t.cluster.skip("1h");
    expect(await outcomeOf(limiter.consume("a"))).toEqual([false, 6, 0, -1]);
    expect([await limiter.delete("a"), await keys()]).toEqual([true, []]);
  });

  test("`set` replaces a block with a window, which a limiter without a duration keeps", async () => {
    const limiter = limiterOf({ keyPrefix: "" });
    await limiter.block("a", 0);
    await limiter.set("a", 3, 30);
    const permanent = limiterOf({ keyPrefix: "", duration: 0 });
    expect(await outcomeOf(permanent.reward("a"))).toEqual([true, 2, 1, 30]);
    expect(await keys()).toEqual(["rate-limit/a~window~boat-count"]);
  });

  test("a block that release 0.11.0 stores holds, even beside a window", async () => {
    const limiter = limiterOf();
    await limiter.consume("a");
    await t.boat.increment("rate-limit/rlflx:a~boat-count", 4, { ttlMs: 300_000 });
    expect(await outcomeOf(limiter.get("a"))).toEqual([true, 4, 0, 300]);
    expect(await outcomeOf(limiter.consume("a"))).toEqual([false, 5, 0, 300]);
  });

  test("a name cannot reach the window of another name", async () => {
    await limiterOf().block("a~window", 60);
    expect(await outcomeOf(limiterOf().consume("a"))).toEqual([true, 1, 2, 60]);
  });

  test("a duration of 0 lasts forever, even if a limiter with a duration counts", async () => {
    const limiter = limiterOf({ duration: 0, keyPrefix: "" });
    await limiter.consume(7);
    await t.cluster.skip("50w");
    expect(await outcomeOf(limiter.consume(7))).toEqual([true, 2, 1, -1]);
    expect(await outcomeOf(limiterOf({ keyPrefix: "" }).consume(7))).toEqual([true, 3, 0, -1]);
    expect(await keys()).toEqual(["rate-limit/7~boat-count"]);
    await t.cluster.skip("1h");
    expect((await limiter.get(7)).consumedPoints).toBe(3);
  });

  test.each([
    [0.01, 1000],
    [2.9, 2000],
  ])("a duration of %d s lasts %d ms, as in Redis", async (duration, ms) => {
    expect((await limiterOf({ duration }).consume("a")).msBeforeNext).toBeWithin(ms - 100, ms + 1);
  });

  test.each([1.5, "2.0", "", null])("%p points are rejected", async (points) => {
    expect((await errorOf(limiterOf().consume("a", points))).message).toBe(
      `RateLimiterBoat: the points must be an integer, not ${points}`,
    );
  });

  test.each([undefined, null, 1])("a `keyPrefix` of %p is refused", async (keyPrefix) => {
    expect(await errorOf(() => limiterOf({ keyPrefix }))).toMatchObject({
      code: "invalid-argument",
      message: expect.stringMatching(/give each limiter its own `keyPrefix`.*"rlflx"/),
    });
  });

  test("limiters with the same `keyPrefix` share a counter, whatever their settings", async () => {
    await limiterOf({ points: 3 }).consume("a");
    expect(await outcomeOf(limiterOf({ points: 9 }).consume("a"))).toEqual([true, 2, 7, 60]);
  });

  test("with `rejectIfRedisNotReady`, only the first call of an outage waits", async () => {
    const [limiter, waiting] = [true, false].map((rejectIfRedisNotReady) =>
      limiterOf({ rejectIfRedisNotReady, timeoutMs: 1000 }),
    );
    t.cluster.kill(1);
    for (const one of [limiter, waiting, waiting])
      expect(await durationOf(one.consume("a"))).toBeGreaterThan(900);
    for (const method of ["consume", "get", "delete", "block"]) {
      expect(await durationOf(errorOf(limiter[method]("a", 1)))).toBeLessThan(10);
      await t.cluster.advance("3s");
    }
    await errorOf(limiter.get("a"));
    t.cluster.restart(1);
    await t.cluster.advance("3s");
    expect(await limiter.get("b")).toBeNull();
  });

  test("with `rejectIfRedisNotReady`, other errors do not affect the next call", async () => {
    const limiter = limiterOf({ rejectIfRedisNotReady: true });
    await t.boat.put("rate-limit/rlflx:a~boat-count", "text");
    expect((await errorOf(limiter.consume("a"))).code).toBe("not-an-integer");
    expect((await limiter.consume("b")).consumedPoints).toBe(1);
  });

  test("in an outage, a block fails, and is not stored like a window", async () => {
    t.cluster.kill(1);
    expect([(await errorOf(limiterOf().block("a", 60))).name, warnings]).toEqual([
      "TimeoutError",
      [],
    ]);
  });

  test("with `rejectIfRedisNotReady`, an outage that has ended unobserved fails no call", async () => {
    const limiter = limiterOf({ rejectIfRedisNotReady: true });
    t.cluster.kill(1);
    await errorOf(limiter.get("a"));
    await t.cluster.advance("10s");
    t.cluster.restart(1);
    expect(await limiter.get("a")).toBeNull();
  });

  test("in an outage, a call fails with an error, or goes to `insuranceLimiter`", async () => {
    const insuranceLimiter = new library.RateLimiterMemory({ points: 1, duration: 0 });
    t.cluster.kill(1);
    expect((await errorOf(limiterOf().consume("a"))).name).toBe("TimeoutError");
    const limiter = limiterOf({ insuranceLimiter, timeoutMs: 100 });
    expect(await durationOf(limiter.consume("a"))).toBeLessThan(200);
    expect((await outcomeOf(limiter.consume("a"))).slice(0, 2)).toEqual([false, 2]);
  });

  test("each call is one request, and they share one reading of the clock", async () => {
    const limiter = limiterOf();
    const requests = await requestsOf(async () => {
      for (const method of ["consume", "penalty", "reward", "block", "get"])
        await limiter[method]("a", 1);
    });
    expect(requests).toEqual(["time", ...times(5, () => "txn")]);
  });

  test("calls on a hot key keep their order and share their round trips", async () => {
    const limiter = limiterOf({ points: 1000 });
    await limiter.consume("other");
    const oneMs = await durationOf(limiter.consume("other"));
    const calls = times(200, (at) => (at % 2 === 0 ? limiter.consume("a") : limiter.get("a")));
    expect(await durationOf(Promise.all(calls))).toBeLessThan(20 * oneMs);
    const counts = (await Promise.all(calls)).map(({ consumedPoints }) => consumedPoints);
    expect(counts).toEqual(times(200, (at) => 1 + (at >> 1)));
  });
});

describe("@nestjs/throttler", () => {
  /** Returns a function that makes a request, and returns "ok" or the seconds until a retry. */
  async function guardOf(boat, throttler) {
    const options = [{ ttl: 60_000, limit: 2, ...throttler }];
    const guard = new ThrottlerGuard(options, new BoatThrottlerStorage(boat), new Reflector());
    await guard.onModuleInit();
    return async () => {
      const headers = {};
      const response = { header: (name, value) => (headers[name] = value) };
      const http = { getRequest: () => ({ ip: "::1", headers: {} }), getResponse: () => response };
      const context = { getClass: () => Object, getHandler: () => keys, switchToHttp: () => http };
      return await guard.canActivate(context).then(
        () => `ok ${headers["X-RateLimit-Remaining"]} ${headers["X-RateLimit-Reset"]}`,
        (error) => headers["Retry-After"] ?? error.name,
      );
    };
  }

  test("a block outlasts the window, on every instance", async () => {
    const [first, second] = [
      await guardOf(t.boat, { blockDuration: 300_000 }),
      await guardOf(t.other, { blockDuration: 300_000 }),
    ];
    expect([await first(), await second(), await first()]).toEqual(["ok 1 60", "ok 0 60", 300]);
    await t.cluster.skip("100s");
    expect(await second()).toBe(200);
    await t.cluster.skip("200s");
    expect(await first()).toBe("ok 1 60");
  });

  test("the count starts anew when a short block ends, in one request", async () => {
    const hit = await guardOf(t.boat, { limit: 9, blockDuration: 10_000 });
    const burst = await Promise.all(times(11, hit));
    expect(burst.slice(8)).toEqual(["ok 0 60", 10, 10]);
    await t.cluster.skip("15s");
    expect(await hit()).toBe("ok 8 60");
    expect(await requestsOf(hit)).toEqual(["txn"]);
  });

  test.each([0, 90_000])("with a block of %d ms, refused hits are not counted", async (ms) => {
    const storage = new BoatThrottlerStorage(t.boat);
    const hit = (limit = 2) => storage.increment("a", 60_000, limit, ms, "default");
    const burst = await Promise.all(times(5, () => hit()));
    expect(burst.map(({ totalHits }) => totalHits)).toEqual([1, 2, 3, 3, 3]);
    if (ms > 0) await t.cluster.skip("70s");
    expect((await hit()).timeToBlockExpire).toBe(ms > 0 ? 20 : 60);
    await t.cluster.skip("21s");
    expect(await hit(9)).toMatchObject({ totalHits: ms > 0 ? 1 : 3, isBlocked: false });
  });

  test("a hit that was refused before a block does not start it again afterward", async () => {
    const hit = (boat) => new BoatThrottlerStorage(boat).increment("a", 60_000, 1, 1000, "x");
    await hit(t.boat);
    const { txn } = Boat.prototype;
    using _ = spyOn(Boat.prototype, "txn").mockImplementationOnce(async function (...args) {
      const result = await txn.apply(this, args);
      await hit(t.boat);
      await t.cluster.advance("2s");
      return result;
    });
    expect([(await hit(t.other)).isBlocked, (await hit(t.boat)).isBlocked]).toEqual([true, false]);
  });

  test("a restored counter that is beyond its limit refuses hits", async () => {
    await t.boat.put("rate-limit/throttler:a:x:hits~window~boat-count", "2", { ttlMs: 30_000 });
    const record = await new BoatThrottlerStorage(t.boat).increment("a", 60_000, 2, 1000, "x");
    expect(record).toMatchObject({ isBlocked: true, timeToBlockExpire: 30 });
  });

  test("in an outage, the guard throws the client's error", async () => {
    const hit = await guardOf(t.boat, {});
    t.cluster.kill(1);
    expect(await hit()).toBe("TimeoutError");
  });

  test.each([
    [0, 5000, [true, 5]],
    [-1, 5000, [true, 5]],
    [0.5, "5000", [true, 5]],
    ["1", 5000, [false, 0]],
    [Infinity, 5000, [false, 0]],
    [0, 0, [true, 60]],
  ])(
    "with a limit of %p and a block of %p ms, the first hit gets %j",
    async (limit, ms, outcome) => {
      const storage = new BoatThrottlerStorage(t.boat);
      const [isBlocked, timeToBlockExpire] = outcome;
      expect(await storage.increment("a", "60000", limit, ms, "default")).toEqual({
        ...{ totalHits: 1, timeToExpire: timeToBlockExpire || 60, isBlocked, timeToBlockExpire },
      });
    },
  );

  test("each throttler has its own counters", async () => {
    await new BoatThrottlerStorage(t.boat).increment("a", 1000, 0, 1000, "short");
    await new BoatThrottlerStorage(t.boat, { prefix: "p/" }).increment("a", 1000, 1, 1000, "long");
    expect(await keys()).toEqual([
      "rate-limit/p/a:long:hits~window~boat-count",
      "rate-limit/throttler:a:short:blocked~boat-count",
    ]);
  });

  test("versions below 6 are rejected", async () => {
    const error = await errorOf(new BoatThrottlerStorage(t.boat).increment("a", 60));
    expect(error.message).toContain("requires @nestjs/throttler 6");
  });
});

describe.each([
  [
    "rate-limiter-flexible",
    (storeClient) => {
      const options = {
        storeClient,
        keyPrefix: "rlflx",
        points: 2,
        duration: 10,
        blockDuration: 900,
      };
      const limiter = new RateLimiterBoat(options);
      const secondsLeft = (result) =>
        result instanceof Error ? result.code : Math.ceil(result.msBeforeNext / 1000);
      return (name = "ann") => limiter.consume(name).then(() => "ok", secondsLeft);
    },
  ],
  [
    "@nestjs/throttler",
    (boat) => {
      const storage = new BoatThrottlerStorage(boat);
      return async (name = "ann") =>
        (await storage.increment(name, 10_000, 2, 900_000, "default")).timeToBlockExpire || "ok";
    },
  ],
])("a block of %s in a named key's full quota", (_, limiterOf) => {
  /** Returns a limiter on each of two instances. */
  async function startTwo() {
    const secret = await t.boat.createKey("app", { write: "app/", quotaBytes: 100_000 });
    const boats = [await t.cluster.connect({ secret }), await t.cluster.connect({ secret })];
    return boats.map((boat) => limiterOf(boat.namespace("app/")));
  }
  const fill = () => t.boat.put("app/filler", "x".repeat(100_000));

  test("lasts its whole time on every instance, and no longer if space is freed", async () => {
    const [first, second] = await startTwo();
    await fill();
    expect([await first(), await second(), await first()]).toEqual(["ok", "ok", 900]);
    await t.cluster.skip("100s");
    expect(await second()).toBe(800);
    await t.boat.delete("app/filler");
    expect(await first()).toBe(800);
    await t.cluster.skip("801s");
    expect([await second(), await first()]).toEqual(["ok", "ok"]);
  });

  test("outlasts a flood while its client keeps trying, and causes one warning", async () => {
    const [hit] = await startTwo();
    await fill();
    for (const name of ["ann", "bob"]) await Promise.all(times(3, () => hit(name)));
    for (let round = 0; round < 4; round++) {
      await Promise.all(times(50, (at) => hit(`${round}.${at}`)));
      expect(await hit()).toBeGreaterThan(890);
    }
    expect(warnings).toMatchObject([{ code: "store-full" }]);
  });

  test("keeps refusing if it began before the quota was full", async () => {
    const [hit] = await startTwo();
    await Promise.all(times(3, () => hit()));
    await fill();
    for (let at = 0; at < 10; at++) expect(await hit()).toBeGreaterThan(890);
  });
});

test("in a named key's full quota, `block(key, 0)` holds, and an uncounted hit is an error", async () => {
  const secret = await t.boat.createKey("app", { write: "rlflx:", quotaBytes: 100_000 });
  const storeClient = await t.cluster.connect({ secret });
  const limiter = new RateLimiterBoat({ storeClient, keyPrefix: "rlflx", points: 9, duration: 0 });
  await limiter.consume("counted", 9);
  await limiter.set("earlier", 99, 0);
  await t.boat.put("rlflx:filler", "x".repeat(100_000));
  await limiter.block("blocked", 0);
  await t.cluster.skip("50w");
  expect((await errorOf(limiter.consume("blocked"))).consumedPoints).toBe(11);
  expect((await errorOf(limiter.consume("earlier"))).consumedPoints).toBe(100);
  for (const name of ["counted", "new"])
    expect((await errorOf(limiter.consume(name))).code).toBe("store-full");
});

test("a flood evicts only windows, and stops neither limiters nor other writes", async () => {
  const secret = await t.boat.createKey("shop", { write: "shop/", quotaBytes: 20_000 });
  const shop = (await t.cluster.connect({ secret })).namespace("shop/");
  const limiter = new RateLimiterBoat({
    storeClient: shop,
    keyPrefix: "rlflx",
    points: 1,
    duration: 60,
  });
  const storage = new BoatThrottlerStorage(shop);
  const store = new RateLimitStore(shop);
  await limiter.block("blocked", 60);
  await limiter.set("permanent", 1, 0);
  await limiter.consume("early");
  await storage.increment("blocked", 60_000, 0, 60_000, "default");
  for (const hit of [
    (name) => store.increment(name),
    (name) => limiter.consume(name),
    (name) => storage.increment(name, 60_000, 5, 60_000, "default"),
  ])
    await Promise.all(times(100, (at) => hit(`${at}`)));
  const counts = await Promise.all(
    ["blocked", "permanent", "early"].map((key) => limiter.get(key)),
  );
  expect(counts.map((count) => count?.consumedPoints)).toEqual([2, 1, undefined]);
  expect((await storage.increment("blocked", 60_000, 5, 60_000, "default")).isBlocked).toBe(true);
  await shop.put("session", "x".repeat(15_000));
  expect((await shop.rateLimit("login", { limit: 5, windowMs: 60_000 })).allowed).toBe(true);
});

test("permanent counters that fill their share get an error that names them", async () => {
  const secret = await t.boat.createKey("app", { write: "rlflx:", quotaBytes: 1000 });
  const storeClient = await t.cluster.connect({ secret });
  const limiter = new RateLimiterBoat({ storeClient, keyPrefix: "rlflx", points: 1, duration: 60 });
  await limiter.set("a", 0, 0);
  expect((await errorOf(limiter.set("b", 0, 0))).message).toContain("counters without a TTL");
  await limiter.consume("c");
  await limiter.delete("a");
  await limiter.set("b", 0, 0);
});

test("the sample data of level 10 fills both shares", async () => {
  const secret = await t.boat.createKey("app", { write: "first-flood/", quotaBytes: 4000 });
  await floodCountersAtQuota(await t.cluster.connect({ secret }), "first-flood/");
});

test.each([9, 10])("at level %d, all three limiters work in a full store", async (level) => {
  const capacity = { memoryBytes: 200_000, diskBytes: 1e9, historyBytes: 1 << 20 };
  await t.restart(atLevel(level, (server) => (server.capacity = capacity)));
  await t.cluster.advance("4s");
  await fillStore(t.boat);
  const limiter = new RateLimiterBoat({
    storeClient: t.boat,
    keyPrefix: "rlflx",
    points: 1,
    duration: 60,
  });
  await limiter.block("a", 60);
  await limiter.block("forever", 0);
  expect((await limiter.penalty("forever")).msBeforeNext).toBe(-1);
  expect((await limiter.penalty("a", 1000)).consumedPoints).toBe(1002);
  expect((await new RateLimitStore(t.boat).increment("a")).totalHits).toBe(1);
  const record = await new BoatThrottlerStorage(t.boat).increment("a", 1000, 0, 5000, "default");
  expect(record.timeToBlockExpire).toBe(5);
});

describe.each([
  ["RateLimitStore", (boat, options) => new RateLimitStore(boat, options)],
  ["BoatThrottlerStorage", (boat, options) => new BoatThrottlerStorage(boat, options)],
  [
    "RateLimiterBoat",
    (storeClient, options) =>
      new RateLimiterBoat({ storeClient, keyPrefix: "rlflx", points: 1, duration: 1, ...options }),
  ],
])("%s", (name, create) => {
  test.each([
    ...(name === "RateLimiterBoat" ? [] : [[{ prefix: 1 }, "`prefix`"]]),
    [{ timeoutMs: 0 }, "`timeoutMs` must be a positive number"],
    [{ timeoutMs: "1" }, "`timeoutMs` must be a positive number"],
  ])("rejects %j", async (options, text) => {
    const { code, message } = await errorOf(() => create(t.boat, options));
    expect([code, message.startsWith(name), message]).toEqual([
      "invalid-argument",
      true,
      expect.stringContaining(text),
    ]);
  });

  test("rejects a client that was not awaited", () => {
    expect(() => create(Promise.resolve(t.boat))).toThrow("`await connect()`");
  });
});

test("options that are not an object are rejected", () => {
  expect(() => new RateLimitStore(t.boat, "login:")).toThrow("the options must be an object");
  expect(() => new RateLimiterBoat(null)).toThrow("the options must be an object");
});
