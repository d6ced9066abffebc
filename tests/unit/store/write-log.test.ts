/** Tests what the store remembers about writes to cache entries. */
import { expect, test } from "bun:test";
import { generationItemsMax, WriteLog } from "../../../src/store/caches/write-log.ts";
import { restoreStore, storeSections } from "../../../src/store/snapshot-sections.ts";
import { createStore, setLevel } from "../../../src/store/store.ts";

const entry = (name: string) => `~boat-cache/c/:${name}`;
const deleteRange = (range: object) => ({
  kind: "delete-range",
  prefix: "",
  from: "",
  to: "",
  ...range,
});

function fillGenerations(log: WriteLog, count: number, firstIndex: number): void {
  for (let at = 0; at < count * generationItemsMax; at++)
    log.addOperation({ kind: "delete", key: entry(`other/${firstIndex + at}`) }, firstIndex + at);
}

test.each([
  [{ kind: "delete", key: entry("key") }, true],
  [{ kind: "delete", key: entry("ke") }, false],
  [{ kind: "incr", key: entry("key"), by: 1 }, true],
  [{ kind: "txn", success: [], failure: [{ kind: "delete", key: entry("key") }] }, true],
  [{ kind: "txn", success: [{ kind: "get", key: entry("key") }], failure: [] }, false],
  [{ kind: "restore-begin" }, true],
  [deleteRange({}), true],
  [deleteRange({ from: "a" }), true],
  [deleteRange({ prefix: entry("key") }), true],
  [deleteRange({ prefix: entry("l") }), false],
  [deleteRange({ from: entry("ka"), to: entry("kz") }), true],
  [deleteRange({ from: entry("la"), to: entry("lz") }), false],
  [deleteRange({ from: entry("ke"), to: entry("ke\0") }), false],
  [deleteRange({ from: entry("key"), to: entry("key") }), false],
  [deleteRange({ to: "~boat-cache/" }), false],
  [deleteRange({ from: "~boat-cache0" }), false],
])("%j names the key: %p", (operation, isNamed) => {
  const log = new WriteLog();
  log.addOperation(operation, 7);
  expect(log.writtenAt(entry("key"))).toBe(isNamed ? 7 : 0);
});

test("a long prefix covers its keys", () => {
  const log = new WriteLog();
  log.addOperation(deleteRange({ prefix: entry("k".repeat(1000)) }), 7);
  expect(log.writtenAt(entry("k".repeat(1001)))).toBe(7);
});

test("a write that has been forgotten counts for every key", () => {
  const log = new WriteLog();
  log.addOperation({ kind: "delete", key: entry("key") }, 7);
  fillGenerations(log, 1, 10);
  expect([log.writtenAt(entry("key")), log.writtenAt(entry("never"))]).toEqual([7, 0]);
  fillGenerations(log, 1, 100_000);
  const horizon = 10 + generationItemsMax - 2;
  expect([log.writtenAt(entry("key")), log.writtenAt(entry("never"))]).toEqual([horizon, horizon]);
});

test("a store that was loaded from a snapshot forgets the same writes", () => {
  const store = createStore();
  setLevel(store, 10);
  fillGenerations(store.cacheWrites, 2.5, 10);
  const [blocks, loader] = [storeSections(store), restoreStore(10)];
  for (let block = blocks.next(); block !== null; block = blocks.next())
    if (block.bytes.length > 0) expect(loader.add(block)).toBe("added");
  const logs = [store.cacheWrites, loader.finish().cacheWrites];
  const keys = ["never", "other/20000", "other/40000"].map(entry);
  for (const firstIndex of [100_000, 200_000]) {
    const [original, loaded] = logs.map((log) => keys.map((key) => log.writtenAt(key)));
    expect(loaded).toEqual(original);
    for (const log of logs) fillGenerations(log, 0.75, firstIndex);
  }
});

test("a snapshot block must consist of whole items", () => {
  for (const length of [0, 10, 25])
    expect(new WriteLog().deserialize(new Uint8Array(length))).toBe(false);
});
