/** Tests which files a running backup treats as usable. */
import { expect, test } from "bun:test";
import { Catalog } from "../../../src/backup/catalog.ts";
import { KnownFiles } from "../../../src/backup/writing/known-files.ts";
import { changes, full, namesOf } from "./listed-files.ts";

test("a damaged file makes later files unusable, unless a newer full copy supersedes it", () => {
  for (const [damaged, usable, useless] of [
    [changes(4, 5), [full(1), changes(2, 3)], [changes(6, 7)]],
    [changes(4, 5), [full(5), changes(6, 7)], []],
    [changes(4, 5), [full(6), changes(7, 8)], []],
    [changes(4, 5), [full(4)], [changes(6, 7)]],
    [full(5), [full(5, 1001), changes(6, 7)], []],
    [full(5), [full(1)], [full(5, 999), changes(2, 5), changes(6, 7)]],
    [full(5), [], [changes(6, 7)]],
  ]) {
    const known = new KnownFiles(new Catalog([damaged, ...usable, ...useless]));
    expect(namesOf(known.catalog.files)).toContain(damaged.name);
    known.onDamaged(damaged.name);
    expect(namesOf(known.catalog.files)).toEqual(namesOf(usable));
    known.onWritten(damaged);
    expect(namesOf(known.catalog.files)).toContain(damaged.name);
  }
});

test("a listing does not undo concurrent writes and removals, and a file whose size has changed counts as damaged", async () => {
  const known = new KnownFiles(new Catalog([full(1), full(2), full(3)]));
  known.onWritten(full(4));
  await known.refresh(async () => {
    known.onRemoved(full(1).name);
    known.onWritten(full(6));
    return new Catalog([full(1), full(2), { ...full(3), bytes: 2 }, full(5)]);
  });
  expect(known.catalog.files.map(({ to }) => to)).toEqual([2, 5, 6]);
});
