/** Regression tests. Each of them failed before its bug was fixed. */

import { expect, test } from "bun:test";
import type { Address } from "../../../src/base/address.ts";
import { encodeUtf8, toBinaryString } from "../../../src/base/bytes.ts";
import { logIndex, millis, nodeId, term } from "../../../src/base/ids.ts";
import { senderTiming } from "../../../src/protocol/reliable-transfer.ts";
import type { Message } from "../../../src/raft/message.ts";
import type { Entry } from "../../../src/raft/types.ts";
import { PendingWrites } from "../../../src/replica/pending-writes.ts";
import type { ReplicaInput } from "../../../src/replica/replica.ts";
import {
  getOperation,
  listAllKeys,
  putOperation,
  type StoreCommand,
} from "../../../src/store/operations/command.ts";
import type { ClientRequest } from "../../../src/store/operations/messages.ts";
import { encodeRequestBatch } from "../../harness/batches.ts";
import { fromClient, LoneReplica, writeRequest } from "../../harness/lone-replica.ts";

const [one, two, three] = [nodeId(1), nodeId(2), nodeId(3)];

const put = (session: number, sequence: number, value: Uint8Array): StoreCommand => ({
  kind: "request",
  session,
  sequence,
  acknowledged: 1,
  operation: putOperation(toBinaryString(encodeUtf8(`${session}-${sequence}`)), value),
});

const origin = (id: number) => ({ from: { host: "127.0.0.1", port: 30_000 }, id });
const pendingWrite = (id: number, session: number, sequence: number) => ({
  ...{ origin: origin(id), session, sequence, command: null, bytes: 10 },
});

test("a retry is not attached to another request that replaced its entry", () => {
  // Entry 6 of term 1 was truncated, and in term 3 the index belongs to another client. A retry of the first
  // request must not get the response of the second.
  const pendingWrites = new PendingWrites();
  pendingWrites.addWrite({ index: logIndex(6), ...pendingWrite(1, 2, 3), term: term(1) });
  pendingWrites.addWrite({ index: logIndex(6), ...pendingWrite(2, 9, 1), term: term(3) });
  expect(pendingWrites.attachRetry(origin(3), { session: 2, sequence: 3 }, term(3))).toBe(false);
  expect(pendingWrites.removeWrite(logIndex(6))).toMatchObject({ origin: origin(2), term: 3 });
});

test("a replaced write gets no response and is removed", () => {
  const pendingWrites = new PendingWrites();
  pendingWrites.addWrite({ index: logIndex(6), ...pendingWrite(1, 2, 3), term: term(1) });
  pendingWrites.addWrite({ index: logIndex(6), ...pendingWrite(2, 9, 1), term: term(3) });
  expect(pendingWrites.count).toBe(1);
  expect(pendingWrites.removeWrite(logIndex(6))?.origin).toEqual(origin(2));
  expect(pendingWrites.removeWrite(logIndex(6))).toBeNull();
});

test("the bytes of pending writes are limited", () => {
  const pendingWrites = new PendingWrites();
  const megabyte = 1 << 20;
  let count = 0;
  while (pendingWrites.hasRoomForWrite()) {
    count += 1;
    pendingWrites.addWrite({
      index: logIndex(count),
      ...pendingWrite(count, 2, count),
      term: term(1),
      bytes: megabyte,
    });
  }
  expect(count).toBe(64);
});

/** The leader of a single-server cluster that stores one megabyte in twenty values. */
function leaderWithMegabyte(): LoneReplica {
  const replica = new LoneReplica({ peers: 1 });
  replica.wait(1200);
  replica.finishSyncs();
  replica.request(writeRequest(1, { kind: "register", nonce: 1 }));
  replica.finishSyncs();
  // The session is entry 3, after the no-op and the feature level.
  for (let key = 1; key <= 20; key++) {
    replica.request(writeRequest(key, put(3, key, new Uint8Array(50_000))));
    replica.finishSyncs();
  }
  return replica;
}

