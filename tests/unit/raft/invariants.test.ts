/** Checks that each Raft invariant is enforced, by modifying the state directly to violate it. */
import { expect, test } from "bun:test";
import { logIndex, nodeId, term } from "../../../src/base/ids.ts";
import { captureBeforeStep, checkState, checkStep } from "../../../src/raft/invariants.ts";
import type { Leader, Progress, RaftState } from "../../../src/raft/state.ts";
import { initialEntry, RaftCluster } from "../../support/harness/cluster.ts";
import { entryId, Solo } from "../../support/harness/solo.ts";

const follower = (): RaftState => new Solo({ log: [1, 2], term: 3 }).state;

function leader(): RaftState & { role: Leader } {
  const solo = new Solo({ log: [1, 2] });
  solo.winElection();
  return solo.state as RaftState & { role: Leader };
}

const firstProgress = (state: RaftState & { role: Leader }): Progress => {
  const [progress] = state.role.followers.values();
  if (progress === undefined) throw new Error("a leader of three has followers");
  return progress;
};

test("valid follower and leader states pass the check", () => {
  expect(() => checkState(follower())).not.toThrow();
  expect(() => checkState(leader())).not.toThrow();
});

const states: readonly (readonly [string, () => RaftState])[] = [
  [
    "no log entry has a term higher than the current term",
    () => ({ ...follower(), term: term(1) }),
  ],
  ["committed entries are in the log", () => ({ ...follower(), commitIndex: logIndex(3) })],
  ["durable entries are in the log", () => ({ ...follower(), durableIndex: logIndex(3) })],
  [
    "a server does not follow itself",
    () => ({ ...follower(), role: { kind: "follower", leader: nodeId(1) } }),
  ],
  [
    "a candidate or leader has voted for itself",
    () => ({ ...follower(), role: { kind: "candidate", votes: new Map() }, votedFor: nodeId(2) }),
  ],
  ["a candidate or leader has voted for itself", () => ({ ...leader(), votedFor: null })],
  [
    "no leader has confirmed a candidate's entries",
    () => ({
      ...leader(),
      role: { kind: "candidate", votes: new Map() },
      confirmedIndex: logIndex(1),
    }),
  ],
  [
    "a leader's log contains the first entry of its term",
    () => {
      const state = leader();
      return { ...state, role: { ...state.role, firstIndexOfTerm: logIndex(9) } };
    },
  ],
  [
    "matchIndex is less than nextIndex",
    () => {
      const state = leader();
      firstProgress(state).nextIndex = logIndex(0);
      return state;
    },
  ],
  [
    "matchIndex is at most the leader's last index",
    () => {
      const state = leader();
      Object.assign(firstProgress(state), { matchIndex: logIndex(9), nextIndex: logIndex(10) });
      return state;
    },
  ],
  [
    "a follower answers only heartbeat rounds that have begun",
    () => {
      const state = leader();
      firstProgress(state).acknowledgedRound = 99;
      return state;
    },
  ],
];

for (const [sentence, make] of states) {
  test(`checkState enforces that ${sentence}`, () =>
    expect(() => checkState(make())).toThrow(sentence));
}

/** Each row has an invariant, a valid state, and a change that violates the invariant. */
const steps: readonly (readonly [string, RaftState, (state: RaftState) => Partial<RaftState>])[] = [
  ["the term never decreases", follower(), () => ({ term: term(2) })],
  [
    "the commit index never decreases",
    { ...follower(), commitIndex: logIndex(2) },
    () => ({ commitIndex: logIndex(1) }),
  ],
  [
    "a server votes at most once per term",
    { ...follower(), votedFor: nodeId(2) },
    () => ({ votedFor: nodeId(3) }),
  ],
  [
    "a server votes at most once per term",
    { ...follower(), votedFor: nodeId(2) },
    () => ({ votedFor: null }),
  ],
  [
    "a leader never truncates its log",
    leader(),
    (state) => {
      state.log.truncate(logIndex(3), logIndex(0));
      state.log.append(initialEntry(3, 3));
      return {};
    },
  ],
  [
    "a leader's log never becomes shorter",
    leader(),
    (state) => {
      state.log.truncate(logIndex(3), logIndex(0));
      return {};
    },
  ],
  [
    "a leader advances its commit index only to an entry of its own term",
    leader(),
    () => ({ commitIndex: logIndex(2) }),
  ],
  [
    "a follower becomes a candidate before it becomes leader",
    follower(),
    () => ({ role: leader().role }),
  ],
];

for (const [sentence, state, change] of steps) {
  test(`checkStep enforces that ${sentence}`, () => {
    const before = captureBeforeStep(state);
    Object.assign(state, change(state));
    expect(() => checkStep(before, state)).toThrow(sentence);
  });
}

// The remaining tests cover the safety checker, which sees the whole cluster.

test("the safety checker detects a second leader in the same term", () => {
  const cluster = new RaftCluster({ servers: 3 });
  cluster.wait(1200);
  cluster.tick(1);
  while (cluster.inFlight.length > 0) cluster.deliver(cluster.inFlight[0]!);
  const { live } = cluster.server(2);
  const stolen = cluster.server(1).live.role;
  expect(cluster.safety.leaders.get(term(1))).toBe(nodeId(1));
  live.role = { ...(stolen as Leader), firstIndexOfTerm: live.log.lastIndex };
  live.votedFor = nodeId(2);
  expect(() => cluster.safety.afterStep(cluster.server(2), { kind: "tick" })).toThrow(
    "term 1 has one leader",
  );
});

test("the safety checker detects logs that share an entry but differ before it", () => {
  const servers = [
    { id: 1, term: 3, log: [1, 3] },
    { id: 2, term: 3, log: [2, 3] },
  ];
  expect(() => new RaftCluster({ servers })).toThrow(
    "logs that contain 2:3 have the same entry before it",
  );
});

test("the safety checker detects a committed entry that would be lost in a power failure", () => {
  const cluster = new RaftCluster({ servers: 3 });
  const { live } = cluster.server(1);
  live.term = term(1);
  live.votedFor = nodeId(1);
  live.log.append(initialEntry(1, 1));
  live.role = leader().role;
  live.commitIndex = logIndex(1);
  expect(live.log.last).toEqual(entryId(1, 1));
  expect(() => cluster.safety.afterStep(cluster.server(1), { kind: "tick" })).toThrow(
    "committed entry 1 is on the disks of a majority",
  );
});
