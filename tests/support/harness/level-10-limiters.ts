/**
 * Extends the sample data in application-data.ts with what level 10 changes for limiters: a window
 * counter that stays in the store, and the two shares within a named key's quota.
 */
import { expect } from "bun:test";
import type { Boat } from "../../../src/index.ts";
import { counterKeyOf, windowKeyOf } from "../../../src/operations/counter-keys.ts";

const ttlMs = 20 * 365 * 86_400_000;

export async function writeLevel10Limiters(boat: Boat, part: string): Promise<void> {
  await boat.increment(windowKeyOf(`${part}-visitor`), 3, { ttlMs });
}

/** `named` must have a quota of 4,000 bytes on `prefix`, and no data. */
export async function floodCountersAtQuota(named: Boat, prefix: string): Promise<void> {
  for (const name of ["a", "b", "a", "c"])
    await named.increment(windowKeyOf(prefix + name), 1, { ttlMs });
  expect(await named.get(windowKeyOf(`${prefix}b`))).toBeNull();
  const outcomes: unknown[] = [];
  for (const name of ["a", "b", "c", "d", "e"])
    outcomes.push(
      await named.increment(counterKeyOf(prefix + name), 1, { ttlMs }).catch(({ code }) => code),
    );
  expect([outcomes[0], outcomes[4]]).toEqual([1, "store-full"]);
  await named.delete({ prefix: `rate-limit/${prefix}` });
}
