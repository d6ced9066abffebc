/** Tests that the copies of a large value are freed, and that those of the application are not. */
import { afterEach, beforeEach, expect, spyOn, test } from "bun:test";
import { defaultSnapshotSettings } from "../../../src/replica/snapshots/snapshot-file.ts";
import { times, useBench } from "./recipe-support.ts";

const t = useBench();
const size = 70_001;
const text = "v".repeat(size);

const { keptBytesMax } = defaultSnapshotSettings;
afterEach(() => Object.assign(defaultSnapshotSettings, { keptBytesMax }));

beforeEach(async () => {
  Object.assign(defaultSnapshotSettings, { keptBytesMax: 4 * size });
  await t.restart({ nodes: 3 });
  await Promise.all([t.boat.put("warm", ""), t.other.put("warm", "")]);
});

/** Returns how many copies of the value `work` has made in any process, and has not freed. */
async function keptCopies(work: () => Promise<unknown>): Promise<number> {
  using slices = spyOn(Object.getPrototypeOf(Uint8Array.prototype), "slice");
  using encodings = spyOn(TextEncoder.prototype, "encode");
  await work();
  await t.cluster.advance(500);
  const copies = [...slices.mock.results, ...encodings.mock.results].map(({ value }) => value);
  return copies.filter(({ length }) => length >= size && length < size + 500).length;
}

test.each([
  ["a put", () => t.boat.put("key", text)],
  ["a put with a TTL", () => t.boat.put("key", text, { ttlMs: 60_000 })],
  ["a put into a cache", () => t.boat.cache("pages").put("key", text)],
  ["a message", () => t.boat.publish("news", text)],
])("%s leaves only one copy in each node's log", async (_, write) => {
  expect(await keptCopies(write)).toBe(3);
});

test("the entries that leave the log are freed", async () => {
  const putAll = async () => {
    for (const at of times(30, String)) await t.boat.put(at, text);
  };
  expect(await keptCopies(putAll)).toBeWithin(3, 3 * 7);
});

test.each([
  ["get", async () => (await t.other.get("key")).bytes],
  ["list", async () => (await t.other.list({ prefix: "key" }))[0].bytes],
])("%s leaves only the application's copy", async (_, read) => {
  await t.boat.put("key", text);
  const values = [];
  expect(await keptCopies(async () => values.push(await read()))).toBe(1);
  expect(values[0]).toHaveLength(size);
});

test("bytes that the application passes stay usable", async () => {
  const bytes = new Uint8Array(size).fill(7);
  await t.boat.put("key", bytes);
  await t.boat.cache("pages").put("key", bytes);
  await Promise.all([t.boat.publish("news", bytes), t.boat.publish("sports", bytes)]);
  const { results } = await t.boat.txn({ do: [{ put: "key", value: bytes }, { get: "key" }] });
  expect([bytes, results[1].bytes]).toEqual(times(2, () => new Uint8Array(size).fill(7)));
});
