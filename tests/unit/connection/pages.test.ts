/** Tests calls that need multiple requests, against fake nodes that are backed by lists of keys. */
import { describe, expect, test } from "bun:test";
import { readPrincipals, readUsers } from "../../../src/connection/named-keys.ts";
import {
  countInOneRequest,
  countPages,
  putKeepingLease,
  readPagesInOrder,
} from "../../../src/connection/older-levels.ts";
import { deleteInParts, readHistory } from "../../../src/connection/pages.ts";
import { readPrefixSizes } from "../../../src/connection/prefix-sizes.ts";
import { PreviousValues } from "../../../src/connection/previous-values.ts";
import { listAllKeys, storeLimits } from "../../../src/operations/command.ts";
import { prefixInterval } from "../../../src/operations/rights.ts";
import { itemBytes } from "../../../src/operations/sizes/size-rules.ts";

const tooOld = () => Promise.reject({ code: "level-too-low" });

/** Returns a fake node at feature level 1 and revision 9. Each key's value is the key itself. */
function oldNode(keys: string[], pageKeys = 1000) {
  const requests = [];
  const isIn = ({ prefix, from, to }, key) =>
    key.startsWith(prefix) && key >= from && (to === "" || key < to);
  async function list(operation) {
    if (operation.isReversed) return tooOld();
    requests.push(operation);
    const found = keys.filter((key) => isIn(operation, key) && key > operation.after);
    const page = found.slice(0, Math.min(operation.limit, pageKeys));
    const items = page.map((key) => ({ key, value: operation.includeValues ? key : null }));
    const continueAfter = page.length < found.length ? page.at(-1) : null;
    return { kind: "listed", items, continueAfter, revision: 9 };
  }
  return { list, requests, isIn };
}

describe("a reverse list on nodes that can only list forward", () => {
  async function read(keys: string, first: object, options: object = {}) {
    const node = oldNode([...keys]);
    const operation = { ...listAllKeys, limit: 2, includeValues: true, ...first };
    const pages = await Array.fromAsync(
      readPagesInOrder(node.list, operation, { isReversed: true, ...options }),
    );
    const texts = pages.map(
      ({ items, hasMore }) =>
        items.map(({ key, value }) => value?.toUpperCase() ?? key).join("") + (hasMore ? "+" : ""),
    );
    const withValues = node.requests.filter(({ includeValues }) => includeValues);
    return { texts, withValues, revisions: node.requests.map(({ revision }) => revision) };
  }

  test.each([
    ["abcde", {}, {}, ["ED+", "CB+", "A"]],
    ["abcde", { includeValues: false }, {}, ["ed+", "cb+", "a"]],
    ["abcde", {}, { keysMax: 3 }, ["ED+", "C+"]],
    ["abcde", { to: "e" }, {}, ["DC+", "BA"]],
    ["", {}, {}, [""]],
  ])(
    "of the keys %j, with the request %j and the options %j, returns the pages %j",
    async (keys, first, options, expected) => {
      expect((await read(keys, first, options)).texts).toEqual(expected);
    },
  );

  test("reads only the values that it returns, at the same revision as the keys", async () => {
    const { withValues } = await read("abcde", {}, { keysMax: 3 });
    expect(withValues.map(({ from, to, revision }) => [from, to, revision])).toEqual([
      ["d", "", 9],
      ["c", "d", 9],
    ]);
    expect((await read("", {})).revisions).toEqual([0]);
    expect((await read("abc", { includeValues: false })).revisions).toEqual([0, 9]);
    expect((await read("abc", {}, { isLatest: true })).revisions).toEqual([0, 0, 0, 0]);
  });
});

