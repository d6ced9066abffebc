/** Tests how the link monitor measures round-trip time and counts lost probes. */
import { expect, test } from "bun:test";
import { millis, nodeId } from "../../../src/base/ids.ts";
import { LinkMonitor } from "../../../src/replica/link-monitor.ts";

const two = nodeId(2);

function measured(arrivals: readonly number[]) {
  const monitor = new LinkMonitor(millis(0));
  for (const sequence of arrivals) monitor.onProbe(two, sequence);
  const { probes, lostProbes } = monitor.measurementOf(two);
  return { probes, lostProbes };
}

const upTo = (last: number): readonly number[] => Array.from({ length: last }, (_, at) => at + 1);

test.each([
  ["no probes", [], { probes: 0, lostProbes: 0 }],
  ["all probes arrive", [1, 2, 3], { probes: 3, lostProbes: 0 }],
  ["the first probe received has a high number", [500, 501], { probes: 2, lostProbes: 0 }],
  ["one probe is missing", [1, 3, 4], { probes: 4, lostProbes: 1 }],
  ["one probe arrives late", [1, 3, 2, 4], { probes: 4, lostProbes: 0 }],
  ["a long silence", [1, 20], { probes: 20, lostProbes: 18 }],
  ["only the last 32 probes count", [1, ...upTo(50).slice(10)], { probes: 32, lostProbes: 0 }],
  ["the member has restarted", [...upTo(50), 1, 2], { probes: 2, lostProbes: 0 }],
])("counting lost probes: %s", (_, arrivals, expected) => {
  expect(measured(arrivals)).toEqual(expected);
});

test("the round-trip time comes from the latest probe, and is unknown after two unanswered probes", () => {
  const monitor = new LinkMonitor(millis(0));
  expect(monitor.nextProbe(millis(999))).toBeNull();
  expect(monitor.nextProbe(millis(1000))).toEqual({ kind: "request", sequence: 1 });
  monitor.onAnswer(millis(1004), two, 1);
  expect(monitor.measurementOf(two).roundTripMs).toBe(4);
  monitor.nextProbe(millis(2000));
  // A late response to an earlier probe is ignored.
  monitor.onAnswer(millis(2001), two, 1);
  expect(monitor.measurementOf(two).roundTripMs).toBe(4);
  monitor.nextProbe(millis(3000));
  expect(monitor.measurementOf(two).roundTripMs).toBeNull();
});
