/** Tests how workers and locks share the time allowed for disposing of a client. */
import { expect, mock, test } from "bun:test";
import { finalBackupMs, timeoutIn, windDown } from "../../../../src/library/host/disposal.ts";
import { ManualClock } from "./support.ts";

test.each([
  [{ timeoutMs: 5000 }, 4700],
  [{ timeoutMs: 0 }, 1000],
  [{}, undefined],
  ["SIGTERM", undefined],
])(
  "disposing with %j leaves locks %p ms after workers take 300 ms to stop",
  async (options, workMs) => {
    const clock = new ManualClock();
    const timeoutAt = clock.time + options.timeoutMs;
    const stopWithin = mock(() => clock.advance(300).then(() => ["job"]));
    const [workers, releaseAll] = [{ running: new Set([{ stopWithin }]) }, mock()];
    expect([
      await windDown({ workers, clock, timeoutMs: 70 }, { releaseAll }, timeoutIn(options)),
      workers.isDisposing,
    ]).toEqual([["job"], true]);
    expect(stopWithin.mock.calls).toEqual([
      [{ timeoutMs: options.timeoutMs, requestMs: workMs ? 1000 : 70 }],
    ]);
    expect(releaseAll.mock.calls).toEqual([[workMs && { workMs, releaseMs: 1000, timeoutAt }]]);
  },
);

test.each([
  [undefined, 60_000, Infinity],
  [20_000, 100, 22_900],
  [0, 0, 3000],
  [1000, 5000, 500],
])(
  "with a timeout of %p ms, of which %d have passed, the final backup gets %p ms",
  (timeoutMs, elapsedMs, ms) => {
    expect(finalBackupMs(timeoutMs, elapsedMs)).toBe(ms);
  },
);
