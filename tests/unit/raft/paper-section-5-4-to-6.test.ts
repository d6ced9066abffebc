/**
 * Tests each statement in sections 5.4 (safety), 5.5 (crashes) and 5.6 (timing) of the Raft paper.
 */
import { expect, test } from "bun:test";
import { logIndex } from "../../../src/base/ids.ts";
import { defaultRaftTiming } from "../../../src/raft/state.ts";
import { RaftCluster } from "../../support/harness/cluster.ts";
import { converge, deliverAll } from "../../support/harness/converge.ts";
import {
  appendAccepted,
  appendRequest,
  entryId,
  messagesOfKind,
  preVoteRequest,
  Solo,
  voteRequest,
} from "../../support/harness/solo.ts";

/**
 * Each row has the voter's log, the candidate's last entry, and whether the vote is granted. The
 * table is modeled on etcd's.
 */
const upToDate = [
  // If the last terms are equal, the longer log is more up to date.
  { log: [1], last: [1, 1], granted: true },
  { log: [1], last: [2, 1], granted: true },
  { log: [1, 1], last: [1, 1], granted: false },
  // If the candidate's last term is higher, it gets the vote regardless of log length.
  { log: [1], last: [1, 2], granted: true },
  { log: [1], last: [2, 2], granted: true },
  { log: [1, 1], last: [1, 2], granted: true },
  // If the voter's last term is higher, it rejects the candidate regardless of log length.
  { log: [2], last: [1, 1], granted: false },
  { log: [2], last: [2, 1], granted: false },
  { log: [2, 2], last: [1, 1], granted: false },
  { log: [1, 2], last: [9, 1], granted: false },
  { log: [], last: [0, 0], granted: true },
] as const;

for (const { log, last, granted } of upToDate) {
  const verb = granted ? "votes for" : "rejects";
  const title = `with log [${log}] ${verb} a candidate whose log ends at index ${last[0]} in term ${last[1]}`;
  test(`5.4.1: a voter ${title}`, () => {
    const solo = new Solo({ log, term: 3 });
    const request = voteRequest(2, 4, entryId(last[0], last[1]));
    const [response] = messagesOfKind(solo.receive(request), "vote-response");
    expect(response?.answer).toBe(granted ? "granted" : "log-behind");
    expect(solo.state.votedFor).toBe(granted ? request.from : null);
  });
  test(`5.4.1 for a pre-vote (dissertation 9.6): a voter ${title}`, () => {
    const solo = new Solo({ log, term: 3 });
    const request = preVoteRequest(2, 4, entryId(last[0], last[1]));
    const [response] = messagesOfKind(solo.receive(request), "pre-vote-response");
    expect(response?.answer).toBe(granted ? "granted" : "log-behind");
    expect([Number(solo.state.term), solo.state.votedFor]).toEqual([3, null]);
  });
}

test("5.4.1: rejecting a candidate because of its log does not use up the vote", () => {
  const solo = new Solo({ log: [1, 1] });
  solo.receive(voteRequest(2, 2, entryId(1, 1)));
  const [response] = messagesOfKind(
    solo.receive(voteRequest(3, 2, entryId(2, 1))),
    "vote-response",
  );
  expect(response?.answer).toBe("granted");
});

test("5.4.1: every new leader has all committed entries", () => {
  const cluster = new RaftCluster({ servers: 5 });
  converge(cluster);
  for (let round = 0; round < 10; round++) {
    const leader = cluster.leader()!;
    // Each entry reaches only two other servers. That is always a majority, but a different one
    // each time.
    const others = [1, 2, 3, 4, 5].filter((id) => id !== leader);
    const connected = [others[round % 4]!, others[(round + 1) % 4]!];
    cluster.partition([[leader, ...connected], others.filter((id) => !connected.includes(id))]);
    for (let count = 0; count < 3; count++) cluster.propose(leader);
    deliverAll(cluster);
    const committed = cluster.safety.committed.length;
    cluster.crash(leader);
    converge(cluster);
    const { log } = cluster.server(cluster.leader()!).live;
    for (const entry of cluster.safety.committed.slice(0, committed)) {
      expect(log.termAt(entry.index)).toBe(entry.term);
    }
  }
  expect(cluster.safety.committed.length).toBeGreaterThan(40);
});

/**
 * The leader of term 3 has the log [1 2 3]. Each row has the last index that a majority holds, and
 * the resulting commit index (Fig. 8).
 */
for (const { held, commit } of [
  { held: 1, commit: 0 },
  { held: 2, commit: 0 },
  { held: 3, commit: 3 },
]) {
  test(`5.4.2: if a majority has the entries up to ${held}, the commit index of the term 3 leader is ${commit}`, () => {
    const solo = new Solo({ log: [1, 2] });
    solo.winElection();
    expect(solo.terms).toEqual([1, 2, 3]);
    solo.receive(appendAccepted(2, 3, held));
    solo.receive(appendAccepted(3, 3, held));
    expect(Number(solo.state.commitIndex)).toBe(commit);
  });
}

