/**
 * The Clock contract (src/base/clock.ts), tested on the system clock and on the simulated clock.
 */
import { describe, expect, test } from "bun:test";
import type { Clock } from "../../src/base/clock.ts";
import { addMs, millis } from "../../src/base/ids.ts";
import { systemClock } from "../../src/platform/system.ts";
import { SimClock } from "../../src/simulator/clock.ts";

type Subject = {
  readonly name: string;
  readonly clock: () => Clock;
  /** Advances the clock until the promise settles. */
  readonly until: <T>(clock: Clock, settled: Promise<T>) => Promise<T>;
};

const subjects: readonly Subject[] = [
  { name: "the system clock", clock: () => systemClock, until: (_, settled) => settled },
  {
    name: "the simulated clock",
    clock: () => new SimClock(),
    until: (clock, settled) => {
      if (clock instanceof SimClock) clock.advance(1000);
      return settled;
    },
  },
];

describe.each(subjects)("$name", ({ clock: makeClock, until }) => {
  const waitMs = (clock: Clock, ms: number): Promise<number> =>
    new Promise((resolve) => {
      clock.scheduleAt(addMs(clock.now(), ms), () => resolve(clock.now()));
    });

  test("never goes backward", () => {
    const clock = makeClock();
    let before = clock.now();
    for (let time = 0; time < 1000; time++) {
      const now = clock.now();
      expect(now).toBeGreaterThanOrEqual(before);
      before = now;
    }
  });

  test("never runs a callback before its scheduled time", async () => {
    const clock = makeClock();
    for (const ms of [0, 1, 7, 20]) {
      const due = clock.now() + ms;
      expect(await until(clock, waitMs(clock, ms))).toBeGreaterThanOrEqual(due);
    }
  });

  test("a deferred callback runs after the caller has returned, and before the next alarm", async () => {
    const clock = makeClock();
    const order: string[] = [];
    const woken = new Promise<void>((resolve) => {
      clock.scheduleAt(addMs(clock.now(), 5), () => {
        order.push("alarm");
        resolve();
      });
      clock.defer(() => order.push("deferred"));
    });
    order.push("returned");
    await until(clock, woken);
    expect(order).toEqual(["returned", "deferred", "alarm"]);
  });

  test("runs a callback scheduled in the past, but only after the caller has returned", async () => {
    const clock = makeClock();
    let returned = "not yet";
    const woken = new Promise<string>((resolve) => {
      clock.scheduleAt(millis(-5), () => resolve(returned));
    });
    returned = "returned";
    expect(await until(clock, woken)).toBe("returned");
  });

  test("runs callbacks in the order of their scheduled times", async () => {
    const clock = makeClock();
    const order: number[] = [];
    const all = [30, 10, 20].map((ms) => waitMs(clock, ms).then(() => order.push(ms)));
    await until(clock, Promise.all(all));
    expect(order).toEqual([10, 20, 30]);
  });

  test("does not run a canceled callback", async () => {
    const clock = makeClock();
    let woken = "no";
    const cancel = clock.scheduleAt(addMs(clock.now(), 5), () => {
      woken = "yes";
    });
    cancel();
    await until(clock, waitMs(clock, 15));
    expect(woken).toBe("no");
  });
});
