/**
 * The membership scenarios from etcd's raft and from CCF that the tests for src/raft and the text
 * scenarios do not already cover, with their original names. tests/known-tests.md lists all of
 * them.
 *
 * A server is first added as a learner, and is promoted once it has caught up.
 */
import { describe, expect, test } from "bun:test";
import { logIndex, nodeId } from "../../src/base/ids.ts";
import type { ConfigurationChange } from "../../src/raft/configuration-change.ts";
import { startTransfer } from "../../src/raft/leadership-transfer.ts";
import { isJoint } from "../../src/raft/membership.ts";
import { defaultRaftTiming } from "../../src/raft/state.ts";
import type { Configuration } from "../../src/raft/types.ts";
import { Stage } from "./stage.ts";

const voters = (...ids: readonly number[]): Configuration => ({
  voters: ids.map(nodeId),
  outgoing: [],
  learners: [],
});

const add = (id: number): ConfigurationChange => ({
  kind: "add",
  member: { id: nodeId(id), address: null, incarnation: null },
});
const promote = (id: number): ConfigurationChange => ({ kind: "promote", id: nodeId(id) });
const remove = (id: number): ConfigurationChange => ({ kind: "remove", id: nodeId(id) });

/**
 * Creates a cluster of `servers` servers in which `first` are the voters. n1 is the leader and has
 * committed an entry.
 */
function led(servers: number, ...first: readonly number[]): Stage {
  const stage = new Stage({ servers, configuration: voters(...first) });
  stage.elect(1, first.slice(1));
  settle(stage, 1);
  return stage;
}

/** Runs long enough for appends, commits and their consequences to reach all connected servers. */
function settle(stage: Stage, leader: number, among?: readonly number[]): void {
  for (let beats = 0; beats < 3; beats++) {
    stage.exchange(among);
    stage.beat(leader);
  }
  stage.exchange(among);
}

const change = (stage: Stage, id: number, ...edits: readonly ConfigurationChange[]): string =>
  stage.cluster.change(id, edits);

function learn(stage: Stage, ...ids: readonly number[]): void {
  expect(change(stage, 1, ...ids.map(add))).toBe("started");
  settle(stage, 1);
}

const shown = (stage: Stage, id: number): string => {
  const { voters: now, outgoing } = stage.state(id).membership.current;
  return outgoing.length === 0 ? now.join(" ") : `${now.join(" ")} & ${outgoing.join(" ")}`;
};

