/**
 * Tests that a server rejects messages from a faulty member whose terms, log indexes or times are
 * implausibly high.
 */
import { describe, expect, test } from "bun:test";
import { idLimits, logIndex, millis, nodeId, term } from "../../../src/base/ids.ts";
import type { Message } from "../../../src/raft/message.ts";
import { plausibleIncrease } from "../../../src/replica/plausibility.ts";
import { LoneReplica } from "../../support/harness/lone-replica.ts";

const [one, two] = [nodeId(1), nodeId(2)];
const envelope = { from: two, to: one } as const;
const highest = idLimits.uint48Max;
const lastEntry = { index: logIndex(9), term: term(1) };

const appendOf = (index: number, time: number): Message => ({
  ...{ kind: "append-request", ...envelope, term: term(5), commitIndex: logIndex(0) },
  previous: { index: logIndex(index - 1), term: term(index === 1 ? 0 : 5) },
  entries: [
    { index: logIndex(index), term: term(5), time: millis(time), kind: "noop", body: null },
  ],
});

const heartbeat = (inTerm: number, clusterTime = 10): Message => ({
  ...{ kind: "heartbeat", ...envelope, term: term(inTerm), commitIndex: logIndex(0), round: 1 },
  clusterTime: millis(clusterTime),
});

/** Returns a follower in term 5 whose log has one entry. */
function follower(): LoneReplica {
  const replica = new LoneReplica();
  replica.receive(appendOf(1, 10));
  replica.finishSyncs();
  return replica;
}

const stateOf = ({ replica: { state } }: LoneReplica) => ({
  term: state.term,
  last: state.log.last,
  time: state.log.lastTime,
  clusterTime: state.lastClusterTime,
});

describe("a follower rejects", () => {
  const snapshot = {
    last: { index: logIndex(highest), term: term(5) },
    ...{ bytes: 1, checksum: 1 },
  };
  const messages: readonly (readonly [string, Message])[] = [
    ["a heartbeat with the highest possible term", heartbeat(highest)],
    [
      "a vote request with the highest possible term",
      { kind: "vote-request", ...envelope, term: term(highest), lastEntry, reason: "transfer" },
    ],
    [
      "a vote response with the highest possible term",
      { kind: "vote-response", ...envelope, term: term(highest), answer: "stale-term" },
    ],
    ["a heartbeat with a cluster time far ahead", heartbeat(5, highest)],
    ["an entry with a cluster time far ahead", appendOf(2, highest)],
    [
      "a snapshot whose last entry is far ahead",
      {
        ...{ kind: "snapshot-request", ...envelope, term: term(5), snapshot },
        ...{ offset: 0, chunk: new Uint8Array(1) },
      },
    ],
  ];

  test.each(messages)("%s", (_, message) => {
    const replica = follower();
    const before = stateOf(replica);
    expect(replica.receive(message).messages).toEqual([]);
    expect(replica.last?.events.map(({ code }) => code)).toEqual(["message-refused"]);
    expect(stateOf(replica)).toEqual(before);
    expect(replica.replica.counters.get("dropped-implausible")).toBe(1);
  });
});

test("a member cannot get around the limit on term increases by raising the term in smaller steps", () => {
  const replica = follower();
  for (let step = 1; step <= 100; step++)
    replica.receive(heartbeat(5 + step * (plausibleIncrease.term / 2)));
  expect(replica.replica.state.term).toBe(term(5 + plausibleIncrease.term));
});

test("a new server accepts the high term and cluster time of a long-running cluster", () => {
  const replica = new LoneReplica({ joining: true });
  replica.receive(heartbeat(2 ** 45, 2 ** 42));
  expect(replica.replica.state.term).toBe(term(2 ** 45));
});

test("a server with an empty log accepts a long-running cluster's term even after hearing from another new server", () => {
  const replica = new LoneReplica();
  replica.receive(heartbeat(1));
  replica.receive(heartbeat(2 ** 45));
  expect(replica.replica.state.term).toBe(term(2 ** 45));
});

test("a leader ignores acknowledgments for entries and heartbeats that it never sent", () => {
  const replica = new LoneReplica();
  replica.winElection();
  const { term: current } = replica.replica.state;
  const common = { ...envelope, term: current };
  const index = logIndex(highest);
  replica.receive({ kind: "append-response", ...common, answer: { kind: "accepted", index } });
  replica.receive({ kind: "heartbeat-response", ...common, round: 99, matchIndex: index });
  expect(replica.last?.stop).toBeNull();
  expect(replica.replica.state).toMatchObject({ role: { kind: "leader" }, commitIndex: 0 });
  expect(replica.replica.counters.get("dropped-implausible")).toBe(2);
});
