/** What the console computes from the store: folders, searches, locks, and values as text. */

import { describe, expect, test } from "bun:test";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { revision } from "../../../src/base/ids.ts";
import { waiterKey } from "../../../src/client/locks/lock-queue.ts";
import { withinRights } from "../../../src/connection/visible-keys.ts";
import { differenceOf } from "../../../src/page/model/difference.ts";
import { folderLimits, parentOf, readFolder } from "../../../src/page/model/folders.ts";
import { inCausalOrder, journeyOf } from "../../../src/page/model/journey.ts";
import { hasQuorum } from "../../../src/page/model/link-state.ts";
import { readLocks } from "../../../src/page/model/lock-list.ts";
import { newSearch, searchNames } from "../../../src/page/model/name-search.ts";
import type { Read } from "../../../src/page/model/reader.ts";
import { partAround, partFrom, partLimits } from "../../../src/page/model/text-parts.ts";
import {
  fromEditable,
  indentJson,
  keyPieces,
  toEditable,
} from "../../../src/page/model/value-text.ts";
import { putValue } from "../../../src/store/keys/keyspace.ts";
import {
  covers,
  prefixGrants,
  rangeInterval,
  rightsOf,
} from "../../../src/store/operations/rights.ts";
import { createStore, readStore } from "../../../src/store/store.ts";

/** Each key has a revision of its own. `cost` counts what the page has asked for. */
function storeWith(keys: readonly string[], valueBytes = 1) {
  const store = createStore();
  for (const [at, key] of keys.entries())
    putValue(store, key, new Uint8Array(valueBytes), { revision: revision(at + 2), lease: 0 });
  const cost = { requests: 0, names: 0, valueBytes: 0 };
  const read: Read = async (operation) => {
    const reply = readStore(store, operation);
    cost.requests += 1;
    for (const { value } of reply.kind === "listed" ? reply.items : []) {
      cost.names += 1;
      cost.valueBytes += value?.length ?? 0;
    }
    return reply;
  };
  return { read, cost };
}

const numbered = (count: number, name: (number: string) => string): string[] =>
  Array.from({ length: count }, (_, at) => name(`${at}`.padStart(4, "0")));

const top = { prefix: "", from: "" };

describe("a folder", () => {
  test("has its keys and subfolders, without reading the keys below them", async () => {
    const { read, cost } = storeWith([
      ...numbered(2000, (n) => `a/${n}`),
      "a",
      "a0",
      "b/c/d",
      "\xff/1",
      "\xff/2",
    ]);
    const page = await readFolder(read, top);
    expect(page).toMatchObject({ total: 2005, next: null });
    expect(page.rows).toMatchObject([
      { kind: "key", name: "a", preview: { bytes: 1 } },
      { kind: "folder", name: "a/", keys: 2000 },
      { kind: "key", name: "a0" },
      { kind: "key", name: "b/c/d", preview: { bytes: 1 } },
      { kind: "folder", name: "\xff/", keys: 2 },
    ]);
    expect(cost.names).toBeLessThan(100);
    const { requests } = cost;
    expect(await readFolder(read, top, page)).toEqual(page);
    expect(cost.requests).toBe(requests + 1);
  });

  test("has each row on exactly one page", async () => {
    const names = numbered(120, (n) => (Number(n) % 3 === 0 ? `${n}/` : n));
    const { read } = storeWith(
      names.flatMap((name) => (name.endsWith("/") ? [name, `${name}x`] : name)),
    );
    const shown: string[] = [];
    for (let from: string | null = ""; from !== null; ) {
      const page = await readFolder(read, { prefix: "", from });
      shown.push(...page.rows.map(({ name }) => name));
      from = page.next;
    }
    expect(shown).toEqual(names);
  });

  test("reads large values a few at a time, and each one once", async () => {
    const { read, cost } = storeWith(
      numbered(8, (n) => n),
      400_000,
    );
    let page = await readFolder(read, top);
    expect(cost.valueBytes).toBeLessThan(2.5 * folderLimits.valueBytesMax);
    for (let reading = 0; reading < 3; reading++) page = await readFolder(read, top, page);
    expect(page.rows).toMatchObject(Array(8).fill({ preview: { bytes: 400_000 } }));
    expect(cost.valueBytes).toBe(8 * 400_000);
  });

  test("has a parent", () => {
    expect(["", "a", "a/", "a/b", "a/b/", "a//", "/a"].map(parentOf)).toEqual([
      "",
      "",
      "",
      "a/",
      "a/",
      "a/",
      "/",
    ]);
  });
});

