/** Tests calls that need multiple requests, against fake nodes that are backed by lists of keys. */
import { describe, expect, test } from "bun:test";
import { readPrincipals, readUsers } from "../../../src/connection/named-keys.ts";
import { countPages, deleteInParts, readHistory } from "../../../src/connection/pages.ts";
import { readPrefixSizes } from "../../../src/connection/prefix-sizes.ts";
import { PreviousValues } from "../../../src/connection/previous-values.ts";
import { listAllKeys, storeLimits } from "../../../src/operations/command.ts";
import { prefixInterval } from "../../../src/operations/rights.ts";

/** Returns a fake node at revision 9. Each key's value is the key itself. */
function fakeNode(keys: string[], pageKeys = 1000) {
  const isIn = ({ prefix, from, to }, key) =>
    key.startsWith(prefix) && key >= from && (to === "" || key < to);
  async function list(operation) {
    const found = keys.filter((key) => isIn(operation, key) && key > operation.after);
    const page = found.slice(0, Math.min(operation.limit, pageKeys));
    const items = page.map((key) => ({ key, value: operation.includeValues ? key : null }));
    const continueAfter = page.length < found.length ? page.at(-1) : null;
    return { kind: "listed", items, continueAfter, revision: 9 };
  }
  return { list, isIn };
}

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

test.each([
  [1, ["a", "b", "c"]],
  [2, ["a", "bc"]],
])("with a page size of %d, a large range is deleted in the parts %j", async (pageKeys, parts) => {
  const keys = ["a", "b", "c"];
  const node = fakeNode(keys, pageKeys);
  async function remove(range) {
    const part = keys.filter((key) => node.isIn(range, key));
    if (part.length > pageKeys || (range.to === "" && range.from === "")) return null;
    return keys.splice(0, part.length).join("");
  }
  const deleted = deleteInParts({ remove, list: node.list }, { prefix: "", from: "", to: "" });
  expect(await Array.fromAsync(deleted)).toEqual(parts);
});

test("sizes by prefix cover only what a named key may read, and report progress", async () => {
  const sizes = async ({ from }) => ({
    items: [{ prefix: from, keys: 1, bytes: 5 }],
    continueAfter: null,
  });
  const progress = [];
  const measure = (prefix: string, readable: string[]) =>
    readPrefixSizes(sizes, {
      prefix,
      count: 5,
      readable: readable.map(prefixInterval),
      onProgress: ({ keys }) => progress.push(keys),
    });
  expect(await measure("", ["a/", "b/"])).toMatchObject({ total: { keys: 2 }, isPartial: true });
  expect(await measure("c/", ["c/"])).toMatchObject({ total: { keys: 1 }, isPartial: false });
  expect(progress).toEqual([1, 2, 1]);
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
      { remove, list: fakeNode(keys).list },
      { prefix: "", from: "", to: "" },
    );
    expect((await parts.next()).value).toBe(end);
  },
);

test("a count continues at the revision of its first page", async () => {
  const requests = [];
  const count = async (operation) => ({
    keys: 2,
    revision: 9,
    continueAfter: requests.push(operation) === 1 ? "b" : null,
  });
  expect(await countPages(count, listAllKeys, 0)).toEqual({ keys: 4, revision: 9 });
  expect(requests[1]).toMatchObject({ after: "b", revision: 9 });
});

test("sizes are read page by page", async () => {
  const requests = [];
  const sizes = async (operation) => ({
    items: [],
    continueAfter: requests.push(operation) === 1 ? "a" : null,
  });
  await readPrefixSizes(sizes, { prefix: "", count: 1, readable: null });
  await readPrefixSizes(sizes, { prefix: "\xfe", count: 1, readable: null });
  expect(requests).toMatchObject([
    { kind: "sizes", to: "", after: "" },
    { after: "a" },
    { to: "\xff" },
  ]);
});
