/**
 * Extends the sample data in application-data.ts with what level 12 changes: within a named key's
 * quota, window counters outlast a cache and the data of jobs. Cache entries have tags, and messages
 * are kept.
 */
import { expect } from "bun:test";
import type { Boat } from "../../../src/index.ts";
import { windowKeyOf } from "../../../src/operations/counter-keys.ts";

const longMs = 20 * 365 * 86_400_000;

/** Backups leave this data out, so only the embedded node's folder keeps it to the end. */
export async function writeTagsAndKeptMessages(boat: Boat, part: string): Promise<void> {
  const cache = boat.cache(`${part}-tagged`);
  await cache.put("valid", "1", { tags: ["a", "b"] });
  await cache.put("invalidated", "2", { tags: ["b", "c"] });
  await cache.invalidate("c");

  const keep = (channel: string, text: string) => boat.publish(channel, text, { keepMs: longMs });
  const { id } = await keep(`${part}-chat`, "one");
  await boat.put(`${part}/last-seen`, id);
  await Promise.all(["two", "three"].map((text) => keep(`${part}-chat`, text)));
  await keep(`${part}-with-hole`, "before");
  await boat.publish(`${part}-with-hole`, "not kept");
  await keep(`${part}-with-hole`, "after");
  await Promise.all([..."aabb"].map((name) => boat.publish(`${part}-burst/${name}`, name)));
}

export async function expectTagsAndKeptMessages(boat: Boat, part: string): Promise<void> {
  const cache = boat.cache(`${part}-tagged`);
  expect([(await cache.get("valid"))?.text(), await cache.get("invalidated")]).toEqual(["1", null]);
  await cache.invalidate("a");
  expect(await cache.get("valid")).toBeNull();

  const read = async (channel: string, start, last: string): Promise<string[]> => {
    const seen: string[] = [];
    for await (const message of await boat.subscribe(channel, start)) {
      seen.push(message.text());
      if (message.text() === last) break;
    }
    return seen;
  };
  const after = (await boat.get(`${part}/last-seen`))!.text();
  expect(await read(`${part}-chat`, { after }, "three")).toEqual(["two", "three"]);
  const withHole = await read(`${part}-with-hole`, { fromOldest: true }, "after");
  expect(withHole).toEqual(["before", "after"]);
}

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
