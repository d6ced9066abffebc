/** Tests the rate at which a leader admits each kind of write while it is throttling writes. */
import { expect, test } from "bun:test";
import { millis } from "../../../src/base/ids.ts";
import type { RaftState } from "../../../src/raft/state.ts";
import {
  isPreferred,
  LogThrottle,
  throttleLimits,
  type WriteKind,
} from "../../../src/replica/admission/log-throttle.ts";

const mib = 1 << 20;

function throttleAt(firstStep: number) {
  const world = { step: firstStep };
  const state = { now: millis(0), settings: { me: 1 }, effects: { events: [] } };
  const throttle = new LogThrottle(state as unknown as RaftState, () =>
    world.step === 0 ? null : { step: world.step, cause: "snapshot", node: 2 },
  );
  /** Offers 20 writes per millisecond for `ms` milliseconds, and returns how many were admitted. */
  const admitted = (ms: number, bytes: number, kind: WriteKind = {}): number => {
    let count = 0;
    for (const end = state.now + ms; state.now < end; state.now++)
      for (let at = 0; at < 20; at++) count += Number(throttle.admit(bytes, kind, "flood"));
    return count;
  };
  return { world, throttle, admitted, events: state.effects.events };
}

test("large writes are limited to 2 MB/s at step 1, a sixteenth of that at step 2, and not at all without a backlog", () => {
  const { world, admitted } = throttleAt(1);
  expect(admitted(5000, mib)).toBe(10);
  world.step = 2;
  expect(admitted(17_000, mib)).toBe(3);
  world.step = 1;
  expect(admitted(1, mib)).toBe(1);
  world.step = 0;
  expect(admitted(1, mib)).toBe(20);
});

test("a flood of one kind of write does not starve the other kinds", () => {
  const { admitted } = throttleAt(2);
  expect([admitted(1, mib), admitted(1, 16_000), admitted(1, 100)]).toEqual([1, 2, 0]);
  expect(admitted(1, 100, { isCoordination: true })).toBe(20);
  expect([admitted(1, 30, { isUpkeep: true }), admitted(1, mib, { isUpkeep: true })]).toEqual([
    20, 0,
  ]);
});

test("a transaction is also charged for the versions that its steps create", () => {
  expect(throttleAt(1).admitted(1000, 4000, { steps: 400 })).toBe(37);
});

test("sustained throttling is logged at most once a minute", () => {
  const { admitted, events } = throttleAt(1);
  admitted(900, mib);
  expect(events).toEqual([]);
  admitted(10_000, mib);
  expect(events).toMatchObject([{ text: expect.stringContaining("until node 2 has written") }]);
});

test("only small upkeep and coordination writes have priority", () => {
  const { smallBytesMax } = throttleLimits;
  const kinds = [{ isUpkeep: true }, { isCoordination: true }, {}];
  expect(kinds.map((kind) => isPreferred(smallBytesMax, kind))).toEqual([true, true, false]);
  expect(kinds.some((kind) => isPreferred(smallBytesMax + 1, kind))).toBe(false);
});

test("a new throttling period does not inherit the debt of the previous one", () => {
  const { world, admitted } = throttleAt(1);
  for (const step of [1, 0, 1]) {
    world.step = step;
    expect(admitted(1, mib)).toBeGreaterThan(0);
  }
});

test("a client's occasional writes pass while another client floods their lane", () => {
  const { throttle, admitted } = throttleAt(2);
  admitted(100, 100);
  for (let round = 0; round < 50; round++) {
    expect(admitted(10, 100)).toBeLessThan(10);
    expect(throttle.admit(100, {}, "bystander")).toBe(true);
  }
});
