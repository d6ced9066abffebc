/** Tests deferred callbacks, which clients use to schedule their turns. */
import { expect, test } from "bun:test";
import { RealTime } from "../../../src/platform/real-time.ts";

test("callbacks deferred together run before any promise continuation, and nested callbacks wait for the next iteration", async () => {
  const { defer } = new RealTime();
  const order: string[] = [];
  const { promise, resolve } = Promise.withResolvers<void>();
  defer(() => {
    order.push("first");
    void Promise.resolve().then(() => order.push("promise"));
    defer(() => resolve(void order.push("later")));
  });
  defer(() => order.push("second"));
  await promise;
  expect(order).toEqual(["first", "second", "promise", "later"]);
});

test("a callback that throws does not prevent the other callbacks from running", () => {
  const turns: (() => void)[] = [];
  const { setImmediate } = globalThis;
  Object.assign(globalThis, { setImmediate: (turn: () => void) => turns.push(turn) });
  const { defer } = new RealTime();
  Object.assign(globalThis, { setImmediate });
  let calls = 0;
  defer(() => {
    throw new Error("fault");
  });
  defer(() => calls++);
  expect(turns[0]).toThrow("fault");
  turns[1]!();
  expect([calls, turns.length]).toEqual([1, 2]);
});

test("deferred callbacks run even if the runtime's setImmediate throws", async () => {
  const { setImmediate } = globalThis;
  let attempts = 0;
  globalThis.setImmediate = () => {
    attempts += 1;
    throw new Error("not supported in the Edge runtime");
  };
  const { defer } = new RealTime();
  Object.assign(globalThis, { setImmediate });
  await new Promise(defer);
  await new Promise(defer);
  expect(attempts).toBe(1);
});
