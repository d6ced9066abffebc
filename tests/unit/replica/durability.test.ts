/**
 * Tests the durability gate, which makes a server write its state to disk before it responds (Raft
 * paper §5.1, "before responding to RPCs").
 */

import { describe, expect, test } from "bun:test";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { logIndex, millis, nodeId, term } from "../../../src/base/ids.ts";
import { putOperation } from "../../../src/operations/command.ts";
import type { Message } from "../../../src/raft/message.ts";
import type { Entry } from "../../../src/raft/types.ts";
import { DiskError } from "../../../src/storage/disk.ts";
import { batchHeaderRecordBytes } from "../../../src/storage/record.ts";
import { LoneReplica, writeRequest } from "../../support/harness/lone-replica.ts";

const [one, two, three] = [nodeId(1), nodeId(2), nodeId(3)];
const emptyLog = { index: logIndex(0), term: term(0) };

const voteRequest = (t: number): Message => ({
  ...{ kind: "vote-request", from: two, to: one, term: term(t) },
  ...{ lastEntry: emptyLog, reason: "timeout" },
});

const entry = (index: number, t: number): Entry => ({
  ...{ index: logIndex(index), term: term(t), time: millis(0) },
  ...{ kind: "noop", body: null },
});

const append = (t: number, entries: readonly Entry[], commit = 0): Message => ({
  ...{ kind: "append-request", from: two, to: one, term: term(t), previous: emptyLog },
  ...{ entries, commitIndex: logIndex(commit) },
});

const heartbeat = (t: number, round: number): Message => ({
  ...{
    kind: "heartbeat",
    clusterTime: millis(0),
    from: two,
    to: one,
    term: term(t),
    commitIndex: logIndex(0),
    round,
  },
});

const put = (id: number, sequence: number) =>
  writeRequest(id, {
    ...{ kind: "request", session: 2, sequence, acknowledged: 1 },
    operation: putOperation("k", encodeUtf8(`v${sequence}`)),
  });

/** Returns a server that has durably stored term 1 and has not voted. */
function inTermOne(): LoneReplica {
  const replica = new LoneReplica();
  replica.receive({
    ...{ kind: "heartbeat-response", from: two, to: one, term: term(1) },
    ...{ round: 0, matchIndex: logIndex(0) },
  });
  replica.finishSyncs();
  return replica;
}

const kinds = (messages: readonly Message[]): string[] => messages.map(({ kind }) => kind);

