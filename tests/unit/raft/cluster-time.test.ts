/** Where a new leader's cluster time begins: no time is lost, and no lease that is in its log expires early. */
import { expect, test } from "bun:test";
import { addMs, logIndex, millis } from "../../../src/base/ids.ts";
import { step } from "../../../src/raft/raft.ts";
import { defaultRaftTiming } from "../../../src/raft/state.ts";
import { appendRequest, entryId, heartbeat, Solo } from "../../harness/solo.ts";

/** n1 follows the leader of term 1, and its log has one entry of that term. */
const follower = () => new Solo({ log: [1] });

/** Cluster time of the first entry of n1's term after it has won an election. */
function timeAfterElection(solo: Solo): number {
  solo.winElection();
  return solo.state.log.entryAt(solo.state.log.lastIndex).time;
}

test("a new leader continues from the time of the last leader's last heartbeat", () => {
  const solo = follower();
  solo.receive(heartbeat(2, 1, { clusterTime: 5000 }));
  expect(timeAfterElection(solo)).toBe(5000);
});

test("heartbeats that arrive in another order do not turn the time back", () => {
  const solo = follower();
  solo.receive(heartbeat(2, 1, { clusterTime: 5000, round: 2 }));
  solo.receive(heartbeat(2, 1, { clusterTime: 4000, round: 1 }));
  expect(timeAfterElection(solo)).toBe(5000);
});

test("the time of an older leader does not count if a later leader's entries are in the log", () => {
  const solo = follower();
  solo.receive(heartbeat(2, 1, { clusterTime: 5000 }));
  // The entry's time is 0.
  solo.receive(appendRequest(3, 2, { previous: entryId(1, 1), entries: [2] }));
  expect(timeAfterElection(solo)).toBe(0);
});

test("the time of a later leader replaces that of an older one, also if it is behind", () => {
  const solo = follower();
  solo.receive(heartbeat(2, 1, { clusterTime: 5000 }));
  solo.receive(appendRequest(3, 2, { previous: entryId(1, 1), entries: [2] }));
  solo.receive(heartbeat(3, 2, { clusterTime: 4000 }));
  expect(timeAfterElection(solo)).toBe(4000);
});

test("a leader whose entries have not arrived does not replace the time of the last one", () => {
  const solo = follower();
  solo.receive(heartbeat(2, 1, { clusterTime: 5000 }));
  solo.receive(heartbeat(3, 2, { clusterTime: 4000 }));
  expect(timeAfterElection(solo)).toBe(5000);
});

test("a leader that steps down and is elected again continues from its own time", () => {
  const solo = follower();
  solo.winElection();
  for (let passed = 0; passed < 500; passed += 50) solo.advance(50);
  solo.receive(heartbeat(2, solo.state.term + 1));
  expect(solo.state.role.kind).toBe("follower");
  expect(timeAfterElection(solo)).toBe(500);
  expect(solo.state.log.lastIndex).toBe(logIndex(3));
});

const { heartbeatMs } = defaultRaftTiming;

// Cluster time (dissertation 6.3; P30) and the next deadline.

test("cluster time continues from the last entry, and a long pause counts only in part", () => {
  const solo = new Solo({ of: 1 });
  solo.winElection();
  solo.now = addMs(solo.now, 50);
  solo.propose();
  solo.now = addMs(solo.now, 60_000);
  solo.propose();
  const times = [1, 2, 3].map((index) => Number(solo.state.log.entryAt(logIndex(index)).time));
  expect(times).toEqual([0, 50, 50 + 2 * heartbeatMs]);
});

test("if the clock goes back, the server's time does not", () => {
  const solo = new Solo();
  solo.advance(500);
  step(solo.state, millis(100), { kind: "tick" });
  expect(Number(solo.state.now)).toBe(500);
});
