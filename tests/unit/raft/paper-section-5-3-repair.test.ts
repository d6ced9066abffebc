/** Tests the second half of section 5.3 of the Raft paper: the consistency check and log repair. */
import { expect, test } from "bun:test";
import { logIndex } from "../../../src/base/ids.ts";
import { RaftCluster } from "../../support/harness/cluster.ts";
import { converge, deliverAll } from "../../support/harness/converge.ts";
import {
  appendAccepted,
  appendRejected,
  appendRequest,
  entryId,
  heartbeat,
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

/**
 * Each row has the index and term of an append's `previous` entry, and whether a follower with the
 * log [1 2] accepts the append (Fig. 2, AppendEntries RPC, receiver rule 2).
 */
const checks = [
  { index: 0, t: 0, fits: true },
  { index: 1, t: 1, fits: true },
  { index: 2, t: 2, fits: true },
  { index: 1, t: 2, fits: false },
  { index: 2, t: 1, fits: false },
  { index: 3, t: 3, fits: false },
];

for (const { index, t, fits } of checks) {
  const verb = fits ? "accepts" : "rejects";
  test(`5.3: a follower with terms [1 2] ${verb} entries after index ${index} of term ${t}`, () => {
    const solo = new Solo({ log: [1, 2], term: 3 });
    const previous = entryId(index, t);
    const [response] = messagesOfKind(
      solo.receive(appendRequest(2, 3, { previous, entries: [3] })),
      "append-response",
    );
    expect(response?.answer.kind).toBe(fits ? "accepted" : "rejected");
    expect(solo.terms).toEqual(fits ? [...[1, 2].slice(0, index), 3] : [1, 2]);
  });
}

test("5.3: an accepted append confirms that the logs match up to the new entries, and no further", () => {
  const solo = new Solo({ log: [1, 1, 1, 1], term: 1 });
  const request = appendRequest(2, 1, { previous: entryId(1, 1), entries: [1] });
  const [response] = messagesOfKind(solo.receive(request), "append-response");
  expect(response?.answer).toEqual({ kind: "accepted", index: logIndex(2) });
});

/**
 * Each row has the follower's log, the append's `previous` entry and new entries, and the resulting
 * log. The table is modeled on etcd's, and also covers P7.
 */
const overwrites = [
  { log: [1, 2], previous: [2, 2], entries: [3], outcome: [1, 2, 3] },
  { log: [1, 2], previous: [1, 1], entries: [3, 4], outcome: [1, 3, 4] },
  { log: [], previous: [0, 0], entries: [1], outcome: [1] },
  { log: [1], previous: [0, 0], entries: [3], outcome: [3] },
  { log: [1, 1, 1], previous: [0, 0], entries: [1], outcome: [1, 1, 1] },
  { log: [1, 1, 1], previous: [1, 1], entries: [], outcome: [1, 1, 1] },
  { log: [1, 2, 2, 2], previous: [1, 1], entries: [2, 3], outcome: [1, 2, 3] },
  { log: [1, 2, 2, 2], previous: [1, 1], entries: [2, 2], outcome: [1, 2, 2, 2] },
] as const;

for (const { log, previous, entries, outcome } of overwrites) {
  const title = `appending [${entries}] to [${log}] after index ${previous[0]} gives [${outcome}]`;
  test(`5.3: only conflicting entries and those after them are truncated: ${title}`, () => {
    const solo = new Solo({ log, term: 4 });
    const request = appendRequest(2, 4, { previous: entryId(previous[0], previous[1]), entries });
    const [response] = messagesOfKind(solo.receive(request), "append-response");
    expect(response?.answer.kind).toBe("accepted");
    expect(solo.terms).toEqual([...outcome]);
  });
}

test("5.3: a new leader initializes nextIndex to the index after its last entry", () => {
  const solo = new Solo({ log: [1, 1, 2], of: 3 });
  const probes = messagesOfKind(solo.winElection(), "append-request");
  expect(probes.map(({ previous }) => previous)).toEqual([entryId(3, 2), entryId(3, 2)]);
});

test("5.3: after a rejection, the leader decreases nextIndex and retries until the logs match", () => {
  const solo = new Solo({ log: [1, 1, 2, 3, 3] });
  solo.winElection();
  const asked: number[] = [];
  // Simulate a follower that has only the first entry, and whose hints go back by only one entry at
  // a time.
  let next = 5;
  while (next > 1) {
    const hint = entryId(next - 1, 3);
    const request = onlyMessage(
      solo.receive(appendRejected(2, 4, next, hint)),
      "append-request",
      2,
    );
    next = Number(request?.previous.index);
    asked.push(next);
  }
  expect(asked).toEqual([4, 3, 2, 1]);
  const request = solo.receive(appendAccepted(2, 4, 6));
  expect(Number(solo.state.commitIndex)).toBe(6);
  expect(messagesOfKind(request, "append-request")).toEqual([]);
});

test("5.3: the hint in a rejection skips a whole conflicting term", () => {
  const solo = new Solo({ log: [1, 1, 2, 2, 2, 3, 3], term: 9 });
  const refusal = (index: number, t: number) => {
    const sent = solo.receive(appendRequest(2, 9, { previous: entryId(index, t) }));
    const { answer } = messagesOfKind(sent, "append-response")[0]!;
    return answer.kind === "rejected" ? answer.hint : null;
  };
  expect(refusal(20, 8)).toEqual(entryId(7, 3));
  expect(refusal(6, 2)).toEqual(entryId(5, 2));
  expect(refusal(5, 1)).toEqual(entryId(2, 1));
});

test("5.3: a delayed rejection does not decrease nextIndex (P9)", () => {
  const solo = settledLeader({ log: [1, 1, 1] });
  const before = solo.state.role;
  solo.receive(appendRejected(2, 2, 3, entryId(1, 1)));
  solo.receive(appendRejected(2, 2, 1));
  const progress =
    before.kind === "leader" ? before.followers.get(heartbeat(2, 1).from) : undefined;
  expect([Number(progress?.matchIndex), Number(progress?.nextIndex), progress?.mode]).toEqual([
    4,
    5,
    "replicating",
  ]);
});

test("5.3: a delayed acknowledgement does not decrease matchIndex (P9)", () => {
  const solo = settledLeader();
  solo.propose();
  solo.receive(appendAccepted(2, 1, 2));
  solo.receive(appendAccepted(2, 1, 1));
  const { role } = solo.state;
  const progress = role.kind === "leader" ? role.followers.get(heartbeat(2, 1).from) : undefined;
  expect([Number(progress?.matchIndex), Number(progress?.nextIndex)]).toEqual([2, 3]);
});

test("5.3: acknowledgements from an older term are ignored (P9)", () => {
  const solo = new Solo({ log: [1], term: 4, of: 3 });
  solo.winElection();
  solo.receive(appendAccepted(2, 4, 2));
  solo.receive(appendAccepted(3, 4, 2));
  expect(Number(solo.state.commitIndex)).toBe(0);
  solo.receive(appendAccepted(2, 5, 2));
  expect(Number(solo.state.commitIndex)).toBe(2);
});

test("5.3: every follower's log becomes equal to the leader's (Fig. 7)", () => {
  const logs: readonly (readonly number[])[] = [
    [1, 1, 1, 4, 4, 5, 5, 6, 6],
    [1, 1, 1, 4],
    [1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 6],
    [1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 7, 7],
    [1, 1, 1, 4, 4, 4, 4],
    [1, 1, 1, 2, 2, 2, 3, 3, 3, 3, 3],
  ];
  for (const log of logs) {
    // n3 has an empty log and votes for n1, so n1 is elected without n2's vote.
    const cluster = new RaftCluster({
      servers: [
        { id: 1, term: 7, log: [1, 1, 1, 4, 4, 5, 5, 6, 6, 6] },
        { id: 2, term: 7, log },
        { id: 3, term: 7 },
      ],
      preVote: false,
    });
    cluster.wait(1200);
    cluster.tick(1);
    deliverAll(cluster);
    expect(Number(cluster.leader())).toBe(1);
    const { log: mine } = cluster.server(1).live;
    const { log: theirs } = cluster.server(2).live;
    expect(theirs.lastIndex).toBe(mine.lastIndex);
    for (let at = 1; at <= mine.lastIndex; at++) {
      expect(theirs.entryAt(logIndex(at))).toEqual(mine.entryAt(logIndex(at)));
    }
    converge(cluster);
  }
});

test("5.3: a leader never truncates or overwrites its own log", () => {
  const solo = settledLeader({ log: [1, 1] });
  const before = solo.terms;
  solo.receive(appendRequest(2, 1, { entries: [1] }));
  solo.receive(appendRejected(2, 2, 9));
  expect(solo.terms).toEqual(before);
});
