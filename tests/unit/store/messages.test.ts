/** Tests what the store records for a transaction that puts and deletes a channel's key. */

import { expect, test } from "bun:test";
import { featureLevel } from "../../../src/base/ids.ts";
import { channelKeyOf } from "../../../src/operations/channel-keys.ts";
import { getOperation, storeLimits } from "../../../src/operations/command.ts";
import { watcherLimits } from "../../../src/operations/watch-messages.ts";
import { readStore } from "../../../src/store/store.ts";
import { ChangeLog } from "../../../src/store/watches/change-log.ts";
import { put, SessionStore } from "./session-store.ts";

const key = channelKeyOf("news");
const remove = (key) => ({ kind: "delete", key });
const txn = (...success) => ({
  kind: "txn",
  compare: { kind: "and", operands: [] },
  success,
  failure: [],
});
const message = (bytes, options?) => txn(put(key, bytes, options), remove(key));

/** Returns the first part of the latest revision, with the length of each value. */
function lastPart({ store: { keys } }: SessionStore) {
  const log = new ChangeLog(keys, { isNeeded: () => true, keptBytesMax: 0 });
  const part = { position: 0, changesMax: 100, bytesMax: watcherLimits.partBytesMax };
  const { changes, next } = log.changesAt(keys.revision, part, () => true);
  return { lengths: changes.map(({ value }) => value?.length ?? null), next };
}

test("a message is a put and a delete in one revision, which no read sees", () => {
  const bench = new SessionStore();
  const { revision } = bench.write(message(5, { expiry: { kind: "ttl", ttlMs: 1000 } }));
  expect(lastPart(bench).lengths).toEqual([5, null]);
  for (const at of [0, revision - 1, revision])
    expect(readStore(bench.store, getOperation(key, at))).toEqual({ kind: "absent" });
  const { keys, leases, keyLengths } = bench.store;
  expect([keys.size, keys.liveBytes, keyLengths, leases.byId.size]).toEqual([0, 0, 0, 0]);
});

test("other keys, and channels below level 9, record only their last write", () => {
  const old = new SessionStore(featureLevel(8));
  old.write(message(5));
  expect(lastPart(old).lengths).toEqual([]);
  const bench = new SessionStore();
  bench.write(txn(put("news", 5), remove("news")));
  expect(lastPart(bench).lengths).toEqual([]);
  bench.write(txn(put(key, 5), remove(key), put(key, 6)));
  expect(lastPart(bench).lengths).toEqual([6]);
  bench.write(txn(remove(key)));
  expect(lastPart(bench).lengths).toEqual([null]);
});

test("a snapshot keeps the messages in its history", () => {
  const bench = new SessionStore();
  for (const bytes of [1, 2]) bench.write(message(bytes));
  const { hash, store } = bench.machine;
  bench.restart();
  expect(lastPart(bench).lengths).toEqual([2, null]);
  expect([bench.machine.hash, bench.store.keys.historyBytes]).toEqual([
    hash,
    store.keys.historyBytes,
  ]);
});

test("a store above its quota accepts a message, and compacts messages like other writes", () => {
  const bench = new SessionStore();
  bench.write(put("data", 20_000));
  bench.apply({
    kind: "quota",
    quota: { memoryBytes: 10_000, diskBytes: 1e9, historyBytes: 50_000 },
  });
  expect(bench.write(put("more", 1)).kind).toBe("store-full");
  for (let count = 0; count < 20; count++)
    expect(bench.write(message(10_000)).kind).toBe("transacted");
  expect(bench.store.keys.historyBytes).toBeWithin(40_000, 61_000);
});

test("a large message reaches a watcher in one part, but two of them do not", () => {
  const [bench, bytes] = [new SessionStore(), watcherLimits.partBytesMax];
  bench.write(message(bytes));
  expect(lastPart(bench)).toEqual({ lengths: [bytes, null], next: null });
  const other = channelKeyOf("other");
  bench.write(txn(put(key, bytes), remove(key), put(other, bytes), remove(other)));
  expect(lastPart(bench)).toEqual({ lengths: [bytes, null], next: 2 });
});

test("messages count toward the size limit of a revision", () => {
  const bench = new SessionStore();
  const changeBytesMax = 2 * (storeLimits.changeHeaderBytes + key.length) + 1000;
  bench.store.keys.limits = { ...bench.store.keys.limits, changeBytesMax };
  expect([1000, 1001].map((bytes) => bench.write(message(bytes)).kind)).toEqual([
    "transacted",
    "range-too-large",
  ]);
});
