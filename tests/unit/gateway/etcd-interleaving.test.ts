/**
 * Tests etcd calls that need several requests to the cluster, when another client's write lands
 * between two of those requests.
 */
import { describe, expect, onTestFinished, test } from "bun:test";
import { range } from "../../../src/gateway/etcd/keys/ranges.ts";
import { transact } from "../../../src/gateway/etcd/keys/transactions.ts";
import { deleteRange, put } from "../../../src/gateway/etcd/keys/writes.ts";
import { acquire, proclaim, resign } from "../../../src/gateway/etcd/leases/locks.ts";
import {
  deleteRangeRequest,
  putRequest,
  rangeRequest,
  requestOp,
  txnRequest,
} from "../../../src/gateway/etcd/messages.ts";
import { ChangeFeed } from "../../../src/gateway/etcd/watches/change-feed.ts";
import { getOperation, type Operation, putOperation } from "../../../src/operations/command.ts";
import { simulatedEtcd } from "./simulated-etcd.ts";

const write = (key: string, byte: number, lease = 0) =>
  putOperation(key, Uint8Array.of(byte), { expiry: lease === 0 ? null : { kind: "lease", lease } });

/**
 * Starts a gateway. Leases 7 and 8 exist, and the key "k" has the value
 * 1 and lease 7.
 */
async function startGateway() {
  const { store, client } = await simulatedEtcd();
  const other = store.request.bind(store);
  for (const lease of [7, 8]) await other({ kind: "lease-grant", ttlMs: 60_000, lease });
  await other(write("k", 1, 7));
  const writes: Operation[] = [];
  store.request = async (operation, isStale) => {
    const reply = await other(operation, isStale);
    const next = writes.shift();
    if (next !== undefined) await other(next);
    return reply;
  };
  /**
   * Queues writes by another client. One write is applied after each of the gateway's next
   * requests, before the gateway receives the reply.
   */
  const interleave = (...operations: readonly Operation[]) => void writes.push(...operations);
  return { store, client, other, interleave };
}

describe("a concurrent write between two requests of one call does not affect", () => {
  test("the previous value that a put returns", async () => {
    const { store, interleave } = await startGateway();
    interleave(write("k", 3));
    const request = putRequest.create({ key: "k", value: Uint8Array.of(2), prevKv: true });
    const { header, prevKv } = await put(store, request);
    expect(prevKv).toMatchObject({ value: Uint8Array.of(1), modRevision: header!.revision - 1 });
  });

  test("the previous values that a delete returns", async () => {
    const { store, interleave } = await startGateway();
    interleave(write("k2", 3));
    const request = deleteRangeRequest.create({ key: "k", rangeEnd: "l", prevKv: true });
    expect(await deleteRange(store, request)).toMatchObject({
      deleted: 1,
      prevKvs: [{ key: "k" }],
    });
  });

  test("the count of a range with a limit", async () => {
    const { store, other, interleave } = await startGateway();
    for (const key of ["k1", "k2", "k3"]) await other(write(key, 1));
    interleave(write("k4", 1));
    const response = await range(store, rangeRequest.create({ key: "k", rangeEnd: "l", limit: 1 }));
    expect(response).toMatchObject({ count: 4, more: true });
  });

  test("a transaction's range at a past revision, although its other ranges see the write", async () => {
    const { store, interleave } = await startGateway();
    const success = [store.revision, 0].map((revision) =>
      requestOp.create({ requestRange: rangeRequest.create({ key: "k", revision }) }),
    );
    interleave(write("k", 2));
    const { responses } = await transact(store, txnRequest.create({ success }));
    expect(responses.map(({ responseRange }) => responseRange?.kvs[0]?.value[0])).toEqual([1, 2]);
  });
});

test("a leader whose key was deleted and recreated can neither proclaim nor resign", async () => {
  const { store, client, other } = await startGateway();
  const feed = new ChangeFeed(client);
  onTestFinished(() => feed.close());
  const waiter = { name: "job", lease: 7, value: Uint8Array.of(1) };
  const { leader } = await acquire({ store, feed }, waiter, new AbortController().signal);
  await other({ kind: "delete", key: leader.key });
  await other(write(leader.key, 2, 7));
  await expect(proclaim(store, leader, Uint8Array.of(3))).rejects.toThrow("not leader");
  await resign(store, leader);
  expect(await other(getOperation(leader.key))).toMatchObject({ value: Uint8Array.of(2) });
});
