/** Tests which objects are accepted as an abort signal. */
import { afterEach, expect, test } from "bun:test";
import { isSignal } from "../../../../src/library/abort.ts";
import { restoreStubs } from "../../../support/harness/stubs.ts";

afterEach(restoreStubs);

test("an abort signal must have aborted, addEventListener and removeEventListener", () => {
  const signal = { aborted: false, addEventListener() {}, removeEventListener() {} };
  const others = Object.keys(signal).map((name) => ({ ...signal, [name]: 1 }));
  expect([signal, null, ...others].filter(isSignal)).toEqual([signal]);
});
