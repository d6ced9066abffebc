/** Tests how the web UI lists a store's keys as folders. */
import { describe, expect, test } from "bun:test";
import { withinRights } from "../../../src/connection/visible-keys.ts";
import { covers, prefixGrants, rangeInterval, rightsOf } from "../../../src/operations/rights.ts";
import { folderLimits, parentOf, readFolder } from "../../../src/page/model/folders.ts";
import type { Read } from "../../../src/page/model/reader.ts";
import { numbered, storeWith } from "./fake-reader.ts";

const top = { prefix: "", from: "" };

describe("a folder", () => {
  test("lists its keys and subfolders without reading every key in the subfolders", async () => {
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

  test("shows each row on exactly one page", async () => {
    const names = numbered(120, (n) => (Number(n) % 3 === 0 ? `${n}/` : n));
    const { read } = storeWith(
      names.flatMap((name) => (name.endsWith("/") ? [name, `${name}x`] : name)),
    );
    const shown: string[] = [];
    for (let from: string | null = ""; from !== null;) {
      const page = await readFolder(read, { prefix: "", from });
      shown.push(...page.rows.map(({ name }) => name));
      from = page.next;
    }
    expect(shown).toEqual(names);
  });

  test("loads large values a few at a time, and each only once", async () => {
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

  test("has the prefix up to the previous slash as its parent", () => {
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

test("with a named key, the web UI requests only readable keys and shows all of them", async () => {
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
