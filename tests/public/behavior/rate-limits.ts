/** Rate limits. */
import { expect } from "bun:test";
import { test, times } from "../suite.ts";

const hourly = { limit: 10, windowMs: 3_600_000 };

test("a rate limit is shared by all clients, and can be checked, refunded and reset", async (t) => {
  const calls = times(30, (at) => (at % 2 ? t.boat : t.other).rateLimit("api", hourly));
  expect((await Promise.all(calls)).filter(({ allowed }) => allowed)).toHaveLength(10);
  const check = () => t.other.rateLimit("api", { ...hourly, cost: 0 });
  expect(await check()).toMatchObject({ allowed: false, remaining: 0 });
  expect((await check()).retryAfterMs).toBeWithin(3_500_000, 3_600_001);
  await t.boat.refundRateLimit("api", { ...hourly, cost: 3 });
  expect(await check()).toMatchObject({ allowed: true, remaining: 3, retryAfterMs: 0 });
  expect([await t.boat.resetRateLimit("api"), await t.boat.resetRateLimit("api")]).toEqual([
    true,
    false,
  ]);
  expect((await check()).remaining).toBe(10);
});

test("a rate limit allows calls again when its window has passed", async (t) => {
  const windowMs = 300;
  const call = () => t.boat.rateLimit("api", { limit: 1, windowMs });
  const began = t.now;
  const [first, second] = await Promise.all([call(), call()]);
  // On a busy machine, the calls can reach the store in different windows.
  const isOneWindow = t.isExact || t.now - began < windowMs;
  if (isOneWindow) expect([first.allowed, second.allowed]).toEqual([true, false]);
  else expect([first.allowed, second.allowed]).toContain(true);
  await t.within(second.retryAfterMs, async () => expect((await call()).allowed).toBe(true));
});
