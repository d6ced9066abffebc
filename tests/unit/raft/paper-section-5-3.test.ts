/** Tests each statement in the first half of section 5.3 of the Raft paper (log replication). */
import { expect, test } from "bun:test";
import { decodeUtf8 } from "../../../src/base/bytes.ts";
import { logIndex } from "../../../src/base/ids.ts";
import type { Message } from "../../../src/raft/message.ts";
import { replicationLimits } from "../../../src/raft/state.ts";
import { RaftCluster } from "../../support/harness/cluster.ts";
import { converge, deliverAll } from "../../support/harness/converge.ts";
import {
  appendAccepted,
  appendRequest,
  entryId,
  heartbeat,
  heartbeatResponse,
  messagesOfKind,
  onlyMessage,
  Solo,
} from "../../support/harness/solo.ts";

/** Returns a new leader whose no-op has been acknowledged by all other servers. */
function settledLeader(options: { of?: number; log?: readonly number[] } = {}): Solo {
  const solo = new Solo(options);
  solo.winElection();
  for (const id of solo.state.membership.current.voters) {
    if (id !== 1) solo.receive(appendAccepted(id, solo.state.term, solo.state.log.lastIndex));
  }
  return solo;
}

const receivers = (messages: readonly Message[]) => messages.map(({ to }) => Number(to));

test("5.3: the leader appends a command to its log and sends it to all others in parallel", () => {
  const solo = settledLeader({ of: 5 });
  solo.advance(replicationLimits.spareIntervalMs);
  const appends = messagesOfKind(solo.propose("set x"), "append-request");
  expect(receivers(appends)).toEqual([2, 3, 4, 5]);
  for (const { entries, previous } of appends) {
    expect(entries.map(({ index, term }) => [Number(index), Number(term)])).toEqual([[2, 1]]);
    expect(previous).toEqual(entryId(1, 1));
  }
});

test("5.3: an entry contains the command, the term in which the leader received it, and its index", () => {
  const solo = settledLeader();
  solo.propose("set x");
  const entry = solo.state.log.entryAt(logIndex(2));
  expect([Number(entry.index), Number(entry.term), entry.kind]).toEqual([2, 1, "command"]);
  expect(entry.kind === "command" && decodeUtf8(entry.body)).toBe("set x");
});

/**
 * Each row has the cluster size, the servers that acknowledge an entry, and whether that commits
 * it. The table is modeled on etcd's.
 */
const acknowledgements = [
  { of: 1, by: [], committed: true },
  { of: 3, by: [], committed: false },
  { of: 3, by: [2], committed: true },
  { of: 3, by: [2, 3], committed: true },
  { of: 4, by: [2], committed: false },
  { of: 4, by: [2, 3], committed: true },
  { of: 5, by: [], committed: false },
  { of: 5, by: [2], committed: false },
  { of: 5, by: [2, 3], committed: true },
  { of: 5, by: [2, 3, 4, 5], committed: true },
];

for (const { of, by, committed } of acknowledgements) {
  const is = committed ? "is" : "is not";
  test(`5.3: with ${of} servers, an entry acknowledged by ${by.length} followers ${is} committed`, () => {
    const solo = settledLeader({ of });
    solo.propose();
    for (const id of by) solo.receive(appendAccepted(id, 1, 2));
    expect(Number(solo.state.commitIndex)).toBe(committed ? 2 : 1);
  });
}

test("5.3: a duplicated acknowledgement counts only once (P6)", () => {
  const solo = settledLeader({ of: 5 });
  solo.propose();
  for (let copy = 0; copy < 3; copy++) solo.receive(appendAccepted(2, 1, 2));
  expect(Number(solo.state.commitIndex)).toBe(1);
});

test("5.3: the leader retries until every follower has every entry, even after the entries are committed", () => {
  const solo = settledLeader();
  solo.propose();
  solo.receive(appendAccepted(2, 1, 2));
  expect(Number(solo.state.commitIndex)).toBe(2);
  let sent = 0;
  for (let beat = 1; beat <= 100; beat++) {
    const messages = solo.advance(60);
    for (const { to, round } of messagesOfKind(messages, "heartbeat")) {
      if (to === 2) solo.receive(heartbeatResponse(2, 1, round));
    }
    sent += messagesOfKind(messages, "append-request").filter(({ to }) => to === 3).length;
  }
  // The leader keeps retrying at least every 600 ms.
  expect(sent).toBeGreaterThanOrEqual(9);
  solo.receive(appendAccepted(3, 1, 2));
  expect(messagesOfKind([...solo.advance(600)], "append-request")).toEqual([]);
});

