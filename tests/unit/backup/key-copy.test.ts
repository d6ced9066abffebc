/** Tests the temporary copy of a store's keys that a backup or a restore builds. */
import { expect, spyOn, test } from "bun:test";
import { KeyCopy, UnknownTtls } from "../../../src/backup/key-copy.ts";
import { collect } from "../../../src/backup/source.ts";
import { Spool } from "../../../src/backup/spool.ts";
import { seededRandom } from "../../../src/base/random.ts";
import type { KeyVersion } from "../../../src/operations/command.ts";
import { keyVersion } from "../../support/harness/key-versions.ts";
import { version } from "./key-versions.ts";

const lengths = (lists) => lists.map(({ length }) => length);

test.each([
  [0, 5, []],
  [1025, 5, [1024, 1]],
  [4, 128 << 10, [2, 2]],
])("%d keys of %d bytes each are split into pages of %j keys", (count, bytes, expected) => {
  using copy = new KeyCopy();
  for (let at = 0; at < count; at++) copy.add(version(`${10_000 + at}`, bytes - 5));
  expect(lengths([...copy.pages()])).toEqual(expected);
});

test("if a key is added twice in a row, the last version wins", () => {
  using copy = new KeyCopy();
  for (const bytes of [1, 2]) copy.add(version("a", bytes));
  expect([...copy.pages()]).toEqual([[version("a", 2)]]);
});

test("a warning lists up to three keys whose TTL is unknown, and unknown TTLs are not saved", () => {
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
    'keys is unknown because the lease expired before it was read; using 10s instead: "a", "b", "c"';
  expect(warnings.slice(2)).toEqual([`the TTL of 3 ${text}`, `the TTL of 4 ${text}, …`]);
});

test("the spool is closed if collecting the keys fails", async () => {
  using dispose = spyOn(Spool.prototype, Symbol.dispose);
  await expect(collect(() => Promise.reject("why"))).rejects.toBe("why");
  expect(dispose).toHaveBeenCalledTimes(1);
});

test("a copy returns the latest version of each key in key order, even after it spills to a file", () => {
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
