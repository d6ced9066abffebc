/** Tests flow control for the appends that a leader has in flight (P10). */
import { expect, test } from "bun:test";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { addMs } from "../../../src/base/ids.ts";
import type { Message } from "../../../src/raft/message.ts";
import { drainEffects, nextDeadline, step } from "../../../src/raft/raft.ts";
import { defaultRaftTiming, replicationLimits } from "../../../src/raft/state.ts";
import {
  appendAccepted,
  appendRejected,
  entryId,
  heartbeatResponse,
  messagesOfKind,
  onlyMessage,
  Solo,
} from "../../support/harness/solo.ts";
import { isWithinWindow } from "../../support/simulator/checkers/append-window.ts";

/** The route that a `Solo` uses by default. */
const route = {
  appendBytesMax: 10_000,
  inflightBytesMax: 1 << 20,
  pendingSince: Infinity,
};

const { heartbeatMs } = defaultRaftTiming;

const roundOf = (sent: readonly Message[]) => onlyMessage(sent, "heartbeat")?.round ?? 0;

/**
 * Returns the leader of term 1 in a cluster of three voters. It sends one entry per append, and n2
 * is in "replicating" mode.
 */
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

test("a window whose packets are all lost opens again after a timeout (P10)", () => {
  const solo = windowed();
  for (let count = 0; count < 100; count++) solo.propose();
  const sent: number[] = [];
  for (let beat = 0; beat < 2; beat++) sent.push(...toTwo(solo.advance(heartbeatMs)));
  const next = 2 + replicationLimits.inflightMessagesMax;
  expect(sent).toEqual([next]);
  expect(toTwo(solo.receive(appendRejected(2, 1, next - 1, entryId(1, 1))))).toEqual([2]);
  expect(toTwo(solo.receive(appendAccepted(2, 1, 2))).length).toBe(
    replicationLimits.inflightMessagesMax,
  );
});

