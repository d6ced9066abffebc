/** The leader's own disk (dissertation 10.2.1; P12), the window of appends (P10), cluster time (6.3). */
import { expect, test } from "bun:test";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { addMs, logIndex, millis, nodeId } from "../../../src/base/ids.ts";
import type { Message } from "../../../src/raft/message.ts";
import { drainEffects, nextDeadline, step } from "../../../src/raft/raft.ts";
import { defaultRaftTiming, replicationLimits } from "../../../src/raft/state.ts";
import {
  appendAccepted,
  appendRejected,
  appendRequest,
  entryId,
  heartbeatResponse,
  messagesOfKind,
  onlyMessage,
  Solo,
} from "../../harness/solo.ts";

/** That of a `Solo`, unless it is given another one. */
const route = {
  appendBytesMax: 10_000,
  splitBytesMax: 0,
  inflightBytesMax: 1 << 20,
  keepsOrder: false,
  pendingSince: Infinity,
};

const { heartbeatMs } = defaultRaftTiming;

const roundOf = (sent: readonly Message[]) => onlyMessage(sent, "heartbeat")?.round ?? 0;

// The leader's own disk. `Solo` completes writes at once, so these tests make the steps one by one.

function proposeWithoutDisk(solo: Solo): void {
  step(solo.state, solo.now, { kind: "propose", commands: [encodeUtf8("x")] });
  drainEffects(solo.state);
}

test("a leader counts itself only when its own write is complete", () => {
  const solo = new Solo();
  solo.winElection();
  solo.receive(appendAccepted(2, 1, 1));
  proposeWithoutDisk(solo);
  step(solo.state, solo.now, { kind: "message", message: appendAccepted(2, 1, 2) });
  expect(Number(solo.state.commitIndex)).toBe(1);
  step(solo.state, solo.now, { kind: "durable", last: entryId(2, 1) });
  expect(Number(solo.state.commitIndex)).toBe(2);
});

test("two followers are a majority without the leader's disk", () => {
  const solo = new Solo();
  solo.winElection();
  solo.receive(appendAccepted(2, 1, 1));
  proposeWithoutDisk(solo);
  for (const id of [2, 3]) {
    step(solo.state, solo.now, { kind: "message", message: appendAccepted(id, 1, 2) });
  }
  expect(Number(solo.state.commitIndex)).toBe(2);
  expect(Number(solo.state.durableIndex)).toBe(1);
});

test("a completed write does not count if its entries were replaced (P12)", () => {
  const solo = new Solo({ log: [1] });
  solo.winElection();
  proposeWithoutDisk(solo);
  proposeWithoutDisk(solo);
  expect(Number(solo.state.log.lastIndex)).toBe(4);
  // The leader of term 5 replaces entries 3 and 4 before their write completes.
  const request = appendRequest(2, 5, { previous: entryId(2, 2), entries: [5] });
  step(solo.state, solo.now, { kind: "message", message: request });
  for (const last of [entryId(3, 2), entryId(4, 2)]) {
    step(solo.state, solo.now, { kind: "durable", last });
    expect(Number(solo.state.durableIndex)).toBe(2);
  }
  step(solo.state, solo.now, { kind: "durable", last: entryId(3, 5) });
  expect(Number(solo.state.durableIndex)).toBe(3);
});

test("truncated entries are no longer durable", () => {
  const solo = new Solo({ log: [1, 1, 1], term: 2 });
  const request = appendRequest(2, 2, { previous: entryId(1, 1), entries: [2] });
  step(solo.state, solo.now, { kind: "message", message: request });
  expect(Number(solo.state.durableIndex)).toBe(1);
});

// The window of appends in flight (P10)

/** The leader of term 1 with three voters and one entry per append; n2 is in mode "replicating". */
function windowed(): Solo {
  const solo = new Solo({ appendBytesMax: 1 });
  solo.winElection();
  solo.receive(appendAccepted(2, 1, 1));
  return solo;
}

const toTwo = (sent: readonly Message[]) =>
  messagesOfKind(sent, "append-request")
    .filter(({ to }) => to === 2)
    .map(({ entries }) => Number(entries[0]?.index));

test("the number of appends in flight is limited", () => {
  const solo = windowed();
  const sent: number[] = [];
  for (let count = 0; count < 100; count++) sent.push(...toTwo(solo.propose()));
  const allowed = Array.from({ length: replicationLimits.inflightMessagesMax }, (_, at) => at + 2);
  expect(sent).toEqual(allowed);
  // Each response allows as many new appends as it acknowledges.
  expect(toTwo(solo.receive(appendAccepted(2, 1, 4)))).toEqual([66, 67, 68]);
});

test("the bytes in flight are limited, but one append is always sent", () => {
  const solo = new Solo();
  solo.winElection();
  solo.receive(appendAccepted(2, 1, 1));
  const half = "x".repeat(route.inflightBytesMax / 2);
  expect(toTwo(solo.propose(half))).toEqual([2]);
  expect(toTwo(solo.propose(half))).toEqual([3]);
  expect(toTwo(solo.propose(half))).toEqual([]);
  expect(toTwo(solo.receive(appendAccepted(2, 1, 2)))).toEqual([4]);
});

test("few large appends are in flight, each with several entries; the rest follows the responses", () => {
  const solo = new Solo();
  solo.route = { ...route, appendBytesMax: 500, splitBytesMax: 3000 };
  solo.winElection();
  solo.receive(appendAccepted(2, 1, 1));
  const large = "x".repeat(1000);
  expect(toTwo(solo.propose(large))).toEqual([2]);
  expect(toTwo(solo.propose(large))).toEqual([3]);
  for (let count = 0; count < 3; count++) expect(toTwo(solo.propose(large))).toEqual([]);
  const [next] = messagesOfKind(solo.receive(appendAccepted(2, 1, 2)), "append-request");
  expect(next?.entries.map(({ index }) => Number(index))).toEqual([4, 5]);
  expect(toTwo(solo.receive(appendAccepted(2, 1, 3)))).toEqual([6]);
});

