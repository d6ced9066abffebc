/** Counts and reversed lists on a node, and by ordinary pages where the nodes do not know them. */
import { expect, test } from "bun:test";
import { noRevision, revision } from "../../../src/base/ids.ts";
import type { ListedReply } from "../../../src/client/pages.ts";
import { countPages, joinPages, readPages } from "../../../src/platform/pages.ts";
import { type ListOperation, listAllKeys, type ReadOperation } from "../../../src/store/command.ts";
import { deleteKey, putValue } from "../../../src/store/keyspace.ts";
import { createStore, readStore } from "../../../src/store/store.ts";

/** Ten keys with the prefix at revision 2; seven at revision 3. One request passes four keys. */
function count(at: number, refusedFrom = Number.POSITIVE_INFINITY) {
  const store = createStore({ countKeysMax: 4 });
  for (const key of ["a", ...[..."0123456789"].map((digit) => `k${digit}`), "z"])
    putValue(store, key, new Uint8Array(), { revision: revision(2), lease: 0 });
  for (const key of ["k0", "k4", "k9"]) deleteKey(store, key, revision(3));
  const sent: string[] = [];
  const read = async (operation: ReadOperation) => {
    if (sent.push(operation.kind) > refusedFrom && operation.kind === "count")
      throw "level-too-low";
    return readStore(store, operation) as never;
  };
  const source = {
    count: read,
    list: read,
    isLevelTooLow: (error: unknown) => error === "level-too-low",
  };
  return countPages(source, { prefix: "k", from: "", to: "" }, revision(at)).then(({ keys }) => [
    keys,
    ...sent,
  ]);
}

test("a request passes a limited number of keys, and the pages add up", async () => {
  expect(await count(noRevision)).toEqual([7, "count", "count"]);
  expect(await count(2)).toEqual([10, "count", "count", "count"]);
});

test("a list continues where a node cannot count", async () => {
  expect(await count(2, 0)).toEqual([10, "count", "list"]);
  expect(await count(2, 1)).toEqual([10, "count", "count", "list"]);
});

test.each([true, false])(
  "a reversed list of an earlier revision (the node can do it: %p)",
  async (isKnown) => {
    const store = createStore();
    const keys = Array.from({ length: 900 }, (_, at) => `k${1000 + at}`.padEnd(30, "x"));
    for (const key of [...keys, "z"])
      putValue(store, key, Uint8Array.of(1), { revision: revision(2), lease: 0 });
    for (const key of keys.filter((_, at) => at % 3 === 0)) deleteKey(store, key, revision(3));
    let requests = 0;
    const read = async (operation: ListOperation) => {
      if (!isKnown && operation.isReversed === true) throw "level-too-low";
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
      readPages(read, first, { isReversed: true, keysMax: 500, isLevelTooLow: () => true }),
    );
    expect(items.map(({ key }) => key)).toEqual(keys.toReversed().slice(0, 500));
    expect(requests).toBe(isKnown ? 3 : 5 + 3);
  },
);