test.each([
  [100, [5, 4, 3, 2, 1], ["0 100", "4 98", "2 96"]],
  [4, [5, 4, 3, 2], ["0 4", "4 2"]],
  [3, [5, 4, 3], ["0 3", "4 1"]],
])(
  "a history limited to %d versions returns the revisions %j",
  async (versionsMax, revisions, expected) => {
    const requests = [];
    async function read({ before, limit }) {
      requests.push(`${before} ${limit}`);
      const older = [5, 4, 3, 2, 1].filter((revision) => before === 0 || revision < before);
      const items = older.slice(0, Math.min(2, limit)).map((revision) => ({ revision }));
      return { items, hasMore: items.length < older.length };
    }
    const { items } = await readHistory(read, "k", versionsMax);
    expect([items.map(({ revision }) => revision), requests]).toEqual([revisions, expected]);
  },
);

test("a single-request count returns null if it is incomplete or unsupported", async () => {
  const counted = (continueAfter) => async () => ({ keys: 3, continueAfter });
  expect(await countInOneRequest(counted(null), {})).toBe(3);
  expect(await countInOneRequest(counted("c"), {})).toBeNull();
  expect(await countInOneRequest(tooOld, {})).toBeNull();
});

test("a put that keeps its TTL is sent as an update, unless the key has no TTL or the nodes are too old", async () => {
  const put = { kind: "put", key: "k", value: "v", condition: "c", expiry: { kind: "lease" } };
  const update = { ...put, kind: "update", expiry: { kind: "keep" } };
  const echo = async (operation) => operation;
  const old = (operation) => (operation.kind === "update" ? tooOld() : echo(operation));
  expect(await putKeepingLease(echo, put)).toEqual(update);
  expect(await putKeepingLease(old, put)).toBe(put);
  expect((await putKeepingLease(echo, { ...put, expiry: null })).kind).toBe("put");
});

test.each([
  [1, ["a", "b", "c"]],
  [2, ["a", "bc"]],
])("with a page size of %d, a large range is deleted in the parts %j", async (pageKeys, parts) => {
  const keys = ["a", "b", "c"];
  const node = oldNode(keys, pageKeys);
  async function remove(range) {
    const part = keys.filter((key) => node.isIn(range, key));
    if (part.length > pageKeys || (range.to === "" && range.from === "")) return null;
    return keys.splice(0, part.length).join("");
  }
  const deleted = deleteInParts({ remove, list: node.list }, { prefix: "", from: "", to: "" });
  expect(await Array.fromAsync(deleted)).toEqual(parts);
});

describe("sizes by prefix on nodes that do not support the sizes operation", () => {
  async function measure(prefix: string, readable: string[] | null) {
    const { list } = oldNode(["a/1", "a/2", "b/1", "c/1", "c/2", "c/3"], 2);
    let attempts = 0;
    const sizes = () => {
      attempts += 1;
      return tooOld();
    };
    const progress = [];
    const result = await readPrefixSizes(
      { list, sizes },
      {
        prefix,
        count: 5,
        readable: readable?.map(prefixInterval) ?? null,
        onProgress: ({ keys }) => progress.push(keys),
      },
    );
    return { ...result, attempts, progress };
  }
  const size = (prefix, keys) => ({ prefix, keys, bytes: keys * itemBytes(3, 3) });

  test("are computed from the values after one rejected attempt, with progress reported after each page", async () => {
    expect(await measure("", null)).toEqual({
      items: [size("c/", 3), size("a/", 2), size("b/", 1)],
      total: size("", 6),
      isPartial: false,
      attempts: 1,
      progress: [2, 4, 6],
    });
  });

  test("cover only what a named key may read, and indicate whether the result is partial", async () => {
    expect(await measure("", ["a/", "b/"])).toMatchObject({ total: size("", 3), isPartial: true });
    expect(await measure("c/", ["c/"])).toMatchObject({ total: size("c/", 3), isPartial: false });
  });
});

