/** Tests when a reading of the store's clock is reused, with clocks that the test sets. */
import { expect, test } from "bun:test";
import { StoreTime } from "../../../src/library/host/store-time.ts";

/** The store's clock starts at 50,000, and a key that expires at 60,000 has 10 s left. */
function setUp() {
  const world = {
    now: 0,
    localOffset: 7e6,
    storeOffset: 50_000,
    reads: 0,
    delayMs: 0,
    isDown: false,
  };
  const host = { clock: { now: () => world.now }, unixMs: () => world.now + world.localOffset };
  async function now() {
    world.reads += 1;
    if (world.isDown) throw new Error("down");
    world.now += world.delayMs;
    return world.now + world.storeOffset;
  }
  return { world, time: new StoreTime({ host: () => host, within: () => ({ now }) }) };
}

test("concurrent and later calls share one reading for a second", async () => {
  const { world, time } = setUp();
  time.prepare();
  expect(await Promise.all([time.msUntil(60_000), time.msUntil(51_000)])).toEqual([10_000, 1000]);
  world.now = 999;
  time.prepare();
  expect([await time.msUntil(60_000), world.reads]).toEqual([9001, 1]);
  world.now = 1000;
  time.prepare();
  expect(world.reads).toBe(2);
});

test.each([
  [
    "the local clock jumps forward with it",
    { localOffset: 7e6 + 5000, storeOffset: 55_000 },
    60_000,
  ],
  ["the local clock is set back with it", { localOffset: 7e6 - 2000, storeOffset: 48_000 }, 53_000],
  ["an expiry is beyond the TTL", { storeOffset: 90_000 }, 95_000],
  ["an expiry is in the past", { storeOffset: 20_000 }, 25_000],
])("a jump of the store's clock is noticed if %s", async (_, jump, expiresAt) => {
  const { world, time } = setUp();
  await time.msUntil(60_000);
  Object.assign(world, jump);
  expect(await time.msUntil(expiresAt, 10_000)).toBe(5000);
});

test("a small error does not make the time left longer than the TTL", async () => {
  const { world, time } = setUp();
  await time.msUntil(60_000);
  expect([await time.msUntil(60_050, 10_000), world.reads]).toEqual([10_000, 1]);
});

test("a reading that waited for a leader is off by at most 100 ms", async () => {
  const { world, time } = setUp();
  world.delayMs = 4000;
  expect(await time.msUntil(60_000)).toBe(5900);
});

test("a failed reading is not kept", async () => {
  const { world, time } = setUp();
  world.isDown = true;
  time.prepare();
  await expect(time.msUntil(60_000)).rejects.toThrow("down");
  world.isDown = false;
  expect(await time.msUntil(60_000)).toBe(10_000);
});
