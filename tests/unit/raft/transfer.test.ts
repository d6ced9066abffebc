/** Tests leadership transfer (dissertation 3.10, P31). */
import { expect, test } from "bun:test";
import { nodeId, term } from "../../../src/base/ids.ts";
import { bestTransferTarget, startTransfer } from "../../../src/raft/leadership-transfer.ts";
import type { Message } from "../../../src/raft/message.ts";
import { proposalRefusal } from "../../../src/raft/raft.ts";
import { defaultRaftTiming } from "../../../src/raft/state.ts";
import {
  appendAccepted,
  appendRequest,
  entryId,
  heartbeat,
  heartbeatResponse,
  messagesOfKind,
  preVoteRequest,
  Solo,
  voteGranted,
  voteRequest,
} from "../../support/harness/solo.ts";

const timeoutNow = (t: number): Message => ({
  kind: "timeout-now",
  from: nodeId(2),
  to: nodeId(1),
  term: term(t),
});

/** Returns the leader of term 1. n2 has the whole log, and n3 is missing the second entry. */
function handing(): Solo {
  const solo = new Solo();
  solo.winElection();
  solo.propose();
  solo.receive(appendAccepted(2, 1, 2));
  solo.receive(appendAccepted(3, 1, 1));
  return solo;
}

test("only the leader can start a transfer, only to another voter, and only one at a time", () => {
  const solo = handing();
  expect(startTransfer(solo.state, nodeId(1))).toBe("already-leader");
  expect(startTransfer(solo.state, nodeId(9))).toBe("not-a-voter");
  expect(startTransfer(solo.state, nodeId(2))).toBe("started");
  expect(startTransfer(solo.state, nodeId(3))).toBe("transferring-leadership");
  expect(startTransfer(new Solo().state, nodeId(2))).toBe("not-leader");
});

test("a learner cannot be a transfer target, even if its log is the most up to date", () => {
  const voters = [1, 2].map(nodeId);
  const solo = new Solo({ configuration: { voters, outgoing: [], learners: [nodeId(3)] } });
  solo.winElection();
  solo.propose();
  solo.receive(appendAccepted(2, 1, 1));
  solo.receive(appendAccepted(3, 1, 2));
  expect(startTransfer(solo.state, nodeId(3))).toBe("not-a-voter");
  expect(proposalRefusal(solo.state)).toBeNull();
  expect(Number(bestTransferTarget(solo.state))).toBe(2);
});

test("the target is sent TimeoutNow as soon as it has the whole log", () => {
  const solo = handing();
  const early = solo.input({ kind: "transfer-leadership", target: nodeId(3) });
  expect(messagesOfKind(early, "timeout-now")).toEqual([]);
  const orders = messagesOfKind(solo.receive(appendAccepted(3, 1, 2)), "timeout-now");
  expect(orders.map(({ to }) => Number(to))).toEqual([3]);
  const other = handing();
  const orders2 = messagesOfKind(
    other.input({ kind: "transfer-leadership", target: nodeId(2) }),
    "timeout-now",
  );
  expect(orders2.map(({ to }) => Number(to))).toEqual([2]);
});

test("a leader rejects commands during a transfer, and accepts them again after the transfer's deadline", () => {
  const solo = handing();
  solo.input({ kind: "transfer-leadership", target: nodeId(2) });
  expect(proposalRefusal(solo.state)).toBe("transferring-leadership");
  const before = solo.terms;
  solo.propose();
  expect(solo.terms).toEqual(before);
  let orders = 0;
  for (let ms = 0; ms < defaultRaftTiming.electionMsMin; ms += defaultRaftTiming.heartbeatMs) {
    expect(proposalRefusal(solo.state)).toBe("transferring-leadership");
    const sent = solo.advance(defaultRaftTiming.heartbeatMs);
    orders += messagesOfKind(sent, "timeout-now").length;
    for (const { to, round } of messagesOfKind(sent, "heartbeat"))
      solo.receive(heartbeatResponse(to, 1, round));
  }
  expect(proposalRefusal(solo.state)).toBeNull();
  // TimeoutNow is repeated in every heartbeat interval, because it can be lost.
  expect(orders).toBe(9);
});

test("the target campaigns immediately without a pre-vote, and gets votes even though the leader is alive", () => {
  const successor = new Solo({ term: 1, log: [1], preVote: true });
  successor.receive(heartbeat(2, 1));
  const requests = messagesOfKind(successor.receive(timeoutNow(1)), "vote-request");
  expect(requests.map(({ reason }) => reason)).toEqual(["transfer", "transfer"]);
  const voter = new Solo({ term: 1, log: [1] });
  voter.receive(heartbeat(2, 1));
  const request = voteRequest(3, 2, entryId(1, 1), "transfer");
  expect(messagesOfKind(voter.receive(request), "vote-response")[0]?.answer).toBe("granted");
});

test("TimeoutNow is ignored if it has an older term or the receiver is already the leader", () => {
  const solo = new Solo({ term: 3 });
  expect(solo.receive(timeoutNow(2))).toEqual([]);
  solo.winElection();
  expect(solo.receive(timeoutNow(4))).toEqual([]);
  expect(solo.state.role.kind).toBe("leader");
});

test("the best transfer target is the voter with the most up-to-date log", () => {
  expect(Number(bestTransferTarget(handing().state))).toBe(2);
  expect(bestTransferTarget(new Solo({ of: 1 }).state)).toBeNull();
});

test("a transfer target that loses the election can campaign again", () => {
  const solo = new Solo({ term: 1 });
  solo.receive(appendRequest(2, 1, { entries: [1] }));
  solo.receive(timeoutNow(1));
  solo.triggerElectionTimeout();
  solo.receive(voteGranted(3, 1, 3));
  expect(solo.state.role.kind).toBe("leader");
});

test("a voter that has not responded for more than three heartbeat intervals is not chosen as the target", () => {
  const solo = handing();
  solo.advance(3 * defaultRaftTiming.heartbeatMs);
  expect(bestTransferTarget(solo.state)).toBe(nodeId(2));
  solo.advance(1);
  expect(bestTransferTarget(solo.state)).toBeNull();
  solo.receive(appendAccepted(3, 1, 1));
  expect(bestTransferTarget(solo.state)).toBe(nodeId(3));
});

test("the best transfer target is found even if lagging voters come first in the list", () => {
  const solo = new Solo({ of: 5 });
  solo.winElection();
  solo.receive(appendAccepted(5, 1, 1));
  expect(bestTransferTarget(solo.state)).toBe(nodeId(5));
});

test("TimeoutNow is not repeated within a heartbeat interval", () => {
  const solo = handing();
  solo.input({ kind: "transfer-leadership", target: nodeId(2) });
  expect(messagesOfKind(solo.advance(defaultRaftTiming.heartbeatMs - 1), "timeout-now")).toEqual(
    [],
  );
  expect(messagesOfKind(solo.advance(1), "timeout-now")).toHaveLength(1);
});

test("a transfer target no longer considers the old leader alive", () => {
  // Otherwise the target would reject other candidates for a whole election timeout.
  const target = new Solo({ term: 1 });
  target.receive(heartbeat(2, 1));
  const now = { kind: "timeout-now", from: heartbeat(2, 1).from, to: heartbeat(2, 1).to } as const;
  target.receive({ ...now, term: target.state.term });
  expect(target.state.role.kind).toBe("candidate");
  const [answer] = messagesOfKind(target.receive(preVoteRequest(3, 3)), "pre-vote-response");
  expect(answer?.answer).toBe("granted");
});
