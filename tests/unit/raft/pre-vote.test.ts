/**
 * Tests the election features that go beyond section 5 of the Raft paper: pre-vote, protecting a
 * live leader from disruption, and learners.
 */
import { expect, test } from "bun:test";
import { nodeId, term } from "../../../src/base/ids.ts";
import { zeroEntryId } from "../../../src/raft/log.ts";
import type { Message, VoteAnswer } from "../../../src/raft/message.ts";
import { defaultRaftTiming } from "../../../src/raft/state.ts";
import type { Configuration } from "../../../src/raft/types.ts";
import {
  appendAccepted,
  entryId,
  heartbeat,
  messagesOfKind,
  preVoteRequest,
  Solo,
  voteRequest,
} from "../../support/harness/solo.ts";

const preVote = (from: number, t: number, answer: VoteAnswer): Message => ({
  kind: "pre-vote-response",
  from: nodeId(from),
  to: nodeId(1),
  term: term(t),
  answer,
});

const asking = (of = 3): Solo => {
  const solo = new Solo({ of, term: 3, preVote: true });
  solo.triggerElectionTimeout();
  return solo;
};

const timeoutNow = (t: number): Message => ({
  kind: "timeout-now",
  from: nodeId(2),
  to: nodeId(1),
  term: term(t),
});

// Pre-vote (dissertation 9.6; P23)

test("starting a pre-vote changes neither the term nor the vote", () => {
  const solo = new Solo({ term: 3, preVote: true });
  const requests = messagesOfKind(solo.triggerElectionTimeout(), "pre-vote-request");
  expect(requests.map((m) => Number(m.term))).toEqual([4, 4]);
  expect([Number(solo.state.term), solo.state.votedFor]).toEqual([3, null]);
});

test("with a majority of pre-votes, a server campaigns in the requested term", () => {
  const solo = asking(5);
  solo.receive(preVote(2, 4, "granted"));
  expect(solo.state.role.kind).toBe("pre-candidate");
  solo.receive(preVote(2, 4, "granted"));
  expect(solo.state.role.kind).toBe("pre-candidate");
  const requests = messagesOfKind(solo.receive(preVote(3, 4, "granted")), "vote-request");
  expect(requests.map((m) => Number(m.term))).toEqual([4, 4, 4, 4]);
  expect(solo.state.role.kind).toBe("candidate");
});

test("pre-votes for another term do not count", () => {
  const solo = asking();
  solo.receive(preVote(2, 3, "granted"));
  solo.receive(preVote(3, 9, "granted"));
  expect(solo.state.role.kind).toBe("pre-candidate");
  expect(Number(solo.state.term)).toBe(3);
});

test("if a majority rejects the pre-vote, the server becomes follower again", () => {
  const solo = asking();
  solo.receive(preVote(2, 3, "leader-alive"));
  solo.receive(preVote(3, 3, "leader-alive"));
  expect(solo.state.role.kind).toBe("follower");
  expect(solo.state.electionDeadline).toBeGreaterThanOrEqual(
    solo.now + defaultRaftTiming.electionMsMin,
  );
});

test("a server adopts the higher term in a pre-vote rejection, so that it cannot get stuck in an old term", () => {
  const solo = asking();
  solo.receive(preVote(2, 8, "stale-term"));
  expect(Number(solo.state.term)).toBe(8);
  expect(solo.state.role.kind).toBe("follower");
});

test("granting a pre-vote does not use up the vote", () => {
  const solo = new Solo({ term: 3 });
  solo.receive(preVoteRequest(2, 4));
  const [vote] = messagesOfKind(solo.receive(voteRequest(3, 4)), "vote-response");
  expect(vote?.answer).toBe("granted");
});

test("granting a pre-vote does not reset the election timer", () => {
  const solo = new Solo({ term: 3 });
  const before = solo.state.electionDeadline;
  solo.advance(100);
  solo.receive(preVoteRequest(2, 4));
  expect(solo.state.electionDeadline).toBe(before);
});

test("a message from the leader cancels the pre-vote", () => {
  const solo = asking();
  solo.receive(heartbeat(2, 3));
  expect(solo.state.role).toEqual({ kind: "follower", leader: nodeId(2) });
  solo.receive(preVote(3, 4, "granted"));
  expect(Number(solo.state.term)).toBe(3);
});

test("a single server elects itself immediately", () => {
  const solo = new Solo({ of: 1, preVote: true });
  solo.triggerElectionTimeout();
  expect(solo.state.role.kind).toBe("leader");
  expect(Number(solo.state.commitIndex)).toBe(1);
});

// A live leader is not deposed (dissertation 4.2.3; P22)