describe("etcd's raft", () => {
  test("NewLeaderPendingConfig: a leader with an unfinished change in its log starts no other change until that one is committed", () => {
    const stage = led(3, 1, 2);
    learn(stage, 3);
    // Change from {1 2} to {1 2 3}. n2 and n3 receive the joint configuration, and n1 crashes
    // before their responses arrive.
    expect(change(stage, 1, promote(3))).toBe("started");
    stage.deliver({ from: 1, to: 2, name: "append?" });
    stage.deliver({ from: 1, to: 3, name: "append?" });
    stage.lose();
    stage.crashAndRestart(1);
    stage.forgetLeader();
    stage.elect(2, [1, 3]);
    expect(shown(stage, 2)).toBe("1 2 3 & 1 2");
    expect(change(stage, 2, add(3))).toBe("change-in-progress");
    settle(stage, 2);
    // The new leader has completed the change.
    expect([1, 2, 3].map((id) => shown(stage, id))).toEqual(["1 2 3", "1 2 3", "1 2 3"]);
    expect(change(stage, 2, remove(1))).toBe("started");
    stage.end();
  });

  test("CommitAfterRemoveNode: entries that wait for a removed server are committed without it", () => {
    const stage = led(2, 1, 2);
    expect(change(stage, 1, remove(2))).toBe("started");
    stage.propose(1);
    const [joint, command] = [3, 4].map((at) => at - 1);
    expect(Number(stage.state(1).log.lastIndex)).toBe(Number(command));
    expect(Number(stage.state(1).commitIndex)).toBe(Number(joint) - 1);
    // n2 acknowledges only the joint configuration. After that, n1 is the only voter.
    stage.deliver({ from: 1, to: 2, name: "append?" });
    const answers = stage.packets({ from: 2, to: 1, name: "append!" });
    for (const packet of answers.slice(1)) stage.cluster.drop(packet);
    stage.deliver({ from: 2, to: 1, name: "append!" });
    stage.lose();
    expect(shown(stage, 1)).toBe("1");
    expect(Number(stage.state(1).commitIndex)).toBe(Number(stage.state(1).log.lastIndex));
    stage.propose(1);
    expect(Number(stage.state(1).commitIndex)).toBe(Number(stage.state(1).log.lastIndex));
    stage.end();
  });

  test("LeaderTransferRemoveNode, LeaderTransferDemoteNode: a member cannot be removed during a leadership transfer, only after its deadline", () => {
    const stage = led(3, 1, 2, 3);
    stage.cluster.partition([[1, 2], [3]]);
    startTransfer(stage.state(1), nodeId(3));
    expect(change(stage, 1, remove(3))).toBe("transferring-leadership");
    for (
      let waited = 0;
      waited <= defaultRaftTiming.electionMsMax;
      waited += defaultRaftTiming.heartbeatMs
    ) {
      stage.beat(1);
      stage.exchange([1, 2]);
    }
    expect(stage.role(1)).toBe("leader");
    expect(change(stage, 1, remove(3))).toBe("started");
    settle(stage, 1, [1, 2]);
    expect(shown(stage, 1)).toBe("1 2");
    stage.end();
  });

  test("confchange_v1_add_single, confchange_v2_add_single: a single server grows to a cluster of two", () => {
    const stage = led(2, 1);
    stage.propose(1, 3);
    learn(stage, 2);
    expect(stage.terms(2)).toEqual(stage.terms(1));
    expect(change(stage, 1, promote(2))).toBe("started");
    settle(stage, 1);
    expect([1, 2].map((id) => shown(stage, id))).toEqual(["1 2", "1 2"]);
    // From now on a quorum needs both servers.
    const commit = Number(stage.state(1).commitIndex);
    stage.propose(1);
    expect(Number(stage.state(1).commitIndex)).toBe(commit);
    stage.end();
  });

  test("confchange_v2_add_double: a single server grows to three in one change, which needs a majority of both configurations", () => {
    const stage = led(3, 1);
    learn(stage, 2, 3);
    expect(change(stage, 1, promote(2), promote(3))).toBe("started");
    expect(shown(stage, 1)).toBe("1 2 3 & 1");
    const commit = Number(stage.state(1).commitIndex);
    // The entry is not committed, because n1 is the only old voter but just one of three new
    // voters.
    expect(commit).toBe(Number(stage.state(1).log.lastIndex) - 1);
    settle(stage, 1);
    expect([1, 2, 3].map((id) => shown(stage, id))).toEqual(["1 2 3", "1 2 3", "1 2 3"]);
    stage.end();
  });

  test("confchange_v2_replace_leader: a leader that is replaced transfers leadership to a remaining voter", () => {
    const stage = led(4, 1, 2, 3);
    learn(stage, 4);
    expect(change(stage, 1, promote(4), remove(1))).toBe("started");
    settle(stage, 1);
    // n1 leads until the configuration without it is committed. Then it transfers leadership to a
    // remaining voter.
    expect(stage.role(1)).toBe("follower");
    const leader = stage.cluster.leader();
    expect([2, 3, 4]).toContain(Number(leader));
    settle(stage, Number(leader), [2, 3, 4]);
    expect([2, 3, 4].map((id) => shown(stage, id))).toEqual(["2 3 4", "2 3 4", "2 3 4"]);
    stage.end();
  });
});

