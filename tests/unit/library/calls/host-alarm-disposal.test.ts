/** The waits of the recipes: how long they last, and that they leave no timer or listener. */
import { afterEach, expect, mock, test } from "bun:test";
import { getMaxListeners } from "node:events";
import { isSignal } from "../../../../src/library/abort.ts";
import { Alarm } from "../../../../src/library/recipes/alarm.ts";
import { windDown } from "../../../../src/library/recipes/disposal.ts";
import { callAfter, notify, sleep } from "../../../../src/library/recipes/host.ts";
import { restoreStubs, stub } from "../../../harness/stubs.ts";
import { listenerCount, ManualClock } from "./support.ts";

afterEach(restoreStubs);

test.each([
  ["its time", ({ clock }) => clock.advance(70), false],
  ["its signal", ({ aborting }) => aborting.abort(), false],
  ["the close", ({ closing }) => closing.abort(), false],
  ["a result", ({ until }) => until.resolve(), true],
  ["an error", ({ until }) => until.reject(), true],
])("a sleep ends by %s", async (_, end, hasSettled) => {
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

test("no timer is set for the past or without an end, and a closed client does not sleep", async () => {
  const clock = new ManualClock();
  for (const ms of [-5, Infinity]) callAfter({ clock }, ms, () => {});
  expect([await sleep({ clock, closed: AbortSignal.abort() }, 70, {}), clock.delays]).toEqual([
    false,
    [0],
  ]);
});

test("an alarm rings at an abort, and cancels its timer", async () => {
  const [clock, aborting] = [new ManualClock(), new AbortController()];
  const rung = new Alarm({ clock }, aborting.signal).wait(1070);
  expect(clock.delays).toEqual([70]);
  aborting.abort();
  await rung;
  expect(clock.delays).toEqual([]);
});

test("a signal needs all three members", () => {
  const signal = { aborted: false, addEventListener() {}, removeEventListener() {} };
  const others = Object.keys(signal).map((name) => ({ ...signal, [name]: 1 }));
  expect([signal, null, ...others].filter(isSignal)).toEqual([signal]);
});

test("the error of a listener is thrown later", () => {
  const later = stub(globalThis, "queueMicrotask", () => {});
  notify(() => JSON.parse("{"));
  expect(later.mock.lastCall[0]).toThrow(SyntaxError);
});

test.each([
  [{ timeoutMs: 5000 }, 4700, 0],
  [{ timeoutMs: 0 }, 1000, 0],
  [{}, undefined, 0],
  ["SIGTERM", undefined, 0],
  ["no SIG", undefined, 1],
  [["SIG"], undefined, 1],
])(
  "a disposal with %j whose workers take 300 ms gives locks %p ms",
  async (options, workMs, warningCount) => {
    const warnings = stub(process, "emitWarning", () => {});
    const clock = new ManualClock();
    const stopWithin = mock(() => clock.advance(300).then(() => ["job"]));
    const [workers, releaseAll] = [{ running: new Set([{ stopWithin }]) }, mock()];
    expect([
      await windDown({ workers, clock, timeoutMs: 70 }, { releaseAll }, options),
      workers.isDisposing,
    ]).toEqual([["job"], true]);
    expect(stopWithin.mock.calls).toEqual([
      [{ timeoutMs: options.timeoutMs, requestMs: workMs ? 1000 : 70 }],
    ]);
    expect(releaseAll.mock.calls).toEqual([[workMs && { workMs, releaseMs: 1000 }]]);
    expect(warnings.mock.calls).toMatchObject(
      Array(warningCount).fill([
        expect.stringMatching(/^dispose: .*\. The default limits apply$/),
        { code: "dispose-options" },
      ]),
    );
  },
);
