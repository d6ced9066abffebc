/** Tests when a worker stops prefetching under a rate limit, and when it starts again. */
import { expect, test } from "bun:test";
import { Rates } from "../../../../src/library/queue/worker/rates.ts";
import { keys, useScriptedHost } from "./scripted-host.ts";

const s = useScriptedHost();

/** The replies to a request for five jobs with one free slot. */
const replies = {
  granted: { entries: ["a", "b"], nextMs: 0, rateRoom: 9 },
  refused: { entries: ["a"], nextMs: 0, rateRoom: 4 },
  blocked: { entries: [], nextMs: 500, rateRoom: 0, blockedBy: "rate" },
  paused: { entries: [], nextMs: null, blockedBy: "pause" },
  declined: { entries: [], nextMs: 0 },
  drained: { entries: ["a"], nextMs: null, rateRoom: 4 },
  unlimited: { entries: ["a"], nextMs: 0 },
};

test.each([
  ["granted", false],
  ["refused", true],
  ["blocked granted paused declined", true],
  ["blocked drained", false],
  ["refused unlimited", false],
])("after the replies %p, `isNearLimit` is %p", (names, isNear) => {
  const rates = new Rates(s.host, keys, undefined);
  for (const name of names.split(" ")) rates.onTaken({ count: 5, freeSlots: 1 }, replies[name], 0);
  expect(rates.isNearLimit).toBe(isNear);
});
