/** Tests how the store splits its changes into pages for a backup. */
import { expect, test } from "bun:test";
import { revision } from "../../../src/base/ids.ts";
import { changePageSchema } from "../../../src/operations/watch-messages.ts";
import { createStore } from "../../../src/store/store.ts";
import { readChangePage } from "../../../src/store/watches/change-pages.ts";

test("a page of changes ends at a revision boundary", () => {
  const store = createStore();
  for (const at of [2, 3, 4])
    for (const key of ["a", "b"])
      store.keys.put(key, new Uint8Array(200_000), { revision: revision(at), lease: 0 });
  const read = (from: number, to: number) => {
    const answer = readChangePage(store, {
      kind: "changes",
      from: revision(from),
      to: revision(to),
      skip: 0,
    });
    const page = answer.kind === "data" ? changePageSchema.decode(answer.bytes) : null;
    return page === null ? answer.kind : `${page.items.map((item) => item.revision)} to ${page.to}`;
  };
  expect([read(2, 9), read(2, 2), read(4, 9), read(5, 9)]).toEqual([
    "2,2,3,3 to 3",
    "2,2 to 2",
    "4,4 to 4",
    "pending",
  ]);
  store.keys.compact(revision(2));
  expect([read(2, 9), read(3, 3)]).toEqual(["gone", "3,3 to 3"]);
});
