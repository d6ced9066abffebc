/** A leader slows writes while its log in memory is above its budget. */
import { expect, test } from "bun:test";
import { millis } from "../../../src/base/ids.ts";
import type { RaftState } from "../../../src/raft/state.ts";
import { LogThrottle } from "../../../src/replica/log-throttle.ts";

const mib = 1 << 20;

test("large writes are slowed, small ones go on, and a compaction ends it", () => {
  let logBytes = 0;
  const compactionPoint = (_: number, { bytes }: { bytes: number }) => (logBytes > bytes ? 1 : 0);
  const log = { base: { index: 0 }, compactionPoint } as unknown as RaftState["log"];
  const state = { log, now: millis(0) };
  const throttle = new LogThrottle(state, 8 * mib);
  const admitted = (count: number, bytes: number): number =>
    Array.from({ length: count }).filter(() => throttle.admit(bytes)).length;

  expect(admitted(20, mib)).toBe(20);
  logBytes = 9 * mib;
  expect([admitted(20, mib), admitted(20, 100)]).toEqual([1, 20]);
  state.now = millis(600);
  expect(admitted(20, mib)).toBe(1);
  logBytes = 0;
  state.now = millis(620);
  expect(admitted(20, mib)).toBe(20);
});

test("a flood of small writes does not stop renewals and deletes", () => {
  const log = { base: { index: 0 }, compactionPoint: () => 1 } as unknown as RaftState["log"];
  const throttle = new LogThrottle({ log, now: millis(0) }, 0);
  for (let count = 0; count < 1000; count++) throttle.admit(4096);
  expect([throttle.admit(30), throttle.admit(30, true), throttle.admit(mib, true)]).toEqual([
    false,
    true,
    false,
  ]);
});
