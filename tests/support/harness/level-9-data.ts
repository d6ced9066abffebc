/**
 * Extends the sample data in application-data.ts with what level 9 adds: cache entries that are
 * replaced, evicted and refused. The caches are cleared afterward, because backups leave them out.
 * Their changes stay in the log and in the history, as does a message. A limiter's counter stays in
 * the store.
 */
import { expect } from "bun:test";
import type { Boat } from "../../../src/index.ts";
import { counterKeyOf } from "../../../src/operations/counter-keys.ts";

const yearMs = 365 * 86_400_000;

export async function writeLevel9Data(boat: Boat, part: string): Promise<void> {
  const cache = boat.cache(`${part}-pages`);
  await cache.put("replaced", "old", { ttlMs: 20 * yearMs });
  await cache.put("replaced", "new");
  await cache.put("deleted", "1");
  await cache.delete("deleted");
  await cache.clear();
  await boat.publish(`${part}-news`, "message");
  await boat.increment(counterKeyOf(`${part}-visitor`), 3, { ttlMs: 20 * yearMs });
}

/** `named` must have a quota of `quotaBytes` on the cache `cacheName`, and no other data. */
export async function evictAtQuota(
  named: Boat,
  { cacheName, quotaBytes }: { cacheName: string; quotaBytes: number },
): Promise<void> {
  const cache = named.cache(cacheName);
  const value = "x".repeat(0.4 * quotaBytes);
  for (const key of ["a", "b", "a", "c"]) expect(await cache.put(key, value)).toBe(true);
  expect(await cache.get("b")).toBeNull();
  expect(await cache.put("a", "x".repeat(quotaBytes))).toBe(false);
  expect(await cache.get("a")).toBeNull();
  await cache.clear();
}
