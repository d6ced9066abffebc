/**
 * The tests from etcd's raft that the tests for src/raft do not already cover, with their original
 * names and node IDs. tests/known-tests.md lists all of them.
 */
import { expect, test } from "bun:test";
import { nodeId } from "../../src/base/ids.ts";
import { startTransfer } from "../../src/raft/leadership-transfer.ts";
import { Stage } from "./stage.ts";

const settings = { servers: 3 } as const;

test("LeaderElectionOverwriteNewerLogs: an unreplicated entry of a later term is overwritten", () => {
  // n3 won term 2 with the votes of n4 and n5, but did not replicate its entry to any server.
  const stage = new Stage({
    servers: [
      { id: 1, term: 1, log: [1] },
      { id: 2, term: 1, log: [1] },
      { id: 3, term: 2, votedFor: 3, log: [2] },
      { id: 4, term: 2, votedFor: 3 },
      { id: 5, term: 2, votedFor: 3 },
    ],
  });
  // n1 cannot win term 2, because n4 and n5 have already voted in it and n3's log is newer.
  stage.timeout(1);
  stage.exchange(undefined, ["vote?", "vote!"]);
  expect(stage.role(1)).not.toBe("leader");
  expect(Number(stage.state(1).term)).toBe(2);
  stage.timeout(1);
  stage.exchange();
  expect(stage.role(1)).toBe("leader");
  for (const id of [1, 2, 3, 4, 5]) expect(stage.terms(id)).toEqual([1, 3]);
  stage.end();
});

test("DuelingCandidates: a candidate with a short log loses again in a later term", () => {
  const stage = new Stage(settings);
  stage.cluster.partition([[1, 2], [3]]);
  stage.timeout(3);
  stage.elect(1, [2]);
  stage.exchange([1, 2]);
  expect(stage.role(3)).toBe("candidate");
  stage.cluster.cut.clear();
  stage.forgetLeader();
  stage.cluster.tick(1);
  stage.timeout(3);
  stage.exchange();
  expect(stage.role(3)).not.toBe("leader");
  expect([1, 2].map((id) => Number(stage.state(id).term))).toEqual([2, 2]);
  expect([1, 2, 3].map((id) => stage.terms(id))).toEqual([[1], [1], []]);
  stage.end();
});

test("DuelingPreCandidates: with pre-vote, a candidate that lost does not increase the term", () => {
  const stage = new Stage({ ...settings, preVote: true });
  stage.cluster.partition([[1, 2], [3]]);
  stage.elect(1, [2]);
  stage.exchange([1, 2]);
  stage.timeout(3);
  stage.cluster.cut.clear();
  stage.forgetLeader();
  stage.timeout(3);
  stage.exchange([2, 3]);
  expect(stage.role(3)).toBe("follower");
  expect([1, 2].map((id) => Number(stage.state(id).term))).toEqual([1, 1]);
  stage.end();
});

test("OldMessages: an append from an old leader changes nothing, even though its previous entry matches", () => {
  const stage = new Stage(settings);
  stage.elect(1, [2, 3]);
  stage.exchange();
  stage.propose(1);
  const old = stage.keep({ from: 1, to: 3, name: "append?" });
  stage.lose();
  stage.crashAndRestart(1);
  stage.forgetLeader();
  stage.elect(2, [3]);
  stage.exchange();
  const before = [...stage.terms(3)];
  stage.release(old);
  stage.deliver({ from: 1, to: 3, name: "append?" });
  expect(stage.terms(3)).toEqual(before);
  stage.exchange();
  expect(stage.terms(1)).toEqual(stage.terms(2));
  stage.end();
});

test("CandidateSelfVoteAfterLostElection: a candidate's own vote is not counted if it becomes durable after the election", () => {
  const stage = new Stage(settings);
  stage.cluster.diskModes.set(nodeId(1), "by-hand");
  stage.timeout(1);
  expect(stage.packets({ from: 1 })).toEqual([]);
  stage.timeout(2);
  stage.exchange([2, 3]);
  expect(stage.role(2)).toBe("leader");
  stage.deliver({ from: 2, to: 1, name: "beat?" });
  expect(stage.role(1)).toBe("follower");
  while (stage.cluster.server(1).pendingWrites > 0) stage.cluster.sync(1);
  stage.exchange();
  expect(stage.role(1)).toBe("follower");
  expect(stage.role(2)).toBe("leader");
  stage.end();
});

test("LeaderMsgAppSelfAckAfterTermChange: an old leader commits nothing when its own write becomes durable", () => {
  const stage = new Stage(settings);
  stage.elect(1, [2, 3]);
  stage.exchange();
  stage.cluster.diskModes.set(nodeId(1), "by-hand");
  stage.propose(1);
  // n2 receives the entry, but n1 does not receive the acknowledgement. n1's own write would put
  // the entry on two of the three servers.
  stage.deliver({ from: 1, to: 2, name: "append?" });
  stage.lose();
  stage.forgetLeader();
  stage.elect(2, [3]);
  stage.deliver({ from: 2, to: 1, name: "beat?" });
  expect(Number(stage.state(1).term)).toBe(2);
  const commit = Number(stage.state(1).commitIndex);
  while (stage.cluster.server(1).pendingWrites > 0) stage.cluster.sync(1);
  expect(Number(stage.state(1).commitIndex)).toBe(commit);
  expect(stage.role(1)).toBe("follower");
  stage.end();
});

