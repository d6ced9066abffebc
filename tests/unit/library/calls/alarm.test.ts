/** Tests the alarm that recipes use to sleep until a deadline or a wake-up. */
import { afterEach, expect, test } from "bun:test";
import { Alarm } from "../../../../src/library/host/alarm.ts";
import { restoreStubs } from "../../../support/harness/stubs.ts";
import { ManualClock } from "./support.ts";

afterEach(restoreStubs);

test("an abort ends an alarm's wait and cancels its timer", async () => {
  const [clock, aborting] = [new ManualClock(), new AbortController()];
  const rung = new Alarm({ clock }, aborting.signal).wait(1070);
  expect(clock.delays).toEqual([70]);
  aborting.abort();
  await rung;
  expect(clock.delays).toEqual([]);
});
