/** Tests linearizable reads on followers (dissertation 6.4). */
import { expect, test } from "bun:test";
import { must } from "../../../src/base/assert.ts";
import { logIndex, nodeId, term } from "../../../src/base/ids.ts";
import type { Message } from "../../../src/raft/message.ts";
import { nextDeadline, type RaftInput, step } from "../../../src/raft/raft.ts";
import { defaultRaftTiming } from "../../../src/raft/state.ts";
import {
  appendAccepted,
  heartbeat,
  heartbeatResponse,
  messagesOfKind,
  onlyMessage,
  Solo,
} from "../../support/harness/solo.ts";

const { heartbeatMs, electionMsMax } = defaultRaftTiming;

const answer = (from: number, t: number, id: number, index: number): Message => ({
  ...{ kind: "read-index-response", from: nodeId(from), to: nodeId(1), term: term(t), id },
  index: logIndex(index),
});
const readIndexRequest = (from: number, t: number, id: number): Message => ({
  ...{ kind: "read-index-request", from: nodeId(from), to: nodeId(1), term: term(t), id },
});

/** Returns a server that follows n2 in term 1. */
function follower(): Solo {
  const solo = new Solo();
  solo.receive(heartbeat(2, 1));
  return solo;
}

const ask = (solo: Solo, readId: number) => solo.input({ kind: "read", readId });
const asked = (sent: readonly Message[]): number =>
  onlyMessage(sent, "read-index-request", 2)?.id ?? 0;
const readIds = (solo: Solo) => solo.effects.readsReady.map(({ readId }) => readId);

test("a follower requests a read index from the leader, and the response makes the read ready at that index", () => {
  const solo = follower();
  const id = asked(ask(solo, 1));
  expect(id).toBeGreaterThan(0);
  expect(readIds(solo)).toEqual([]);
  solo.receive(answer(2, 1, id, 7));
  expect(solo.effects.readsReady).toEqual([{ readId: 1, index: logIndex(7) }]);
});

test("reads that arrive while a request is in flight share the next request (P27)", () => {
  const solo = follower();
  const first = asked(ask(solo, 1));
  expect(asked(ask(solo, 2))).toBe(0);
  expect(asked(ask(solo, 3))).toBe(0);
  const second = asked(solo.receive(answer(2, 1, first, 7)));
  expect(readIds(solo)).toEqual([1]);
  expect(second).not.toBe(first);
  // A duplicate of the first response does not answer the second request.
  solo.receive(answer(2, 1, first, 7));
  expect(readIds(solo)).toEqual([1]);
  solo.receive(answer(2, 1, second, 9));
  expect(solo.effects.readsReady.slice(1)).toEqual([
    { readId: 2, index: logIndex(9) },
    { readId: 3, index: logIndex(9) },
  ]);
});

test("an unanswered request is retried with a new ID, and covers all reads that are waiting by then", () => {
  const solo = follower();
  const first = asked(ask(solo, 1));
  ask(solo, 2);
  expect(Number(nextDeadline(solo.state))).toBe(solo.now + 2 * heartbeatMs);
  const second = asked(solo.advance(2 * heartbeatMs));
  expect(second).not.toBe(first);
  expect(second).toBeGreaterThan(0);
  solo.receive(answer(2, 1, second, 8));
  expect(readIds(solo)).toEqual([1, 2]);
});

test("a late response completes only the reads that started before its own request", () => {
  const solo = follower();
  const first = asked(ask(solo, 1));
  ask(solo, 2);
  const second = asked(solo.advance(2 * heartbeatMs));
  solo.receive(answer(2, 1, first, 3));
  expect(readIds(solo)).toEqual([1]);
  solo.receive(answer(2, 1, second, 8));
  expect(readIds(solo)).toEqual([1, 2]);
});

test("reads succeed even if the leader's response always takes longer than the retry interval", () => {
  const solo = follower();
  const requests = [asked(ask(solo, 1))];
  for (let readId = 2; readId < 20; readId++) {
    ask(solo, readId);
    const next = asked(solo.advance(Number(nextDeadline(solo.state)) - solo.now));
    solo.receive(heartbeat(2, 1));
    solo.receive(answer(2, 1, requests.at(-1)!, 3));
    requests.push(next);
  }
  expect(solo.effects.readsFailed).toEqual([]);
  expect(readIds(solo).length).toBeGreaterThan(15);
});

