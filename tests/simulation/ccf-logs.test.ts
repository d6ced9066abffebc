/**
 * Scenarios with conflicting logs from CCF's Raft driver, with their original names. CCF's nodes 0,
 * 1 and 2 are n1, n2 and n3 here. CCF commits only at signature entries, which are ordinary entries
 * here.
 */
import { expect, test } from "bun:test";
import { Stage } from "./stage.ts";

test("suffix_collision, .1: an unreplicated entry of an old leader is replaced by the new leader's entry at the same index", () => {
  const stage = new Stage({ servers: 3 });
  stage.elect(1, [2, 3]);
  stage.propose(1, 2);
  stage.exchange();
  stage.cluster.partition([[1], [2, 3]]);
  stage.propose(1);
  stage.forgetLeader();
  stage.elect(2, [3]);
  stage.lose();
  stage.propose(2, 2);
  expect(stage.terms(1)).toEqual([1, 1, 1, 1]);
  stage.cluster.cut.clear();
  stage.end();
  expect(stage.terms(1).slice(0, 6)).toEqual([1, 1, 1, 2, 2, 2]);
});

test("suffix_collision.2: a duplicated rejection is harmless, even with another append in between", () => {
  const stage = new Stage({ servers: 3 });
  stage.elect(1, [2, 3]);
  stage.propose(1, 2);
  stage.exchange();
  stage.cluster.partition([[1], [2, 3]]);
  stage.propose(1, 3);
  stage.forgetLeader();
  // The other side of the partition holds three elections, and each leader appends a new entry.
  for (const [leader, voter] of [
    [2, 3],
    [3, 2],
    [2, 3],
  ] as const) {
    for (const id of [2, 3]) if (stage.role(id) === "leader") stage.crashAndRestart(id);
    stage.forgetLeader();
    stage.elect(leader, [voter]);
    stage.propose(leader);
    stage.exchange([2, 3]);
  }
  expect(stage.terms(2)).toEqual([1, 1, 1, 2, 2, 3, 3, 4, 4]);
  stage.cluster.cut.clear();
  for (let round = 0; round < 6; round++) {
    stage.beat(2);
    stage.deliver({ from: 2, to: 1 });
    // n2 sends another heartbeat before it receives the response, and receives each response twice.
    stage.beat(2);
    stage.deliver({ from: 1, to: 2 }, "another-follows");
    stage.exchange([1, 2]);
  }
  expect(stage.terms(1)).toEqual(stage.terms(2));
  stage.end();
});

test("suffix_collision.3: a rejected append does not count as replication, however long the follower's log is", () => {
  const stage = new Stage({
    servers: [
      { id: 1, term: 3, log: [1, 1, 1, 1, 1, 3, 3, 3] },
      { id: 2, term: 3, log: [1, 1] },
      { id: 3, term: 3, log: [1, 1, 2, 2, 2, 2] },
      { id: 4, term: 3, log: [1, 1] },
      { id: 5, term: 3, log: [1, 1] },
    ],
  });
  stage.elect(3, [4, 5]);
  stage.propose(3, 3);
  stage.lose({ to: 5 });
  stage.lose({ to: 2 });
  stage.exchange([3, 4]);
  // n3 and n4 have ten entries. n1 has eight and rejects the append, so only two of five servers
  // match.
  stage.deliver({ from: 3, to: 1, name: "append?" });
  stage.deliver({ from: 1, to: 3, name: "append!" });
  expect(Number(stage.state(3).commitIndex)).toBe(0);
  stage.lose();
  stage.end();
  expect(stage.terms(1).slice(0, 10)).toEqual([1, 1, 2, 2, 2, 2, 4, 4, 4, 4]);
});

