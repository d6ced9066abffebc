/**
 * Tests the divergence check. Servers that have applied the same log must have the same store hash,
 * and a server whose hash differs must stop.
 */
import { expect, test } from "bun:test";
import { logIndex, millis, nodeId, term } from "../../../src/base/ids.ts";
import type { Entry } from "../../../src/raft/types.ts";
import { Counters } from "../../../src/replica/counters.ts";
import { DivergenceCheck, divergenceCheckTiming } from "../../../src/replica/divergence-check.ts";
import { LoneReplica } from "../../support/harness/lone-replica.ts";

const [one, two] = [nodeId(1), nodeId(2)];

const noop = (at: number): Entry => ({
  ...{ index: logIndex(at), term: term(1), time: millis(0), kind: "noop", body: null },
});

/** Returns a follower of n2 that has applied `entries` no-ops, so its store hash is still 0. */
function follower(entries: number): LoneReplica {
  const replica = new LoneReplica();
  append(replica, { from: 0, to: entries });
  return replica;
}

function append(replica: LoneReplica, { from, to }: { from: number; to: number }): void {
  replica.receive({
    ...{ kind: "append-request", from: two, to: one, term: term(1), commitIndex: logIndex(to) },
    previous: { index: logIndex(from), term: term(from === 0 ? 0 : 1) },
    entries: Array.from({ length: to - from }, (_, at) => noop(from + 1 + at)),
  });
  replica.finishSyncs();
}

const stop = (replica: LoneReplica) => replica.last?.stop?.details ?? null;

test("a matching hash is counted and the server keeps running", () => {
  const replica = follower(3);
  replica.receiveHash(two, { index: logIndex(3), hash: 0 });
  expect(stop(replica)).toBeNull();
  expect(replica.replica.counters.get("hashes-compared")).toBe(1);
});

test("a mismatched hash stops the server with an error that names the entry, the hash and a command to run", () => {
  const replica = follower(3);
  replica.receiveHash(two, { index: logIndex(3), hash: 0xabc });
  expect(stop(replica)).toMatchObject({ code: "store-diverged", exitCode: 6 });
  expect(stop(replica)?.message).toContain("after entry 3");
  expect(stop(replica)?.reason).toContain("00000abc");
  expect(stop(replica)?.suggestions[0]).toMatchObject({
    command: "inspect --diff",
    dataFiles: ["node2.log", "node1.log"],
  });
  // A stopped server ignores all input and sends nothing.
  expect(replica.wait(1000).messages).toEqual([]);
});

test("a hash for a future entry is compared exactly when that entry is applied", () => {
  const replica = follower(3);
  replica.receiveHash(two, { index: logIndex(5), hash: 0xabc });
  append(replica, { from: 3, to: 4 });
  expect(stop(replica)).toBeNull();
  append(replica, { from: 4, to: 7 });
  expect(stop(replica)?.message).toContain("after entry 5");
});

test("a hash for an earlier entry is ignored", () => {
  const replica = follower(3);
  replica.receiveHash(two, { index: logIndex(2), hash: 0xabc });
  expect(stop(replica)).toBeNull();
  expect(replica.replica.counters.get("late-hashes")).toBe(1);
});

test("a lagging follower keeps the first hash that it receives instead of replacing it with newer ones", () => {
  const replica = follower(1);
  for (const index of [3, 4, 5]) {
    replica.receiveHash(two, { index: logIndex(index), hash: index === 3 ? 0 : 0xabc });
  }
  append(replica, { from: 1, to: 4 });
  expect(replica.replica.counters.get("hashes-compared")).toBe(1);
  expect(stop(replica)).toBeNull();
});

test("a leader sends its hash to every follower once a second, and followers do not send theirs", () => {
  const replica = new LoneReplica();
  replica.winElection();
  replica.receive({
    ...{ kind: "append-response", from: two, to: one, term: term(1) },
    answer: { kind: "accepted", index: logIndex(1) },
  });
  replica.wait(1);
  expect(
    replica.hashes.map((sent) => ({ ...sent, to: Number(sent.to), index: Number(sent.index) })),
  ).toEqual([
    { to: 2, index: 1, hash: 0 },
    { to: 3, index: 1, hash: 0 },
  ]);
  const beat = () =>
    replica.receive({
      ...{ kind: "heartbeat-response", from: two, to: one, term: term(1), matchIndex: logIndex(1) },
      round: replica.replica.state.role.kind === "leader" ? replica.replica.state.role.round : 0,
    });
  for (let passed = 0; passed < divergenceCheckTiming.hashIntervalMs; passed += 100) {
    replica.wait(100);
    beat();
  }
  expect(replica.hashes).toHaveLength(4);
  const silent = follower(2);
  silent.wait(divergenceCheckTiming.hashIntervalMs);
  expect(silent.hashes).toEqual([]);
});

test("if a snapshot skips past the entry of a pending hash, the next hash is compared instead", () => {
  const counters = new Counters();
  const check = new DivergenceCheck(counters);
  check.onPeerHash(two, { index: logIndex(5), hash: 1 }, { applied: logIndex(3), ours: 0 });
  // The server has installed a snapshot that covers the log up to entry 8.
  check.onPeerHash(two, { index: logIndex(9), hash: 2 }, { applied: logIndex(8), ours: 0 });
  expect(check.awaitedIndex).toBe(logIndex(9));
  check.onApplied(3);
  expect(check.divergence).toMatchObject({ index: 9, theirs: 2, ours: 3 });
});
