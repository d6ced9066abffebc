/** Tests the entries that the store keeps for messages. The simulator's model checks random logs. */
import { expect, spyOn, test } from "bun:test";
import { MessageFilter } from "../../../src/backup/messages.ts";
import { featureLevel } from "../../../src/base/ids.ts";
import { channelKeyOf } from "../../../src/operations/channel-keys.ts";
import { storeLimits } from "../../../src/operations/command.ts";
import { decodeCommand, encodeCommand } from "../../../src/operations/encoding.ts";
import { keptKeyOf, keptPrefixOf, parseKeptKey } from "../../../src/operations/kept-messages.ts";
import { levelOfOperation } from "../../../src/operations/levels.ts";
import { changePageSchema } from "../../../src/operations/watch-messages.ts";
import { readStore } from "../../../src/store/store.ts";
import { readChangePage } from "../../../src/store/watches/change-pages.ts";
import { createKey, put, SessionStore } from "./session-store.ts";

const prefixOf = (channel: string) => keptPrefixOf(channelKeyOf(channel));
const publish = (channel: string, keepMs?: number, bytes = 10) => ({
  kind: "publish",
  key: channelKeyOf(channel),
  count: 1,
  value: new Uint8Array(bytes),
  keepMs,
});
const txn = (...success) => ({
  kind: "txn",
  compare: { kind: "and", operands: [] },
  success,
  failure: [],
});

function entriesOf({ store: { keys, leases } }: SessionStore, channel: string) {
  const prefix = prefixOf(channel);
  return [...keys.keysFrom(prefix)]
    .filter((key) => key.startsWith(prefix))
    .map((key) => ({ ...parseKeptKey(prefix, key), ...leases.ttls.get(keys.leaseOf(key)) }));
}
const revisionsOf = (bench, channel) => entriesOf(bench, channel).map(({ revision }) => revision);

function setQuota(bench: SessionStore, bytes: number): void {
  const quota = { memoryBytes: bytes, diskBytes: bytes, historyBytes: 1e7 };
  bench.apply({ kind: "quota", quota });
}

function expectRestartable(bench: SessionStore): void {
  while (bench.store.slices.hasWork) bench.store.slices.advance();
  const { hash } = bench.machine;
  bench.restart();
  expect(bench.machine.hash).toBe(hash);
}

test("a message expires no earlier than the older ones of its own channel", () => {
  const bench = new SessionStore();
  for (const keepMs of [1000, 100, 5000, undefined]) bench.write(publish("a", keepMs));
  bench.write(txn(publish("a", 100), publish("a/b", 100)));
  const entries = [...entriesOf(bench, "a"), ...entriesOf(bench, "a/b")];
  const [first, short, long, hole, later, other] = entries.map(({ deadline }) => deadline);
  expect([short, hole, later]).toEqual([first, long, long]);
  expect([other < first, first < long]).toEqual([true, true]);
  expectRestartable(bench);
});

test.each([
  [100, 16],
  [1000, 128],
  [60_000, 256],
])("messages that are kept for %d ms expire in batches, less than %d ms late", (keepMs, stepMs) => {
  const bench = new SessionStore();
  // Each command takes a millisecond.
  for (let count = 0; count < 2 * stepMs; count++) bench.write(publish("a", keepMs));
  const entries = entriesOf(bench, "a");
  const ttlsMs = entries.map(({ ttlMs }) => ttlMs);
  expect([Math.min(...ttlsMs), Math.max(...ttlsMs)]).toEqual([keepMs, keepMs + stepMs - 1]);
  expect(new Set(entries.map(({ deadline }) => deadline)).size).toBeLessThanOrEqual(3);
});

test("a plain message searches no keys once the store has no kept messages", () => {
  const bench = new SessionStore();
  bench.write(put("~boat-cache/a/:entry", 1));
  bench.write(put("~boat-cache/a/:\xfftag", 1));
  bench.write(publish("a", 100));
  bench.write({ kind: "delete-range", prefix: prefixOf("a"), from: "", to: "" });
  const search = spyOn(bench.store.keys, "readableKeysBefore");
  bench.write(publish("a"));
  bench.write(txn(publish("a"), publish("b")));
  expect(search).not.toHaveBeenCalled();
});

test("plain messages leave one hole after a kept message, and nothing in other channels", () => {
  const bench = new SessionStore();
  const key = channelKeyOf("a");
  const asTransaction = txn(put(key, 1), { kind: "delete", key });
  const writes = [publish("a"), publish("a", 100), publish("a"), publish("a"), publish("b")];
  for (const write of [...writes, publish("a", 100), asTransaction]) bench.write(write);
  expect(entriesOf(bench, "a").map(({ count }) => count)).toEqual([1, 0, 1, 0]);
  expect(bench.store.keys.size).toBe(4);
  expectRestartable(bench);
});

test("a channel whose messages have expired leaves nothing behind", () => {
  const bench = new SessionStore();
  bench.write(put(channelKeyOf("a"), 5, { expiry: { kind: "ttl", ttlMs: 100_000 } }));
  for (const keepMs of [100, undefined, 100]) bench.write(publish("a", keepMs));
  for (let ms = 0; ms < 120; ms++) bench.write({ kind: "noop" });
  const { keys, leases } = bench.store;
  bench.apply({ kind: "expire", leases: [...leases.ttls.freeze()].map(({ lease }) => lease) });
  const sizes = [keys.size, keys.liveBytes, bench.store.keyLengths, leases.byId.size];
  expect([...sizes, leases.ttls.isEmpty]).toEqual([0, 0, 0, 0, true]);
});