describe("CCF", () => {
  test("check_quorum_012_0, check_quorum_0_012: in a joint configuration, a leader that loses either majority steps down", () => {
    for (const [from, to] of [
      [[1, 2, 3], [1]],
      [[1], [1, 2, 3]],
    ] as const) {
      const stage = led(3, ...from);
      const others = [2, 3];
      if (from.length === 1) learn(stage, ...others);
      const edits = others.map(from.length === 1 ? promote : remove);
      expect(change(stage, 1, ...edits)).toBe("started");
      expect(isJoint(stage.state(1).membership.current)).toBe(true);
      stage.lose();
      // n1 alone is a majority of {1}, but not of {1 2 3}.
      stage.cluster.partition([[1], [2, 3]]);
      stage.cluster.wait(defaultRaftTiming.electionMsMin);
      stage.cluster.tick(1);
      expect(stage.role(1), `${from} to ${to}`).toBe("follower");
      stage.end();
    }
  });

  test("check_quorum_2, check_quorum_3: a removed server does not count toward the leader's quorum", () => {
    const stage = led(3, 1, 2, 3);
    expect(change(stage, 1, remove(3))).toBe("started");
    settle(stage, 1);
    expect(shown(stage, 1)).toBe("1 2");
    stage.cluster.partition([[1, 3], [2]]);
    stage.cluster.wait(defaultRaftTiming.electionMsMin);
    stage.cluster.tick(1);
    expect(stage.role(1)).toBe("follower");
    stage.end();
  });

  test("election_while_reconfiguration: a candidate with a joint configuration needs both majorities", () => {
    const stage = led(5, 1, 2, 3);
    learn(stage, 4, 5);
    // Change from {1 2 3} to {3 4 5}. n3 and n4 receive the joint configuration, and n1 crashes.
    expect(change(stage, 1, promote(4), promote(5), remove(1), remove(2))).toBe("started");
    stage.deliver({ from: 1, to: 3, name: "append?" });
    stage.deliver({ from: 1, to: 4, name: "append?" });
    stage.lose();
    stage.cluster.crash(1);
    stage.forgetLeader();
    stage.timeout(4);
    // n3, n4 and n5 vote. They are all of the new voters, but only one of the three old voters.
    stage.exchange([3, 4, 5], ["vote?", "vote!"]);
    expect(stage.role(4)).toBe("candidate");
    // n2 has not received the joint configuration. Its vote completes the majority of the old
    // voters.
    stage.deliver({ from: 4, to: 2, name: "vote?" });
    stage.deliver({ from: 2, to: 4, name: "vote!" });
    expect(stage.role(4)).toBe("leader");
    settle(stage, 4, [2, 3, 4, 5]);
    expect([3, 4, 5].map((id) => shown(stage, id))).toEqual(["3 4 5", "3 4 5", "3 4 5"]);
    stage.end();
  });

  test("reconfig_01_el0_12: a change from {1 2} to {2 3} survives two elections and is completed once", () => {
    const stage = led(3, 1, 2);
    learn(stage, 3);
    expect(change(stage, 1, promote(3), remove(1))).toBe("started");
    // The joint configuration reaches n2 and n3. n1 receives no responses and steps down. It is
    // elected again, but all its messages are lost.
    stage.exchange([1, 2, 3], ["append?"]);
    stage.lose();
    stage.forgetLeader();
    stage.cluster.tick(1);
    stage.elect(1, [2, 3]);
    stage.lose();
    stage.forgetLeader();
    stage.cluster.tick(1);
    // n2's log does not have n1's no-op, so only n1 can win. It needs the votes of both n2 and n3.
    stage.elect(1, [2, 3]);
    settle(stage, 1);
    expect([2, 3].map((id) => shown(stage, id))).toEqual(["2 3", "2 3"]);
    const { log } = stage.state(2);
    const configurations = Array.from({ length: log.lastIndex }, (_, at) =>
      log.entryAt(logIndex(at + 1)),
    ).filter(({ kind }) => kind === "configuration");
    // There is one entry each for the learner, the joint configuration and the final configuration,
    // with no duplicates.
    expect(configurations).toHaveLength(3);
    stage.end();
  });

  test("swap_nodes, retire: all servers of a running cluster are replaced one by one", () => {
    const stage = led(6, 1, 2, 3);
    learn(stage, 4, 5, 6);
    stage.propose(1, 3);
    settle(stage, 1);
    const before = stage.terms(1);
    let leader = 1;
    for (const [goes, comes] of [
      [2, 4],
      [3, 5],
      [1, 6],
    ] as const) {
      expect(change(stage, leader, promote(comes), remove(goes))).toBe("started");
      settle(stage, leader);
      leader = Number(stage.cluster.leader());
      settle(stage, leader);
    }
    expect(shown(stage, leader)).toBe("4 5 6");
    for (const id of [4, 5, 6]) {
      expect(stage.terms(id).slice(0, before.length)).toEqual([...before]);
    }
    // n2 and n3 did not receive the final configuration, so they campaign. The remaining members
    // ignore them because they have a leader, and other removed servers have newer logs
    // (dissertation 4.2.3). n1 knows that it was removed and does not campaign.
    const { term } = stage.state(leader);
    const asked = new Set<number>();
    for (let waited = 0; waited < 5000; waited += defaultRaftTiming.heartbeatMs) {
      stage.beat(leader);
      stage.exchange([4, 5, 6]);
      for (const id of [1, 2, 3]) stage.cluster.tick(id);
      for (const { message } of stage.packets({ name: "vote?" })) asked.add(message.from);
      stage.exchange();
    }
    expect([...asked].sort()).toEqual([2, 3]);
    expect([stage.role(leader), stage.state(leader).term]).toEqual(["leader", term]);
    stage.end();
  });
});
