/** Tests the helpers that recipes use to sleep and to call listeners. */
import { afterEach, expect, test } from "bun:test";
import { getMaxListeners } from "node:events";
import { callAfter, notify, sleep } from "../../../../src/library/host/host.ts";
import { restoreStubs, stub } from "../../../support/harness/stubs.ts";
import { listenerCount, ManualClock } from "./support.ts";

afterEach(restoreStubs);

test.each([
  ["its timer", ({ clock }) => clock.advance(70), false],
  ["its signal", ({ aborting }) => aborting.abort(), false],
  ["the client closing", ({ closing }) => closing.abort(), false],
  ["a result", ({ until }) => until.resolve(), true],
  ["an error", ({ until }) => until.reject(), true],
])("a sleep ends and cleans up when woken by %s", async (_, end, hasSettled) => {
  const [clock, aborting, closing, until] = [
    new ManualClock(),
    new AbortController(),
    new AbortController(),
    Promise.withResolvers(),
  ];
  const result = sleep({ clock, closed: closing.signal }, 70, {
    signal: aborting.signal,
    until: until.promise,
  });
  expect([clock.delays, getMaxListeners(closing.signal)]).toEqual([[70], 0]);
  end({ clock, aborting, closing, until });
  expect([await result, clock.delays, listenerCount(aborting.signal, closing.signal)]).toEqual([
    hasSettled,
    [],
    0,
  ]);
});

test("a negative delay becomes zero, an infinite delay sets no timer, and a closed client does not sleep", async () => {
  const clock = new ManualClock();
  for (const ms of [-5, Infinity]) callAfter({ clock }, ms, () => {});
  expect([await sleep({ clock, closed: AbortSignal.abort() }, 70, {}), clock.delays]).toEqual([
    false,
    [0],
  ]);
});

test("an error thrown by a listener is rethrown in a microtask", () => {
  const later = stub(globalThis, "queueMicrotask", () => {});
  notify(() => JSON.parse("{"));
  expect(later.mock.lastCall[0]).toThrow(SyntaxError);
});