test("eviction takes the oldest messages, and ordinary data always fits", () => {
  const bench = new SessionStore();
  setQuota(bench, 50_000);
  const revisions = Array.from(
    { length: 30 },
    () => bench.write(publish("a", 9000, 5000)).revision,
  );
  expect(revisionsOf(bench, "a")).toEqual(revisions.slice(-7));
  expect(bench.write(put("data", 35_000)).kind).toBe("written");
  expect(revisionsOf(bench, "a")).toEqual(revisions.slice(-2));
});

test.each([3, 2500])("a message that cannot be kept removes the %d older ones", (count) => {
  const bench = new SessionStore();
  setQuota(bench, 1_200_000);
  const other = bench.write(publish("a/b", 9000)).revision;
  for (let at = 0; at < count; at++) bench.write(publish("a", 9000));
  const { kind, revision } = bench.write(txn(publish("a", 9000, 1e6), publish("c", 9000)));
  expectRestartable(bench);
  expect(kind).toBe("transacted");
  const kept = ["a", "a/b", "c"].map((channel) => revisionsOf(bench, channel));
  expect(kept).toEqual([[], [other], [revision]]);
});

test("the messages of one transaction share the space", () => {
  const bench = new SessionStore();
  setQuota(bench, 50_000);
  bench.write(txn(publish("a", 9000, 30_000), publish("b", 9000, 30_000)));
  expect(["a", "b"].map((channel) => entriesOf(bench, channel).length)).toEqual([1, 0]);
});

test("a named key keeps messages within its quota and its rights", () => {
  const bench = new SessionStore();
  const other = bench.write(publish("other", 9000, 5000)).revision;
  const write = createKey(bench, "app", ["app/", "~boat-channel/raw/"], 12_000);
  const revisions = [1, 2, 3, 4].map(() => write(publish("app", 9000, 5000)).revision);
  expect(revisionsOf(bench, "app")).toEqual(revisions.slice(-2));
  expect(revisionsOf(bench, "other")).toEqual([other]);
  const kinds = [publish("other", 9000), publish("raw", 9000), publish("raw")].map(write);
  expect(kinds.map(({ kind }) => kind)).toEqual(["denied", "denied", "transacted"]);
});

test("keys that were written by hand under the prefix do not damage the store", () => {
  const bench = new SessionStore();
  const nextKey = (ahead: number) =>
    keptKeyOf(prefixOf("a"), { revision: bench.store.keys.revision + ahead, count: 1 });
  // So many writes are applied in slices, after the messages have been planned.
  const others = Array.from({ length: 2000 }, (_, at) => put(`${at}`, 0));
  bench.write(txn(...others, put(nextKey(1), 1), publish("a", 100)));
  expectRestartable(bench);
  bench.write(put(nextKey(2), 1));
  bench.write(publish("a", 100));
  expect(entriesOf(bench, "a")).toEqual([]);
  const long = "x".repeat(storeLimits.keyBytesMax - channelKeyOf("").length);
  bench.write(put(prefixOf(long), 0));
  bench.write(publish(long));
  const expiry = { kind: "at", expiresAt: Date.UTC(3999, 0) };
  bench.write(put(`${prefixOf("b")}!`, 0, { expiry }));
  bench.write(publish("b", 100));
  expectRestartable(bench);
});

test("below level 12, a message leaves no hole after a key that looks like a kept one", () => {
  const bench = new SessionStore(featureLevel(11));
  bench.write(put(keptKeyOf(prefixOf("a"), { revision: 1, count: 1 }), 1));
  bench.write(publish("a"));
  expect(bench.store.keys.size).toBe(1);
});

test("if kept messages are split, only their puts have the mark", () => {
  const bench = new SessionStore();
  bench.write({ ...publish("a", 100), count: 2 });
  const read = { kind: "history", key: channelKeyOf("a"), before: 0, limit: 10 };
  expect(readStore(bench.store, read).items.map(({ lease }) => lease)).toEqual([0, 1, 0, 1]);
});

test("keeping needs level 12, a valid duration and a name that the library could send", () => {
  expect([publish("a"), publish("a", 100)].map(levelOfOperation)).toEqual([11, 12]);
  const isDecoded = (operation) =>
    decodeCommand(
      encodeCommand({ kind: "request", session: 1, sequence: 1, acknowledged: 1, operation }),
    ) !== null;
  const invalid = [publish("a", 99), publish("a\xff", 100), publish("x".repeat(9000), 100)];
  expect([publish("a", 100), ...invalid].map(isDecoded)).toEqual([true, false, false, false]);
  expect(invalid.map((step) => isDecoded(txn(step)))).toEqual([false, false, false]);
});

test("a backup saves nothing of kept messages, but does save a channel's key with a TTL", () => {
  const bench = new SessionStore();
  const from = bench.write(publish("a", 100)).revision;
  const to = bench.write(
    put(channelKeyOf("a"), 5, { expiry: { kind: "ttl", ttlMs: 100 } }),
  ).revision;
  bench.write({ kind: "delete", key: channelKeyOf("a") });
  const query = { kind: "changes-without-caches", from, to, skip: 0 };
  const { items } = changePageSchema.decode(readChangePage(bench.store, query).bytes);
  const saved = new MessageFilter().filter(items, false);
  expect(saved.map(({ revision, value }) => [revision, value.length])).toEqual([[to, 5]]);
});

test.each([1000, 3000])(
  "the space that %d deletes free counts for the messages of their transaction",
  (count) => {
    const bench = new SessionStore();
    const keys = Array.from({ length: count }, (_, at) => `key/${at}`);
    for (const key of keys) bench.write(put(key, 100));
    setQuota(bench, 100 * count);
    bench.write(txn(...keys.map((key) => ({ kind: "delete", key })), publish("a", 60_000)));
    expectRestartable(bench);
    expect(entriesOf(bench, "a")).toHaveLength(1);
  },
);
