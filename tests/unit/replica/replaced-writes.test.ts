/** Tests pending writes whose log entry was replaced by an entry from another leader. */
import { expect, test } from "bun:test";
import { logIndex, millis, nodeId, term } from "../../../src/base/ids.ts";
import type { Entry } from "../../../src/raft/types.ts";
import { PendingWrites } from "../../../src/replica/pending-writes.ts";
import { LoneReplica, writeRequest } from "../../support/harness/lone-replica.ts";

const [one, two] = [nodeId(1), nodeId(2)];

const origin = (id: number) => ({ from: { host: "127.0.0.1", port: 30_000 }, id });
const pendingWrite = (id: number, session: number, sequence: number) => ({
  ...{ origin: origin(id), session, sequence, command: null, bytes: 10 },
});

test("a retry is not attached to a different request that has replaced its entry", () => {
  // Entry 6 from term 1 was truncated, and in term 3 that index holds another client's write. A
  // retry of the first request must not receive the response to the second.
  const pendingWrites = new PendingWrites(() => {});
  pendingWrites.addWrite({ index: logIndex(6), ...pendingWrite(1, 2, 3), term: term(1) });
  pendingWrites.addWrite({ index: logIndex(6), ...pendingWrite(2, 9, 1), term: term(3) });
  expect(pendingWrites.attachRetry(origin(3), { session: 2, sequence: 3 }, term(3))).toBe(false);
  expect(pendingWrites.removeWrite(logIndex(6))).toMatchObject({ origin: origin(2), term: 3 });
});

test("a replaced write is dropped without a response", () => {
  const pendingWrites = new PendingWrites(() => {});
  pendingWrites.addWrite({ index: logIndex(6), ...pendingWrite(1, 2, 3), term: term(1) });
  pendingWrites.addWrite({ index: logIndex(6), ...pendingWrite(2, 9, 1), term: term(3) });
  expect(pendingWrites.count).toBe(1);
  expect(pendingWrites.removeWrite(logIndex(6))?.origin).toEqual(origin(2));
  expect(pendingWrites.removeWrite(logIndex(6))).toBeNull();
});

test("a client does not receive the reply to an entry that replaced its write", () => {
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