test("FreeStuckCandidateWithCheckQuorum: a candidate whose requests are ignored makes the leader step down with its higher term", () => {
  const stage = new Stage(settings);
  stage.cluster.partition([[1, 2], [3]]);
  stage.elect(1, [2]);
  stage.exchange();
  // n3 campaigns alone and keeps increasing its term, while n1 remains n2's leader.
  for (let round = 0; round < 60; round++) {
    stage.beat(1);
    stage.exchange([1, 2]);
    stage.cluster.tick(3);
  }
  const spent = Number(stage.state(3).term);
  expect(spent).toBeGreaterThan(2);
  stage.cluster.cut.clear();
  stage.timeout(3);
  stage.exchange([2, 3], ["vote?", "vote!"]);
  // n2 has a leader, so it ignores the vote request and its term, and n3 cannot win.
  expect(stage.role(3)).toBe("candidate");
  expect(Number(stage.state(2).term)).toBe(1);
  stage.beat(1);
  expect(stage.role(1)).toBe("leader");
  // n1's heartbeat has a lower term than n3's. The response carries n3's term, so n1 steps down.
  stage.exchange([1, 3], ["beat?", "beat!"]);
  expect(stage.role(1)).toBe("follower");
  expect(stage.state(1).term).toBe(stage.state(3).term);
  stage.end();
});

test("NodeWithSmallerTermCanCompleteElection: a server with an old term and an up-to-date log can be elected", () => {
  const stage = new Stage({
    servers: [
      { id: 1, term: 5, log: [1] },
      { id: 2, term: 5, log: [1] },
      { id: 3, term: 1, log: [1] },
    ],
    preVote: true,
  });
  stage.cluster.crash(2);
  stage.timeout(3);
  stage.exchange([1, 3]);
  // The rejection carries the current term, so n3's next election starts from that term.
  expect(Number(stage.state(3).term)).toBe(5);
  stage.elect(3, [1]);
  expect(Number(stage.state(3).term)).toBe(6);
  stage.end();
});

test("PreVoteWithSplitVote: after a split vote, the next election timeout elects a leader", () => {
  const stage = new Stage({ ...settings, preVote: true });
  stage.elect(1, [2, 3]);
  stage.exchange();
  stage.cluster.crash(1);
  stage.forgetLeader();
  for (const id of [2, 3]) stage.cluster.tick(id);
  stage.exchange([2, 3], ["prevote?", "prevote!"]);
  expect([2, 3].map((id) => stage.role(id))).toEqual(["candidate", "candidate"]);
  stage.exchange([2, 3]);
  expect([2, 3].map((id) => stage.role(id))).toEqual(["candidate", "candidate"]);
  stage.timeout(2);
  stage.exchange([2, 3]);
  expect([2, 3].map((id) => stage.role(id))).toEqual(["leader", "follower"]);
  stage.end();
});

test("LeaderTransferReceiveHigherTermVote: a newer term ends a leadership transfer", () => {
  const stage = new Stage(settings);
  stage.elect(1, [2, 3]);
  stage.exchange();
  stage.cluster.partition([[1, 2], [3]]);
  stage.cluster.input(1, { kind: "transfer-leadership", target: nodeId(3) });
  expect(stage.state(1).role).toMatchObject({ transfer: { target: 3 } });
  stage.forgetLeader();
  stage.timeout(2);
  // n1 ignores vote requests while it is leader. Its tick detects that it has lost its quorum.
  stage.cluster.tick(1);
  stage.exchange([1, 2]);
  stage.elect(2, [1]);
  expect(stage.role(1)).toBe("follower");
  stage.cluster.cut.clear();
  stage.end();
});

test("LeaderTransferSecondTransferToAnotherNode, ToSameNode: a second transfer is rejected and does not change the deadline", () => {
  const stage = new Stage(settings);
  stage.elect(1, [2, 3]);
  stage.exchange();
  stage.cluster.partition([[1, 2], [3]]);
  const state = stage.state(1);
  expect(startTransfer(state, nodeId(3))).toBe("started");
  const first = state.role.kind === "leader" ? state.role.transfer?.deadline : null;
  expect(startTransfer(state, nodeId(3))).toBe("transferring-leadership");
  expect(startTransfer(state, nodeId(2))).toBe("transferring-leadership");
  const later = state.role.kind === "leader" ? state.role.transfer?.deadline : null;
  expect(later).toBe(first!);
  stage.end();
});