const readAll = (id: number): ClientRequest => ({
  id,
  body: {
    kind: "read",
    operation: { ...listAllKeys, includeValues: true },
    consistency: "stale",
  },
});

test(`a datagram that requests gigabytes gets "busy" for most of its reads`, () => {
  const replica = leaderWithMegabyte();
  const { responses } = replica.request(...Array.from({ length: 500 }, (_, at) => readAll(at + 1)));
  const busy = responses.filter(({ outcome }) => outcome.kind === "busy");
  expect(busy.length).toBeGreaterThan(490);
});

const requestFrom = (from: Address, request: ClientRequest): ReplicaInput =>
  fromClient("request-batch", encodeRequestBatch([request]), { from });

test("a lost chunk of a response is sent again although thousands of other clients have sent requests", () => {
  const { replica } = leaderWithMegabyte();
  const from = { host: "10.0.0.1", port: 9000 };
  const chunksTo = (now: number, inputs: readonly ReplicaInput[]): number =>
    replica.handle(millis(now), inputs).datagrams.filter(({ to }) => to.port === from.port).length;
  expect(chunksTo(5000, [requestFrom(from, readAll(1))])).toBeGreaterThan(1);
  const operation = getOperation("absent");
  const read = { kind: "read", operation, consistency: "stale" } as const;
  for (let port = 10_000; port < 15_000; port++)
    replica.handle(millis(5001), [requestFrom({ ...from, port }, { id: 1, body: read })]);
  expect(chunksTo(5000 + senderTiming.firstTimeoutMs, [{ kind: "tick" }])).toBeGreaterThan(1);
});

test("a large response is sent to the exact source address, however it is written", () => {
  const replica = leaderWithMegabyte();
  const from = { host: "fe80::1%eth0", port: 0 };
  const effects = replica.replica.handle(millis(5000), [requestFrom(from, readAll(1))]);
  expect(effects.stop).toBeNull();
  expect(effects.datagrams.length).toBeGreaterThan(0);
  for (const { to } of effects.datagrams) expect(to).toEqual(from);
});

test("a leader that stops does not transfer leadership to a follower that does not respond", () => {
  const replica = new LoneReplica();
  replica.winElection();
  const accepted = (from: typeof two, index: number): Message => ({
    ...{ kind: "append-response", from, to: one, term: term(1) },
    answer: { kind: "accepted", index: logIndex(index) },
  });
  replica.receive(accepted(two, 1));
  replica.receive(accepted(three, 1));
  for (let beat = 0; beat < 5; beat++) {
    replica.wait(60);
    const { role } = replica.replica.state;
    const round = role.kind === "leader" ? role.round : 0;
    const answer = { from: three, to: one, term: term(1), round, matchIndex: logIndex(1) } as const;
    replica.receive({ kind: "heartbeat-response", ...answer });
  }
  const { messages } = replica.handle({ kind: "transfer-leadership", target: null });
  expect(messages.filter(({ kind }) => kind === "timeout-now")).toMatchObject([{ to: 3 }]);
});

test("a client gets no reply for an entry that replaced its write", () => {
  const replica = new LoneReplica();
  replica.winElection();
  const entry = (index: number, t: number): Entry => ({
    ...{ index: logIndex(index), term: term(t), time: millis(0), kind: "noop", body: null },
  });
  replica.request(writeRequest(1, { kind: "register", nonce: 1 }));
  replica.finishSyncs();
  const ends = { from: two, to: one, term: term(2) } as const;
  const previous = { index: logIndex(1), term: term(1) };
  const append = { kind: "append-request", ...ends, previous, entries: [entry(2, 2)] } as const;
  replica.receive({ ...append, commitIndex: logIndex(2) });
  replica.finishSyncs();
  const { responses } = replica.receive({ ...append, commitIndex: logIndex(2) });
  expect(responses.filter(({ outcome }) => outcome.kind === "replied")).toEqual([]);
});
