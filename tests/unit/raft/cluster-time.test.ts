/**
 * Tests the cluster time at which a new leader starts. No elapsed time may be lost, and no lease in
 * its log may expire early.
 */
import { expect, test } from "bun:test";
import { addMs, logIndex, millis } from "../../../src/base/ids.ts";
import { step } from "../../../src/raft/raft.ts";
import { defaultRaftTiming } from "../../../src/raft/state.ts";
import { appendRequest, entryId, heartbeat, Solo } from "../../support/harness/solo.ts";

/** Returns n1 as a follower in term 1, with one entry of that term in its log. */
const follower = () => new Solo({ log: [1] });

/** Makes n1 win an election, and returns the cluster time of the first entry of its term. */
function timeAfterElection(solo: Solo): number {
  solo.winElection();
  return solo.state.log.entryAt(solo.state.log.lastIndex).time;
}

test("a new leader continues from the cluster time in the previous leader's last heartbeat", () => {
  const solo = follower();
  solo.receive(heartbeat(2, 1, { clusterTime: 5000 }));
  expect(timeAfterElection(solo)).toBe(5000);
});

test("reordered heartbeats do not move cluster time backward", () => {
  const solo = follower();
  solo.receive(heartbeat(2, 1, { clusterTime: 5000, round: 2 }));
  solo.receive(heartbeat(2, 1, { clusterTime: 4000, round: 1 }));
  expect(timeAfterElection(solo)).toBe(5000);
});

test("an older leader's time is ignored if the log contains entries from a later leader", () => {
  const solo = follower();
  solo.receive(heartbeat(2, 1, { clusterTime: 5000 }));
  // The entry's time is 0.
  solo.receive(appendRequest(3, 2, { previous: entryId(1, 1), entries: [2] }));
  expect(timeAfterElection(solo)).toBe(0);
});

test("a later leader's time replaces an older leader's time, even if it is lower", () => {
  const solo = follower();
  solo.receive(heartbeat(2, 1, { clusterTime: 5000 }));
  solo.receive(appendRequest(3, 2, { previous: entryId(1, 1), entries: [2] }));
  solo.receive(heartbeat(3, 2, { clusterTime: 4000 }));
  expect(timeAfterElection(solo)).toBe(4000);
});

test("a new leader's time does not replace the previous leader's until its entries have arrived", () => {
  const solo = follower();
  solo.receive(heartbeat(2, 1, { clusterTime: 5000 }));
  solo.receive(heartbeat(3, 2, { clusterTime: 4000 }));
  expect(timeAfterElection(solo)).toBe(5000);
});

test("a leader that steps down and is reelected continues from its own time", () => {
  const solo = follower();
  solo.winElection();
  for (let passed = 0; passed < 500; passed += 50) solo.advance(50);
  solo.receive(heartbeat(2, solo.state.term + 1));
  expect(solo.state.role.kind).toBe("follower");
  expect(timeAfterElection(solo)).toBe(500);
  expect(solo.state.log.lastIndex).toBe(logIndex(3));
});

const { heartbeatMs } = defaultRaftTiming;

// The remaining tests cover how time advances on one server (dissertation 6.3, P30).

test("cluster time continues from the last entry, and a long pause adds at most two heartbeat intervals", () => {
  const solo = new Solo({ of: 1 });
  solo.winElection();
  solo.now = addMs(solo.now, 50);
  solo.propose();
  solo.now = addMs(solo.now, 60_000);
  solo.propose();
  const times = [1, 2, 3].map((index) => Number(solo.state.log.entryAt(logIndex(index)).time));
  expect(times).toEqual([0, 50, 50 + 2 * heartbeatMs]);
});

test("the server's time does not go backward when the clock does", () => {
  const solo = new Solo();
  solo.advance(500);
  step(solo.state, millis(100), { kind: "tick" });
  expect(Number(solo.state.now)).toBe(500);
});
