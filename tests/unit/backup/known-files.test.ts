/** Which files a running backup relies on. */
import { expect, test } from "bun:test";
import { Catalog, parseFiles } from "../../../src/backup/catalog.ts";
import { KnownFiles } from "../../../src/backup/writing/known-files.ts";
import { changes, full, namesOf } from "./listed-files.ts";

test("a damaged file makes what follows it useless, until a later full copy replaces it", () => {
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

test("a listing does not undo what happens meanwhile, and a file of another size is damaged", async () => {
  const known = new KnownFiles(new Catalog([full(1), full(2), full(3)]));
  known.onWritten(full(4));
  await known.refresh(async () => {
    known.onRemoved(full(1).name);
    known.onWritten(full(6));
    return parseFiles([full(1), full(2), { ...full(3), bytes: 2 }, full(5)]);
  });
  expect(known.catalog.files.map(({ to }) => to)).toEqual([2, 5, 6]);
});
