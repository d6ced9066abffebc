/** Tests how long a client waits for a response. */
import { expect, test } from "bun:test";
import { clientTiming, responseTimeoutBounds } from "../../../src/client/timing.ts";
import { RoundTrip } from "../../../src/protocol/round-trip.ts";

test("the response timeout tracks the round-trip time, within its minimum and maximum", () => {
  const trips = new RoundTrip();
  expect(trips.timeoutMs(responseTimeoutBounds)).toBe(clientTiming.initialTimeoutMs);
  for (let count = 0; count < 100; count++) trips.addSample(0.1);
  expect(trips.timeoutMs(responseTimeoutBounds)).toBe(clientTiming.timeoutMsMin);
  for (let count = 0; count < 200; count++) trips.addSample(300);
  expect(trips.timeoutMs(responseTimeoutBounds)).toBeGreaterThan(299);
  expect(trips.timeoutMs(responseTimeoutBounds)).toBeLessThan(400);
  for (let count = 0; count < 100; count++) trips.addSample(5_000);
  expect(trips.timeoutMs(responseTimeoutBounds)).toBe(clientTiming.timeoutMsMax);
});
