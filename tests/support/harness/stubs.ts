/**
 * Stubs out functions and clocks for the duration of one test. Any file that uses these stubs must
 * call `afterEach(restoreStubs)`.
 */
import { spyOn } from "bun:test";
import * as timers from "node:timers/promises";
import { systemClock } from "../../../src/platform/system.ts";
import { SimClock } from "../../../src/simulator/clock.ts";

const spies = [];

export function restoreStubs(): void {
  for (const spy of spies.splice(0).reverse()) spy.mockRestore();
}

export function stub(owner, name: string, replacement) {
  const spy = spyOn(owner, name).mockImplementation(replacement);
  spies.push(spy);
  return spy;
}

/**
 * Resolves after all pending microtasks have run, so that promises that do not depend on I/O or
 * timers have settled.
 */
export const settle = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));

/** Returns an object that is updated with the promise's value or error when the promise settles. */
export function track(promise: Promise<unknown>) {
  const state = { isSettled: false, value: undefined, error: undefined };
  promise.then(
    (value) => Object.assign(state, { isSettled: true, value }),
    (error) => Object.assign(state, { isSettled: true, error }),
  );
  return state;
}

/**
 * The simulated clock's start time. It is nonzero so that tests catch code that adds two times
 * instead of subtracting them.
 */
const originMs = 1_000_000;

/**
 * Replaces the monotonic clocks and timers with simulated ones. The returned `now` measures the
 * time since this call.
 */
export function stubTime() {
  const clock = new SimClock();
  clock.advance(originMs);
  const pending = new Set();
  function after(ms: number, callback: () => void) {
    const cancelAlarm = clock.scheduleAt(clock.now() + ms, () => {
      pending.delete(cancel);
      callback();
    });
    const cancel = () => pending.delete(cancel) && cancelAlarm();
    pending.add(cancel);
    return cancel;
  }
  const sleep = (ms: number, value = undefined, { signal } = {}) =>
    new Promise((resolve, reject) => {
      signal?.throwIfAborted();
      const abort = () => reject(cancel() ?? signal.reason);
      const cancel = after(ms, () => {
        signal?.removeEventListener("abort", abort);
        resolve(value);
      });
      signal?.addEventListener("abort", abort, { once: true });
    });
  const clear = clearTimeout;
  stub(systemClock, "now", clock.now);
  stub(systemClock, "scheduleAt", (time, callback) => after(time - clock.now(), callback));
  stub(performance, "now", clock.now);
  stub(timers, "setTimeout", sleep);
  stub(globalThis, "setTimeout", (callback, ms) => after(ms, callback));
  stub(globalThis, "clearTimeout", (id) => (typeof id === "function" ? id() : clear(id)));
  return {
    sleep,
    now: (): number => clock.now() - originMs,
    timerCount: (): number => pending.size,
    async advance(ms: number): Promise<void> {
      // The second round fires the timers that became due at the very end of the first round.
      for (const roundMs of [ms, 0]) {
        await settle();
        const end = sleep(roundMs);
        while (Bun.peek.status(end) === "pending") await settle(clock.runNext());
      }
    },
    /** Advances the clock until the promise settles, and returns its value or its error. */
    async finish(promise: Promise<unknown>) {
      const state = track(promise);
      for (await settle(); !state.isSettled; await settle())
        if (!clock.runNext()) throw new Error("the promise waits, but no timer is set");
      return state.error ?? state.value;
    },
  };
}