for (const log of [[1], [1, 2], [1, 2, 2]]) {
  test(`5.3: committing an entry also commits all entries before it, including entries from previous leaders: ${log}`, () => {
    const solo = new Solo({ log });
    solo.winElection();
    expect(Number(solo.state.commitIndex)).toBe(0);
    solo.receive(appendAccepted(2, solo.state.term, log.length + 1));
    expect(Number(solo.state.commitIndex)).toBe(log.length + 1);
  });
}

test("5.3: appends and heartbeats contain the commit index", () => {
  const solo = settledLeader();
  solo.propose();
  solo.receive(appendAccepted(2, 1, 2));
  const beats = messagesOfKind(solo.advance(60), "heartbeat");
  const commits = beats.map(({ to, commitIndex: commit }) => [Number(to), Number(commit)]);
  // The commit index for n3 is at most its matchIndex.
  expect(commits).toEqual([
    [2, 2],
    [3, 1],
  ]);
  expect(Number(onlyMessage(solo.propose(), "append-request", 2)?.commitIndex)).toBe(2);
});

/**
 * Each row has the entries in an append, the leader's commit index, and the follower's resulting
 * commit index.
 */
const commitments = [
  { entries: [1], commit: 1, outcome: 1 },
  { entries: [1, 1], commit: 1, outcome: 1 },
  { entries: [1, 1], commit: 2, outcome: 2 },
  { entries: [1, 1], commit: 9, outcome: 2 },
  { entries: [], commit: 9, outcome: 0 },
];

for (const { entries, commit, outcome } of commitments) {
  const title = `${entries.length} entries, commit ${commit}: ${outcome}`;
  test(`5.3: a follower commits up to the leader's commit index, as far as the logs match: ${title}`, () => {
    const solo = new Solo({ term: 1 });
    solo.receive(appendRequest(2, 1, { entries, commitIndex: commit }));
    expect(Number(solo.state.commitIndex)).toBe(outcome);
  });
}

test("5.3: entries beyond the end of an append are not committed, because they may conflict (P8)", () => {
  const solo = new Solo({ log: [1, 1, 1], term: 2 });
  solo.receive(appendRequest(2, 2, { previous: entryId(1, 1), commitIndex: 3 }));
  expect(Number(solo.state.commitIndex)).toBe(1);
});

test("5.3: an old message with a lower commit index does not decrease the commit index", () => {
  const solo = new Solo({ term: 1 });
  solo.receive(appendRequest(2, 1, { entries: [1, 1], commitIndex: 2 }));
  solo.receive(appendRequest(2, 1, { entries: [1], commitIndex: 1 }));
  solo.receive(heartbeat(2, 1, { commitIndex: 1 }));
  expect(Number(solo.state.commitIndex)).toBe(2);
});

test("5.3: a leader creates at most one entry per index and term, and entries never change position", () => {
  const solo = settledLeader();
  for (let count = 0; count < 5; count++) solo.propose(`command ${count}`);
  const indexes = Array.from({ length: 5 }, (_, at) => solo.state.log.entryAt(logIndex(at + 2)));
  expect(indexes.map(({ index }) => Number(index))).toEqual([2, 3, 4, 5, 6]);
  expect(new Set(indexes.map(({ body }) => body)).size).toBe(5);
});

test("5.3: a slow follower does not delay commits", () => {
  const cluster = new RaftCluster({ servers: 3 });
  converge(cluster);
  const leader = cluster.leader()!;
  const slow = [1, 2, 3].find((id) => id !== leader)!;
  cluster.partition([[slow], [1, 2, 3].filter((id) => id !== slow)]);
  const before = cluster.safety.committed.length;
  for (let count = 0; count < 10; count++) cluster.propose(leader);
  deliverAll(cluster);
  expect(cluster.safety.committed.length).toBe(before + 10);
});
