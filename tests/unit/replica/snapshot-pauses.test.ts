/** Tests how long a leader waits before it sends another snapshot to a follower that it outruns. */
import { expect, test } from "bun:test";
import { defaultRaftTiming } from "../../../src/raft/state.ts";
import { SnapshotPauses } from "../../../src/replica/catch-up/snapshot-pauses.ts";

test("the pause doubles under a steady load, ends if the load halves, and resets after a catch-up", () => {
  const progress = { matchIndex: 0, lastContactAt: Infinity };
  const state = {
    now: 0,
    commitIndex: 1,
    log: { base: { index: Infinity } },
    settings: { me: 1, timing: defaultRaftTiming },
    role: { kind: "leader", followers: new Map([[2, progress]]) },
  };
  const journal = { bytesWritten: 0 };
  const pauses = new SnapshotPauses(state, journal);
  const write = (ms, bytesPerMs) => {
    state.now += ms;
    state.commitIndex += 1;
    journal.bytesWritten += ms * bytesPerMs;
    pauses.update();
  };
  const pausedSeconds = (bytesPerMs) => {
    write(2000, 100);
    pauses.start(2, progress);
    let seconds = 0;
    for (; pauses.isPaused(2); seconds++) write(1000, bytesPerMs);
    return seconds;
  };
  expect([100, 100, 60, 50, 100].map(pausedSeconds)).toEqual([2, 4, 8, 1, 30]);
  progress.matchIndex = state.commitIndex + 1;
  expect(pausedSeconds(100)).toBe(2);
});
