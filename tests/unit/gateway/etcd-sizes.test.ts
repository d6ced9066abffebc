/**
 * Tests requests at etcd's default limits. The expected responses come from etcd 3.7.4
 * (`verify etcd-random --sizes large`).
 */
import { expect, test } from "bun:test";
import { etcdError } from "../../../src/gateway/etcd/errors.ts";
import { JsonValueReader } from "../../../src/gateway/etcd/json-values.ts";
import { HistoryKeeper } from "../../../src/gateway/etcd/keys/history-keeper.ts";
import { transact } from "../../../src/gateway/etcd/keys/transactions.ts";
import { deleteRange, put } from "../../../src/gateway/etcd/keys/writes.ts";
import {
  allLeases,
  grantLease,
  revokeLease,
  timeToLive,
} from "../../../src/gateway/etcd/leases/leases.ts";
import * as m from "../../../src/gateway/etcd/messages.ts";
import { toKeyValue } from "../../../src/gateway/etcd/store.ts";
import { simulatedEtcd } from "./simulated-etcd.ts";

const bytes = (length, byte = 0) => new Uint8Array(length).fill(byte);
const putOf = (key, more = {}) => m.putRequest.create({ key, ...more });
const putOp = (key, more) => m.requestOp.create({ requestPut: putOf(key, more) });
const rangeOp = (fields) => m.requestOp.create({ requestRange: m.rangeRequest.create(fields) });
const txn = (success, more = {}) => m.txnRequest.create({ success, ...more });
const compare = (fields) => ({
  ...{ result: "EQUAL", target: "VALUE", rangeEnd: "", value: bytes(0) },
  ...{ version: 0, createRevision: 0, modRevision: 0, lease: 0, ...fields },
});
const upTo = (count) => Array.from({ length: count }, (_, at) => at);
const everything = { prefix: "", from: "", to: "" };

test("a write may contain up to 1.5 MiB, in either its key or its value", async () => {
  const { store } = await simulatedEtcd();
  const [fits, exceeds] = [(3 << 19) - 64, 3 << 19];
  await put(store, putOf("k", { value: bytes(fits) }));
  const long = putOf("k".repeat(fits), { value: bytes(1), prevKv: true });
  await put(store, long);
  expect((await put(store, long)).prevKv.key.length).toBe(fits);
  for (const send of [
    () => put(store, putOf("k", { value: bytes(exceeds) })),
    () => transact(store, txn([putOp("k", { value: bytes(exceeds) })])),
    () => deleteRange(store, m.deleteRangeRequest.create({ key: "k".repeat(exceeds) })),
  ])
    await expect(send()).rejects.toThrow("etcdserver: request is too large");
});

test("a transaction can compare and swap 700 kB, put 128 values of 10 kB, and nest 127 levels deep", async () => {
  const { store } = await simulatedEtcd();
  await put(store, putOf("c", { value: bytes(700_000, 1) }));
  const isOld = compare({ key: "c", value: bytes(700_000, 1) });
  let nested = txn([putOp("deep")]);
  for (const _ of upTo(127)) nested = txn([m.requestOp.create({ requestTxn: nested })]);
  for (const request of [
    txn([putOp("c", { value: bytes(700_000, 2) })], { compare: [isOld] }),
    txn(upTo(128).map((at) => putOp(`m${at}`, { value: bytes(10_000) }))),
    txn([], { compare: upTo(128).map(() => compare({ key: "c", result: "NOT_EQUAL" })) }),
    nested,
  ])
    expect((await transact(store, request)).succeeded).toBe(true);
  expect((await store.list(everything, { includeValues: false })).items).toHaveLength(130);
});

test("a multi-page range in a transaction sees earlier operations but not later ones", async () => {
  const { store } = await simulatedEtcd();
  for (const key of "abc") await put(store, putOf(key, { value: bytes(600_000) }));
  const range = rangeOp({ key: "a", rangeEnd: "z" });
  const { responses } = await transact(
    store,
    txn([range, putOp("a"), range, putOp("b"), putOp("d")]),
  );
  const versions = (at) =>
    responses[at].responseRange.kvs.map((kv) => `${kv.key}${kv.version}`).join();
  expect([versions(0), versions(2)]).toEqual(["a1,b1,c1", "a2,b1,c1"]);
});

