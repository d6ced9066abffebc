import { expect, test } from "bun:test";
import { prefixInterval } from "../../../src/operations/rights.ts";
import { KeysByAge } from "../../../src/store/keys/keys-by-age.ts";
import { fc } from "../../support/harness/properties.ts";

test("the oldest keys in a range are found, whatever was searched, added and removed before", async () => {
  const ranges = { a: [prefixInterval("a")], b: [prefixInterval("b")] };
  const step = fc.record({
    prefix: fc.constantFrom("a", "b"),
    name: fc.nat(4),
    time: fc.nat(20),
  });
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 40, size: "max" }), (steps) => {
      const byAge = new KeysByAge();
      const times = new Map<string, number>();
      for (const { prefix, name, time } of steps) {
        const key = prefix + name;
        if (times.has(key)) byAge.remove(key, times.get(key));
        else byAge.add(key, time);
        if (!times.delete(key)) times.set(key, time);
        const all = [...times.keys()].sort().sort((x, y) => times.get(x) - times.get(y));
        expect([...byAge.oldest()]).toEqual(all);
        expect([...byAge.oldest(ranges[prefix])]).toEqual(all.filter((one) => one[0] === prefix));
      }
    }),
    { numRuns: 50 },
  );
});