test("fancy_election, .1: a possibly committed entry survives on the one remaining server that has it", () => {
  const stage = new Stage({ servers: 3 });
  stage.cluster.partition([[1, 2], [3]]);
  stage.elect(1, [2]);
  stage.exchange();
  // Four commands reach n2, and n1 commits them. Three more commands stay on n1.
  stage.propose(1, 4);
  stage.deliver({ from: 1, to: 2, name: "append?" });
  stage.deliver({ from: 2, to: 1, name: "append!" });
  expect(Number(stage.state(1).commitIndex)).toBe(5);
  stage.lose();
  stage.cluster.partition([[1], [2, 3]]);
  stage.propose(1, 3);
  stage.forgetLeader();
  // n3 was isolated and campaigns first. Its log is too short.
  stage.timeout(3);
  stage.exchange([2, 3]);
  expect(stage.role(3)).not.toBe("leader");
  stage.elect(2, [3]);
  stage.exchange([2, 3]);
  expect(Number(stage.state(2).commitIndex)).toBe(6);
  stage.cluster.cut.clear();
  stage.end();
  expect(stage.terms(1).slice(0, 5)).toEqual([1, 1, 1, 1, 1]);
  expect(Number(stage.state(1).log.entryAt(6 as never).term)).toBeGreaterThan(1);
});

test("indirect_commit_stale_leader: entries from an old term are committed along with an entry from the new term, while a stale leader exists", () => {
  const stage = new Stage({ servers: 3, appendBytesMax: 1 });
  stage.elect(1, [2, 3]);
  stage.exchange();
  stage.cluster.partition([[1], [2, 3]]);
  stage.propose(1, 2);
  stage.forgetLeader();
  stage.elect(2, [3]);
  stage.propose(2);
  stage.lose();
  // Isolate n2, which has entries from term 2 that no other server has.
  stage.cluster.partition([[2], [1, 3]]);
  stage.cluster.tick(1);
  stage.timeout(1);
  stage.exchange([1, 3]);
  stage.elect(1, [3]);
  expect(Number(stage.state(1).term)).toBe(3);
  const commits: number[] = [];
  for (let held = 1; held < 4;) {
    if (stage.packets({ from: 1, to: 3, name: "append?" }).length === 0) stage.beat(1);
    stage.exchange([1, 3], ["append?"]);
    held = stage.terms(3).length;
    stage.exchange([1, 3], ["append!"]);
    commits.push(Number(stage.state(1).commitIndex));
  }
  // The commit index does not move until two servers have the entry from term 3. It then covers all
  // entries.
  expect(new Set(commits)).toEqual(new Set([1, 4]));
  expect(stage.role(2)).toBe("leader");
  expect(stage.terms(2)).toEqual([1, 2, 2]);
  stage.cluster.cut.clear();
  stage.end();
  expect(stage.terms(2).slice(0, 4)).toEqual([1, 1, 1, 3]);
});

test("follower_rollback_match_index: a follower that became a pre-candidate does not truncate its log for its old leader", () => {
  const stage = new Stage({ servers: 3, preVote: true });
  stage.elect(1, [2, 3]);
  stage.exchange();
  stage.propose(1);
  stage.lose({ to: 2 });
  stage.exchange([1, 3]);
  stage.propose(1);
  stage.lose();
  stage.timeout(3);
  expect(stage.role(3)).toBe("pre-candidate");
  stage.lose();
  stage.cluster.tick(1);
  const held = [...stage.terms(3)];
  for (let round = 0; round < 3; round++) {
    if (stage.role(1) === "leader") stage.beat(1);
    for (const packet of stage.packets({ from: 1, to: 3 })) stage.cluster.deliver(packet);
    expect(stage.terms(3).slice(0, held.length)).toEqual(held);
    stage.lose();
  }
  stage.end();
});

test("rollback_safety: a delayed rejection from an old term does not truncate committed entries", () => {
  const stage = new Stage({ servers: 5 });
  stage.elect(1, [2, 3]);
  stage.exchange();
  stage.cluster.partition([[1, 2, 3], [4], [5]]);
  // n1's entries reach only n2.
  stage.propose(1, 4);
  stage.deliver({ from: 1, to: 2, name: "append?" });
  stage.lose();
  stage.crashAndRestart(1);
  stage.forgetLeader();
  // n2 becomes leader. n3 lacks these entries and rejects n2's append, and that rejection is
  // delayed.
  stage.elect(2, [1, 3]);
  stage.deliver({ from: 2, to: 3, name: "append?" });
  const refusal = stage.keep({ from: 3, to: 2, name: "append!" });
  stage.lose();
  stage.crashAndRestart(2);
  stage.forgetLeader();
  // n2 now has an entry from its own term and rejects n1's vote request, but n3 and n4 grant it.
  stage.cluster.partition([[1, 2, 3, 4], [5]]);
  stage.elect(1, [3, 4]);
  stage.exchange([1, 2, 3]);
  const committed = Number(stage.state(1).commitIndex);
  expect(committed).toBe(6);
  stage.crashAndRestart(1);
  stage.forgetLeader();
  stage.elect(2, [1, 4]);
  stage.lose();
  stage.release(refusal);
  stage.exchange([2, 3]);
  stage.beat(2);
  stage.exchange([2, 3]);
  // n3 must still have every entry that n1 committed. The safety checker verifies this too.
  expect(stage.terms(3).slice(0, committed)).toEqual([1, 1, 1, 1, 1, 3]);
  stage.end();
});

