/** Tests each statement in section 5.2 of the Raft paper (leader election). */
import { expect, test } from "bun:test";
import { defaultRaftTiming } from "../../../src/raft/state.ts";
import { RaftCluster } from "../../support/harness/cluster.ts";
import {
  appendRequest,
  entryId,
  heartbeat,
  heartbeatResponse,
  messagesOfKind,
  Solo,
  voteGranted,
  voteRefused,
  voteRequest,
} from "../../support/harness/solo.ts";

test("5.2: servers start as followers, even a leader that restarts after a crash", () => {
  expect(new Solo({ term: 3, votedFor: 1, log: [1, 3] }).state.role.kind).toBe("follower");
});

test("5.2: a server remains a follower as long as it receives valid messages from a leader", () => {
  const solo = new Solo({ term: 1 });
  for (let at = 0; at < 100; at++) {
    solo.advance(599);
    solo.receive(at % 2 === 0 ? heartbeat(2, 1) : appendRequest(2, 1, {}));
    expect(solo.state.role.kind).toBe("follower");
  }
});

test("5.2: granting a vote resets the election timer, but rejecting a request does not", () => {
  const voter = new Solo({ log: [1] });
  voter.advance(500);
  const before = voter.state.electionDeadline;
  voter.receive(voteRequest(2, 2, entryId(0, 0)));
  expect(voter.state.electionDeadline).toBe(before);
  voter.receive(voteRequest(3, 2, entryId(1, 1)));
  expect(voter.state.electionDeadline).toBeGreaterThanOrEqual(
    voter.now + defaultRaftTiming.electionMsMin,
  );
});

test("5.2: messages from the leader of an older term do not reset the election timer", () => {
  const solo = new Solo({ term: 5 });
  const before = solo.state.electionDeadline;
  solo.advance(500);
  solo.receive(heartbeat(2, 4));
  solo.receive(appendRequest(2, 4, {}));
  expect(solo.state.electionDeadline).toBe(before);
});

test("5.2: leaders send heartbeats to all followers periodically", () => {
  const solo = new Solo({ of: 5 });
  solo.winElection();
  for (let beat = 0; beat < 5; beat++) {
    const sent = messagesOfKind(solo.advance(defaultRaftTiming.heartbeatMs), "heartbeat");
    expect(sent.map(({ to }) => Number(to))).toEqual([2, 3, 4, 5]);
  }
  expect(messagesOfKind(solo.advance(defaultRaftTiming.heartbeatMs - 1), "heartbeat")).toEqual([]);
});

test("5.2: a follower that hears nothing for an election timeout starts an election", () => {
  const solo = new Solo({ term: 1 });
  solo.receive(heartbeat(2, 1));
  solo.advance(solo.state.electionDeadline - solo.now - 1);
  expect(solo.state.role.kind).toBe("follower");
  solo.advance(1);
  expect(solo.state.role.kind).toBe("candidate");
});

test("5.2: to start an election, a follower increments its term, votes for itself and requests votes from all others", () => {
  const solo = new Solo({ of: 5, log: [1, 2] });
  const requests = messagesOfKind(solo.triggerElectionTimeout(), "vote-request");
  expect(Number(solo.state.term)).toBe(3);
  expect(Number(solo.state.votedFor)).toBe(1);
  expect(requests.map(({ to }) => Number(to))).toEqual([2, 3, 4, 5]);
  for (const request of requests) {
    expect(Number(request.term)).toBe(3);
    expect(request.lastEntry).toEqual(entryId(2, 2));
  }
});

/**
 * Each row has the cluster size, the servers that grant and reject the vote, and the resulting
 * role. The table is modeled on etcd's.
 */
const elections = [
  { of: 1, yes: [], no: [], outcome: "leader" },
  { of: 3, yes: [2, 3], no: [], outcome: "leader" },
  { of: 3, yes: [2], no: [], outcome: "leader" },
  { of: 5, yes: [2, 3, 4, 5], no: [], outcome: "leader" },
  { of: 5, yes: [2, 3, 4], no: [], outcome: "leader" },
  { of: 5, yes: [2, 3], no: [], outcome: "leader" },
  { of: 3, yes: [], no: [2, 3], outcome: "follower" },
  { of: 5, yes: [], no: [2, 3, 4, 5], outcome: "follower" },
  { of: 5, yes: [2], no: [3, 4, 5], outcome: "follower" },
  { of: 3, yes: [], no: [], outcome: "candidate" },
  { of: 5, yes: [2], no: [], outcome: "candidate" },
  { of: 5, yes: [], no: [2, 3], outcome: "candidate" },
  { of: 4, yes: [2], no: [], outcome: "candidate" },
  { of: 4, yes: [2, 3], no: [], outcome: "leader" },
  { of: 4, yes: [2], no: [3, 4], outcome: "follower" },
] as const;

for (const { of, yes, no, outcome } of elections) {
  const answers = `${yes.length} votes granted and ${no.length} rejected`;
  test(`5.2: with ${of} servers and ${answers}, a candidate ends up as a ${outcome}`, () => {
    const solo = new Solo({ of });
    solo.triggerElectionTimeout();
    for (const id of yes) solo.receive(voteGranted(id, 1, 1));
    for (const id of no) solo.receive(voteRefused(id, 1, 1));
    expect(solo.state.role.kind).toBe(outcome);
    expect(Number(solo.state.term)).toBe(1);
  });
}

test("5.2: a duplicated vote counts only once (P6)", () => {
  const solo = new Solo({ of: 5 });
  solo.triggerElectionTimeout();
  for (let copy = 0; copy < 3; copy++) solo.receive(voteGranted(2, 1, 1));
  expect(solo.state.role.kind).toBe("candidate");
});

