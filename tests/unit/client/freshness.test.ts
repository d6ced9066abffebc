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

/** Returns a subscription that has just been frozen, and the ID of its status request. */
function afterFreeze() {
  const now = watchTiming.silentMs;
  const freshness = new Freshness({ catchUpTo: 0, newRequestId: () => 1 }, 0);
  freshness.onRun(now);
  return { freshness, now, id: freshness.takeRequest(now) };
}

test("after a change of node, the previous node's revision no longer has to be reached", () => {
  const { freshness, now, id } = afterFreeze();
  freshness.onStatus(id, 900);
  freshness.onNodeChanged();
  freshness.onServed(5, now);
  expect(freshness.catchUpTo).toBe(5);
});

test("a change of node does not end a freeze", () => {
  const { freshness, now } = afterFreeze();
  freshness.onNodeChanged();
  freshness.onServed(5, now);
  expect(freshness.catchUpTo).toBe(Infinity);
});

test("a subscription hurries only shortly after a freeze, even if its node stays silent", () => {
  const { freshness, now } = afterFreeze();
  const times = [now, now + watchTiming.silentMs];
  expect(times.map((time) => freshness.isResuming(time))).toEqual([true, false]);
});
