/** Tests a queue's rate with prefetching. `bun run verify recipes --only rates` runs more seeds. */
import { expect, test } from "bun:test";
import { runRateStarts } from "../support/model/rate-starts.ts";

test.each([1, 2, 3])(
  "two workers never start more jobs than their rate allows, seed %d",
  (seed) => {
    expect(runRateStarts(seed)).toBeNull();
  },
);