test("a restarted server does not reuse request IDs", () => {
  const ids = [1, 2].map((seed) => {
    const solo = new Solo({ seed });
    solo.receive(heartbeat(2, 1));
    return asked(ask(solo, 1));
  });
  expect(new Set(ids).size).toBe(2);
});

test("reads fail if the leader changes, is unknown, or does not respond", () => {
  const another = follower();
  ask(another, 1);
  another.receive(heartbeat(3, 2));
  expect(another.effects.readsFailed).toEqual([1]);

  const reelected = follower();
  ask(reelected, 1);
  reelected.receive(heartbeat(2, 2));
  expect(reelected.effects.readsFailed).toEqual([1]);

  const none = follower();
  ask(none, 1);
  none.triggerElectionTimeout();
  expect(none.effects.readsFailed).toEqual([1]);

  const silent = follower();
  ask(silent, 1);
  for (let passed = 0; passed < electionMsMax; passed += heartbeatMs) {
    silent.receive(heartbeat(2, 1));
    silent.advance(heartbeatMs);
  }
  expect(silent.state.role.kind).toBe("follower");
  expect(silent.effects.readsFailed).toEqual([1]);
});

test("a response from a previous leader does not confirm any read", () => {
  const solo = follower();
  const first = asked(ask(solo, 1));
  solo.receive(heartbeat(3, 2));
  ask(solo, 2);
  solo.receive(answer(2, 1, first, 7));
  expect(readIds(solo)).toEqual([]);
});

/** Returns the leader of term 1 in a cluster of five voters, with its no-op committed. */
function leader(): Solo {
  const solo = new Solo({ of: 5 });
  solo.winElection();
  solo.receive(appendAccepted(2, 1, 1));
  solo.receive(appendAccepted(3, 1, 1));
  return solo;
}
const roundOf = (sent: readonly Message[]) => onlyMessage(sent, "heartbeat")?.round ?? 0;

test("a leader returns a read index only after a quorum has answered a heartbeat round that began after the request", () => {
  const solo = leader();
  const early = roundOf(solo.advance(heartbeatMs));
  const round = roundOf(solo.receive(readIndexRequest(5, 1, 8)));
  expect(round).toBe(early + 1);
  for (const id of [2, 3, 4])
    expect(
      messagesOfKind(solo.receive(heartbeatResponse(id, 1, early)), "read-index-response"),
    ).toEqual([]);
  solo.receive(heartbeatResponse(2, 1, round));
  const sent = solo.receive(heartbeatResponse(3, 1, round));
  expect(onlyMessage(sent, "read-index-response", 5)).toMatchObject({ id: 8, index: 1, term: 1 });
});

test("a leader also returns a read index to a learner", () => {
  const voters = [1, 2, 3].map(nodeId);
  const solo = new Solo({ configuration: { voters, outgoing: [], learners: [nodeId(4)] } });
  solo.winElection();
  solo.receive(appendAccepted(2, 1, 1));
  const round = roundOf(solo.receive(readIndexRequest(4, 1, 8)));
  const sent = solo.receive(heartbeatResponse(2, 1, round));
  expect(onlyMessage(sent, "read-index-response", 4)).toMatchObject({ id: 8, index: 1 });
});

test("local reads and followers' requests share a heartbeat round, and only each follower's latest request is answered", () => {
  const solo = leader();
  const round = roundOf(ask(solo, 1));
  ask(solo, 2);
  for (const id of [8, 9, 10]) solo.receive(readIndexRequest(5, 1, id));
  solo.receive(readIndexRequest(4, 1, 3));
  solo.receive(heartbeatResponse(2, 1, round));
  const next = roundOf(solo.receive(heartbeatResponse(3, 1, round)));
  solo.receive(heartbeatResponse(2, 1, next));
  const sent = messagesOfKind(solo.receive(heartbeatResponse(3, 1, next)), "read-index-response");
  expect(sent.map(({ to, id }) => [Number(to), id])).toEqual([
    [5, 10],
    [4, 3],
  ]);
  expect(readIds(solo)).toEqual([1, 2]);
});

