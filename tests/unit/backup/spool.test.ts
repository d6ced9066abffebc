import { afterEach, expect, spyOn, test } from "bun:test";
import * as fs from "node:fs";
import { Spool, TemporaryFileError } from "../../../src/backup/spool.ts";
import { concat } from "../../../src/base/bytes.ts";
import { exitCodes } from "../../../src/base/error.ts";
import { fc } from "../../support/harness/properties.ts";
import { posixTest } from "../../support/harness/skip.ts";

const { TMPDIR = "" } = process.env;
afterEach(() => {
  process.env["TMPDIR"] = TMPDIR;
});

test("every part can be read back, in any order and with any buffer size", async () => {
  const parts = fc.array(fc.uint8Array({ maxLength: 20 }), { maxLength: 12 });
  await fc.assert(
    fc.property(
      parts,
      fc.nat(30),
      fc.nat(30),
      fc.array(fc.nat()),
      (all, bufferBytes, aheadBytes, picks) => {
        using spool = new Spool(bufferBytes);
        const offsets = all.map((part) => {
          const offset = spool.bytes;
          spool.append(part);
          return offset;
        });
        expect(concat([...spool.chunks()])).toEqual(concat(all));
        const read = spool.reader(aheadBytes);
        for (const at of all.length === 0
          ? []
          : [...all.keys(), ...picks.map((pick) => pick % all.length)])
          expect([...read(offsets[at], all[at].length)]).toEqual([...all[at]]);
      },
    ),
    { seed: 1, numRuns: 200 },
  );
});

test("a file of several MiB is read in chunks that stay valid", () => {
  using spool = new Spool(16);
  const bytes = new Uint8Array((5 << 20) / 2).map((_, at) => at % 251);
  spool.append(bytes);
  expect(Buffer.from(concat([...spool.chunks()])).equals(bytes)).toBe(true);
});

posixTest(
  "the spool needs a temporary file only when its buffer overflows, and loses no data if the file cannot be created",
  async () => {
    process.env["TMPDIR"] = "/dev/null/folder";
    using spool = new Spool(4);
    spool.append(Uint8Array.of(1, 2, 3));
    spool.append(Uint8Array.of(4));
    const failure = Promise.try(() => spool.append(Uint8Array.of(5)));
    await expect(failure).rejects.toBeInstanceOf(TemporaryFileError);
    await expect(failure).rejects.toMatchObject({
      details: {
        ...{ code: "temporary-file-failed", exitCode: exitCodes.environment },
        message: "cannot use a temporary file in /dev/null/folder",
        suggestions: [expect.stringContaining("TMPDIR")],
      },
    });
    expect([...concat([...spool.chunks()])]).toEqual([1, 2, 3, 4]);
  },
);

const lengths = (lists) => lists.map(({ length }) => length);

test("the spool's file is unlinked, is read with read-ahead, and is closed only once", () => {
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