for (const wait of [0, defaultRaftTiming.electionMsMin - 1]) {
  test(`${wait} ms after hearing from its leader, a follower neither grants a vote nor adopts a candidate's term`, () => {
    const solo = new Solo({ term: 3 });
    solo.receive(heartbeat(2, 3));
    solo.advance(wait);
    const [vote] = messagesOfKind(solo.receive(voteRequest(3, 9)), "vote-response");
    expect([vote?.answer, Number(vote?.term)]).toEqual(["leader-alive", 3]);
    const [promise] = messagesOfKind(solo.receive(preVoteRequest(3, 9)), "pre-vote-response");
    expect([promise?.answer, Number(promise?.term)]).toEqual(["leader-alive", 3]);
    expect([Number(solo.state.term), solo.state.votedFor]).toEqual([3, null]);
  });
}

test("a follower grants votes again once it has not heard from its leader for an election timeout", () => {
  const solo = new Solo({ term: 3 });
  solo.receive(heartbeat(2, 3));
  solo.now = entryTime(solo);
  const [vote] = messagesOfKind(solo.receive(voteRequest(3, 9)), "vote-response");
  expect(vote?.answer).toBe("granted");
});

const entryTime = (solo: Solo) => (solo.now + defaultRaftTiming.electionMsMin) as typeof solo.now;

test("a leader rejects a vote request and stays leader, even if the request has a higher term", () => {
  const solo = new Solo();
  solo.winElection();
  const [vote] = messagesOfKind(solo.receive(voteRequest(3, 9, entryId(9, 8))), "vote-response");
  expect(vote?.answer).toBe("leader-alive");
  expect(solo.state.role.kind).toBe("leader");
});

// Learners and servers outside the configuration (P20, P21)

const withLearner: Configuration = {
  voters: [nodeId(2), nodeId(3)],
  outgoing: [],
  learners: [nodeId(1)],
};

test("a learner never campaigns, even after TimeoutNow", () => {
  const solo = new Solo({ term: 3, configuration: withLearner });
  expect(solo.triggerElectionTimeout()).toEqual([]);
  expect(solo.receive(timeoutNow(3))).toEqual([]);
  expect(solo.state.role.kind).toBe("follower");
});

test("a learner answers vote requests (P21)", () => {
  const solo = new Solo({ term: 3, configuration: withLearner });
  const [vote] = messagesOfKind(solo.receive(voteRequest(2, 4)), "vote-response");
  expect(vote?.answer).toBe("granted");
});

test("a learner receives heartbeats, but its acknowledgements do not count toward commits", () => {
  const configuration = { voters: [1, 2, 3].map(nodeId), outgoing: [], learners: [nodeId(4)] };
  const solo = new Solo({ configuration });
  solo.winElection();
  const sent = solo.propose();
  expect(messagesOfKind(sent, "append-request").length).toBe(0);
  solo.receive(appendAccepted(4, 1, 2));
  expect(Number(solo.state.commitIndex)).toBe(0);
  expect(messagesOfKind(solo.advance(60), "heartbeat").map(({ to }) => Number(to))).toEqual([
    2, 3, 4,
  ]);
  solo.receive(appendAccepted(2, 1, 2));
  expect(Number(solo.state.commitIndex)).toBe(2);
});

test("a leader that is not a voter does not count toward the quorum (P20)", () => {
  // n1 is the leader during a change that removes n1 itself. The new voters are n2 and n3.
  const configuration = { voters: [1, 2, 3].map(nodeId), outgoing: [], learners: [] };
  const solo = new Solo({ configuration });
  solo.winElection();
  solo.state.membership.onAppended({
    ...entryId(1, 1),
    time: solo.now,
    kind: "configuration",
    body: { voters: [nodeId(2), nodeId(3)], outgoing: [], learners: [] },
  });
  solo.receive(appendAccepted(2, 1, 1));
  expect(Number(solo.state.commitIndex)).toBe(0);
  solo.receive(appendAccepted(3, 1, 1));
  expect(Number(solo.state.commitIndex)).toBe(1);
});

test("once a new term starts, a follower stops protecting the old leader, no matter which server started the term", () => {
  const beginnings = [voteRequest(3, 4, zeroEntryId, "transfer"), timeoutNow(3)];
  for (const beginning of beginnings) {
    const solo = new Solo({ of: 5, term: 3 });
    solo.receive(heartbeat(2, 3));
    solo.receive(beginning);
    expect(Number(solo.state.term)).toBe(4);
    const [preVote] = messagesOfKind(solo.receive(preVoteRequest(4, 5)), "pre-vote-response");
    expect(preVote?.answer).toBe("granted");
    const [vote] = messagesOfKind(solo.receive(voteRequest(4, 5)), "vote-response");
    expect(vote?.answer).toBe("granted");
  }
});
