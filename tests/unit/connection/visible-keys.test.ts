/**
 * Tests that a list or count that is restricted to a key's rights returns the same result as a
 * store that contains only the readable keys.
 */
import { expect, test } from "bun:test";
import { withinRights } from "../../../src/connection/visible-keys.ts";
import { listAllKeys, storeLimits } from "../../../src/operations/command.ts";
import { prefixInterval } from "../../../src/operations/rights.ts";

const keys = ["a1", "a2", "b1", "c1", "c2", "c3", "d1", "e1"];
const readable = [prefixInterval("a"), prefixInterval("c"), { ...prefixInterval(""), from: "e" }];

function playNode({ pageKeys = 100, value = null, failsAt = 0 } = {}) {
  const requests = [];
  const read = withinRights(async (operation) => {
    if (requests.push(operation) === failsAt) return { kind: "revision-unavailable" };
    const { kind, prefix, from, to, after, limit, isReversed } = operation;
    const found = (isReversed ? keys.toReversed() : keys)
      .filter((key) => key.startsWith(prefix) && key >= from && (to === "" || key < to))
      .filter((key) => after === "" || (isReversed ? key < after : key > after));
    const page = found.slice(0, Math.min(limit, pageKeys));
    const rest = { revision: 9, continueAfter: page.length < found.length ? page.at(-1) : null };
    return kind === "count"
      ? { kind: "counted", keys: page.length, ...rest }
      : { kind: "listed", items: page.map((key) => ({ key, value })), ...rest };
  }, readable);
  return { requests, read: (fields) => read({ ...listAllKeys, ...fields }) };
}

test.each([1, 2, 3, 100])(
  "with a page size of %d, each readable key is returned exactly once",
  async (pageKeys) => {
    const { read } = playNode({ pageKeys });
    async function readAll(fields, after = "") {
      const page = await read({ ...fields, after });
      return [
        page,
        ...(page.continueAfter === null ? [] : await readAll(fields, page.continueAfter)),
      ];
    }
    const visible = keys.filter((key) => /[ace]/.test(key));
    for (const limit of [1, 2, 3, 5, 100])
      for (const isReversed of [false, true]) {
        const pages = await readAll({ limit, isReversed });
        expect(pages.flatMap(({ items }) => items.map(({ key }) => key))).toEqual(
          isReversed ? visible.toReversed() : visible,
        );
        for (const { items } of pages) expect(items.length).toBeWithin(1, limit + 1);
      }
    expect((await readAll({ kind: "count" })).reduce((sum, { keys }) => sum + keys, 0)).toBe(6);
  },
);

test.each([
  [{}, "[a,b)@0 [c,d)@9 [e,)@9"],
  [{ kind: "count" }, "[a,b)@0 [c,d)@9 [e,)@9"],
  [{ after: "b" }, "[c,d)@0 [e,)@9"],
  [{ after: "e", isReversed: true }, "[c,d)@0 [a,b)@9"],
  [{ from: "d", to: "\xff" }, "[e,\xff)@0"],
  [{ prefix: "a" }, "a[,)@0"],
  [{ prefix: "b" }, "[0,0)@0"],
  [{ kind: "sizes" }, "[,)@0"],
])("the request %j reads the ranges %s", async (fields, expected) => {
  const { read, requests } = playNode();
  await read(fields);
  expect(
    requests
      .map(({ prefix, from, to, revision }) => `${prefix}[${from},${to})@${revision}`)
      .join(" "),
  ).toBe(expected);
});

test("a page ends after the range in which it reaches the byte limit", async () => {
  const endAt = async (length) => (await playNode({ value: { length } }).read({})).continueAfter;
  const half = storeLimits.listBytesMax / 2;
  expect([await endAt(half - 2), await endAt(half - 3)]).toEqual(["a2", "c3"]);
});

test.each(["list", "count"])(
  "a %s fails if the request for any of its ranges fails",
  async (kind) => {
    for (const failsAt of [1, 2, 3])
      expect(await playNode({ failsAt }).read({ kind })).toStrictEqual({
        kind: "revision-unavailable",
      });
  },
);

test.each([
  ["a", ["queue-query"]],
  ["", ["list", "list", "list"]],
])("the first keys under %j are read with %j", async (prefix, expected) => {
  const kinds: string[] = [];
  const read = async ({ kind }) => {
    kinds.push(kind);
    return { kind: "listed", revision: 1, items: [], continueAfter: null };
  };
  const query = {
    kind: "queue-query",
    topic: "first-keys",
    prefix,
    group: "",
    after: "",
    limit: 9,
  };
  await withinRights(read, readable)(query);
  expect(kinds).toEqual(expected);
});
