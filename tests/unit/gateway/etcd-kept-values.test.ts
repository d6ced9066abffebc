/** Tests `ignore_value` and `ignore_lease`, which need a single request. */
import { expect, test } from "bun:test";
import { put } from "../../../src/gateway/etcd/keys/writes.ts";
import { putRequest } from "../../../src/gateway/etcd/messages.ts";
import { getOperation } from "../../../src/operations/command.ts";
import { simulatedEtcd } from "./simulated-etcd.ts";

async function withLeasedKey() {
  const { store } = await simulatedEtcd();
  const request = store.request.bind(store);
  const sent: string[] = [];
  const beforeWrite = { run: async () => {} };
  store.request = async (operation, isStale) => {
    sent.push(operation.kind);
    if (operation.kind === "txn") await beforeWrite.run();
    return request(operation, isStale);
  };
  await request({ kind: "lease-grant", ttlMs: 60_000, lease: 7 });
  await put(store, putRequest.create({ key: "k", value: Uint8Array.of(1), lease: 7 }));
  sent.length = 0;
  return { store, sent, beforeWrite, stored: () => request(getOperation("k")) };
}

test("a put keeps the key's lease with ignore_lease, and its value with ignore_value", async () => {
  const { store, sent, stored } = await withLeasedKey();
  await put(store, putRequest.create({ key: "k", value: Uint8Array.of(2), ignoreLease: true }));
  expect(sent).toEqual(["txn"]);
  expect(await stored()).toMatchObject({ lease: 7, value: Uint8Array.of(2), version: 2 });
  await put(store, putRequest.create({ key: "k", ignoreValue: true }));
  expect(await stored()).toMatchObject({ lease: 0, value: Uint8Array.of(2), version: 3 });
});

test("ignore_value keeps the value of a write that lands just before the put", async () => {
  const { store, beforeWrite, stored } = await withLeasedKey();
  beforeWrite.run = async () => {
    beforeWrite.run = async () => {};
    await put(store, putRequest.create({ key: "k", value: Uint8Array.of(9) }));
  };
  await put(store, putRequest.create({ key: "k", ignoreValue: true, lease: 7 }));
  expect(await stored()).toMatchObject({ lease: 7, value: Uint8Array.of(9) });
});

test("ignore_value fails if the key is missing, but a missing lease is reported first", async () => {
  const { store } = await withLeasedKey();
  const missing = { key: "other", ignoreValue: true };
  await expect(put(store, putRequest.create(missing))).rejects.toThrow("key not found");
  await expect(put(store, putRequest.create({ ...missing, lease: 8 }))).rejects.toThrow(
    "lease not found",
  );
});
