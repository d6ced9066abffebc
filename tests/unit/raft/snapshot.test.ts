/** Tests how Raft handles snapshot messages (Fig. 13 in the paper, dissertation 5.3). */
import { expect, test } from "bun:test";
import { logIndex, millis, nodeId, term } from "../../../src/base/ids.ts";
import type { SnapshotRequest } from "../../../src/raft/message.ts";
import { step } from "../../../src/raft/raft.ts";
import { decideSnapshotInstall } from "../../../src/raft/snapshot.ts";
import { knownLeader, replicationLimits } from "../../../src/raft/state.ts";
import {
  appendAccepted,
  appendRejected,
  appendRequest,
  entryId,
  Solo,
} from "../../support/harness/solo.ts";

const snapshotChunk = (from: number, t: number, last: number): SnapshotRequest => ({
  ...{ kind: "snapshot-request", from: nodeId(from), to: nodeId(1), term: term(t) },
  snapshot: { last: entryId(last, 1), bytes: 10, checksum: 7 },
  ...{ offset: 0, chunk: new Uint8Array(10) },
});

test("Fig. 13, receiver 1: a snapshot chunk from an older term is rejected with the current term", () => {
  const follower = new Solo({ term: 3 });
  expect(follower.receive(snapshotChunk(2, 2, 5))).toMatchObject([
    { kind: "snapshot-response", to: 2, term: 3, receivedBytes: 0 },
  ]);
  expect(follower.effects.snapshotMessages).toEqual([]);
  expect(knownLeader(follower.state)).toBeNull();
});

test("a snapshot chunk counts as leader contact and resets the election timer", () => {
  const follower = new Solo({ term: 3 });
  follower.advance(550);
  follower.receive(snapshotChunk(2, 3, 5));
  expect(Number(knownLeader(follower.state))).toBe(2);
  expect(follower.effects.snapshotMessages.map(({ from }) => Number(from))).toEqual([2]);
  expect(follower.advance(550)).toEqual([]);
});

test("a leader ignores snapshot responses from another term", () => {
  const leader = new Solo({ term: 2 });
  leader.winElection();
  const { snapshot } = snapshotChunk(2, 1, 5);
  const answer = { kind: "snapshot-response", snapshot, receivedBytes: 10 } as const;
  leader.receive({ ...answer, from: nodeId(2), to: nodeId(1), term: term(2) });
  expect(leader.effects.snapshotMessages).toEqual([]);
  leader.receive({ ...answer, from: nodeId(2), to: nodeId(1), term: leader.state.term });
  expect(leader.effects.snapshotMessages).toHaveLength(1);
});

const configuration = { voters: [1, 2, 3].map(nodeId), outgoing: [], learners: [nodeId(4)] };
const metadataOf = (index: number, t: number) => ({
  last: entryId(index, t),
  time: millis(0),
  configuration,
});

/**
 * Returns a server that follows n2 in term 2. It has four entries of term 1, of which two are
 * committed.
 */
function followerWithLog(): Solo {
  const follower = new Solo();
  follower.receive(appendRequest(2, 2, { entries: [1, 1, 1, 1], commitIndex: 2 }));
  return follower;
}

test.each([1, 2])(
  "a chunk of a snapshot that ends at the already committed entry %d is answered with the commit index",
  (last) => {
    const follower = followerWithLog();
    expect(follower.receive(snapshotChunk(2, 2, last))).toMatchObject([
      { answer: { kind: "accepted", index: 2 } },
    ]);
    expect(follower.effects.snapshotMessages).toEqual([]);
  },
);

test.each([
  ["a committed entry is ignored", metadataOf(2, 1), 4, []],
  ["an entry in the log keeps the log", metadataOf(3, 1), 4, ["snapshot-installed"]],
  [
    "a conflicting entry replaces the log",
    metadataOf(4, 2),
    4,
    ["log-replaced-by-snapshot", "snapshot-installed"],
  ],
  [
    "an entry beyond the log is installed without a conflict",
    metadataOf(5, 2),
    5,
    ["snapshot-installed"],
  ],
])("a snapshot that ends at %s", (_, metadata, lastIndex, codes) => {
  const { state, now } = followerWithLog();
  step(state, now, { kind: "install-snapshot", metadata });
  expect(state.effects.events).toMatchObject(codes.map((code) => ({ code })));
  expect([state.commitIndex, state.log.lastIndex]).toEqual([
    metadata.last.index,
    logIndex(lastIndex),
  ]);
});

test("installing a snapshot does not mark committed entries as durable", () => {
  const { state, now } = new Solo();
  step(state, now, {
    kind: "message",
    message: appendRequest(2, 1, { entries: [1], commitIndex: 1 }),
  });
  step(state, now, { kind: "install-snapshot", metadata: metadataOf(5, 1) });
  expect(state.durableIndex).toBe(logIndex(0));
});

test("a server without a leader installs a snapshot and its configuration, and sends no response", () => {
  const solo = new Solo({ term: 1 });
  expect(solo.input({ kind: "install-snapshot", metadata: metadataOf(5, 1) })).toEqual([]);
  expect(solo.state.membership.current).toEqual(configuration);
  expect(solo.state.membership.configurationIndex).toBe(logIndex(5));
});

test("a leader never installs a snapshot", () => {
  const leader = new Solo({ log: [1] });
  leader.winElection();
  expect(decideSnapshotInstall(leader.state, metadataOf(1, 1))).toBe("ignore");
});

test("a snapshot response counts as contact with the follower", () => {
  const leader = new Solo();
  leader.winElection();
  leader.advance(500);
  leader.receive({ ...snapshotChunk(2, 1, 5), kind: "snapshot-response", receivedBytes: 10 });
  leader.advance(500);
  expect(leader.state.role.kind).toBe("leader");
});

test("compaction drops the configurations before the compaction point", () => {
  const leader = new Solo();
  leader.winElection();
  leader.receive(appendAccepted(2, 1, 1));
  leader.input({ kind: "change-membership", target: configuration, leaving: [] });
  leader.receive(appendAccepted(2, 1, 2));
  leader.state.log.drainUnrecorded();
  leader.input({ kind: "compact-log", compactIndex: logIndex(2) });
  expect(leader.state.membership.previous).toBeNull();
});

test("compaction keeps the configuration that an uncommitted change could roll back to", () => {
  const leader = new Solo();
  leader.winElection();
  leader.receive(appendAccepted(2, 1, 1));
  const committed = leader.state.membership.current;
  leader.input({ kind: "change-membership", target: configuration, leaving: [] });
  leader.state.log.drainUnrecorded();
  leader.input({ kind: "compact-log", compactIndex: logIndex(1) });
  expect(leader.state.membership.previous).toEqual(committed);
});

test("a late acknowledgement of earlier entries does not restart a snapshot transfer", () => {
  const leader = new Solo({ log: [1, 1, 1, 1] });
  leader.winElection();
  leader.receive(appendAccepted(2, 2, 5));
  leader.receive(appendRejected(3, 2, 4, entryId(2, 1)));
  leader.state.log.drainUnrecorded();
  leader.input({ kind: "compact-log", compactIndex: logIndex(3) });
  leader.advance(replicationLimits.spareIntervalMs);
  for (const index of [1, 2, 2]) leader.receive(appendAccepted(3, 2, index));
  expect(leader.effects.needsSnapshot).toEqual([nodeId(3)]);
  expect(leader.receive(appendAccepted(3, 2, 3))).toMatchObject([{ previous: { index: 3 } }]);
});
