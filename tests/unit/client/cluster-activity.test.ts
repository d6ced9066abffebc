/**
 * Tests how NodeActivityReader converts a node's activity to the observer's clock, and how it
 * handles restarts and replaced log entries.
 */
import { expect, test } from "bun:test";
import { logIndex, millis } from "../../../src/base/ids.ts";
import { NodeActivityReader } from "../../../src/diagnostics/reports/cluster-activity.ts";
import type { NodeActivity } from "../../../src/protocol/activity.ts";
import { activity as sample } from "../protocol/samples.ts";

const activity = (parts: Partial<NodeActivity>): NodeActivity => ({ ...sample, ...parts });
const entry = (index: number) => ({ ...sample.entries[0]!, index: logIndex(index) });
const truncation = (from: number, to: number) => ({
  ...{ kind: "report", at: millis(0), code: "conflict-truncated", text: "" },
  ...{ entries: { from: logIndex(from), to: logIndex(to) }, silentMs: null },
});

const exchange = (sentAt: number, receivedAt: number) => ({
  sentAt: millis(sentAt),
  receivedAt: millis(receivedAt),
});

test("timestamps are converted to the observer's clock using the shortest round trip", () => {
  const reader = new NodeActivityReader();
  // The node's clock is 1000 ms behind, and the node read it halfway through the round trip.
  const first = reader.read(activity({ now: millis(500) }), exchange(1490, 1510));
  expect(first?.now).toBe(millis(1500));
  const precise = reader.read(activity({ now: millis(600) }), exchange(1599, 1603));
  expect(precise?.now).toBe(millis(1601));
  // The response is delayed in this round trip.
  const delayed = reader.read(activity({ now: millis(700) }), exchange(1701, 1801));
  expect(delayed?.now).toBe(millis(1701));
});

test("a more accurate clock offset does not reorder events", () => {
  const reader = new NodeActivityReader();
  const at = (time: number) => ({ ...sample.events[0]!, at: millis(time) });
  const slow = reader.read(activity({ now: millis(500), events: [at(490)] }), exchange(1500, 1600));
  const exact = reader.read(
    activity({ now: millis(501), events: [at(491)] }),
    exchange(1501, 1501),
  );
  expect(slow?.events[0]?.at).toBe(millis(1540));
  expect(exact?.events[0]?.at).toBe(millis(1540));
});

test("each request resumes where the previous response ended", () => {
  const reader = new NodeActivityReader();
  expect(reader.request).toEqual({ after: 0, entriesAfter: logIndex(0) });
  reader.read(activity({ next: 7, events: [], entries: [entry(3), entry(4)] }), exchange(0, 0));
  expect(reader.request).toEqual({ after: 7, entriesAfter: logIndex(4) });
  // Entries 3 and 4 were replaced, so the reader requests those indexes again.
  reader.read(
    activity({ next: 9, events: [truncation(3, 4) as never], entries: [] }),
    exchange(1, 1),
  );
  expect(reader.request).toEqual({ after: 9, entriesAfter: logIndex(2) });
});

test("all activity is requested again after the node restarts", () => {
  const reader = new NodeActivityReader();
  reader.read(activity({ next: 7 }), exchange(0, 0));
  expect(reader.read(activity({ startedAt: millis(3) }), exchange(1, 1))).toBeNull();
  expect(reader.request).toEqual({ after: 0, entriesAfter: logIndex(0) });
  expect(reader.read(activity({ startedAt: millis(3) }), exchange(2, 2))).not.toBeNull();
});

test("a clock offset measured in advance applies to the first events and does not skip any", () => {
  const reader = new NodeActivityReader();
  reader.readClock(activity({ now: millis(500), next: 7 }), exchange(1499, 1501));
  expect(reader.request).toEqual({ after: 0, entriesAfter: logIndex(0) });
  expect(reader.read(activity({ now: millis(502) }), exchange(1501, 1541))?.now).toBe(millis(1502));
});

test("the clock offset is discarded when the node restarts", () => {
  const reader = new NodeActivityReader();
  reader.readClock(activity({ startedAt: 1, now: millis(500) }), exchange(1500, 1500));
  const restarted = activity({ startedAt: 2, now: millis(510) });
  reader.readClock(restarted, exchange(1500, 1600));
  expect(reader.read(restarted, exchange(1500, 1600))?.now).toBe(millis(1550));
});
