/** Checks the replay window against a simple model: a set of every datagram number seen so far. */
import { expect, test } from "bun:test";
import { ReplayWindow, replayWindowSize } from "../../../src/protocol/replay-window.ts";
import { fc } from "../../support/harness/properties.ts";

test("a datagram number is accepted only once, and only if it is not older than the window", async () => {
  const step = fc.oneof(fc.integer({ min: -100, max: 100 }), fc.integer({ min: -2100, max: 5000 }));
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 300 }), (steps) => {
      const window = new ReplayWindow();
      const seen = new Set<number>();
      let highest = 0;
      for (const distance of steps) {
        const number = Math.max(1, highest + distance);
        const isOld = highest - number >= replayWindowSize;
        expect(window.isRepeated(number)).toBe(isOld || seen.has(number));
        if (window.isRepeated(number)) continue;
        window.add(number);
        seen.add(number);
        highest = Math.max(highest, number);
      }
    }),
    { numRuns: 2000 },
  );
});

test("after thousands of datagrams, the window still rejects duplicates and accepts late arrivals", () => {
  const window = new ReplayWindow();
  const isLate = (number: number): boolean => number > 3000 && number % 2 === 1;
  for (let number = 1; number <= 10_000; number++) {
    if (!isLate(number)) window.add(number);
    for (const age of [1, 31, 32, 1000, replayWindowSize - 1]) {
      if (age < number) expect(window.isRepeated(number - age)).toBe(!isLate(number - age));
    }
    for (const age of [1, 16, 31, 32, 1000]) {
      const old = number - replayWindowSize - age;
      if (old > 0) expect(window.isRepeated(old)).toBe(true);
    }
  }
});

test("datagram numbers up to 2^32 - 1 are supported", () => {
  const window = new ReplayWindow();
  const last = 2 ** 32 - 1;
  for (const number of [last - 5, last]) {
    expect(window.isRepeated(number)).toBe(false);
    window.add(number);
    expect(window.isRepeated(number)).toBe(true);
  }
  expect(window.isRepeated(last - 1)).toBe(false);
});
