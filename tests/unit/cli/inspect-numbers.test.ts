/** Tests `inspect` with two-digit node IDs and terms, and with files larger than 1 MiB. */

import { expect, test } from "bun:test";
import { readdirSync, writeFileSync } from "node:fs";
import { Folder, inspect, jsonOf, LogWriter, put, register } from "./inspect-support.ts";

test("the summary lists term 10 after term 9", async () => {
  using folder = Folder.of(
    new LogWriter().enterTerm(9).write(["leader"]).enterTerm(10).write(["leader"]),
  );
  const [{ terms }] = await jsonOf(folder, "data/node1.log", "--summary");
  expect(terms.map(({ term }) => term)).toEqual([9, 10]);
});

test("in the side-by-side view, an entry from term 9 comes before a competing entry from term 10", async () => {
  const logOf = (node: number, term: number, key: string) =>
    new LogWriter(node).enterTerm(term).write([put(key, "v")]);
  using folder = Folder.of(logOf(1, 10, "later"), logOf(2, 9, "earlier"));
  const { stdout } = await inspect(folder, ["data/node1.log", "data/node2.log"], {
    stdout: "terminal",
  });
  expect(stdout).toMatch(/earlier.*later/s);
});

test("all segments of node 12 are read, and errors refer to its files", async () => {
  const log = new LogWriter(12, { segmentBytesMax: 4096 }).enterTerm(1).write([register]);
  for (let at = 0; at < 20; at++) log.write([put("k", "v".repeat(500))]);
  using folder = Folder.of(log);
  const [{ files, first }] = await jsonOf(folder, "data/node12.log", "--summary");
  expect([files.length > 1, first]).toEqual([true, 1]);
  expect((await inspect(folder, ["data/node1.log"])).stderr).toContain("data/node12.log");
  writeFileSync(folder.file("node12.log.truncated-920"), "anything");
  const { stderr } = await inspect(folder, ["data/node12.log.truncated-920"]);
  expect(stderr).toContain("head -c 920 data/node12.log");
});

function largeLog(): LogWriter {
  const log = new LogWriter().enterTerm(1).write([register]);
  for (const key of "abcde") log.write([put(key, new Uint8Array(250_000))]);
  return log
    .advanceCommit()
    .snapshot()
    .write([put("f", "v")])
    .advanceCommit();
}

test("a snapshot larger than 1 MiB is shown completely", async () => {
  using folder = Folder.of(largeLog());
  const name = readdirSync(folder.path).find((file) => file.endsWith(".snap"));
  const { stdout } = await inspect(folder, [`data/${name}`, "--json"]);
  expect(stdout).toContain('"end"');
});
