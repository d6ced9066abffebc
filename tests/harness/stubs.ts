/**
 * Replaces functions and clocks of this process for one test. A file that uses it calls
 * `afterEach(restoreStubs)`.
 */
import { spyOn } from "bun:test";
import * as timers from "node:timers/promises";
import { systemClock } from "../../src/platform/system.ts";
import { SimClock } from "../../src/simulator/clock.ts";

const spies = [];

export function restoreStubs(): void {
  for (const spy of spies.splice(0).reverse()) spy.mockRestore();
}

export function stub(owner, name: string, replacement) {
  const spy = spyOn(owner, name).mockImplementation(replacement);
  spies.push(spy);
  return spy;
}

/** Resolves when all promises that wait only for other promises have settled. */
export const settle = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));

/** The result has the state of the promise at the time of each read. */
export function track(promise: Promise<unknown>) {
  const state = { isSettled: false, value: undefined, error: undefined };
  promise.then(
    (value) => Object.assign(state, { isSettled: true, value }),
    (error) => Object.assign(state, { isSettled: true, error }),
  );
  return state;
}

/** Not 0, so that the sum of two times differs from their difference. */
const originMs = 1_000_000;

/** Simulates the monotonic clocks and the timers. `now` counts from this call. */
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
      // The second round runs the alarms that were set for the end of the first.
      for (const roundMs of [ms, 0]) {
        await settle();
        const end = sleep(roundMs);
        while (Bun.peek.status(end) === "pending") await settle(clock.runNext());
      }
    },
    /** Advances the time until the promise has settled. Returns its value or its error. */
    async finish(promise: Promise<unknown>) {
      const state = track(promise);
      for (await settle(); !state.isSettled; await settle())
        if (!clock.runNext()) throw new Error("the promise waits, but no timer is set");
      return state.error ?? state.value;
    },
  };
}
