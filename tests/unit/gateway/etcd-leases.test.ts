/**
 * Tests etcd lease calls that need several requests, and streams that send more requests in total
 * than they may have pending.
 */
import { expect, test } from "bun:test";
import { openKeepAlive, timeToLive } from "../../../src/gateway/etcd/leases/leases.ts";
import { putOperation, storeLimits } from "../../../src/operations/command.ts";
import { settle } from "../../support/harness/stubs.ts";
import { simulatedEtcd } from "./simulated-etcd.ts";

test("a lease's keys are collected from all pages", async () => {
  const { cluster, store } = await simulatedEtcd(1);
  const lease = 7;
  await store.request({ kind: "lease-grant", ttlMs: 60_000, lease });
  const keys = ["a", "b", "c"];
  const expiry = { kind: "lease", lease };
  for (const key of keys) await store.request(putOperation(key, new Uint8Array(), { expiry }));
  const request = store.request.bind(store);
  store.request = async (operation) => {
    if (operation.kind !== "lease-keys") return request(operation);
    const reply = await request(operation);
    return { ...reply, keys: reply.keys.slice(0, 1), hasMore: reply.keys.length > 1 };
  };
  expect((await timeToLive(store, { ID: lease, keys: true })).keys).toEqual(keys);
  await cluster.close();
});

test("a keep-alive stream limits the number of pending requests, not the total number", async () => {
  const store = { header: () => ({}), renewLease: async () => 1000 };
  const errors = [];
  const stream = openKeepAlive(store, { send() {}, end: (error) => errors.push(error) });
  for (let round = 0; round < 3; round++) {
    for (let at = 0; at < storeLimits.leasesMax; at++) stream.receive({ ID: 1 });
    await settle();
  }
  expect(errors).toEqual([]);
});
