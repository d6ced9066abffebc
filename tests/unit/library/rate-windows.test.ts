/**
 * Tests rate limits with multiple windows, zero-cost checks, refunds and resets on a simulated
 * cluster.
 */
import { expect, test } from "bun:test";
import { admit, windowsMax } from "../../../src/operations/rate-window.ts";
import { useBench } from "./recipe-support.ts";

const t = useBench();
const burst = { limit: 2, windowMs: 200 };
const hourly = { limit: 5, windowMs: 3_600_000 };

test("each window that shares a name is enforced separately, whichever process uses it", async () => {
  const allowed = { burst: 0, hourly: 0 };
  for (let round = 0; round < 8; round++) {
    for (let call = 0; call < 3; call++)
      if ((await t.boat.rateLimit("login", burst)).allowed) allowed.burst += 1;
    if ((await t.other.rateLimit("login", hourly)).allowed) allowed.hourly += 1;
    await t.cluster.advance(300);
  }
  expect(allowed).toEqual({ burst: 16, hourly: 5 });
  expect(await t.boat.ttl("rate-limit/login")).toBeGreaterThan(3_590_000);
  expect([await t.boat.resetRateLimit("login"), await t.boat.resetRateLimit("login")]).toEqual([
    true,
    false,
  ]);
  expect((await t.boat.rateLimit("login", hourly)).remaining).toBe(4);
});

test("cost 0 consumes nothing, a refund undoes the newest calls, and `resetMs` is when the newest call expires", async () => {
  const rate = { limit: 3, windowMs: 1000 };
  const look = () => t.boat.rateLimit("api", { ...rate, cost: 0 });
  const tenths = ({ allowed, remaining, retryAfterMs, resetMs }) => [
    ...[allowed, remaining],
    ...[retryAfterMs, resetMs].map((ms) => Math.round(ms / 100)),
  ];
  expect([tenths(await look()), await t.boat.count()]).toEqual([[true, 3, 0, 0], 0]);
  await t.boat.rateLimit("api", rate);
  await t.cluster.advance(300);
  expect(tenths(await t.boat.rateLimit("api", { ...rate, cost: 2 }))).toEqual([true, 0, 0, 10]);
  await t.cluster.advance(200);
  expect(tenths(await look())).toEqual([false, 0, 5, 8]);
  expect(tenths(await t.boat.rateLimit("api", rate))).toEqual([false, 0, 5, 8]);
  expect(tenths(await t.boat.refundRateLimit("api", { ...rate, cost: 2 }))).toEqual([
    true,
    2,
    0,
    5,
  ]);
  expect(tenths(await t.boat.refundRateLimit("api", { ...rate, cost: 3 }))).toEqual([
    true,
    3,
    0,
    0,
  ]);
  expect(await t.boat.count()).toBe(0);
});

const textAfter = (text: string, { windowMs, level }): string => {
  const stored = { value: new TextEncoder().encode(text), elapsedMs: 10 };
  const { value } = admit({ kind: "admit", key: "k", limit: 9, windowMs, cost: 1 }, stored, level);
  return new TextDecoder().decode(value!);
};

test("a reset also deletes the keys in which an old store kept the shorter windows", async () => {
  for (const key of ["login", "login/:window/200"]) await t.boat.put(`rate-limit/${key}`, "0:1");
  await t.boat.resetRateLimit("login");
  expect(await t.boat.count()).toBe(0);
});

test("the stored value omits window lengths below level 3, and its admissions still count after the upgrade", () => {
  expect(textAfter("500:1 0:2", { windowMs: 200, level: 2 })).toBe("10:2 0:1");
  expect(textAfter("500:1 0:2", { windowMs: 1000, level: 3 })).toBe("510:1 10:2 0:1/1000");
});

test("beyond the maximum number of windows, a new window shares the nearest one without shortening it", () => {
  const windows = (age: number) =>
    Array.from({ length: windowsMax }, (_, at) => `${age}:1/${at + 1}000`);
  expect(textAfter(windows(895).join("|"), { windowMs: 900, level: 3 })).toBe(
    ["905:1 0:1/1000", ...windows(905).slice(1)].join("|"),
  );
});