test("soft_rollback: a restarted leader keeps committed entries and does not vote for a candidate with a shorter log", () => {
  const stage = new Stage({ servers: 3 });
  stage.elect(1, [2, 3]);
  stage.exchange();
  stage.propose(1);
  stage.lose({ to: 3 });
  stage.exchange([1, 2]);
  expect(Number(stage.state(1).commitIndex)).toBe(2);
  stage.cluster.partition([[1], [2, 3]]);
  stage.forgetLeader();
  stage.elect(2, [3]);
  stage.lose();
  // n2 appends two commands, replicates neither, and restarts as a follower.
  stage.propose(2, 2);
  stage.lose();
  stage.crashAndRestart(2);
  stage.forgetLeader();
  stage.timeout(3);
  stage.exchange([2, 3]);
  expect(stage.role(3)).not.toBe("leader");
  expect(stage.terms(2)).toEqual([1, 1, 2, 2, 2]);
  // n1 votes for n2 because n2's log is newer, even though its last entries are not committed.
  stage.cluster.partition([[1, 2], [3]]);
  stage.cluster.tick(1);
  stage.elect(2, [1]);
  stage.cluster.cut.clear();
  stage.end();
  expect(stage.terms(3).slice(0, 2)).toEqual([1, 1]);
});

test("liveness_through_conflict: heartbeats before the first new entry do not prevent the repair of a conflicting log", () => {
  const stage = new Stage({ servers: 3 });
  stage.elect(1, [2, 3]);
  stage.exchange();
  stage.cluster.partition([[1], [2, 3]]);
  stage.propose(1, 2);
  stage.forgetLeader();
  stage.elect(2, [3]);
  stage.beat(2);
  stage.beat(2);
  stage.propose(2);
  stage.cluster.cut.clear();
  // All logs agree after a few heartbeat rounds, without waiting for a timeout.
  for (let round = 0; round < 4; round++) {
    stage.beat(2);
    stage.exchange();
  }
  expect([1, 2, 3].map((id) => stage.terms(id))).toEqual([
    [1, 2, 2],
    [1, 2, 2],
    [1, 2, 2],
  ]);
  stage.end();
});

test("matching_partial, partial_append_entries: an overlapping append adds only the new entries and truncates nothing", () => {
  const stage = new Stage({ servers: 3 });
  stage.elect(1, [2, 3]);
  stage.exchange();
  stage.propose(1, 2);
  const delayed = stage.keep({ from: 1, to: 2, name: "append?" });
  stage.lose();
  // n2 rejects n1's probe, so n1 resends the delayed entries along with a new one.
  stage.propose(1);
  stage.lose();
  for (let round = 0; round < 3; round++) stage.beat(1);
  stage.deliver({ from: 1, to: 2, name: "append?" });
  stage.deliver({ from: 2, to: 1, name: "append!" });
  const resent = stage.keep({ from: 1, to: 2, name: "append?" });
  stage.release(delayed);
  stage.deliver({ from: 1, to: 2, name: "append?" });
  const { truncationCount } = stage.state(2).log;
  expect(stage.terms(2)).toEqual([1, 1, 1]);
  stage.release(resent);
  const [overlapping] = stage.packets({ from: 1, to: 2, name: "append?" }).slice(-1);
  expect(overlapping?.message).toMatchObject({ previous: { index: 1 } });
  stage.deliver({ from: 1, to: 2, name: "append?" });
  expect(stage.terms(2)).toEqual([1, 1, 1, 1]);
  expect(stage.state(2).log.truncationCount).toBe(truncationCount);
  stage.end();
});
