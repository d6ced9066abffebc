/** Checks that SequentialMap behaves like a Map, even when some entries are long-lived. */
import { expect, test } from "bun:test";
import { seededRandom } from "../../../src/base/random.ts";
import { SequentialMap } from "../../../src/base/sequential-map.ts";

type Value = { readonly key: number };

for (const first of [1, 2 ** 31 - 5_000, 2 ** 40]) {
  test(`matches a Map's contents and order for keys starting at ${first}`, () => {
    const random = seededRandom(first);
    const some = new SequentialMap<Value>();
    const all = new Map<number, Value>();
    for (let key = first; key < first + 30_000; key++) {
      const value = { key };
      some.add(key, value);
      all.set(key, value);
      // Every 200th value is never removed. Most others are removed within about 50 keys.
      const asked = key - random.below(50);
      if (asked % 200 === 0) continue;
      expect(some.remove(asked)).toBe(all.get(asked) ?? null);
      all.delete(asked);
    }
    expect([...some]).toEqual([...all.values()]);
    for (const [key, value] of all) {
      expect(some.remove(key)).toBe(value);
      expect(some.remove(key)).toBeNull();
    }
    expect([...some]).toEqual([]);
  });
}

test("an iteration skips values that are removed while it runs", () => {
  const some = new SequentialMap<Value>();
  for (let key = 1; key <= 5_000; key++) some.add(key, { key });
  const keys: number[] = [];
  for (const { key } of some) {
    keys.push(key);
    some.remove(key);
    some.remove(key + 1);
  }
  expect(keys).toEqual(Array.from({ length: 2_500 }, (_, at) => 2 * at + 1));
});

test("matches a sorted Map when keys arrive in any order, even while the ring buffer grows", () => {
  const random = seededRandom(1);
  const some = new SequentialMap<Value>();
  const all = new Map<number, Value>();
  for (let step = 0; step < 500; step++) {
    const key = 1 + 8 * random.below(300);
    expect(some.remove(key)).toBe(all.get(key) ?? null);
    if (!all.delete(key)) some.add(key, all.set(key, { key }).get(key)!);
    expect(some.size).toBe(all.size);
  }
  expect(some.entries()).toEqual([...all].sort(([a], [b]) => a - b));
});
