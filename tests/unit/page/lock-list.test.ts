/** Tests how the web UI finds the holder of each lock. */
import { expect, test } from "bun:test";
import { waiterKey } from "../../../src/operations/lock-keys.ts";
import { readLocks } from "../../../src/page/model/lock-list.ts";
import { storeWith } from "./fake-reader.ts";

test("a lock's holder is its oldest entry, even if the entries do not fit in one list request", async () => {
  const long = Array.from({ length: 1200 }, (_, at) => waiterKey("lock/a/", 5000 - at));
  const { read } = storeWith([
    ...long,
    waiterKey("lock/b/", 2),
    waiterKey("lock/b/", 1),
    "lock/other",
  ]);
  const first = await readLocks(read, { prefix: "lock/", from: "" });
  const second = await readLocks(read, { prefix: "lock/", from: first.next! });
  expect(
    [...first.locks, ...second.locks].map(({ length, entries }) => [entries[0]!.key, length]),
  ).toEqual([
    [long[0]!, 1200],
    [waiterKey("lock/b/", 2), 2],
  ]);
  expect(second.next).toBeNull();
});