test("a window whose packets are all lost opens again after a timeout (P10)", () => {
  const solo = windowed();
  for (let count = 0; count < 100; count++) solo.propose();
  const sent: number[] = [];
  for (let beat = 0; beat < 2; beat++) sent.push(...toTwo(solo.advance(heartbeatMs)));
  expect(sent).toEqual([2]);
  expect(toTwo(solo.receive(appendAccepted(2, 1, 2))).length).toBe(
    replicationLimits.inflightMessagesMax,
  );
});

test("lost appends do not use up the bytes that may be in flight", () => {
  const solo = new Solo();
  solo.winElection();
  solo.receive(appendAccepted(2, 1, 1));
  solo.propose("x".repeat(route.inflightBytesMax / 2));
  for (let beat = 0; beat < 50; beat++) {
    for (const { to, round } of messagesOfKind(solo.advance(heartbeatMs), "heartbeat"))
      solo.receive(heartbeatResponse(to, 1, round));
  }
  solo.receive(appendAccepted(2, 1, 2));
  expect(toTwo(solo.propose())).toEqual([3]);
});

test("while probing, one append is in flight at a time", () => {
  const solo = new Solo({ log: [1, 1, 1], appendBytesMax: 1 });
  solo.winElection();
  expect(toTwo(solo.propose())).toEqual([]);
  expect(toTwo(solo.receive(appendRejected(2, 2, 3, entryId(1, 1))))).toEqual([2]);
  expect(toTwo(solo.receive(appendAccepted(2, 2, 2)))).toEqual([3, 4, 5]);
});

test("an append without response is sent again, with a delay that doubles up to the election timeout", () => {
  const solo = windowed();
  solo.propose();
  const at: number[] = [];
  const begin = solo.now;
  for (let beat = 1; beat <= 40; beat++) {
    const sent = solo.advance(heartbeatMs);
    if (toTwo(sent).length > 0) at.push(solo.now - begin);
    solo.receive(heartbeatResponse(3, 1, roundOf(sent)));
  }
  expect(at).toEqual([120, 360, 840, 1440, 2040]);
});

// Cluster time (dissertation 6.3; P30) and the next deadline.

test("cluster time continues from the last entry, and a long pause counts only in part", () => {
  const solo = new Solo({ of: 1 });
  solo.winElection();
  solo.now = addMs(solo.now, 50);
  solo.propose();
  solo.now = addMs(solo.now, 60_000);
  solo.propose();
  const times = [1, 2, 3].map((index) => Number(solo.state.log.entryAt(logIndex(index)).time));
  expect(times).toEqual([0, 50, 50 + 2 * heartbeatMs]);
});

test("if the clock goes back, the server's time does not", () => {
  const solo = new Solo();
  solo.advance(500);
  step(solo.state, millis(100), { kind: "tick" });
  expect(Number(solo.state.now)).toBe(500);
});

test("the next deadline is the election timeout of a follower, or the next heartbeat of a leader", () => {
  const solo = new Solo();
  expect(nextDeadline(solo.state)).toBe(solo.state.electionDeadline);
  solo.winElection();
  expect(Number(nextDeadline(solo.state))).toBe(solo.now + heartbeatMs);
  expect(solo.state.membership.current.voters).toContain(nodeId(1));
});

// Followers with streams

/** Proposes an entry if asked to, and returns the appends of the turn. `pendingSince`: see `FollowerRoute`. */
function streamTurn(solo: Solo, at: number, { proposes = false, pendingSince = Infinity } = {}) {
  const now = addMs(solo.now, at);
  if (proposes) step(solo.state, now, { kind: "propose", commands: [encodeUtf8("x")] });
  const routeTo = () => ({ ...route, keepsOrder: true, pendingSince });
  step(solo.state, now, { kind: "flush", routeTo });
  return messagesOfKind(drainEffects(solo.state).messages, "append-request");
}

/** n2 has committed the first entry, and n3 has answered after it. */
function withSpareFollower(): Solo {
  const solo = new Solo();
  solo.winElection();
  for (const id of [2, 3]) solo.receive(appendAccepted(id, 1, 1));
  return solo;
}

test("an append that a stream is delivering is not repeated; afterwards, an empty one asks for its response", () => {
  const solo = withSpareFollower();
  expect(streamTurn(solo, 10, { proposes: true })).toHaveLength(2);
  for (let at = 50; at <= 500; at += 50)
    expect(streamTurn(solo, at, { pendingSince: solo.now + 10 })).toEqual([]);
  expect(streamTurn(solo, 499 + 2 * heartbeatMs)).toEqual([]);
  const empty = { previous: entryId(2, 1), entries: [] };
  expect(streamTurn(solo, 500 + 2 * heartbeatMs)).toMatchObject([empty, empty]);
});

test("the leader wakes when a spare follower is due", () => {
  const solo = withSpareFollower();
  const { spareIntervalMs } = replicationLimits;
  streamTurn(solo, 10, { proposes: true });
  expect(streamTurn(solo, 11, { proposes: true })).toMatchObject([{ to: 2 }]);
  expect(nextDeadline(solo.state)).toBe(addMs(solo.now, 10 + spareIntervalMs));
  expect(streamTurn(solo, 10 + spareIntervalMs)).toMatchObject([{ to: 3 }]);
});
