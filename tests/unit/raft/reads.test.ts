/**
 * Tests ReadIndex, which serves reads without a log entry (dissertation 6.4), and check-quorum
 * (6.2).
 */
import { expect, test } from "bun:test";
import { addMs, logIndex } from "../../../src/base/ids.ts";
import type { Message } from "../../../src/raft/message.ts";
import { defaultRaftTiming } from "../../../src/raft/state.ts";
import {
  appendAccepted,
  appendRequest,
  heartbeat,
  heartbeatResponse,
  messagesOfKind,
  onlyMessage,
  Solo,
} from "../../support/harness/solo.ts";

const { heartbeatMs, electionMsMin } = defaultRaftTiming;

/** Returns the leader of term 1 in a cluster of five voters, with its no-op committed. */
function reader(): Solo {
  const solo = new Solo({ of: 5 });
  solo.winElection();
  solo.receive(appendAccepted(2, 1, 1));
  solo.receive(appendAccepted(3, 1, 1));
  return solo;
}

const readIds = (solo: Solo) => solo.effects.readsReady.map(({ readId }) => readId);
const ask = (solo: Solo, readId: number) => solo.input({ kind: "read", readId });
const roundOf = (sent: readonly Message[]) => onlyMessage(sent, "heartbeat")?.round ?? 0;

test("a read starts a heartbeat round and is confirmed when a quorum has answered it", () => {
  const solo = reader();
  const round = roundOf(ask(solo, 1));
  solo.receive(heartbeatResponse(2, 1, round));
  expect(readIds(solo)).toEqual([]);
  solo.receive(heartbeatResponse(3, 1, round));
  expect(solo.effects.readsReady).toEqual([{ readId: 1, index: logIndex(1) }]);
});

test("a round that began before the read arrived does not confirm it (P27)", () => {
  const solo = reader();
  const early = roundOf(solo.advance(heartbeatMs));
  const round = roundOf(ask(solo, 1));
  expect(round).toBe(early + 1);
  for (const id of [2, 3, 4, 5]) solo.receive(heartbeatResponse(id, 1, early));
  expect(readIds(solo)).toEqual([]);
});

test("a read that arrives during a round waits for the next one", () => {
  const solo = reader();
  const round = roundOf(ask(solo, 1));
  expect(roundOf(ask(solo, 2))).toBe(0);
  solo.receive(heartbeatResponse(2, 1, round));
  const next = roundOf(solo.receive(heartbeatResponse(3, 1, round)));
  expect(readIds(solo)).toEqual([1]);
  expect(next).toBe(round + 1);
  for (const id of [2, 3]) solo.receive(heartbeatResponse(id, 1, next));
  expect(readIds(solo)).toEqual([1, 2]);
});

test("a duplicate response counts only once", () => {
  const solo = reader();
  const round = roundOf(ask(solo, 1));
  for (let copy = 0; copy < 4; copy++) solo.receive(heartbeatResponse(2, 1, round));
  expect(readIds(solo)).toEqual([]);
});

test("responses to a later round also confirm a read, so a lost round does not block it", () => {
  const solo = reader();
  ask(solo, 1);
  const later = roundOf(solo.advance(heartbeatMs));
  for (const id of [2, 3]) solo.receive(heartbeatResponse(id, 1, later));
  expect(readIds(solo)).toEqual([1]);
});

test("the read index is the commit index at the beginning of the round", () => {
  const solo = reader();
  const round = roundOf(ask(solo, 1));
  solo.propose();
  for (const id of [2, 3]) solo.receive(appendAccepted(id, 1, 2));
  for (const id of [2, 3]) solo.receive(heartbeatResponse(id, 1, round));
  expect(solo.effects.readsReady).toEqual([{ readId: 1, index: logIndex(1) }]);
});

test("a new leader does not start a round for reads until its no-op is committed (P2)", () => {
  const solo = new Solo({ log: [1] });
  solo.winElection();
  ask(solo, 1);
  const round = roundOf(solo.advance(heartbeatMs));
  for (const id of [2, 3]) solo.receive(heartbeatResponse(id, 2, round));
  expect(readIds(solo)).toEqual([]);
  const next = roundOf(solo.receive(appendAccepted(2, 2, 2)));
  expect(next).toBe(round + 1);
  solo.receive(heartbeatResponse(2, 2, next));
  expect(solo.effects.readsReady).toEqual([{ readId: 1, index: logIndex(2) }]);
});

