/**
 * Tests each statement in section 5.1 of the Raft paper, which covers the basics: servers, roles
 * and terms.
 */
import { expect, test } from "bun:test";
import type { Message } from "../../../src/raft/message.ts";
import { proposalRefusal } from "../../../src/raft/raft.ts";
import { knownLeader } from "../../../src/raft/state.ts";
import { RaftCluster } from "../../support/harness/cluster.ts";
import { converge, deliverAll } from "../../support/harness/converge.ts";
import {
  appendRejected,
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

const candidate = (t: number): Solo => {
  const solo = new Solo({ term: t - 1 });
  solo.triggerElectionTimeout();
  return solo;
};

const leader = (t: number): Solo => {
  const solo = new Solo({ term: t - 1 });
  solo.winElection();
  return solo;
};

test("5.1: normally there is one leader, and all others are followers", () => {
  const cluster = new RaftCluster({ servers: 5 });
  converge(cluster);
  const roles = [...cluster.servers.values()].map((server) => server.live.role.kind).sort();
  expect(roles).toEqual(["follower", "follower", "follower", "follower", "leader"]);
});

test("5.1: followers are passive and send no requests of their own", () => {
  const follower = new Solo({ term: 1 });
  expect(follower.advance(599)).toEqual([]);
  expect(follower.input({ kind: "flush" })).toEqual([]);
});

test("5.1: followers respond to leaders and candidates", () => {
  const follower = new Solo({ term: 1 });
  const kinds = (sent: readonly Message[]) => sent.map(({ kind, to }) => `${kind} to ${to}`);
  expect(kinds(follower.receive(heartbeat(2, 1)))).toEqual(["heartbeat-response to 2"]);
  expect(kinds(follower.receive(appendRequest(2, 1, {})))).toEqual(["append-response to 2"]);
  expect(kinds(follower.receive(voteRequest(3, 1)))).toEqual(["vote-response to 3"]);
});

test("5.1: only the leader handles client requests; a follower rejects them and knows the leader", () => {
  const follower = new Solo({ term: 1 });
  follower.receive(heartbeat(2, 1));
  expect(proposalRefusal(follower.state)).toBe("not-leader");
  expect(Number(knownLeader(follower.state))).toBe(2);
  follower.propose();
  expect(follower.terms).toEqual([]);
  expect(proposalRefusal(leader(1).state)).toBeNull();
});

test("5.1: terms are numbered with consecutive integers, and each begins with an election", () => {
  const solo = new Solo({ term: 4 });
  solo.triggerElectionTimeout();
  expect(Number(solo.state.term)).toBe(5);
  solo.triggerElectionTimeout();
  expect(Number(solo.state.term)).toBe(6);
});

test("5.1: a candidate that wins the election remains leader for the rest of the term", () => {
  const solo = leader(3);
  for (let beat = 0; beat < 100; beat++) {
    for (const { to, round } of messagesOfKind(solo.advance(60), "heartbeat")) {
      solo.receive(heartbeatResponse(to, 3, round));
    }
  }
  expect(solo.state.role.kind).toBe("leader");
  expect(Number(solo.state.term)).toBe(3);
});

test("5.1: after a split vote, the term ends without a leader, and a new term begins shortly", () => {
  const solo = new Solo({ of: 4 });
  solo.triggerElectionTimeout();
  solo.receive(voteGranted(2, 1, 1));
  solo.receive(voteRefused(3, 1, 1));
  solo.receive(voteRefused(4, 1, 1));
  expect(solo.state.role.kind).toBe("follower");
  solo.advance(1200);
  expect(solo.state.role.kind).toBe("candidate");
  expect(Number(solo.state.term)).toBe(2);
});

test("5.1: a term has at most one leader, regardless of message order", () => {
  // Try every combination of which candidate's request reaches each of the other three servers
  // first.
  for (let order = 0; order < 8; order++) {
    const cluster = new RaftCluster({ servers: 5, preVote: false });
    cluster.wait(1200);
    cluster.tick(1);
    cluster.tick(2);
    for (const voter of [3, 4, 5]) {
      const first = (order >> (voter - 3)) & 1 ? 1 : 2;
      const request = cluster.inFlight.find(
        ({ message }) => message.from === first && message.to === voter,
      );
      if (request !== undefined) cluster.deliver(request);
    }
    deliverAll(cluster);
    expect(cluster.safety.leaders.size).toBe(1);
  }
});

test("5.1: the current term increases monotonically", () => {
  const solo = new Solo({ term: 5 });
  for (const t of [5, 3, 6, 1, 6]) {
    const before = solo.state.term;
    solo.receive(heartbeat(2, t));
    expect(solo.state.term).toBeGreaterThanOrEqual(before);
  }
  expect(Number(solo.state.term)).toBe(6);
});

test("5.1: every message carries its sender's term", () => {
  const solo = new Solo({ term: 2 });
  const sent = [
    ...solo.triggerElectionTimeout(),
    ...solo.receive(voteGranted(2, 1, 3)),
    ...solo.propose(),
  ];
  expect(sent.length).toBeGreaterThan(4);
  for (const message of sent) expect(Number(message.term)).toBe(3);
});

const newer: readonly (readonly [string, Message])[] = [
  ["an append", appendRequest(2, 7, {})],
  ["a heartbeat", heartbeat(2, 7)],
  ["a vote request for a leadership transfer", voteRequest(2, 7, entryId(0, 0), "transfer")],
  ["a rejected vote", voteRefused(2, 1, 7)],
  ["a rejected append", appendRejected(2, 7, 1)],
  ["a heartbeat response", heartbeatResponse(2, 7, 0)],
];
const roles = {
  follower: () => new Solo({ term: 3 }),
  candidate: () => candidate(3),
  leader: () => leader(3),
};

for (const [name, make] of Object.entries(roles)) {
  for (const [what, message] of newer) {
    test(`5.1: a ${name} that sees a newer term in ${what} adopts it and becomes a follower`, () => {
      const solo = make();
      solo.receive(message);
      expect(Number(solo.state.term)).toBe(7);
      expect(solo.state.role.kind).toBe("follower");
    });
  }
}

for (const [name, make] of Object.entries(roles)) {
  test(`5.1: a ${name} rejects requests with a stale term and keeps its role`, () => {
    const solo = make();
    const { log, role, votedFor } = solo.state;
    const before = { last: log.lastIndex, kind: role.kind, votedFor };
    const [vote] = messagesOfKind(solo.receive(voteRequest(2, 2, entryId(9, 2))), "vote-response");
    expect(vote?.answer).toBe("stale-term");
    expect(Number(vote?.term)).toBe(3);
    const [appended] = messagesOfKind(
      solo.receive(appendRequest(2, 2, { entries: [2] })),
      "append-response",
    );
    expect(appended?.answer.kind).toBe("rejected");
    expect(Number(appended?.term)).toBe(3);
    solo.receive(heartbeat(2, 2, { commitIndex: 1 }));
    const { state } = solo;
    const after = { last: state.log.lastIndex, kind: state.role.kind, votedFor: state.votedFor };
    expect(after).toEqual(before);
  });
}

test("5.1: requests are retried if no response arrives in time", () => {
  const solo = leader(1);
  const again = [...solo.advance(60), ...solo.advance(60), ...solo.advance(60)];
  expect(messagesOfKind(again, "append-request").map(({ to }) => Number(to))).toEqual([2, 3]);
});

test("5.1: requests are sent to all servers in parallel", () => {
  const solo = new Solo({ of: 5 });
  expect(
    messagesOfKind(solo.triggerElectionTimeout(), "vote-request").map(({ to }) => Number(to)),
  ).toEqual([2, 3, 4, 5]);
});
