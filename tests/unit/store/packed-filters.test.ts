/** Packed filters select the same keys as the filters themselves. */
import { expect, test } from "bun:test";
import { seededRandom } from "../../../src/base/random.ts";
import { PackedFilters } from "../../../src/store/watches/packed-filters.ts";

test("random keys and prefixes, also equal and nested ones", () => {
  const random = seededRandom(46);
  const text = () =>
    Array.from({ length: random.below(5) }, () => "\0a\xff"[random.below(3)]).join("");
  for (let round = 0; round < 300; round++) {
    const filters = Array.from({ length: random.below(20) }, () => ({
      prefix: text(),
      isExact: random.below(5) > 0,
    }));
    const packed = new PackedFilters(filters);
    const keys = Array.from({ length: 30 }, text);
    const isSelected = (key: string) =>
      filters.some(({ prefix, isExact }) => (isExact ? key === prefix : key.startsWith(prefix)));
    expect(keys.filter((key) => packed.selects(key))).toEqual(keys.filter(isSelected));
  }
});
