/** Tests when a subscription trusts its batches again after a freeze. */
import { expect, test } from "bun:test";
import { Freshness } from "../../../src/client/watches/freshness.ts";
import { watchTiming } from "../../../src/client/watches/watch.ts";

test("a status response that waited in the socket during a freeze does not end it", () => {
  let lastId = 0;
  const freshness = new Freshness({ catchUpTo: 0, newRequestId: () => ++lastId }, 0);
  freshness.onRun(watchTiming.silentMs);
  const oldId = freshness.takeRequest(watchTiming.silentMs);
  const now = 2 * watchTiming.silentMs;
  freshness.onRun(now);
  const newId = freshness.takeRequest(now);

  freshness.onStatus(oldId, 5);
  freshness.onServed(5, now);
  expect(freshness.catchUpTo).toBe(Infinity);

  freshness.onStatus(newId, 9);
  freshness.onServed(5, now);
  expect(freshness.catchUpTo).toBe(9);
});
