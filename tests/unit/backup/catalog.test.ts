/** Tests which revisions can be restored from a list of backup files. */

import { expect, test } from "bun:test";
import { Catalog } from "../../../src/backup/catalog.ts";
import { changes, file, full, nameOf } from "./listed-files.ts";
import { removedFiles } from "./removed-files.ts";

test("a catalog does not depend on the order in which its files are listed", async () => {
  const owner = (isUpgraded) => ({ id: 7, parent: null, isUpgraded });
  const expected = {
    fulls: [full(1, 1), full(1, 2, owner(false)), full(5, 3, owner(true))],
    changes: [changes(2, 5)],
    merged: [changes(2, 3), changes(4, 5)],
    access: [file("access", 9, 9, 1), file("access", 2, 2, 2)],
  };
  const files = Object.values(expected).flat();
  for (const listed of [files, files.toReversed()]) {
    const catalog = new Catalog(listed);
    expect(catalog).toMatchObject({ ...expected, owner: owner(true) });
    expect([catalog.newest.kind, catalog.spans().length]).toEqual(["changes", 1]);
    expect(await removedFiles(catalog, [], 0)).toMatchObject(expected.merged);
    expect((await removedFiles(catalog, [], 3)).at(-1)).toMatchObject(changes(2, 5));
  }
  expect(new Catalog(files.slice(0, 2)).owner.id).toBe(7);
  expect(new Catalog([]).isBlank).toBe(true);
});

const files = {
  full10: nameOf(10, null, 100),
  to15: nameOf(8, 15, 150),
  part: nameOf(16, 17, 170),
  to25: nameOf(16, 25, 250),
  full20: nameOf(20, null, 200),
  to45: nameOf(36, 45, 450),
  full40: nameOf(40, null, 400),
  other: "notes.txt",
};
const catalog = new Catalog(Object.values(files).map((name) => ({ name, bytes: 1 })));

test("a revision can be restored if an unbroken chain of change files connects it to a full copy", () => {
  expect(catalog.spans()).toMatchObject([
    { from: 10, to: 25 },
    { from: 40, to: 45 },
  ]);
});

test.each([
  [199, ["part"]],
  [200, ["part", "full10", "to15"]],
  [9999, ["part", "full10", "full20", "to15", "to25"]],
] as const)(
  "with a retention cutoff at time %d, the files %j are obsolete",
  async (cutoffMs, obsolete) => {
    expect((await removedFiles(catalog, [], cutoffMs)).map(({ name }) => name)).toEqual(
      obsolete.map((name) => files[name]),
    );
  },
);
