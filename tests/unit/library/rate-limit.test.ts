/** Tests rate limits with a single window on a simulated cluster. */
import { expect, test } from "bun:test";
import { requestsOf, times, useBench } from "./recipe-support.ts";

const t = useBench();

test("a rate limit is exact under contention, uses one request per call, and leaves no key behind", async () => {
  const rate = { limit: 10, windowMs: 1000 };
  let allowed = 0;
  const call = async (at: number) =>
    void ((await (at % 2 ? t.boat : t.other).rateLimit("api", rate)).allowed && allowed++);
  expect((await requestsOf(() => Promise.all(times(50, call)))).length).toBe(50);
  expect(allowed).toBe(10);
  await t.cluster.advance(1300);
  expect(await t.boat.count()).toBe(0);
});

test("a rate limit uses a sliding window, and `retryAfterMs` is the time until the call would be allowed", async () => {
  const call = (cost: number) => t.boat.rateLimit("api", { limit: 3, windowMs: 1000, cost });
  expect(await call(1)).toEqual({ allowed: true, remaining: 2, retryAfterMs: 0, resetMs: 1000 });
  await t.cluster.advance(600);
  await call(2);
  const [one, two] = await Promise.all([call(1), call(2)]);
  expect([one, two].map(({ retryAfterMs }) => Math.round(retryAfterMs / 100))).toEqual([4, 10]);
  await t.cluster.advance(one.retryAfterMs);
  expect([(await call(1)).allowed, (await call(1)).allowed]).toEqual([true, false]);
});