describe("votes and acknowledgments wait for the disk", () => {
  test("a vote is sent only after it is durable", () => {
    const replica = new LoneReplica();
    expect(replica.receive(voteRequest(1)).messages).toEqual([]);
    expect(replica.syncsInFlight).toBe(1);
    const { messages } = replica.finishSync();
    expect(messages).toMatchObject([{ kind: "vote-response", answer: "granted", term: 1 }]);
  });

  test("an append is acknowledged only after its entries are durable", () => {
    const replica = new LoneReplica();
    expect(replica.receive(append(1, [entry(1, 1)])).messages).toEqual([]);
    expect(replica.finishSync().messages).toMatchObject([
      { kind: "append-response", answer: { kind: "accepted", index: 1 } },
    ]);
  });

  test("a vote waits for its own fsync even if its term is already durable", () => {
    const replica = inTermOne();
    expect(replica.receive(voteRequest(1)).messages).toEqual([]);
    expect(replica.syncsInFlight).toBe(1);
    expect(replica.finishSync().messages).toMatchObject([{ answer: "granted", term: 1 }]);
  });

  test("a vote that was sent survives a power cut", () => {
    const replica = inTermOne();
    replica.receive(voteRequest(1));
    expect(kinds(replica.finishSync().messages)).toEqual(["vote-response"]);
    replica.disk.crash("lose-all");
    const { state } = new LoneReplica({ disk: replica.disk }).replica;
    expect({ term: state.term, votedFor: state.votedFor }).toEqual({
      term: term(1),
      votedFor: two,
    });
  });

  test("an acknowledgment waits for its entries to be synced even if the term is already durable", () => {
    const replica = inTermOne();
    expect(replica.receive(append(1, [entry(1, 1)])).messages).toEqual([]);
    expect(replica.finishSync().messages).toMatchObject([{ answer: { index: 1 } }]);
  });

  test("a candidate requests votes only after its vote for itself is durable", () => {
    const replica = new LoneReplica();
    replica.wait(1200);
    const granted = { from: two, to: one, answer: "granted", term: term(1) } as const;
    expect(replica.receive({ kind: "pre-vote-response", ...granted }).messages).toEqual([]);
    expect(kinds(replica.finishSync().messages)).toEqual(["vote-request", "vote-request"]);
  });

  test("no message is sent in a new term until that term is durable", () => {
    const replica = new LoneReplica();
    expect(replica.receive(heartbeat(3, 1)).messages).toEqual([]);
    expect(replica.finishSync().messages).toMatchObject([{ kind: "heartbeat-response", term: 3 }]);
  });

  test("entries that arrive during an fsync are acknowledged only after the next fsync", () => {
    const replica = new LoneReplica();
    replica.receive(append(1, [entry(1, 1)]));
    replica.receive(append(1, [entry(1, 1), entry(2, 1)]));
    const first = replica.finishSync().messages;
    expect(first.map((m) => m.kind === "append-response" && m.answer)).toEqual([
      { kind: "accepted", index: logIndex(1) },
    ]);
    expect(replica.finishSync().messages).toMatchObject([{ answer: { index: 2 } }]);
  });

  test("a pending acknowledgment is dropped if the term changes", () => {
    const replica = new LoneReplica();
    replica.receive(append(1, [entry(1, 1)]));
    const successor = { from: three, to: one, term: term(2), reason: "transfer" } as const;
    replica.receive({
      kind: "vote-request",
      ...successor,
      lastEntry: { index: logIndex(1), term: term(1) },
    });
    const first = replica.finishSync().messages;
    const second = replica.finishSync().messages;
    expect([...first, ...second].filter(({ term: t }) => t === 1)).toEqual([]);
  });
});

describe("other messages do not wait for the disk", () => {
  test("a leader sends its entries before they are durable, and can commit without its own disk", () => {
    const replica = new LoneReplica();
    replica.winElection();
    const before = replica.replica.state.log.lastIndex;
    replica.receive(accepted(two, before));
    const { messages } = replica.request(put(1, 1));
    expect(replica.syncsInFlight).toBe(1);
    expect(messages).toMatchObject([{ kind: "append-request", to: 2, entries: [{ index: 2 }] }]);
    replica.receive(accepted(two, before + 1));
    expect(replica.replica.state.commitIndex).toBe(logIndex(before));
    replica.receive(accepted(three, before + 1));
    expect(replica.replica.state.commitIndex).toBe(logIndex(before + 1));
    expect(replica.syncsInFlight).toBe(1);
  });

  test("a heartbeat response does not wait for entries that are being written", () => {
    const replica = new LoneReplica();
    replica.receive(heartbeat(1, 1));
    replica.finishSyncs();
    replica.receive(append(1, [entry(1, 1)]));
    expect(replica.syncsInFlight).toBe(1);
    expect(kinds(replica.receive(heartbeat(1, 2)).messages)).toEqual(["heartbeat-response"]);
  });
});

const accepted = (from: typeof two, index: number): Message => ({
  ...{ kind: "append-response", from, to: one, term: term(1) },
  answer: { kind: "accepted", index: logIndex(index) },
});

describe("group commit", () => {
  test("only one fsync is in flight, and all writes that arrive in the meantime share the next one", () => {
    const replica = new LoneReplica({ peers: 1 });
    replica.wait(1200);
    replica.finishSyncs();
    replica.request(writeRequest(1, { kind: "register", nonce: 1 }));
    for (let id = 1; id <= 50; id++) {
      expect(replica.request(put(id, id)).responses).toEqual([]);
      expect(replica.syncsInFlight).toBe(1);
    }
    expect(replica.finishSync().responses).toHaveLength(1);
    expect(replica.syncsInFlight).toBe(1);
    expect(replica.finishSync().responses).toHaveLength(50);
    expect(replica.syncsInFlight).toBe(0);
  });

  test("an idle server writes one trailer without an fsync", () => {
    const replica = new LoneReplica();
    replica.receive(append(1, [entry(1, 1)]));
    replica.finishSyncs();
    const appends = () => replica.last?.disk.map(({ kind }) => kind) ?? [];
    replica.wait(100);
    expect(appends()).toEqual([]);
    replica.wait(100);
    expect(appends()).toEqual(["append"]);
    replica.wait(1000);
    expect(appends()).not.toContain("append");
  });
});

