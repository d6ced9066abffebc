/**
 * Tests `client import` with lines that are small individually but together exceed the size of a
 * log entry.
 */

import { expect, test } from "bun:test";
import { writeFileSync } from "node:fs";
import { firstLevelLimits } from "../../../src/operations/command.ts";
import { client, FakeCluster } from "./client-support.ts";
import { Folder } from "./inspect-support.ts";

const { keyBytesMax, valueBytesMax } = firstLevelLimits;

test.each([
  ["values", { lines: 24, keyBytes: 10, valueBytes: valueBytesMax / 16 }],
  ["keys and values", { lines: 520, keyBytes: keyBytesMax, valueBytes: 1100 }],
  ["keys", { lines: 520, keyBytes: keyBytesMax, valueBytes: 0 }],
])("an import fills each log entry with up to 256 KiB of %s", async (_, sizes) => {
  const { lines, keyBytes, valueBytes } = sizes;
  const lineOf = (at: number) =>
    JSON.stringify({ key: `${at}`.padStart(keyBytes, "0"), value: "v".repeat(valueBytes) });
  using folder = new Folder();
  const file = folder.file("export.jsonl");
  writeFileSync(file, Array.from({ length: lines }, (_, at) => lineOf(at)).join("\n"));
  const cluster = new FakeCluster();
  const { stdout, stderr } = await client(["import", file, "--json"], { cluster });
  expect(stderr).toBe("");
  const linesPerEntry = Math.floor((256 << 10) / (keyBytes + valueBytes));
  const entries = Math.ceil(lines / linesPerEntry);
  expect(JSON.parse(stdout)).toMatchObject({ keys: lines, entries });
  expect(cluster.store.keys.size).toBe(lines);
});

test("nothing is imported from a file that has an invalid line, even if that line is in a later batch", async () => {
  using folder = new Folder();
  const file = folder.file("export.jsonl");
  const lines = Array.from({ length: 3000 }, (_, at) =>
    JSON.stringify({ key: `${at}`, value: "" }),
  );
  writeFileSync(file, `${lines.join("\n")}\n{"key":1}\n`);
  const cluster = new FakeCluster();
  const { stderr } = await client(["import", file], { cluster });
  expect([cluster.store.keys.size, stderr]).toEqual([0, expect.stringContaining("3001")]);
});