test("lost appends do not permanently use up the limit on bytes in flight", () => {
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

test("while probing, only one append is in flight at a time", () => {
  const solo = new Solo({ log: [1, 1, 1], appendBytesMax: 1 });
  solo.winElection();
  expect(toTwo(solo.propose())).toEqual([]);
  expect(toTwo(solo.receive(appendRejected(2, 2, 3, entryId(1, 1))))).toEqual([2]);
  expect(toTwo(solo.receive(appendAccepted(2, 2, 2)))).toEqual([3, 4, 5]);
});

test("an unanswered append is resent, with a delay that doubles up to the election timeout", () => {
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

// The remaining tests cover followers that are connected by a stream.

/**
 * Runs one turn of the leader `at` ms after `solo.now`, and returns the appends that it sends. If
 * `proposes` is set, the turn also proposes an entry. See `FollowerRoute` for `pendingSince`.
 */
function streamTurn(solo: Solo, at: number, { proposes = false, pendingSince = Infinity } = {}) {
  const now = addMs(solo.now, at);
  if (proposes) step(solo.state, now, { kind: "propose", commands: [encodeUtf8("x")] });
  const routeTo = () => ({ ...route, pendingSince });
  step(solo.state, now, { kind: "flush", routeTo });
  return messagesOfKind(drainEffects(solo.state).messages, "append-request");
}

/**
 * Returns a leader with a spare follower. The first entry was committed by n2's acknowledgement, so
 * n3, which responded later, is the spare.
 */
function withSpareFollower(): Solo {
  const solo = new Solo();
  solo.winElection();
  for (const id of [2, 3]) solo.receive(appendAccepted(id, 1, 1));
  return solo;
}

test("an append is not resent while a stream is still delivering it, and afterward an empty append asks for the missing response", () => {
  const solo = withSpareFollower();
  expect(streamTurn(solo, 10, { proposes: true })).toHaveLength(2);
  for (let at = 50; at <= 500; at += 50)
    expect(streamTurn(solo, at, { pendingSince: solo.now + 10 })).toEqual([]);
  expect(streamTurn(solo, 499 + 2 * heartbeatMs)).toEqual([]);
  const empty = { previous: entryId(2, 1), entries: [] };
  expect(streamTurn(solo, 500 + 2 * heartbeatMs)).toMatchObject([empty, empty]);
});

test("the leader wakes up when the next append to a spare follower is due", () => {
  const solo = withSpareFollower();
  const { spareIntervalMs } = replicationLimits;
  streamTurn(solo, 10, { proposes: true });
  expect(streamTurn(solo, 11, { proposes: true })).toMatchObject([{ to: 2 }]);
  expect(nextDeadline(solo.state)).toBe(addMs(solo.now, 10 + spareIntervalMs));
  expect(streamTurn(solo, 10 + spareIntervalMs)).toMatchObject([{ to: 3 }]);
});

/** Returns a leader whose spare follower n3 has just asked for a read index. */
function withReaders(): Solo {
  const solo = withSpareFollower();
  solo.receive({ kind: "read-index-request", from: 3, to: 1, term: 1, id: 1 });
  return solo;
}

/** Lets the leader and n2 commit the entries up to `index`, without running the leader's flush. */
function commit(solo: Solo, at: number, index: number): void {
  const now = addMs(solo.now, at);
  step(solo.state, now, { kind: "durable", last: entryId(index, 1) });
  step(solo.state, now, { kind: "message", message: appendAccepted(2, 1, index) });
}

test("a follower with readers is not held back, and is told of each commit once, even before its own sync", () => {
  const solo = withReaders();
  streamTurn(solo, 10, { proposes: true });
  expect(streamTurn(solo, 11, { proposes: true })).toMatchObject([{ to: 2 }, { to: 3 }]);
  commit(solo, 12, 2);
  const empty = { to: 3, previous: entryId(3, 1), entries: [] };
  expect(streamTurn(solo, 12)).toMatchObject([{ ...empty, commitIndex: 2 }]);
  expect(streamTurn(solo, 13)).toEqual([]);
  commit(solo, 14, 3);
  const sent = streamTurn(solo, 14, { proposes: true });
  expect(sent.map(({ to, entries, commitIndex }) => [to, entries.length, commitIndex])).toEqual([
    [2, 1, 3],
    [3, 1, 3],
  ]);
});

test.each([
  [replicationLimits.readersMs - 1, 1],
  [replicationLimits.readersMs, 0],
])("%d ms after a follower's read index request, a commit causes %d appends", (at, count) => {
  const solo = withReaders();
  for (const id of [2, 3]) solo.receive(appendAccepted(id, 1, 1));
  streamTurn(solo, at - 1, { proposes: true });
  commit(solo, at, 2);
  expect(streamTurn(solo, at)).toHaveLength(count);
});

test("empty appends count toward the limit on a follower's unacknowledged appends", () => {
  const solo = withReaders();
  let count = 0;
  for (let index = 2; index < replicationLimits.inflightMessagesMax; index++) {
    const sent = streamTurn(solo, 10, { proposes: true });
    commit(solo, 10, index);
    count += [...sent, ...streamTurn(solo, 10)].filter(({ to }) => to === 3).length;
  }
  expect(count).toBe(replicationLimits.inflightMessagesMax);
});

test("a follower whose next entries wait for space in the window gets no empty append", () => {
  const solo = withReaders();
  const small = () => ({ ...route, inflightBytesMax: 1, pendingSince: Infinity });
  streamTurn(solo, 10, { proposes: true });
  commit(solo, 10, 2);
  step(solo.state, addMs(solo.now, 10), { kind: "propose", commands: [encodeUtf8("x")] });
  step(solo.state, addMs(solo.now, 10), { kind: "flush", routeTo: small });
  const appends = messagesOfKind(drainEffects(solo.state).messages, "append-request");
  expect(appends.map(({ to }) => to)).toEqual([2]);
});

test("a follower whose last entries have filled the window is still told of a commit, within the limits", () => {
  const solo = withReaders();
  const inflightBytesMax = 1000;
  const routeTo = () => ({ ...route, keepsOrder: true, inflightBytesMax });
  const flushToThree = () => {
    step(solo.state, addMs(solo.now, 10), { kind: "flush", routeTo });
    const appends = messagesOfKind(drainEffects(solo.state).messages, "append-request");
    return appends.filter(({ to }) => to === 3);
  };
  const commands = [new Uint8Array(2 * inflightBytesMax)];
  step(solo.state, addMs(solo.now, 10), { kind: "propose", commands });
  expect(flushToThree()).toHaveLength(1);
  commit(solo, 10, 2);
  expect(flushToThree()).toMatchObject([{ entries: [], commitIndex: 2 }]);
  const progress = solo.state.role.followers.get(3);
  expect(progress.inflightBytes).toBeGreaterThan(inflightBytesMax);
  expect(isWithinWindow(progress, inflightBytesMax)).toBe(true);
});

test.each([
  [[999, 5000], true],
  [[999, 5000, 0, 0], true],
  [[1000, 1], false],
  [[5000, 0, 1], false],
  [[5000, 1, 0], false],
  [Array(replicationLimits.inflightMessagesMax + 1).fill(0), false],
])(
  "the simulator accepts only appends that a window of 1,000 bytes allows (%#)",
  (sizes, isAllowed) => {
    const inflight = sizes.map((bytes) => ({ bytes }));
    const inflightBytes = sizes.reduce((sum, bytes) => sum + bytes);
    expect(isWithinWindow({ inflight, inflightBytes }, 1000)).toBe(isAllowed);
  },
);
