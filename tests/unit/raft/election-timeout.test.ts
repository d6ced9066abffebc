/** Tests the events that must not reset the election timeout. */
import { expect, test } from "bun:test";
import { addMs, nodeId } from "../../../src/base/ids.ts";
import { nextDeadline } from "../../../src/raft/raft.ts";
import { defaultRaftTiming } from "../../../src/raft/state.ts";
import { entryId, Solo, voteRefused, voteRequest } from "../../support/harness/solo.ts";

test("a candidate that loses an election keeps its election deadline", () => {
  // All losers of a split vote find out at the same time. If they restarted their timeouts at that
  // point, they would collide again. With a narrow timeout range (150 to 151 ms), no leader would
  // ever be elected.
  const solo = new Solo();
  solo.triggerElectionTimeout();
  const due = solo.state.electionDeadline;
  solo.now = addMs(solo.now, 100);
  solo.receive(voteRefused(2, 1, 1));
  solo.receive(voteRefused(3, 1, 1));
  expect(solo.state.role.kind).toBe("follower");
  expect(solo.state.electionDeadline).toBe(due);
});

test("a candidate that adopts a higher term without granting a vote keeps its election deadline", () => {
  const solo = new Solo({ term: 3, log: [1, 2, 3] });
  solo.triggerElectionTimeout();
  const due = solo.state.electionDeadline;
  solo.now = addMs(solo.now, 100);
  solo.receive(voteRequest(2, 9, entryId(1, 1)));
  expect(Number(solo.state.term)).toBe(9);
  expect(solo.state.electionDeadline).toBe(due);
});

const { heartbeatMs } = defaultRaftTiming;

test("the next deadline is the election timeout for a follower, and the next heartbeat for a leader", () => {
  const solo = new Solo();
  expect(nextDeadline(solo.state)).toBe(solo.state.electionDeadline);
  solo.winElection();
  expect(Number(nextDeadline(solo.state))).toBe(solo.now + heartbeatMs);
  expect(solo.state.membership.current.voters).toContain(nodeId(1));
});
