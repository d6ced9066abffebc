/** Tests etcd calls whose items are individually small but together reach a limit. */
import { expect, test } from "bun:test";
import { JsonValueReader } from "../../../src/gateway/etcd/json-values.ts";
import { checkTxn, operationsMax } from "../../../src/gateway/etcd/keys/checks.ts";
import { allLeases, grantLease, timeToLive } from "../../../src/gateway/etcd/leases/leases.ts";
import { rangeRequest, requestOp, txnRequest } from "../../../src/gateway/etcd/messages.ts";
import { firstLevelLimits } from "../../../src/operations/command.ts";
import { simulatedEtcd } from "./simulated-etcd.ts";

const upTo = (count: number) => Array.from({ length: count }, (_, at) => at + 1);

test("the operations of nested and enclosing transactions count toward the same limit", () => {
  const get = requestOp.create({ requestRange: rangeRequest.create({ key: "k" }) });
  const gets = (count: number) => upTo(count).map(() => get);
  const check = (inner: number) => () => {
    const nested = requestOp.create({ requestTxn: txnRequest.create({ success: gets(inner) }) });
    checkTxn(txnRequest.create({ success: [...gets(99), nested] }), operationsMax);
  };
  expect(check(28)).not.toThrow();
  expect(check(29)).toThrow("too many operations");
});

test("the list of leases is complete even if it spans several pages", async () => {
  const { store } = await simulatedEtcd();
  const ids = upTo(firstLevelLimits.listKeysMax + 1);
  await Promise.all(ids.map((ID) => grantLease(store, { ID, TTL: 60 })));
  expect(await allLeases(store)).toEqual(ids);
});

test("a nonexistent lease has a TTL of -1, even if a lease with a higher ID exists", async () => {
  const { store } = await simulatedEtcd();
  await grantLease(store, { ID: 8, TTL: 60 });
  expect(await timeToLive(store, { ID: 7, keys: false })).toMatchObject({ TTL: -1, grantedTTL: 0 });
  expect(await timeToLive(store, { ID: 8, keys: false })).toMatchObject({ grantedTTL: 60 });
});

test("a JSON request is rejected once its chunks exceed 3 MiB in total", () => {
  const values = new JsonValueReader();
  const read = () => [...values.read(Buffer.alloc(64 << 10, " "))];
  expect(upTo(48).flatMap(read)).toEqual([]);
  expect(read).toThrow("etcdserver: request is too large");
});
