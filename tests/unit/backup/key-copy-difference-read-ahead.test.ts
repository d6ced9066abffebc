/** The bounds on the memory of a restore: pages of a copy, groups of differences, and files that are read ahead. */
import { expect, spyOn, test } from "bun:test";
import * as fs from "node:fs";
import { compareKeys } from "../../../src/backup/difference.ts";
import { KeyCopy, UnknownTtls } from "../../../src/backup/key-copy.ts";
import { readAhead } from "../../../src/backup/read-ahead.ts";
import { collect } from "../../../src/backup/source.ts";
import { Spool } from "../../../src/backup/spool.ts";
import { leaseBytes, ttlBytes } from "../../../src/store/operations/limits.ts";
import { keyVersion } from "../../harness/key-versions.ts";

const plain = keyVersion("k", 2, "");
const version = (key, bytes, fields = {}) => ({
  ...plain,
  key,
  value: new Uint8Array(bytes),
  ...fields,
});
const lengths = (lists) => lists.map(({ length }) => length);

test.each([
  [0, 5, []],
  [4097, 5, [4096, 1]],
  [4, 512 << 10, [2, 2]],
])("%d keys of %d bytes are in pages of %j", (count, bytes, expected) => {
  using copy = new KeyCopy();
  for (let at = 0; at < count; at++) copy.add(version(`${10_000 + at}`, bytes - 5));
  expect(lengths([...copy.pages()])).toEqual(expected);
});

test("a key that is added twice in a row has its last version", () => {
  using copy = new KeyCopy();
  for (const bytes of [1, 2]) copy.add(version("a", bytes));
  expect([...copy.pages()]).toEqual([[version("a", 2)]]);
});

test("a warning names three keys whose TTL is unknown, and no file has such a TTL", () => {
  using copy = new KeyCopy();
  copy.ttls.set(4, 700);
  const known = [{}, { lease: 4 }, { lease: 4 }, { lease: 5, expiresAt: 1 }];
  expect(copy.leasesOf(known)).toEqual([{ lease: 4, ttlMs: 700 }]);
  const unknown = new UnknownTtls();
  for (const fields of known) unknown.check(copy, version("k", 0, fields));
  const warnings = [..."abcd"].flatMap((key) => {
    unknown.check(copy, version(key, 0, { lease: 5 }));
    return unknown.warnings;
  });
  const text =
    'keys is unknown, because the lease had ended before it was read; 10s stands in for it: "a", "b", "c"';
  expect(warnings.slice(2)).toEqual([`the TTL of 3 ${text}`, `the TTL of 4 ${text}, …`]);
});

test("the file of a spool has no name, is read ahead, and is closed once", () => {
  using read = spyOn(fs, "readSync");
  using close = spyOn(fs, "closeSync");
  const spool = new Spool(4);
  for (const length of [8, 4]) spool.append(new Uint8Array(length));
  const bytesAt = spool.reader(4);
  for (const offset of [0, 0, 2, 4, 6, 8]) bytesAt(offset, 2);
  expect(read.mock.calls.map((call) => call.at(-1))).toEqual([0, 4]);
  const [descriptor] = read.mock.calls[0];
  expect([fs.fstatSync(descriptor).nlink, lengths([...spool.chunks()])]).toEqual([0, [8, 4]]);
  spool[Symbol.dispose]();
  spool[Symbol.dispose]();
  expect(close.mock.calls).toEqual([[descriptor]]);
});

test("a copy that cannot be filled closes its spool", async () => {
  using dispose = spyOn(Spool.prototype, Symbol.dispose);
  await expect(collect(() => Promise.reject("why"))).rejects.toBe("why");
  expect(dispose).toHaveBeenCalledTimes(1);
});

test("a group of differences ends at 256 KiB, and after each page of the cluster", async () => {
  const saved = [..."abcefg"].map((key) => version(key, (128 << 10) - 1));
  const groups = await Array.fromAsync(compareKeys([saved], [{ items: [version("d", 0)] }]));
  const shown = groups.map((group) =>
    group.map(({ version, grows }) => (grows ? "+" : "-") + version.key),
  );
  expect(shown.join(" ")).toBe("+a,+b +c,-d +e,+f +g");
});

test.each([
  [{}, { lease: 4 }, 0, "changed"],
  [{ lease: 4 }, { lease: 4 }, 0, "unchanged"],
  [{ lease: 4 }, {}, leaseBytes, "changed"],
  [{ lease: 4, expiresAt: 1 }, {}, ttlBytes, "changed"],
])("a key with %j in place of %j needs %d more bytes", async (saved, current, bytes, kind) => {
  const compare = async (length) =>
    (
      await compareKeys(
        [[version("k", 1, saved)]],
        [{ items: [version("k", length, current)] }],
      ).next()
    ).value[0];
  expect([await compare(bytes), await compare(bytes + 1)]).toMatchObject([
    { grows: true },
    { kind, grows: false },
  ]);
});

test.each([
  [
    [10, 10, 1, 9, 20],
    [2, 4, 4, 4, 5],
  ],
  [
    [21, 20, 21, 1],
    [2, 2, 4, 4],
  ],
  [Array(34).fill(0), [32, 33, ...Array(32).fill(34)]],
])("at most 32 files and 20 MiB are read ahead (%#)", (sizes, expected) => {
  let reads = 0;
  const target = { read: () => [++reads] };
  const files = sizes.map((mib) => ({ bytes: mib << 20 }));
  expect(Array.from(readAhead(target, files), () => reads)).toEqual(expected);
});
