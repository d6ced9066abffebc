/**
 * Extends the sample data in application-data.ts with what level 12 changes: within a named key's
 * quota, window counters outlast a cache and the data of jobs. A cache entry has a tag.
 */
import { expect } from "bun:test";
import type { Boat } from "../../../src/index.ts";
import { windowKeyOf } from "../../../src/operations/counter-keys.ts";

const longMs = 20 * 365 * 86_400_000;

/** `named` must have a quota of 240,000 bytes on the cache, queue and rate limits `name`, and no data. */
export async function keepWindowsAtQuota(named: Boat, name: string): Promise<void> {
  // These take about 14,000 bytes more than their reserve.
  const windows = Array.from("abcdef", (letter) => windowKeyOf(name + letter.repeat(3750)));
  for (const key of windows) await named.increment(key, 1, { ttlMs: longMs });
  const [queue, cache] = [named.queue<string>(name), named.cache(name)];
  const worker = await queue.work(() => {});
  for (const id of "abcdefghij") {
    await queue.add("x".repeat(15_000), { id, keepIdMs: longMs });
    await queue.result(id);
  }
  await worker.stop();
  expect(await cache.put("large", "x".repeat(115_000))).toBe(false);
  expect(await cache.put("small", "x".repeat(85_000), { tags: ["tag"] })).toBe(true);
  expect((await queue.get("a"))!.data).toBeUndefined();
  for (const key of windows) expect(await named.delete(key)).toBeTruthy();
  await cache.clear();
}