test("5.2: only votes for the current term count", () => {
  const solo = new Solo({ of: 5 });
  solo.triggerElectionTimeout();
  solo.receive(voteGranted(2, 1, 1));
  solo.triggerElectionTimeout();
  solo.receive(voteGranted(3, 1, 1));
  solo.receive(voteGranted(4, 1, 2));
  expect(solo.state.role.kind).toBe("candidate");
  solo.receive(voteGranted(5, 1, 2));
  expect(solo.state.role.kind).toBe("leader");
});

/**
 * Each row has the voter's `votedFor`, the candidate that asks for its vote, and the expected
 * answer (Fig. 2, RequestVote RPC, receiver rule 2).
 */
const ballots = [
  { votedFor: undefined, asks: 2, answer: "granted" },
  { votedFor: undefined, asks: 3, answer: "granted" },
  { votedFor: 2, asks: 2, answer: "granted" },
  { votedFor: 3, asks: 3, answer: "granted" },
  { votedFor: 2, asks: 3, answer: "already-voted" },
  { votedFor: 3, asks: 2, answer: "already-voted" },
  { votedFor: 1, asks: 2, answer: "already-voted" },
] as const;

for (const { votedFor, asks, answer } of ballots) {
  test(`5.2: a server votes once per term, first come, first served: voted for ${votedFor ?? "no server"}, request from ${asks}`, () => {
    const solo = new Solo({ term: 1, ...(votedFor === undefined ? {} : { votedFor }) });
    const [response] = messagesOfKind(solo.receive(voteRequest(asks, 1)), "vote-response");
    expect(response?.answer).toBe(answer);
    expect(Number(solo.state.votedFor)).toBe(answer === "granted" ? asks : (votedFor ?? 0));
  });
}

test("5.2: a candidate that steps down within its term does not vote again (P3)", () => {
  const solo = new Solo();
  solo.triggerElectionTimeout();
  solo.receive(appendRequest(2, 1, {}));
  expect(solo.state.role.kind).toBe("follower");
  const [response] = messagesOfKind(solo.receive(voteRequest(3, 1)), "vote-response");
  expect(response?.answer).toBe("already-voted");
});

test("5.2: the winner immediately sends heartbeats to all other servers, to prevent new elections", () => {
  const solo = new Solo({ of: 5 });
  const beats = messagesOfKind(solo.winElection(), "heartbeat");
  expect(beats.map(({ to }) => Number(to))).toEqual([2, 3, 4, 5]);
});

for (const t of [1, 2]) {
  for (const [what, message] of [
    ["append", appendRequest(2, t, {})],
    ["heartbeat", heartbeat(2, t)],
  ] as const) {
    test(`5.2: a candidate in term 1 follows the leader of term ${t} after receiving its ${what}`, () => {
      const solo = new Solo();
      solo.triggerElectionTimeout();
      solo.receive(message);
      expect(solo.state.role).toEqual({ kind: "follower", leader: message.from });
      expect(Number(solo.state.term)).toBe(t);
    });
  }
}

test("5.2: a candidate rejects the leader of an older term and remains a candidate", () => {
  const solo = new Solo({ term: 3 });
  solo.triggerElectionTimeout();
  const [response] = messagesOfKind(
    solo.receive(appendRequest(2, 3, { entries: [3] })),
    "append-response",
  );
  expect(response?.answer.kind).toBe("rejected");
  expect(Number(response?.term)).toBe(4);
  solo.receive(heartbeat(2, 3));
  expect(solo.state.role.kind).toBe("candidate");
});

test("5.2: a candidate without a majority times out and starts a new election in the next term", () => {
  const solo = new Solo();
  solo.triggerElectionTimeout();
  const again = messagesOfKind(solo.triggerElectionTimeout(), "vote-request");
  expect(again.map(({ term }) => Number(term))).toEqual([2, 2]);
});

test("5.2: election timeouts are chosen randomly from a fixed interval", () => {
  const timing = { heartbeatMs: 5, electionMsMin: 50, electionMsMax: 70 };
  const solo = new Solo({ term: 1, timing });
  const waits = new Set<number>();
  for (let draw = 0; draw < 1000; draw++) {
    solo.receive(heartbeat(2, 1));
    waits.add(solo.state.electionDeadline - solo.now);
  }
  const interval = Array.from({ length: 21 }, (_, at) => 50 + at);
  expect([...waits].sort((a, b) => a - b)).toEqual(interval);
});

test("5.2: a candidate picks a new timeout for each election", () => {
  const solo = new Solo();
  const waits = new Set<number>();
  for (let election = 0; election < 50; election++) {
    solo.triggerElectionTimeout();
    waits.add(solo.state.electionDeadline - solo.now);
  }
  expect(waits.size).toBeGreaterThan(20);
});

test("5.2: in most cases a single server times out well before the others", () => {
  let conflicts = 0;
  const rounds = 1000;
  for (let seed = 1; seed <= rounds; seed++) {
    const cluster = new RaftCluster({ servers: 5, seed });
    const deadlines = [...cluster.servers.values()].map((server) => server.live.electionDeadline);
    const [first = 0, second = 0] = deadlines.sort((a, b) => a - b);
    // Two timeouts conflict if they are closer together than the time that a vote request needs to
    // arrive.
    if (second - first < 15) conflicts += 1;
  }
  expect(conflicts / rounds).toBeLessThan(0.3);
});

test("a leader steps down if a quorum has not responded for an election timeout (check-quorum)", () => {
  const solo = new Solo();
  solo.winElection();
  solo.receive(heartbeatResponse(2, 1, 1));
  solo.advance(defaultRaftTiming.electionMsMin - 1);
  expect(solo.state.role.kind).toBe("leader");
  solo.advance(1);
  expect(solo.state.role.kind).toBe("follower");
});
