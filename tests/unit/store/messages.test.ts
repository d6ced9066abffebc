/** Tests what the store records for a message, and for a write that joins several. */

import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { MessageFilter } from "../../../src/backup/messages.ts";
import { featureLevel } from "../../../src/base/ids.ts";
import { channelKeyOf } from "../../../src/operations/channel-keys.ts";
import { getOperation, storeLimits } from "../../../src/operations/command.ts";
import { decodeCommand, encodeCommand } from "../../../src/operations/encoding.ts";
import {
  joinLimits,
  joinMessages,
  splitChange,
  splitMessages,
} from "../../../src/operations/joined-messages.ts";
import { levelOfOperation } from "../../../src/operations/levels.ts";
import { changePageSchema, watcherLimits } from "../../../src/operations/watch-messages.ts";
import { readStore } from "../../../src/store/store.ts";
import { ChangeLog } from "../../../src/store/watches/change-log.ts";
import { readChangePage } from "../../../src/store/watches/change-pages.ts";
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
function lastPart({ store: { keys } }: SessionStore, takesJoined = false) {
  const log = new ChangeLog(keys, { isNeeded: () => true, keptBytesMax: 0 });
  const part = { position: 0, changesMax: 100, bytesMax: watcherLimits.partBytesMax, takesJoined };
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

const publish = (...lengths: number[]) => ({
  kind: "publish",
  key,
  ...joinMessages(lengths.map((length) => new Uint8Array(length))),
});

test("joined messages are two changes, which a watcher gets whole or split, even after a restart", () => {
  const bench = new SessionStore();
  bench.write(publish(3, 0, 5));
  for (const _ of ["before", "after"]) {
    expect(lastPart(bench).lengths).toEqual([3, null, 0, null, 5, null]);
    expect(lastPart(bench, true).lengths).toEqual([16, null]);
    expect(bench.store.keys.size).toBe(0);
    bench.restart();
  }
  expect(levelOfOperation(publish(1))).toBe(11);
});

test("at level 12, a transaction publishes on several channels in one revision", () => {
  const bench = new SessionStore();
  const onChannel = (name, operation) => ({ ...operation, key: channelKeyOf(`${name}`) });
  const steps = txn(publish(3, 5), onChannel("rooms", publish(7)));
  expect(levelOfOperation(steps)).toBe(12);
  bench.write(steps);
  for (const _ of ["before", "after"]) {
    expect(lastPart(bench).lengths).toEqual([3, null, 5, null, 7, null]);
    expect([lastPart(bench, true).lengths, bench.store.keys.size]).toEqual([
      [12, null, 7, null],
      0,
    ]);
    bench.restart();
  }
  // A later step replaces the messages, and must not inherit their count.
  bench.write(txn(publish(3, 5), put(key, 2), remove(key)));
  expect(lastPart(bench).lengths).toEqual([2, null]);
  const full = publish(...new Array(joinLimits.messagesMax).fill(0));
  const flood = txn(...Array.from({ length: 1000 }, (_, name) => onChannel(name, full)));
  expect(bench.write(flood)).toEqual({ kind: "range-too-large" });
});

test("no message or value passes for joined messages, whatever its bytes and its key's past", () => {
  const [bench, { value }] = [new SessionStore(), publish(1, 2)];
  const write = { ...put(key, 0), value };
  for (const operation of [{ kind: "publish", key, count: 1, value }, txn(write, remove(key))])
    for (const earlier of [[], [write], [write, write]]) {
      for (const one of earlier) {
        bench.write(one);
        expect(lastPart(bench).lengths).toEqual([7]);
      }
      bench.write(operation);
      expect(lastPart(bench).lengths).toEqual([7, null]);
    }
  bench.write(write);
  bench.write(publish(1, 2));
  expect(lastPart(bench).lengths).toEqual([1, null, 2, null]);
});

test("a node decodes only well-formed messages of a channel, within the limits", () => {
  const isAccepted = (operation) =>
    decodeCommand(
      encodeCommand({ kind: "request", session: 1, sequence: 1, acknowledged: 0, operation }),
    ) !== null;
  const { messagesMax, bytesMax } = joinLimits;
  const fitting = bytesMax - 2 * key.length;
  const most = Array(messagesMax).fill(0);
  const valid = [publish(storeLimits.valueBytesMax), publish(...most), publish(fitting, 0)];
  const invalid = [
    publish(...most, 0),
    publish(fitting, 1),
    { ...publish(1), key: "news" },
    { ...publish(1), count: 0 },
    { ...publish(3), count: 2 },
    { ...publish(1), count: 2, value: Uint8Array.of(2, 0, 0, 0, 7) },
    txn({ ...publish(3), count: 2 }),
    txn({ ...publish(1), key: "news" }),
  ];
  expect(valid.map(isAccepted)).not.toContain(false);
  expect(invalid.map(isAccepted)).not.toContain(true);
});

test("any bytes either split into their messages, or stay one change", () => {
  const lengths = fc.uint8Array({ max: 1, maxLength: 40 });
  fc.assert(
    fc.property(fc.nat(5), fc.oneof(lengths, fc.uint8Array()), (count, value) => {
      const messages = splitMessages(key, { count, value });
      if (messages !== null) expect(joinMessages(messages)).toEqual({ count, value });
      const change = { key, value, version: count, created: 2, revision: 2, lease: 0 };
      expect(splitChange(change)).toHaveLength(2 * (messages?.length ?? 1) - 1);
    }),
  );
});

test("a key's history lists joined messages one by one, and keeps them on one page if it can", () => {
  const bench = new SessionStore();
  const { revision } = bench.write(publish(1, 2));
  bench.write(publish(3));
  const page = (limit, before = 0) => {
    const { items, hasMore } = readStore(bench.store, { kind: "history", key, before, limit });
    return [...items.map(({ value }) => value?.length ?? "-"), hasMore].join(" ");
  };
  expect([6, 5, 3].map((limit) => page(limit))).toEqual([
    "- 3 - 2 - 1 false",
    "- 3 true",
    "- 3 true",
  ]);
  expect([4, 2].map((limit) => page(limit, revision + 1))).toEqual(["- 2 - 1 false", "- 2 true"]);
});

test("a backup saves nothing of joined messages, except that they removed a value", () => {
  const bench = new SessionStore();
  const saved = () => {
    const { revision } = bench.write(publish(1, 2, 3));
    const query = { kind: "changes", from: revision, to: revision, skip: 0 };
    const { items } = changePageSchema.decode(readChangePage(bench.store, query).bytes);
    return new MessageFilter().filter(items, false).map(({ value }) => value);
  };
  expect(saved()).toEqual([]);
  bench.write(put(key, 1));
  expect(saved()).toEqual([null]);
});
