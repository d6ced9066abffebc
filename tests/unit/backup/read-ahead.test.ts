/** Tests the limits on how many files a restore reads ahead. */
import { expect, test } from "bun:test";
import { readAhead } from "../../../src/backup/read-ahead.ts";

test.each([
  [
    [10, 10, 1, 9, 20],
    [2, 4, 4, 4, 5],
  ],
  [
    [21, 20, 21, 1],
    [2, 2, 4, 4],
  ],
  [Array(34).fill(0), [32, 33, ...Array(32).fill(34)]],
])("read-ahead is limited to 32 files and 20 MiB (case %#)", (sizes, expected) => {
  let reads = 0;
  const target = { read: () => [++reads] };
  const files = sizes.map((mib) => ({ bytes: mib << 20 }));
  expect(Array.from(readAhead(target, files), () => reads)).toEqual(expected);
});
