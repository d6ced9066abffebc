import { expect, test } from "bun:test";
import { interruptibleBy } from "../../../src/platform/interruptible.ts";

const never = new Promise<never>(() => {});

test("without an interruption, the result is that of the work", async () => {
  const wait = interruptibleBy(never);
  expect(await wait(Promise.resolve(1))).toBe(1);
  await expect(wait(Promise.reject(new Error("failed")))).rejects.toThrow("failed");
});

test("an interruption ends the current wait and all later ones", async () => {
  const { promise, resolve } = Promise.withResolvers<"stop">();
  const wait = interruptibleBy(promise);
  const current = wait(never);
  resolve("stop");
  expect(await current).toBe("stop");
  expect(await wait(Promise.resolve(1))).toBe("stop");
});

test("the results are freed before the interruption", async () => {
  const wait = interruptibleBy(never);
  const results: WeakRef<object>[] = [];
  while (results.length < 100) results.push(new WeakRef(await wait(Promise.resolve({}))));
  // A WeakRef keeps its target until the next turn of the event loop. The stack can keep a few.
  await new Promise(setImmediate);
  Bun.gc(true);
  expect(results.filter((result) => result.deref() !== undefined).length).toBeLessThan(10);
});