test("the leader of a single-server cluster confirms reads on its own", () => {
  const solo = new Solo({ of: 1 });
  solo.winElection();
  ask(solo, 1);
  expect(readIds(solo)).toEqual([1]);
});

test("reads fail on a server that has no leader, and pending reads fail when the leader steps down", () => {
  const follower = new Solo();
  ask(follower, 1);
  expect(follower.effects.readsFailed).toEqual([1]);
  const solo = reader();
  ask(solo, 2);
  ask(solo, 3);
  solo.receive(appendRequest(2, 2, {}));
  expect([...solo.effects.readsFailed].sort()).toEqual([2, 3]);
  solo.receive(heartbeatResponse(3, 1, 9));
  expect(readIds(solo)).toEqual([]);
});

test("after a long pause, a leader does not confirm reads until a quorum has responded again", () => {
  const solo = reader();
  solo.now = addMs(solo.now, 10 * electionMsMin);
  ask(solo, 1);
  expect(readIds(solo)).toEqual([]);
  solo.input({ kind: "tick" });
  expect(solo.state.role.kind).toBe("follower");
  expect(solo.effects.readsFailed).toEqual([1]);
});

// Check-quorum (P24)

test("a leader remains leader only while a quorum, counting itself, keeps responding", () => {
  for (const [answering, outcome] of [
    [[2, 3], "leader"],
    [[2], "follower"],
  ] as const) {
    const solo = reader();
    for (let beat = 0; beat < 20; beat++) {
      const round = roundOf(solo.advance(heartbeatMs));
      if (solo.state.role.kind !== "leader") break;
      for (const id of answering) solo.receive(heartbeatResponse(id, 1, round));
    }
    expect(solo.state.role.kind).toBe(outcome);
  }
});

test("a leader that stepped down sends nothing, keeps its vote, and may campaign later", () => {
  const solo = reader();
  solo.advance(electionMsMin);
  expect(solo.state.role).toEqual({ kind: "follower", leader: null });
  expect([...solo.advance(heartbeatMs), ...solo.propose()]).toEqual([]);
  expect(Number(solo.state.votedFor)).toBe(1);
  expect(solo.state.electionDeadline).toBeGreaterThanOrEqual(solo.now);
});

test("a stalled disk makes a leader step down, but does not affect a candidate (P35)", () => {
  const solo = reader();
  solo.input({ kind: "disk-stalled" });
  expect(solo.state.role.kind).toBe("follower");
  const candidate = new Solo();
  candidate.triggerElectionTimeout();
  candidate.input({ kind: "disk-stalled" });
  expect(candidate.state.role.kind).toBe("candidate");
});

test("the read index does not include uncommitted entries", () => {
  const solo = reader();
  solo.propose();
  const round = roundOf(ask(solo, 1));
  for (const from of [2, 3]) solo.receive(heartbeatResponse(from, 1, round));
  expect(solo.effects.readsReady).toEqual([{ readId: 1, index: logIndex(1) }]);
});

test("a response to a heartbeat from an older term does not confirm any round in the current term", () => {
  // n2 sent heartbeat round 7 as the leader of term 1. The packet arrives in term 3, in which n2 is
  // the leader again but has only reached round 2. If the follower echoed round 7 in term 3, it
  // would confirm reads for rounds that n2 has not started yet.
  const follower = new Solo({ term: 3 });
  const [answer] = messagesOfKind(
    follower.receive(heartbeat(2, 1, { round: 7 })),
    "heartbeat-response",
  );
  expect(answer?.term as number).toBe(3);
  expect(answer?.round).toBe(0);
  expect(follower.state.role).toEqual({ kind: "follower", leader: null });

  const leader = new Solo();
  leader.winElection();
  expect(() => leader.receive(heartbeatResponse(2, 1, 0))).not.toThrow();
});

test("a delayed response from the leader's earlier term does not confirm a round with the same number", () => {
  const solo = new Solo({ term: 1 });
  solo.winElection();
  solo.receive(appendAccepted(2, 2, 1));
  const round = roundOf(ask(solo, 1));
  solo.receive(heartbeatResponse(2, 1, round));
  expect(readIds(solo)).toEqual([]);
  solo.receive(heartbeatResponse(2, 2, round));
  expect(readIds(solo)).toEqual([1]);
});
