/** Compares `LeaseTtls` with a `Map`. */
import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { LeaseTtls } from "../../../src/backup/lease-ttls.ts";

test("leases in any order, and repeated leases, behave as in a Map [slow]", async () => {
  const pairs = fc.array(fc.tuple(fc.nat(60), fc.nat()), { size: "large" });
  await fc.assert(
    fc.property(pairs, pairs, (sorted, others) => {
      const [ttls, model] = [new LeaseTtls(), new Map()];
      for (const [id, ttlMs] of [...sorted.sort(([a], [b]) => a - b), ...others])
        for (const map of [ttls, model]) map.set(2 ** 47 + id, ttlMs);
      const ids = Array.from({ length: 63 }, (_, at) => 2 ** 47 + at - 1);
      const view = (map) => [map.size, new Map(map), ids.map((id) => [map.get(id), map.has(id)])];
      expect(view(ttls)).toEqual(view(model));
    }),
    { seed: 1 },
  );
});
