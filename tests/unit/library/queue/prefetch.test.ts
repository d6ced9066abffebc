/** Tests how many jobs a worker prefetches. */
import { expect, test } from "bun:test";
import { Prefetch } from "../../../../src/library/queue/worker/prefetch.ts";
import { times } from "../recipe-support.ts";

test("prefetching doubles until it covers one round trip, and halves when completions back up", () => {
  const prefetch = new Prefetch({ concurrency: 2, prefetch: 50 });
  const take = (requestMs = 10, unsent = 0) => {
    prefetch.onTaken({ requestMs, unsent });
    return prefetch.count;
  };
  expect(take()).toBe(0);
  prefetch.onJobEnded(1);
  expect(times(6, () => take())).toEqual([2, 6, 14, 20, 20, 20]);
  expect([take(10, 22), take(10, 23), take(1000), take(1000)]).toEqual([20, 10, 22, 40]);
  prefetch.onJobEnded(9);
  expect(take()).toBe(10);
  prefetch.reset();
  expect([prefetch.count, take()]).toEqual([0, 0]);
  prefetch.onJobEnded(0);
  expect(times(7, () => take())).toEqual([2, 6, 14, 30, 50, 50, 50]);
});
