/** Tests etcd writes that request the previous values (`prev_kv`), on a simulated cluster. */
import { expect, test } from "bun:test";
import { transact } from "../../../src/gateway/etcd/keys/transactions.ts";
import { compact, put } from "../../../src/gateway/etcd/keys/writes.ts";
import { putRequest, requestOp, txnRequest } from "../../../src/gateway/etcd/messages.ts";
import type { ChangeFeed } from "../../../src/gateway/etcd/watches/change-feed.ts";
import { storeLimits } from "../../../src/operations/command.ts";
import { simulatedEtcd } from "./simulated-etcd.ts";

const write = (key: string, bytes: number, prevKv = false) =>
  putRequest.create({ key, value: new Uint8Array(bytes), prevKv });
const keys = (count: number) => Array.from({ length: count }, (_, at) => `k${10_000 + at}`);

test("concurrent puts return their previous values even if these exceed the session's reply cache", async () => {
  const { store } = await simulatedEtcd();
  for (const key of keys(40)) await put(store, write(key, 100_000));
  const responses = await Promise.all(keys(40).map((key) => put(store, write(key, 1, true))));
  expect(responses.map(({ prevKv }) => prevKv?.value.length)).toEqual(Array(40).fill(100_000));
});

test("a put with a near-maximum value still returns the previous value", async () => {
  const { store } = await simulatedEtcd();
  await put(store, write("k", 3));
  const { prevKv } = await put(store, write("k", storeLimits.valueBytesMax - 100, true));
  expect(prevKv?.value).toHaveLength(3);
});

test("a multi-page delete returns all its keys, except those that the transaction had already deleted", async () => {
  const { store } = await simulatedEtcd();
  const all = keys(storeLimits.listKeysMax + 2);
  await Promise.all(all.map((key) => put(store, write(key, 1))));
  const success = [
    requestOp.create({ requestDeleteRange: { key: all[0]!, rangeEnd: "", prevKv: false } }),
    requestOp.create({ requestDeleteRange: { key: "k", rangeEnd: "l", prevKv: true } }),
  ];
  const { responses } = await transact(store, txnRequest.create({ success }));
  expect(responses[1]?.responseDeleteRange?.prevKvs.map(({ key }) => key)).toEqual(all.slice(1));
});

test("a compaction waits until earlier writes have read their previous values", async () => {
  const { store, cluster } = await simulatedEtcd();
  // With a key this long, the previous value is fetched by a separate list request after the write.
  const key = "k".repeat(2000);
  const { header } = await put(store, write(key, 3));
  const request = store.request.bind(store);
  store.request = async (operation, isStale) => {
    if (operation.kind === "list") await cluster.advance("1s");
    return request(operation, isStale);
  };
  const replacing = put(store, write(key, 1, true));
  await cluster.advance("100ms");
  const feed = { prepareCompaction: async () => undefined } as unknown as ChangeFeed;
  await compact(store, feed, header!.revision + 1);
  expect((await replacing).prevKv?.value).toHaveLength(3);
});