describe("the previous value of a changed key", () => {
  function follow(reply: object = { kind: "found" }) {
    const reads = [];
    const values = new PreviousValues(async ({ key, revision }) => {
      reads.push(`${key}@${revision}`);
      return reply;
    });
    let revision = 10;
    const change = (key, bytes = 1) => ({
      key,
      value: new Uint8Array(bytes),
      revision: ++revision,
      created: 1,
    });
    return { reads, values, change };
  }

  test("is null if the key did not exist, and undefined if it has been compacted", async () => {
    for (const [kind, expected] of [
      ["absent", null],
      ["compacted", undefined],
    ]) {
      const { values, change, reads } = follow({ kind });
      expect([await values.of([change("k")]), reads]).toStrictEqual([[expected], ["k@10"]]);
    }
  });

  test("is cached if it is at most 4096 bytes, or at any size if only one key is changing", async () => {
    const { values, change, reads } = follow();
    await values.of([change("alone", 5000), change("alone", 5000)]);
    await values.of([change("fits", 4096), change("large", 4097)]);
    await values.of([change("fits"), change("large")]);
    expect(reads).toEqual(["alone@10", "fits@12", "large@13", "large@15"]);
  });

  test("is cached for the 256 most recent keys", async () => {
    const { values, change, reads } = follow();
    expect(await values.of(Array.from({ length: 257 }, (_, at) => change(`${at}`)))).toHaveLength(
      257,
    );
    reads.length = 0;
    await values.of([change("1"), change("0")]);
    expect(reads).toEqual(["0@268"]);
  });
});

test("principals and users are read page by page", async () => {
  const pageAfter = (kind, after) => {
    const rest = ["a", "b", "c"].filter((name) => name > after);
    return { kind, items: rest.slice(0, 2).map((name) => ({ name })), hasMore: rest.length > 2 };
  };
  const send = async ({ query }) => ({
    kind: "access",
    answer:
      query.kind === "users"
        ? { kind: "users", answer: pageAfter("users", query.query.after) }
        : pageAfter("principals", query.after),
  });
  const all = [{ name: "a" }, { name: "b" }, { name: "c" }];
  expect([await readPrincipals(send), await readUsers(send)]).toEqual([all, all]);
  await expect(readUsers(async () => ({ kind: "absent" }))).rejects.toThrow(
    "the answer belongs to the operation",
  );
});

test.each([
  [0.5, "c"],
  [0.75, "b"],
  [2, "b"],
])(
  "if each key is %p times the byte limit, the first part of a delete ends before the key %s",
  async (share, end) => {
    const keys = [..."abcd"].map((letter) => letter.repeat(share * storeLimits.deletedKeyBytesMax));
    let attempts = 0;
    const remove = async ({ to }) => (attempts++ === 0 ? null : to[0]);
    const parts = deleteInParts(
      { remove, list: oldNode(keys).list },
      { prefix: "", from: "", to: "" },
    );
    expect((await parts.next()).value).toBe(end);
  },
);

test("a count that reaches an old node continues as a list at the same revision", async () => {
  const { list, requests } = oldNode([..."abcde"], 2);
  const count = async ({ after }) =>
    after === "" ? { keys: 2, revision: 9, continueAfter: "b" } : tooOld();
  expect(await countPages({ count, list }, listAllKeys, 0)).toEqual({ keys: 5, revision: 9 });
  expect(requests).toMatchObject(["b", "d"].map((after) => ({ kind: "list", after, revision: 9 })));
});

test("nodes that support the sizes operation are queried page by page", async () => {
  const requests = [];
  const sizes = async (operation) => ({
    items: [],
    continueAfter: requests.push(operation) === 1 ? "a" : null,
  });
  await readPrefixSizes({ sizes }, { prefix: "", count: 1, readable: null });
  await readPrefixSizes({ sizes }, { prefix: "\xfe", count: 1, readable: null });
  expect(requests).toMatchObject([
    { kind: "sizes", to: "", after: "" },
    { after: "a" },
    { to: "\xff" },
  ]);
});
