/** The parts of a backup that need no cluster: its files, its catalog, the copy of the keys, and the difference. */
import { expect, test } from "bun:test";
import {
  backupFileName,
  decodeBackupFile,
  encodeBackupFile,
} from "../../../src/backup/backup-file.ts";
import { Catalog } from "../../../src/backup/catalog.ts";
import { compareKeys } from "../../../src/backup/difference.ts";
import { KeyCopy } from "../../../src/backup/key-copy.ts";
import { concat } from "../../../src/base/bytes.ts";
import { revision } from "../../../src/base/ids.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { targetType } from "../../../src/cli/commands/cluster/backup.ts";
import type { KeyVersion } from "../../../src/store/operations/command.ts";
import { changePageSchema } from "../../../src/store/operations/watch-messages.ts";
import { createStore } from "../../../src/store/store.ts";
import { readChangePage } from "../../../src/store/watches/change-pages.ts";
import { keyVersion } from "../../harness/key-versions.ts";

const nameOf = (from: number, to: number | null, timeMs: number): string =>
  backupFileName({
    kind: to === null ? "full" : "changes",
    from: revision(from),
    to: revision(to ?? from),
    timeMs,
  });

test("each truncation, each flipped bit, an added byte and another name of a file are reported", async () => {
  const name = nameOf(2, 3, 0);
  const pages = [2, 3].map((at) => ({
    notBeforeMs: 1,
    notAfterMs: 2,
    bytes: changePageSchema.encode({
      to: revision(at),
      leases: [],
      items: [keyVersion("k", at, "v")],
    }),
  }));
  const file = concat([...encodeBackupFile({ name, cluster: 7, previous: revision(1) }, pages)]);
  const read = (chunks: Uint8Array[], as = name) =>
    Array.fromAsync(decodeBackupFile(chunks, { path: "f", name: as })).then(
      ({ length }) => `${length} blocks`,
      (error) => error.details.code,
    );
  expect(await read([...file].map((byte) => Uint8Array.of(byte)))).toBe("3 blocks");
  const results = new Set([
    await read([file, Uint8Array.of(0)]),
    await read([file], nameOf(2, 4, 0)),
  ]);
  for (let at = 0; at < file.length; at++) {
    results.add(await read([file.subarray(0, at)]));
    for (let bit = 0; bit < 8; bit++)
      results.add(await read([file.with(at, file[at]! ^ (1 << bit))]));
  }
  expect([...results]).toEqual(["backup-damaged"]);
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

test("a revision can be restored if changes without a gap lead to it from a full copy", () => {
  expect(catalog.spans()).toMatchObject([
    { from: 10, to: 25 },
    { from: 40, to: 45 },
  ]);
});

test.each([
  [199, ["part"]],
  [200, ["full10", "part", "to15"]],
  [9999, ["full10", "full20", "part", "to15", "to25"]],
] as const)("restores from the time %d on do not need %j", (cutoffMs, obsolete) => {
  expect(catalog.obsoleteFiles(cutoffMs).map(({ name }) => name)).toEqual(
    obsolete.map((name) => files[name]),
  );
});

test("a copy returns the last version of each key in order, also from its file", () => {
  const random = seededRandom(1);
  using copy = new KeyCopy();
  const expected = new Map<string, KeyVersion>();
  for (let at = 1; at <= 600; at++) {
    const key = `k${1000 + (at <= 300 ? 2 * at : random.below(700))}`;
    const value = random.below(5) === 0 ? null : new Uint8Array(random.below(40_000)).fill(at);
    const version = { ...keyVersion(key, at, ""), value };
    copy.add(version);
    expected.set(key, version);
  }
  expect(copy.bytes).toBeGreaterThan(8 << 20);
  const summary = ({ key, revision, value }: KeyVersion) =>
    `${key} ${revision} ${Bun.hash(value!)}`;
  const existing = [...expected.values()].filter(({ value }) => value !== null);
  expect([...copy.pages()].flat().map(summary)).toEqual(existing.map(summary).sort());
});

test("the difference has each key of both sides once", async () => {
  const versions = (text: string) => text.split(" ").map((word) => keyVersion(word[0]!, 2, word));
  async function* current() {
    for (const items of [versions("b1 c1"), [], versions("d2 f1")]) yield { items };
  }
  const groups = await Array.fromAsync(
    compareKeys([versions("a1 b1"), versions("d1 e1 g1")], current()),
  );
  expect(groups.flat().map(({ kind, version }) => `${version.key} ${kind}`)).toEqual([
    "a added",
    "b unchanged",
    "c deleted",
    "d changed",
    "e added",
    "f deleted",
    "g added",
  ]);
});

test("a page of changes ends between two revisions", () => {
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

test("a URL that is not one of S3 is no folder", () => {
  for (const word of ["", "s3://", "s3:/b", "S3://b", "gs://b", "https://b/c"])
    expect(targetType.parse(word)).toBeNull();
  for (const word of ["b", "/b", "./gs://b", "C:/b"]) expect(targetType.parse(word)).not.toBeNull();
});
