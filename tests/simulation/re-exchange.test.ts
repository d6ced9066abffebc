/** Checks that repeated key exchanges do not disturb a cluster under load. */
import { afterAll, expect, test } from "bun:test";
import { channelLimits } from "../../src/protocol/channel/limits.ts";
import { runUnderLoad } from "../support/harness/exchanging-cluster.ts";

const { exchangeMs } = channelLimits;
afterAll(() => Object.assign(channelLimits, { exchangeMs }));

test.each([
  [0, 30],
  [2, 1000],
])(
  "with %d percent loss, frequent exchanges cause no election, handshake or stall [slow]",
  (lossPercent, ms) => {
    Object.assign(channelLimits, { exchangeMs: { min: 200, max: 400 } });
    const seen = runUnderLoad({ ms: 6000, pauseMs: 50, lossPercent });
    expect(seen).toMatchObject({ elections: 0, hellos: 0, failures: 0 });
    expect(seen.exchanges).toBeGreaterThan(50);
    expect(seen.slowestMs).toBeLessThan(ms);
  },
);
