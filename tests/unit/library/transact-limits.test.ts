/**
 * Tests `transact` and job handlers when the conditions do not fit in one commit, or when the
 * outcome is unknown at first.
 */
import { expect, test } from "bun:test";
import { errorOf, times, useBench } from "./recipe-support.ts";

const t = useBench();

test.each([
  [null, 1],
  ["k0", 2],
  ["k299", 2],
])("a read-only handler with 300 keys (changed key: %p) runs %d time(s)", async (key, count) => {
  const keys = times(300, (at) => `k${at}`);
  const queue = t.boat.queue("q");
  let runs = 0;
  await queue.work(
    async (_, { tx }) => {
      await Promise.all(keys.map((one) => tx.get(one)));
      if (++runs === 1 && key !== null) await t.other.put(key, "");
      return runs;
    },
    { onError() {} },
  );
  const { id } = await queue.add("");
  expect(await queue.result(id)).toBe(count);
});

test("`settle` can be called again while the outcome is still unknown", async () => {
  await t.boat.put("session", "");
  const error = await errorOf(
    t.boat.transact(async (tx) => {
      tx.put("n", (await tx.get("n")) === null);
      await t.other.put("n", "taken");
      t.cluster.pause(1);
    }),
  );
  const again = await errorOf(error.settle());
  t.cluster.resume(1);
  expect([again.applied, await again.settle()]).toEqual(["unknown", { applied: false }]);
});