test("a range at a future revision fails its transaction only if its branch is executed", async () => {
  const { store } = await simulatedEtcd();
  const future = rangeOp({ key: "k", revision: 99 });
  await expect(transact(store, txn([putOp("k"), future]))).rejects.toThrow("future revision");
  expect((await transact(store, txn([putOp("k")], { failure: [future] }))).header.revision).toBe(2);
});

test("deleting 600 KiB of keys uses one revision", async () => {
  const { store } = await simulatedEtcd();
  const keys = upTo(600).map((at) => `${at}`.padStart(1024, "0"));
  for (let at = 0; at < 600; at += 100)
    await transact(store, txn(keys.slice(at, at + 100).map((key) => putOp(key))));
  const request = m.deleteRangeRequest.create({ key: "0", rangeEnd: "1", prevKv: true });
  const { header, deleted, prevKvs } = await deleteRange(store, request);
  expect([header.revision - 7, deleted, prevKvs.length]).toEqual([1, 600, 600]);
});

test("a lease can have any 64-bit ID and a TTL of up to 285 years", async () => {
  const { store } = await simulatedEtcd();
  const ids = [-(2n ** 63n), -1n, 5, 2n ** 48n + 5n, 2n ** 63n - 1n];
  for (const [at, ID] of ids.entries()) {
    expect(m.leaseRequest.decode(m.leaseRequest.encode({ ID }))).toEqual({ ID });
    const [json] = new JsonValueReader().read(Buffer.from(`{"ID":${ID}}`));
    expect(m.leaseRequest.messageToJson(m.leaseRequest.messageFromJson(json))).toEqual({
      ID: `${ID}`,
    });
    expect(await grantLease(store, { ID, TTL: 9e9 })).toMatchObject({ ID, TTL: 9e9 });
    await put(store, putOf(`k${at}`, { lease: ID }));
    expect(await timeToLive(store, { ID, keys: true })).toMatchObject({ ID, keys: [`k${at}`] });
  }
  expect(new Set(await allLeases(store))).toEqual(new Set(ids));
  const isLess = async (at) => {
    const comparison = compare({ key: `k${at}`, target: "LEASE", result: "LESS", lease: ids[3] });
    return (await transact(store, txn([], { compare: [comparison] }))).succeeded;
  };
  expect(await Promise.all(upTo(5).map(isLess))).toEqual([true, true, true, false, false]);
  const { revision } = await revokeLease(store, -1n);
  const { items } = await store.list(everything, { revision: revision - 1 });
  expect(items.map((item) => toKeyValue(item).lease)).toEqual(ids);
  await expect(grantLease(store, { ID: 0, TTL: 9e9 + 1 })).rejects.toThrow("too large lease TTL");
});

test("the gateway keeps requesting ten minutes of history until the store accepts", async () => {
  const agreed = Promise.withResolvers();
  let attempts = 0;
  const keeper = new HistoryKeeper({
    request: async (operation) => {
      if (++attempts === 1) throw etcdError("timeout");
      agreed.resolve(operation);
      return { kind: "history-kept" };
    },
  });
  expect(await agreed.promise).toEqual({ kind: "keep-history", durationMs: 600_000 });
  keeper.close();
});

test("a watch ID keeps all 64 bits when it is encoded and decoded", () => {
  const cancel = m.watchRequest.create({ cancelRequest: { watchId: 2n ** 53n + 1n } });
  expect(m.watchRequest.decode(m.watchRequest.encode(cancel))).toEqual(cancel);
});

test("in a transaction, a limited range after a put reads only the keys it needs, and a range stops when the caller cancels", async () => {
  const { store } = await simulatedEtcd();
  for (const key of "abcdefgh") await put(store, putOf(key, { value: bytes(600_000) }));
  const request = store.request.bind(store);
  let listed = 0;
  store.request = async (...sent) => {
    const reply = await request(...sent);
    listed += reply.items?.length ?? 0;
    return reply;
  };
  const first = rangeOp({ key: "a", rangeEnd: "z", limit: 1 });
  const { responses } = await transact(store, txn([putOp("a"), first]));
  expect(responses[1].responseRange).toMatchObject({ kvs: [{ version: 2 }], count: 8, more: true });
  expect(listed).toBeLessThan(3);
  const caller = { cancelReason: new Error("left") };
  await expect(
    transact(store, txn([rangeOp({ key: "a", rangeEnd: "z" })]), caller),
  ).rejects.toThrow();
  expect(listed).toBeLessThan(6);
});
