import { expect, test } from "bun:test";
import { Slices } from "../../../src/store/keys/slices.ts";
import { fc } from "../../support/harness/properties.ts";

test("changes are applied in order: immediately if they are few and nothing is queued, and otherwise in full slices", async () => {
  await fc.assert(
    fc.property(
      fc.integer({ min: 1, max: 5 }),
      fc.array(fc.nat(12), { maxLength: 5 }),
      (keysMax, counts) => {
        const slices = new Slices(keysMax);
        const done = [];
        for (const [item, count] of counts.entries())
          slices.add(count, (at) => done.push([item, at]));
        const all = counts.flatMap((count, item) =>
          Array.from({ length: count }, (_, at) => [item, at]),
        );
        const firstLarge = counts.findIndex((count) => count > keysMax);
        expect(done).toEqual(all.filter(([item]) => firstLarge < 0 || item < firstLarge));
        while (slices.hasWork) {
          const expected = Math.min(all.length, done.length + keysMax);
          slices.advance();
          expect(done.length).toBe(expected);
        }
        expect(done).toEqual(all);
      },
    ),
    { seed: 1, numRuns: 200 },
  );
});
