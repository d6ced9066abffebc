/**
 * Tests how a folder's store is compared with the stores in a backup target, and the marker file
 * that records a completed check.
 */

import { afterAll, afterEach, beforeEach, expect, test } from "bun:test";
import { createHash } from "node:crypto";
import { mkdtempSync, readdirSync, rmSync, statSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Catalog } from "../../../src/backup/catalog.ts";
import * as copies from "../../../src/backup/unchanged-copies.ts";
import { CheckedStores } from "../../../src/embedded/backup/checked-stores.ts";
import { explainMissingData } from "../../../src/embedded/backup/store-check.ts";
import * as owners from "../../../src/platform/file-owner.ts";
import { posixTest } from "../../support/harness/skip.ts";
import { restoreStubs, stub } from "../../support/harness/stubs.ts";

const folder = mkdtempSync(join(tmpdir(), "rusty-boat-checked-"));
afterAll(() => rmSync(folder, { recursive: true }));
afterEach(restoreStubs);
beforeEach(() => stub(copies, "withoutUnchangedCopies", async (_, catalogs) => catalogs));

const saved = (id, parent, to, kind = "full") =>
  new Catalog([{ kind, from: to, to, timeMs: to, owner: { id, parent } }]);
const parent = saved(1, null, 10);
const replaced = expect.stringMatching(
  /^the folder has store 0+2, but the backup has continued with store 0+3/,
);
const lackOf = (catalogs, currentRevision = async () => 20) =>
  explainMissingData(
    { identity: { id: 2, parent: 1, unnamedUntil: 0 }, source: { currentRevision }, target: {} },
    catalogs,
  );

test.each([
  ["its own files", [parent, saved(2, 1, 20)], null],
  [
    "its own files, up to a later revision",
    [saved(2, 1, 21)],
    "the backup has revision 21, and the folder is at revision 20",
  ],
  ["a successor", [parent, saved(2, 1, 20), saved(3, 2, 30)], replaced],
  ["a successor without a full copy", [saved(2, 1, 20), saved(3, 2, 30, "changes")], null],
  ["a later restore of its parent", [saved(4, null, 30), parent, saved(3, 1, 21)], replaced],
  ["an earlier restore of its parent", [parent, saved(3, 1, 20)], null],
  ["a store that never had keys", [saved(3, 1, 1)], null],
])(
  "store 2 at revision 20 is checked for missing data against a target that has %s",
  async (_, catalogs, lack) => {
    expect(await lackOf(catalogs)).toEqual(lack);
  },
);

test("an error during the comparison is thrown instead of being treated as a result", async () => {
  let reads = 0;
  const revision = async () => (reads++ === 0 ? Promise.reject("down") : 20);
  await expect(lackOf([saved(2, 1, 20)], revision)).rejects.toBe("down");
});

posixTest(
  "the marker is an empty file that belongs to the folder's owner and is specific to one store and one target",
  () => {
    const inherit = stub(owners, "inheritOwner", () => {});
    const checked = (location) => new CheckedStores({ folder, location });
    for (const location of ["/a/b//", "/a/b"]) checked(location).add(5);
    new CheckedStores({ folder: join(folder, "missing"), location: "/a/b" }).add(6);
    const name = `backup.000000000005-${createHash("sha256").update("/a/b").digest("hex").slice(0, 12)}.checked`;
    const { size, mode } = statSync(join(folder, name));
    expect([readdirSync(folder), size, mode & 0o777]).toEqual([[name], 0, 0o600]);
    expect(inherit.mock.calls).toEqual([[join(folder, name)]]);
    expect([checked("/a/b").has(5), checked("/a/b").has(6), checked("/a").has(5)]).toEqual([
      true,
      false,
      false,
    ]);
  },
);
