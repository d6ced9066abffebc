/**
 * Checks that if a follower's disk loses entries and the follower restarts in the same term, the
 * leader sends the entries again.
 */
import { expect, test } from "bun:test";
import type { Message } from "../../../src/raft/message.ts";
import {
  appendAccepted,
  appendRejected,
  appendRequest,
  entryId,
  heartbeat,
  heartbeatResponse,
  messagesOfKind,
  onlyMessage,
  Solo,
} from "../../support/harness/solo.ts";

/** Returns a leader whose followers have acknowledged all three of its entries. */
function settledLeader(): Solo {
  const leader = new Solo({ log: [1, 1] });
  leader.winElection();
  for (const follower of [2, 3]) leader.receive(appendAccepted(follower, 2, 3));
  return leader;
}

const restarted = expect.objectContaining({ code: "follower-restarted" });

const roundOf = (sent: readonly Message[], to: number): number =>
  onlyMessage(sent, "heartbeat", to)?.round ?? -1;

test("if a follower confirms fewer entries than it had acknowledged, the leader probes it and resends the missing entries", () => {
  const leader = settledLeader();
  const round = roundOf(leader.advance(60), 2);
  const [probe] = messagesOfKind(
    leader.receive(heartbeatResponse(2, 2, round, 1)),
    "append-request",
  );
  expect(probe).toMatchObject({ to: 2, previous: { index: 3, term: 2 }, entries: [] });
  expect(leader.effects.events).toContainEqual(restarted);
  // The follower's log ends at entry 1, so the leader resends the lost entries.
  const [append] = messagesOfKind(
    leader.receive(appendRejected(2, 2, 3, entryId(1, 1))),
    "append-request",
  );
  expect(append).toMatchObject({ to: 2, previous: { index: 1, term: 1 } });
  expect(append?.entries.map(({ index }) => Number(index))).toEqual([2, 3]);
});

test("a heartbeat commits only the entries that have matched the leader's log since the follower started", () => {
  // Entries 2 and 3 are from an old leader. The leader of term 3 had replaced them, but the disk
  // lost that write.
  const follower = new Solo({ log: [1, 1, 1], term: 3 });
  const [response] = follower.receive(heartbeat(2, 3, { commitIndex: 3 }));
  expect(Number(follower.state.commitIndex)).toBe(0);
  expect(response).toMatchObject({ kind: "heartbeat-response", matchIndex: 0 });
  follower.receive(appendRequest(2, 3, { previous: entryId(1, 1), entries: [3, 3] }));
  follower.receive(heartbeat(2, 3, { commitIndex: 3 }));
  expect(Number(follower.state.commitIndex)).toBe(3);
  expect(follower.terms).toEqual([1, 3, 3]);
});

test("entries stay committed even if a follower that acknowledged them has lost them", () => {
  const leader = settledLeader();
  const { commitIndex: commit } = leader.state;
  expect(Number(commit)).toBe(3);
  const round = roundOf(leader.advance(60), 2);
  leader.receive(heartbeatResponse(2, 2, round, 0));
  expect(leader.state.commitIndex).toBe(commit);
});

test("a follower that lost entries does not count toward new commits until it acknowledges them again", () => {
  const leader = settledLeader();
  const round = roundOf(leader.advance(60), 2);
  leader.receive(heartbeatResponse(2, 2, round, 1));
  leader.receive(heartbeatResponse(3, 2, round, 0));
  leader.propose();
  expect(Number(leader.state.commitIndex)).toBe(3);
  leader.receive(appendAccepted(2, 2, 4));
  expect(Number(leader.state.commitIndex)).toBe(4);
});

test("a heartbeat response that was sent before a newer acknowledgement is not mistaken for data loss", () => {
  const leader = settledLeader();
  const round = roundOf(leader.advance(60), 2);
  // The follower answered the heartbeat when it had three entries, and then acknowledged a fourth.
  leader.propose();
  leader.receive(appendAccepted(2, 2, 4));
  expect(leader.receive(heartbeatResponse(2, 2, round, 3))).toEqual([]);
  expect(leader.effects.events).not.toContainEqual(restarted);
});

test("a response to an older heartbeat round is not mistaken for data loss", () => {
  const leader = settledLeader();
  const older = roundOf(leader.advance(60), 2);
  leader.propose();
  leader.receive(appendAccepted(2, 2, 4));
  leader.advance(60);
  leader.receive(heartbeatResponse(2, 2, older, 3));
  expect(leader.effects.events).not.toContainEqual(restarted);
});

test("a candidate that loses to a rival commits nothing until the rival has checked its log", () => {
  const solo = new Solo({ of: 5 });
  solo.receive(appendRequest(2, 1, { entries: [1] }));
  solo.triggerElectionTimeout();
  expect(solo.state.role.kind).toBe("candidate");
  solo.receive(heartbeat(3, 2, { commitIndex: 1 }));
  expect([solo.state.role.kind, Number(solo.state.commitIndex)]).toEqual(["follower", 0]);
});