test("with a named key, the page asks only for what the key may read, and gets all of that", async () => {
  const visible = [...numbered(70, (n) => `a${n}`), "c/1", "c/2", "lock/a/1", "\xff\xff"];
  const { read } = storeWith([...visible, "b", "c", "lock/b/1", "z"]);
  const readable = rightsOf(prefixGrants({ read: ["c/", "\xff"], write: ["a"] })).read;
  const checked: Read = (operation) =>
    "prefix" in operation && !covers(readable, rangeInterval(operation))
      ? Promise.reject(new Error("refused"))
      : read(operation);
  const scoped = withinRights(checked, readable);
  const first = await readFolder(scoped, top);
  const second = await readFolder(scoped, { prefix: "", from: first.next! });
  expect([...first.rows, ...second.rows].map(({ name }) => name)).toEqual([
    ...visible.slice(0, 70),
    "c/",
    ...visible.slice(72),
  ]);
  expect(second).toMatchObject({ total: 74, before: 50, next: null });
  expect(await readFolder(scoped, { prefix: "b", from: "" })).toMatchObject({ rows: [], total: 0 });
});

test("a search reads the names of one step, and the next step continues behind them", async () => {
  const { read, cost } = storeWith(
    numbered(2500, (n) => `f/${n}${Number(n) % 30 === 0 ? "-Acme" : ""}`),
  );
  const query = { folder: "f/", text: "acme", listed: "f/acme" };
  const step = async (from = newSearch, namesMax = 1000) =>
    (await Array.fromAsync(searchNames(read, query, { from, namesMax }))).at(-1)!;
  const first = await step();
  expect([first.names, first.matches.length, cost.names, cost.valueBytes]).toEqual([
    1000, 34, 1000, 0,
  ]);
  const full = await step(newSearch, 5000);
  expect([full.matches.length, full.after]).toEqual([50, "f/1470-Acme"]);
  const rest = await step(full, 5000);
  expect([rest.names, rest.matches.length, rest.after]).toEqual([2500, 84, null]);
});

test("the holder of a lock is its oldest entry, also if one list cannot have all entries", async () => {
  const long = Array.from({ length: 1200 }, (_, at) => waiterKey("lock/a/", 5000 - at));
  const { read } = storeWith([
    ...long,
    waiterKey("lock/b/", 2),
    waiterKey("lock/b/", 1),
    "lock/other",
  ]);
  const first = await readLocks(read, { prefix: "lock/", from: "" });
  const second = await readLocks(read, { prefix: "lock/", from: first.next! });
  expect(
    [...first.locks, ...second.locks].map(({ length, entries }) => [entries[0]!.key, length]),
  ).toEqual([
    [long[0]!, 1200],
    [waiterKey("lock/b/", 2), 2],
  ]);
  expect(second.next).toBeNull();
});

