/** Tests sorting a range that exceeds both the sort memory limit and one page. */
import { expect, test } from "bun:test";
import { RangeResources, rangeLimits } from "../../../src/gateway/etcd/keys/range-buffers.ts";
import { orderOf, sortPages } from "../../../src/gateway/etcd/keys/range-order.ts";
import { storeLimits } from "../../../src/operations/command.ts";

test("all keys arrive in order and in full pages, and the sorted runs are freed", async () => {
  const value = new Uint8Array(storeLimits.listBytesMax / 10);
  const revisions = Array.from({ length: 35 }, (_, at) => 2 + ((at * 11) % 35));
  const shared = new RangeResources({ ...rangeLimits, sortBytesMax: 8 * value.length });
  const spilled = new Set();
  async function* pages() {
    for (const revision of revisions) {
      yield [{ key: `${revision}`, value, revision, created: 2, version: 1, lease: 0 }];
      spilled.add(shared.memoryBytes);
    }
  }
  const order = orderOf({ sortTarget: "MOD", sortOrder: "ASCEND" });
  const sorted = await Array.fromAsync(sortPages(pages(), { order, limit: Infinity, shared }));
  expect(sorted.flat().map(({ revision }) => revision)).toEqual(
    revisions.toSorted((a, b) => a - b),
  );
  expect(sorted.map(({ length }) => length)).toEqual([10, 10, 10, 5]);
  // A sorted run is spilled after every eight keys.
  expect(spilled.size - 1).toBe(4);
  expect(shared).toMatchObject({ memoryBytes: 0, fileBytes: 0 });
});