describe("a server that is shutting down", () => {
  const lastAppend = (replica: LoneReplica) => {
    const effect = replica.last?.disk.at(-1);
    return effect?.kind === "append" ? effect.bytes.length : null;
  };

  test("writes the journal trailer as soon as the in-flight fsync completes", () => {
    const replica = new LoneReplica();
    replica.receive(append(1, [entry(1, 1)]));
    replica.handle({ kind: "prepare-stop" });
    expect(lastAppend(replica)).toBeNull();
    // The server must not busy-loop while it waits for the fsync.
    expect(replica.last!.wakeAt).toBeGreaterThan(0);
    replica.finishSync();
    expect(lastAppend(replica)).toBe(batchHeaderRecordBytes);
  });

  test("records the cluster time before it writes the trailer, if there are leases", () => {
    const replica = new LoneReplica({ peers: 1 });
    replica.wait(1200);
    replica.finishSyncs();
    replica.request(writeRequest(1, { kind: "register", nonce: 1 }));
    replica.finishSyncs();
    const operation = { kind: "lease-grant", ttlMs: 60_000, lease: 0 } as const;
    replica.request(
      writeRequest(2, { kind: "request", session: 3, sequence: 1, acknowledged: 1, operation }),
    );
    replica.finishSyncs();
    replica.handle({ kind: "prepare-stop" });
    expect(replica.syncsInFlight).toBe(1);
    replica.finishSync();
    expect(lastAppend(replica)).toBe(batchHeaderRecordBytes);
  });

  test("ignores incoming datagrams, because they could cause more writes", () => {
    const replica = new LoneReplica();
    replica.handle({ kind: "prepare-stop" });
    replica.receive(append(1, [entry(1, 1)]));
    expect(replica.syncsInFlight).toBe(0);
  });
});

describe("disk errors", () => {
  const broken = new DiskError({ code: "io", operation: "startSync", file: "node1.log" });

  test("a failed fsync stops the server, which then sends nothing", () => {
    const replica = new LoneReplica();
    replica.receive(voteRequest(1));
    const { messages } = replica.failSync(broken);
    expect(messages).toEqual([]);
    expect(replica.last?.stop?.details).toMatchObject({ code: "disk-failed", exitCode: 7 });
    expect(replica.receive(heartbeat(1, 1)).messages).toEqual([]);
    expect(replica.last?.stop).not.toBeNull();
  });

  test("a full disk has its own error code", () => {
    const replica = new LoneReplica();
    const full = new DiskError({ code: "disk-full", operation: "append", file: "node1.log" });
    replica.handle({ kind: "disk-failed", error: full });
    expect(replica.last?.stop?.details).toMatchObject({ code: "disk-full", exitCode: 7 });
  });

  test("a leader with a stalled disk steps down and does not campaign until the disk recovers", () => {
    const replica = new LoneReplica();
    replica.winElection();
    replica.request(put(1, 1));
    expect(replica.syncsInFlight).toBe(1);
    for (let round = 0; round < 40; round++) {
      replica.wait(60);
      replica.receive(heartbeatResponse(two, replica));
      replica.receive(heartbeatResponse(three, replica));
    }
    expect(replica.replica.state.role.kind).toBe("follower");
    expect(replica.wait(5000).messages).toEqual([]);
    replica.finishSyncs();
    expect(kinds(replica.wait(1200).messages)).toContain("pre-vote-request");
  });
});

/** Returns a follower's response to the replica's latest heartbeat round. */
function heartbeatResponse(from: typeof two, { replica }: LoneReplica): Message {
  const { role } = replica.state;
  const round = role.kind === "leader" ? role.round : 0;
  const last = replica.state.log.lastIndex;
  return { kind: "heartbeat-response", from, to: one, term: term(1), round, matchIndex: last };
}
