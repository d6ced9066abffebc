/** Tests that warnings from recipes are never dropped silently and never flood the output. */
import { afterEach, expect, mock, spyOn, test } from "bun:test";
import { limitedWarnings, warn, warnOnce } from "../../../src/library/warnings.ts";

afterEach(() => mock.restore());
const listen = () => spyOn(process, "emitWarning").mockImplementation(() => {}).mock.calls;

test("a warning has the library's type, a code, and an optional detail", () => {
  const calls = listen();
  warn("a", "first", "stack");
  for (const text of ["second", "second", "third"]) warnOnce("b", text);
  expect(calls).toStrictEqual([
    ["first", { type: "RustyBoatWarning", code: "a", detail: "stack" }],
    ["second", { type: "RustyBoatWarning", code: "b" }],
    ["third", { type: "RustyBoatWarning", code: "b" }],
  ]);
});

test.each([
  [3, "next"],
  [10, "next"],
  [11, "next (1 similar warnings were suppressed)"],
])(
  "after %d warnings with the same code in one minute, the next minute's first warning is %j",
  (count, first) => {
    const calls = listen();
    let now = 500;
    const limited = limitedWarnings({ now: () => now });
    for (let at = 0; at < count; at++) {
      limited("a", "text");
      now = 60_499;
    }
    limited("b", "other");
    now = 60_500;
    limited("a", "next");
    limited("a", "later");
    const burst = [
      ...Array(9).fill("text"),
      "text (similar warnings are suppressed for a minute; `onError` receives all of them)",
    ];
    expect(calls.map(([text]) => text)).toEqual([
      ...burst.slice(0, count),
      "other",
      first,
      "later",
    ]);
  },
);

test("in a browser, warnings go to the console", () => {
  const { calls } = spyOn(console, "warn").mockImplementation(() => {}).mock;
  const { process } = globalThis;
  try {
    globalThis.process = undefined;
    warn("a", "first", "stack");
    warn("a", "second");
  } finally {
    globalThis.process = process;
  }
  expect(calls).toEqual([
    ["rusty-boat: first", "stack"],
    ["rusty-boat: second", ""],
  ]);
});

test("in the Edge runtime, where `emitWarning` throws, a warning goes to the console", () => {
  const emitted = listen();
  const logged = spyOn(console, "warn").mockImplementation(() => {}).mock.calls;
  globalThis.EdgeRuntime = "edge-runtime";
  try {
    warn("a", "text");
  } finally {
    delete globalThis.EdgeRuntime;
  }
  expect([emitted, logged]).toEqual([[], [["rusty-boat: text", ""]]]);
});