test("5.4.2: entries keep their original term when a later leader replicates them", () => {
  const cluster = new RaftCluster({
    servers: [
      { id: 1, term: 2, log: [1, 2] },
      { id: 2, term: 2 },
      { id: 3, term: 2 },
    ],
    preVote: false,
  });
  cluster.wait(1200);
  cluster.tick(1);
  deliverAll(cluster);
  const { log } = cluster.server(2).live;
  const terms = [1, 2, 3].map((index) => Number(log.termAt(logIndex(index))));
  expect(terms).toEqual([1, 2, 3]);
});

test("5.4.3: all servers apply the same entries in the same order, across many elections", () => {
  const cluster = new RaftCluster({ servers: 3, seed: 4 });
  for (let round = 0; round < 10; round++) {
    converge(cluster);
    cluster.crash(cluster.leader()!);
  }
  converge(cluster);
  const [first, ...others] = [...cluster.servers.values()].map(({ live }) =>
    live.log.entriesFrom(logIndex(1), Number.POSITIVE_INFINITY),
  );
  for (const other of others) expect(other).toEqual(first!);
  expect(cluster.safety.leaders.size).toBeGreaterThan(10);
});

test("5.5: the leader retries indefinitely, so a crashed follower catches up after it restarts", () => {
  const cluster = new RaftCluster({ servers: 3 });
  converge(cluster);
  const leader = cluster.leader()!;
  const down = leader === 1 ? 2 : 1;
  cluster.crash(down);
  for (let count = 0; count < 5; count++) cluster.propose(leader);
  converge(cluster);
  expect(cluster.server(down).live.log.last).toEqual(cluster.server(leader).live.log.last);
});

test("5.5: a crashed voter is sent a new vote request in each election", () => {
  const solo = new Solo({ of: 3 });
  const asked = [
    ...solo.triggerElectionTimeout(),
    ...solo.triggerElectionTimeout(),
    ...solo.triggerElectionTimeout(),
  ];
  expect(messagesOfKind(asked, "vote-request").filter(({ to }) => to === 3).length).toBe(3);
});

test("5.5: if a server crashes after completing a request but before responding, receiving the request again does no harm", () => {
  const cluster = new RaftCluster({ servers: 3 });
  converge(cluster);
  const leader = cluster.leader()!;
  const other = leader === 1 ? 2 : 1;
  cluster.diskModes.set(cluster.server(other).id, "by-hand");
  cluster.propose(leader);
  for (const packet of [...cluster.inFlight])
    if (packet.message.to === other) cluster.deliver(packet);
  const { pendingWrites } = cluster.server(other);
  expect(pendingWrites).toBe(1);
  cluster.crash(other, pendingWrites);
  expect(cluster.server(other).disk.entries.length).toBe(cluster.server(leader).live.log.lastIndex);
  converge(cluster);
});

test("5.5: appends are idempotent, so a duplicate changes nothing and gets the same response", () => {
  const solo = new Solo({ term: 1 });
  const request = appendRequest(2, 1, { entries: [1, 1], commitIndex: 1 });
  const first = solo.receive(request);
  const before = solo.terms;
  const { truncationCount } = solo.state.log;
  expect(solo.receive(request)).toEqual(first);
  expect(solo.terms).toEqual(before);
  expect(solo.state.log.truncationCount).toBe(truncationCount);
});

test("5.5: a duplicate of an old append neither truncates the log nor decreases the commit index", () => {
  const solo = new Solo({ term: 1 });
  const old = appendRequest(2, 1, { entries: [1, 1], commitIndex: 1 });
  solo.receive(old);
  solo.receive(appendRequest(2, 1, { previous: entryId(2, 1), entries: [1, 1], commitIndex: 4 }));
  solo.receive(old);
  expect(solo.terms).toEqual([1, 1, 1, 1]);
  expect(Number(solo.state.commitIndex)).toBe(4);
});

test("5.5: a duplicated vote request gets the same response", () => {
  const solo = new Solo({ term: 1 });
  const request = voteRequest(2, 2);
  expect(solo.receive(request)).toEqual(solo.receive(request));
});

test("5.6: safety does not depend on timing, so clock jumps cannot cause a second leader", () => {
  const cluster = new RaftCluster({ servers: 3, preVote: false });
  for (let round = 0; round < 50; round++) {
    cluster.wait(round % 7 === 0 ? 5000 : 0);
    for (const id of [1, 2, 3]) cluster.tick(id);
    for (const packet of cluster.inFlight.slice(0, 2)) cluster.deliver(packet);
  }
  converge(cluster);
});

test("5.6: the election timeout is an order of magnitude longer than the heartbeat interval", () => {
  const { heartbeatMs, electionMsMin, electionMsMax } = defaultRaftTiming;
  expect(electionMsMin).toBeGreaterThanOrEqual(10 * heartbeatMs);
  expect(electionMsMax).toBeGreaterThanOrEqual(2 * electionMsMin);
});

test("5.6: on a healthy network, the leader and term do not change for a thousand heartbeats", () => {
  const cluster = new RaftCluster({ servers: 5 });
  converge(cluster);
  const leader = cluster.leader()!;
  const { term } = cluster.server(leader).live;
  for (let beat = 0; beat < 1000; beat++) {
    cluster.wait(defaultRaftTiming.heartbeatMs);
    for (const id of cluster.servers.keys()) cluster.tick(id);
    deliverAll(cluster);
  }
  expect(cluster.leader()).toBe(leader);
  for (const { live } of cluster.servers.values()) expect(live.term).toBe(term);
});
