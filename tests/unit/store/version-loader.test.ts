/** Tests that a table that is loaded from a scan behaves like the table that was scanned. */

import { expect, test } from "bun:test";
import { revision } from "../../../src/base/ids.ts";
import { KeyTable, toVersionView } from "../../../src/store/keys/key-table.ts";
import { pendingVersionsMax } from "../../../src/store/keys/version-loader.ts";
import { readVersions } from "./scan.ts";

function put(table: KeyTable, key: string, bytes = 5): void {
  const next = revision(table.revision + 1);
  table.put(key, new Uint8Array(bytes).fill(next), { revision: next, lease: 0 });
}

const remove = (table: KeyTable, key: string) => table.delete(key, revision(table.revision + 1));

function versionsOf(table: KeyTable) {
  const scan = table.beginScan();
  const versions = [];
  while (!table.isScanComplete(scan)) versions.push(...readVersions(table, scan));
  table.endScan();
  return versions;
}

/**
 * Loads the versions of `source` into `table`. `reported` is the set of keys that exist according
 * to the restore listener.
 */
function load(source: KeyTable, table = new KeyTable()) {
  const reported = new Set<string>();
  table.beginRestore(source.compactRevision, source.revision, {
    onKeyAdded: (key) => void reported.add(key),
    onKeyRemoved: (key) => void reported.delete(key),
  });
  expect(versionsOf(source).every((version) => table.restore(toVersionView(version)))).toBe(true);
  table.endRestore();
  return { table, reported };
}

const totalsOf = (table: KeyTable) => ({
  size: table.size,
  contentHash: table.contentHash,
  liveBytes: table.liveBytes,
  historyBytes: table.historyBytes,
  keys: [...table.keysFrom("")].join(),
});

test("only the final state of a key counts, even if it was replaced or deleted long after it was written", () => {
  const source = new KeyTable();
  for (const key of ["deleted", "replaced", "kept"]) put(source, key, 600);
  for (let count = 0; count < pendingVersionsMax + 10; count++) put(source, `busy${count % 3}`);
  remove(source, "deleted");
  put(source, "replaced");
  const { table, reported } = load(source);
  expect(totalsOf(table)).toEqual(totalsOf(source));
  expect([...reported].sort()).toEqual([...source.keysFrom("")]);
  for (const at of [5, 1030, 9000].map(revision))
    expect(table.peekAt("busy0", at)).toEqual(source.peekAt("busy0", at));
});

test.each([0, 1, 10])(
  "deleted keys can be listed, rewritten and compacted after %d calls to reclaim",
  (calls) => {
    const source = new KeyTable();
    const names = Array.from({ length: 400 }, (_, at) => `k${(at * 7) % 400}`);
    for (const name of names) put(source, name);
    for (const name of names) remove(source, name);
    put(source, names[5]!);
    for (const name of names.slice(0, 200)) put(source, `other/${name}`);
    const { table } = load(source);
    for (let call = 0; call < calls; call++) table.reclaim();
    expect(table.canReclaim).toBe(calls < 3);
    for (const one of [source, table]) {
      for (const name of [names[20]!, names[399]!]) put(one, name);
      remove(one, names[20]!);
      one.compact(revision(410));
      for (let count = 0; count < 200; count++) put(one, "releases old versions");
    }
    expect([...table.readableKeysBefore("z", revision(500))]).toEqual([
      ...source.readableKeysBefore("z", revision(500)),
    ]);
    expect([...table.readableKeysFrom("")]).toEqual([...source.readableKeysFrom("")]);
    expect(versionsOf(table)).toEqual(versionsOf(source));
    expect(totalsOf(table)).toEqual(totalsOf(source));
  },
);

test("a table that stores its values externally loads the same values and has the same hash", () => {
  const source = new KeyTable();
  for (const key of ["replaced", "kept", "replaced"]) put(source, key, 100);
  const values: Uint8Array[] = [];
  const table = new KeyTable();
  table.useExternalValues({
    bytesMin: 64,
    add: ({ bytes, from, to }) => values.push(bytes.slice(from, to)) - 1,
    read: (handle) => values[handle]!,
  });
  load(source, table);
  expect(totalsOf(table)).toEqual(totalsOf(source));
  expect([...table]).toEqual([...source]);
  expect(values).toHaveLength(3);
});
