/**
 * Tests counts and reverse lists, both on nodes that support them and with the fallback to ordinary
 * pages.
 */
import { expect, test } from "bun:test";
import { millis, noRevision, revision } from "../../../src/base/ids.ts";
import type { ListedReply } from "../../../src/client/pages.ts";
import { countPages, joinPages, readPagesInOrder } from "../../../src/connection/pages.ts";
import {
  type ListOperation,
  listAllKeys,
  type ReadOperation,
} from "../../../src/operations/command.ts";
import { deleteKey, putValue } from "../../../src/store/keys/keyspace.ts";
import { createLease } from "../../../src/store/leases/leases.ts";
import { createStore, readStore } from "../../../src/store/store.ts";

/**
 * Counts the keys under a prefix at revision `at`, and returns the count followed by the kinds of
 * the requests sent. The prefix has ten keys at revision 2 and seven at revision 3, which also adds
 * keys outside it. Each request scans at most four keys.
 */
function count(at: number) {
  const store = createStore({ countKeysMax: 4 });
  for (const key of ["a", ...[..."0123456789"].map((digit) => `k${digit}`), "z"])
    putValue(store, key, new Uint8Array(), { revision: revision(2), lease: 0 });
  for (const key of ["k0", "k4", "k9"]) deleteKey(store, key, revision(3));
  for (const key of "bcdef")
    putValue(store, key, new Uint8Array(), { revision: revision(3), lease: 0 });
  const sent: string[] = [];
  const read = async (operation: ReadOperation) => {
    sent.push(operation.kind);
    return readStore(store, operation) as never;
  };
  return countPages(read, { prefix: "k", from: "", to: "" }, revision(at)).then(({ keys }) => [
    keys,
    ...sent,
  ]);
}

test("the current keys are counted in a single request", async () => {
  expect(await count(noRevision)).toEqual([7, "count"]);
});

test("after many changes, each request scans a limited number of keys, and the pages add up to the total", async () => {
  expect(await count(2)).toEqual([10, "count", "count", "count"]);
});

test("a count equals the list's length at every revision, and needs only one request if there were few changes", () => {
  const store = createStore({ countKeysMax: 500 });
  const keyOf = (at: number) => `k${at % 7}/${at}`.padEnd(40, "x");
  for (let at = 0; at < 900; at++)
    putValue(store, keyOf(at), new Uint8Array(), { revision: revision(2), lease: 0 });
  for (let at = 3; at < 60; at++) {
    const key = keyOf(890 + ((at * at) % 23));
    if (at % 3 > 0) putValue(store, key, new Uint8Array(), { revision: revision(at), lease: 0 });
    else deleteKey(store, key, revision(at));
  }
  const ranges = [{}, { prefix: "k3" }, { from: keyOf(8), to: keyOf(894) }, { after: keyOf(891) }];
  for (const range of [...ranges, { from: "k5", to: "k2" }, { prefix: "k2", after: keyOf(5) }]) {
    for (let at = 2; at <= store.keys.revision; at += 5) {
      const list = { ...listAllKeys, ...range, revision: revision(at) };
      const { items } = readStore(store, list) as ListedReply;
      const counted = readStore(store, { ...list, kind: "count" });
      expect(counted).toMatchObject({ keys: items.length, continueAfter: null });
    }
  }
});

test("a count at a recent revision does not scan the range's deleted keys", () => {
  const store = createStore();
  const keys = Array.from({ length: 1000 }, (_, at) => `k${at}`);
  for (const key of keys)
    putValue(store, key, new Uint8Array(), { revision: revision(2), lease: 0 });
  for (const key of keys.slice(2)) deleteKey(store, key, revision(3));
  for (const key of keys.slice(0, 2)) deleteKey(store, key, revision(4));
  const { lookups } = store.keys;
  const range = { prefix: "k", from: "", to: "", after: "" };
  const counted = readStore(store, { kind: "count", ...range, revision: revision(3) });
  expect(counted).toMatchObject({ keys: 2, continueAfter: null });
  expect(store.keys.lookups - lookups).toBeLessThan(10);
});

test("a lease's keys are listed in sorted order across pages", () => {
  const store = createStore({ listBytesMax: 12 });
  createLease(store.leases, { id: 7, origin: "grant", ttlMs: 1000, now: millis(0) });
  for (const key of "cadb")
    putValue(store, key, new Uint8Array(), { revision: revision(2), lease: key === "b" ? 0 : 7 });
  const page = (after: string) => readStore(store, { kind: "lease-keys", lease: 7, after });
  expect(page("")).toMatchObject({ keys: ["a", "c"], hasMore: true });
  expect(page("c")).toMatchObject({ keys: ["d"], hasMore: false });
});

test("a reverse list at an earlier revision returns that revision's keys", async () => {
  const store = createStore();
  const keys = Array.from({ length: 900 }, (_, at) => `k${1000 + at}`.padEnd(30, "x"));
  for (const key of [...keys, "z"])
    putValue(store, key, Uint8Array.of(1), { revision: revision(2), lease: 0 });
  for (const key of keys.filter((_, at) => at % 3 === 0)) deleteKey(store, key, revision(3));
  let requests = 0;
  const read = async (operation: ListOperation) => {
    requests += 1;
    return readStore(store, operation) as ListedReply;
  };
  const first = {
    ...listAllKeys,
    prefix: "k",
    limit: 200,
    includeValues: true,
    revision: revision(2),
  };
  const { items } = await joinPages(
    readPagesInOrder(read, first, { isReversed: true, keysMax: 500 }),
  );
  expect(items.map(({ key }) => key)).toEqual(keys.toReversed().slice(0, 500));
  expect(requests).toBe(3);
});
