import { expect, test } from "bun:test";
import { interruptibleBy } from "../../../src/platform/interruptible.ts";

const never = new Promise<never>(() => {});

test("without an interruption, a wait resolves or rejects like the promise that it wraps", async () => {
  const wait = interruptibleBy(never);
  expect(await wait(Promise.resolve(1))).toBe(1);
  await expect(wait(Promise.reject(new Error("failed")))).rejects.toThrow("failed");
});

test("an interruption ends the current wait and all later waits", async () => {
  const { promise, resolve } = Promise.withResolvers<"stop">();
  const wait = interruptibleBy(promise);
  const current = wait(never);
  resolve("stop");
  expect(await current).toBe("stop");
  expect(await wait(Promise.resolve(1))).toBe("stop");
});

test("the results of completed waits can be garbage collected while the interruption is still pending [slow]", async () => {
  const wait = interruptibleBy(never);
  const results: WeakRef<object>[] = [];
  while (results.length < 100) results.push(new WeakRef(await wait(Promise.resolve({}))));
  // A WeakRef keeps its target alive until the next event loop iteration. The stack may also keep a
  // few results alive.
  await new Promise(setImmediate);
  Bun.gc(true);
  expect(results.filter((result) => result.deref() !== undefined).length).toBeLessThan(10);
});
