/**
 * Tests the backup file format, including files that have valid checksums but violate the format
 * documented in backup-file.ts, and file names that are almost valid.
 */

import { expect, test } from "bun:test";
import {
  backupFileName,
  decodeBackupFile,
  encodeBackupFile,
  parseBackupFileName,
} from "../../../src/backup/backup-file.ts";
import { concat, fromBinaryString } from "../../../src/base/bytes.ts";
import { revision } from "../../../src/base/ids.ts";
import { changePageSchema } from "../../../src/operations/watch-messages.ts";
import {
  frameBytes,
  recordBytes,
  writeChecksums,
  writeFrame,
} from "../../../src/storage/record.ts";
import { keyVersion } from "../../support/harness/key-versions.ts";
import { nameOf } from "./listed-files.ts";

function fileOf(...blocks) {
  const file = concat(
    blocks.map(([kind, text]) => {
      const block = new Uint8Array(recordBytes(text.length));
      writeFrame(block, 0, { kind, payloadBytes: text.length });
      block.set(fromBinaryString(text), frameBytes);
      return block;
    }),
  );
  writeChecksums(file, 0);
  return file;
}

const fields = "RUSTBACK\x01\0\x07\0\0\0\0\0\x05\0\0\0\0\0";
const header = [1, `${fields}f`];
const end = [2, ""];
const second = fileOf(header).length;
const read = (chunks, name = undefined) =>
  Array.fromAsync(decodeBackupFile(chunks, { path: "b/f", name })).catch(({ details }) => details);

test.each([
  ["", { name: "" }],
  ["f -1500", { name: "f", leadMs: -1500 }],
])("a header that ends with %j is encoded and decoded correctly", async (text, given) => {
  const file = fileOf([1, fields + text], end);
  const content = { cluster: 7, previous: 5, ...given };
  expect(concat([...encodeBackupFile(content, [])])).toEqual(file);
  expect(await read([file])).toEqual([{ kind: "header", ...content }]);
});

const foreign = "the block does not belong to a backup";

test.each([
  [0, foreign, fileOf(end)],
  [0, foreign, fileOf([3, fields], end)],
  [0, foreign, fileOf([1, fields.toLowerCase()], end)],
  [0, foreign, fileOf([1, "RUSTBACK\x02"], end)],
  [0, foreign, fileOf([1, fields.slice(0, -1)], end)],
  [second, foreign, fileOf(header, [3, "no page"], end)],
  [0, "the header belongs to g", fileOf([1, `${fields}g`], end)],
  [0, "the checksum does not match", fileOf(header, end).with(9, 0)],
  [second, "the file ends before its last block", fileOf(header)],
  [second + frameBytes, "there is extra data after the last block", fileOf(header, end, end)],
])('a damaged file is reported as "at byte %d, %s" (case %#)', async (offset, problem, file) => {
  expect(await read([file], "f")).toMatchObject({
    message: "b/f is damaged",
    reason: `at byte ${offset}, ${problem}`,
    suggestions: [
      {
        commandLine: expect.stringContaining("--verify"),
        embedded: expect.stringContaining("--verify"),
      },
      expect.stringContaining("move it out of the target; the"),
    ],
  });
});

test("a file with a newer format version is reported as too new, not as damaged", async () => {
  expect(await read([fileOf([1, "RUSTBACK\x02\0"])])).toMatchObject({
    code: "backup-too-new",
    message: "cannot read b/f",
    reason: "it has format version 2, and this release reads version 1",
    suggestions: ["use the release that wrote the backup"],
  });
});

test("the data for users and named keys is split into blocks of 1 MiB", async () => {
  const blocks = await read(
    encodeBackupFile({ name: "f", cluster: 7, previous: 0 }, [], new Uint8Array(2 << 20)),
  );
  expect(blocks.slice(1).map(({ bytes }) => bytes.length)).toEqual([1 << 20, 1 << 20]);
});

test.each([
  "000000000000003-000000000000002.20260301T120000.000Z.changes",
  "000000000000003-999999999999999.20260301T120000.000Z.changes",
  "000000000000002-000000000000003.20260301T120000.000Z.full",
  "000000000000002.20261301T120000.000Z.full",
  "000000000000002.20260301T120000.000Z.000000000000.full",
])("%s is not a valid backup file name", (name) => {
  expect(parseBackupFileName(name)).toBeNull();
});

test("every truncation, every flipped bit, an extra byte and a renamed file are reported as damage", async () => {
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

test("a name is accepted only in the form in which it is written", () => {
  const name = "000000000000001-000000000000002.20260220T200000.000Z.000000000001.changes";
  const edits = [...name].flatMap((_, at) =>
    [..."0123469"].map((digit) => `${name.slice(0, at)}${digit}${name.slice(at + 1)}`),
  );
  for (const edited of [...edits, name.slice(16), name.replace("changes", "full")]) {
    const id = parseBackupFileName(edited);
    if (id !== null || edited === name) expect(backupFileName(id)).toBe(edited);
  }
});