describe("a value", () => {
  test.each([
    ["", "text"],
    ["\ufeffa\n", "text"],
    ['{"id":12345678901234567890,"id":1.0,"s":"a, {b}: \\"c\\"","e":[]}', "compact-json"],
    ['{ "a": 1 }\n', "text"],
    ["a\r\nb\r\n", "crlf"],
    ["a\r\nb\n", "hex"],
    ["a\0b", "hex"],
  ])("%j comes back from the editor as it was, as %s", (text, notation) => {
    const editable = toEditable(encodeUtf8(text));
    expect<string>(editable.notation).toBe(notation);
    expect(fromEditable(editable)).toEqual(encodeUtf8(text));
  });

  test("that is not UTF-8 is edited as digits", () => {
    expect(toEditable(Uint8Array.of(0xff, 0x41))).toEqual({ text: "ff 41", notation: "hex" });
    for (const text of ["f", "fg"]) expect(fromEditable({ text, notation: "hex" })).toBeNull();
  });

  test("is indented like JSON.stringify does it", () => {
    const value = { a: [1, {}, [], { b: null }], "c:": "d,\n" };
    expect(indentJson(JSON.stringify(value))).toBe(JSON.stringify(value, null, 2));
  });

  test("differs from another one in lines, and no difference is hidden", () => {
    const lines = (before: string, after: string) =>
      differenceOf(encodeUtf8(before), encodeUtf8(after)).map((line) =>
        line.kind === "skipped"
          ? line.lines
          : { same: " ", removed: "-", added: "+" }[line.kind] + line.text,
      );
    expect(lines("1\n2\n3\n4\n5\n6", "1\n2\n3\n5\n6\n7")).toEqual([
      1,
      " 2",
      " 3",
      "-4",
      " 5",
      " 6",
      "+7",
    ]);
    expect(lines("[1,2]", "[1,3]")).toEqual([" [", "   1,", "-  2", "+  3", " ]"]);
    expect(lines("[1,2]", "[1, 2]")).toEqual(["-[1,2]", "+[1, 2]"]);
    expect(lines("a", "a")).toEqual([]);
  });
});

test("bytes and invisible characters in a name are marked", () => {
  const pieces = keyPieces("\\xff\xff\xc3\xa4\xe2\x80\xae\n\xed\xa0");
  expect(pieces.map(({ text, isEscape }) => (isEscape ? `<${text}>` : text)).join("")).toBe(
    "\\xff<\\xff>ä<\\u{202e}><\\n><\\xed><\\xa0>",
  );
});

test("a node that counted for a commit has the entry on its disk before it, whatever its clock says", () => {
  const steps = (
    node: number,
    [received, durable, committed]: readonly [number, number, number],
  ) => ({
    ...{ node, isLeader: node === 2, received, durable, committed, applied: committed },
  });
  const recorded = [steps(1, [1, 9, 12]), steps(2, [0, 5, 6.7]), steps(3, [-1, 7.2, 6])];
  const { nodes, quorum } = inCausalOrder(recorded, [3]);
  expect(quorum).toEqual([2, 3]);
  expect(nodes).toEqual([recorded[0]!, recorded[1]!, steps(3, [0, 6.7, 6.7])]);
});

test.each([
  [[], [], true],
  [[1], [], true],
  [[1, 2], [], false],
  [[4], ["1>2", "1>3"], true],
  [[1], ["3>2"], false],
])("three voters without %j and the links %j have a quorum: %j", (stopped, cuts, expected) => {
  expect(hasQuorum({ voters: [1, 2, 3], stopped, cuts: new Set<string>(cuts) })).toBe(expected);
});

test.each([
  ["short lines", "a\n".repeat(30_000)],
  ["one line of surrogate pairs", `a${"😀".repeat(60_000)}`],
  ["lines of all lengths", `a\n${"b".repeat(120_000)}\n${"c".repeat(40_000)}\nd`],
])("the parts of %s are small, well-formed, and the whole text", (_, text) => {
  const parts = [];
  for (let from = 0; from < text.length; from += parts.at(-1).length)
    parts.push(text.slice(from, partFrom(text, from).to));
  expect(parts.join("")).toBe(text);
  for (const part of parts) {
    expect(part.isWellFormed() && part.length <= partLimits.characters).toBe(true);
    expect(part.split("\n").length).toBeLessThanOrEqual(partLimits.lines + 1);
  }
  for (const at of [0, 3999, 4000, 50_001, text.length]) {
    const { from, to } = partAround(text, at);
    expect(from <= at && at <= to, `${at}`).toBe(true);
  }
});

test("the only node of a cluster is the leader in the way of an entry, although it has no followers", () => {
  const progress = [0, 1].map((n) => ({
    at: n,
    last: n,
    durable: n,
    commit: n,
    applied: n,
    followers: [],
  }));
  const recording = { nodes: [{ id: 1, progress, entries: new Map(), termOf: () => 1 }] };
  expect(journeyOf(recording, 1, { at: 1, writes: [] }).nodes).toMatchObject([
    { isLeader: true, committed: 1 },
  ]);
});
