/** Tests that packed filters select the same keys as the filters that they were built from. */
import { expect, test } from "bun:test";
import { revision } from "../../../src/base/ids.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { storeLimits } from "../../../src/operations/command.ts";
import type { KeyFilter } from "../../../src/operations/key-filter.ts";
import { watchFiltersSchema } from "../../../src/operations/watch-messages.ts";
import { decodeWatchFilters } from "../../../src/store/watches/filter-list.ts";
import { PackedFilters } from "../../../src/store/watches/packed-filters.ts";

const request = { id: 7, next: revision(300), receiveWindow: 70_000, prefix: "a" };
const encode = (filters: readonly KeyFilter[]): Uint8Array =>
  watchFiltersSchema.encode({ request, filters });

function expectLikeSchema(body: Uint8Array): void {
  const decoded = decodeWatchFilters(body);
  const asObjects = decoded && { request: decoded.request, filters: [...decoded.filters] };
  expect<unknown>(asObjects).toEqual(watchFiltersSchema.decode(body));
}

test("the filter decoder accepts and rejects the same input as the schema", () => {
  const body = encode([
    { prefix: "", isExact: false },
    { prefix: "a\xff", isExact: true },
  ]);
  expectLikeSchema(Uint8Array.of(...body, 0));
  for (let at = 0; at < body.length; at++) {
    expectLikeSchema(body.subarray(0, at));
    for (let byte = 0; byte < 256; byte++) expectLikeSchema(body.with(at, byte));
  }
  for (const length of [storeLimits.keyBytesMax, storeLimits.keyBytesMax + 1])
    expectLikeSchema(encode([{ prefix: "k".repeat(length), isExact: true }]));
});

test("packed filters select the right keys for random filters, including duplicate and nested prefixes", () => {
  const random = seededRandom(46);
  const text = () =>
    Array.from({ length: random.below(5) }, () => "\0a\xff"[random.below(3)]).join("");
  for (let round = 0; round < 300; round++) {
    const filters = Array.from({ length: random.below(20) }, () => ({
      prefix: text(),
      isExact: random.below(5) > 0,
    }));
    const packed = new PackedFilters(decodeWatchFilters(encode(filters))!.filters);
    const keys = Array.from({ length: 30 }, text);
    const isSelected = (key: string) =>
      filters.some(({ prefix, isExact }) => (isExact ? key === prefix : key.startsWith(prefix)));
    expect(keys.filter((key) => packed.selects(key))).toEqual(keys.filter(isSelected));
  }
});
