/** Tests the extended leases given to jobs that have blocked the event loop. */
import { expect, test } from "bun:test";
import { LongLeases } from "../../../../src/library/queue/worker/long-leases.ts";
import { times } from "../recipe-support.ts";

test("the last 1,000 jobs that blocked the event loop get a lease of 2 * (blocked time + TTL)", () => {
  const leases = new LongLeases();
  const block = (addedAt) => leases.onBlocked({ id: "a", addedAt }, { blockedMs: 30, ttlMs: 100 });
  const ttlOf = (addedAt, id = "a") => leases.ttlMsOf({ id, addedAt });
  times(1000, block);
  expect([ttlOf(0), ttlOf(0, "b"), ttlOf(1000)]).toEqual([260, undefined, undefined]);
  block(1000);
  expect([ttlOf(0), ttlOf(1), ttlOf(1000)]).toEqual([undefined, 260, 260]);
  leases.clear();
  expect(ttlOf(1)).toBeUndefined();
});