test("a new leader does not return a read index until its no-op is committed (P2)", () => {
  const solo = new Solo({ log: [1] });
  solo.winElection();
  solo.receive(readIndexRequest(2, 2, 8));
  const early = roundOf(solo.advance(heartbeatMs));
  const none = [2, 3].flatMap((id) => solo.receive(heartbeatResponse(id, 2, early)));
  expect(messagesOfKind(none, "read-index-response")).toEqual([]);
  const round = roundOf(solo.receive(appendAccepted(2, 2, 2)));
  const sent = solo.receive(heartbeatResponse(2, 2, round));
  expect(onlyMessage(sent, "read-index-response", 2)).toMatchObject({ id: 8, index: 2 });
});

test("a read index request is ignored if the receiver is not the leader, the term is stale, or the sender is not a member", () => {
  expect(
    messagesOfKind(follower().receive(readIndexRequest(3, 1, 8)), "read-index-response"),
  ).toEqual([]);
  const solo = leader();
  const nonMember = roundOf(solo.receive(readIndexRequest(9, 1, 8)));
  const late = roundOf(solo.receive(readIndexRequest(2, 0, 8)));
  expect([nonMember, late]).toEqual([0, 0]);
});

test("a follower that becomes leader confirms its pending reads with its own heartbeat round", () => {
  const solo = follower();
  const begin = (input: RaftInput) => step(solo.state, solo.now, input);
  const [from, to] = [nodeId(2), nodeId(1)];
  // All of these inputs arrive in the same batch.
  begin({ kind: "read", readId: 1 });
  begin({ kind: "message", message: { kind: "timeout-now", from, to, term: term(1) } });
  const vote = { kind: "vote-response", from, to, term: term(2), answer: "granted" } as const;
  begin({ kind: "message", message: vote });
  const sent = ask(solo, 2);
  expect(solo.state.role.kind).toBe("leader");
  solo.receive(heartbeatResponse(2, 2, onlyMessage(sent, "heartbeat", 2)?.round ?? 0));
  expect(readIds(solo)).toEqual([]);
  const { round } = must(
    onlyMessage(solo.receive(appendAccepted(2, 2, 1)), "heartbeat", 2),
    "a round begins when the first entry is committed",
  );
  solo.receive(heartbeatResponse(2, 2, round));
  expect(readIds(solo).toSorted()).toEqual([1, 2]);
});

test.each([
  ["a request that was not sent yet", 2, 1],
  ["an earlier term", 1, 0],
])("a response that belongs to %s does not complete any read", (_, t, idOffset) => {
  const solo = new Solo();
  solo.receive(heartbeat(2, 2));
  solo.receive(answer(2, t, asked(ask(solo, 1)) + idOffset, 7));
  expect(readIds(solo)).toEqual([]);
});

test("a learner reads like a follower, and ignores a duplicate of the last response", () => {
  const solo = new Solo({
    configuration: { voters: [nodeId(2)], outgoing: [], learners: [nodeId(1)] },
  });
  solo.receive(heartbeat(2, 1));
  const response = answer(2, 1, asked(ask(solo, 1)), 7);
  solo.receive(response);
  solo.receive(response);
  expect(readIds(solo)).toEqual([1]);
});

test("the retry interval doubles, and duplicates of an earlier response do not postpone the failure", () => {
  const solo = follower();
  const earlier = answer(2, 1, asked(ask(solo, 1)), 7);
  solo.receive(earlier);
  ask(solo, 2);
  const retriedAt: number[] = [];
  while (solo.now < electionMsMax) {
    solo.receive(heartbeat(2, 1));
    solo.receive(earlier);
    if (asked(solo.advance(heartbeatMs)) > 0) retriedAt.push(solo.now / heartbeatMs);
  }
  expect(retriedAt).toEqual([2, 2 + 4, 2 + 4 + 8]);
  expect(solo.effects.readsFailed).toEqual([2]);
});

test("a read fails without sending a request if the election timeout expires in the same batch", () => {
  const solo = follower();
  step(solo.state, solo.now, { kind: "read", readId: 1 });
  expect(messagesOfKind(solo.triggerElectionTimeout(), "read-index-request")).toEqual([]);
  expect(solo.effects.readsFailed).toEqual([1]);
});
