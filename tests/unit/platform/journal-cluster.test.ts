/** Tests which files in a data folder are used to identify its cluster. */

import { expect, spyOn, test } from "bun:test";
import * as fs from "node:fs";
import { resolve } from "node:path";
import { readJournalCluster } from "../../../src/platform/journal-cluster.ts";
import { Folder } from "../cli/inspect-support.ts";

const fixture = `${import.meta.dir}/../../support/fixtures/format-2-log`;
const cluster = Number.parseInt((await Bun.file(`${fixture}/cluster.json`).json()).cluster, 16);

test.each([
  ["node12.log", true],
  ["node1.000000000000002.log", true],
  ["node1.2.log", false],
  ["old-node1.log", false],
  ["node1.log.old", false],
])("whether %s is recognized as a journal: %p", (name, isJournal) => {
  using folder = new Folder();
  fs.copyFileSync(resolve(fixture, "node1.log"), folder.file(name));
  using close = spyOn(fs, "closeSync");
  expect(readJournalCluster(folder.path)).toBe(isJournal ? cluster : null);
  expect(close).toHaveBeenCalledTimes(Number(isJournal));
});

test("no cluster is found in an empty journal or a missing folder", () => {
  using folder = new Folder();
  fs.writeFileSync(folder.file("node1.log"), "");
  expect([folder.path, folder.file("missing")].map(readJournalCluster)).toEqual([null, null]);
});

test("another user's unreadable journal counts as a cluster whose ID is not checked", () => {
  using folder = new Folder();
  fs.copyFileSync(resolve(fixture, "node1.log"), folder.file("node1.log"));
  using _ = spyOn(fs, "openSync").mockImplementation(() => {
    throw Object.assign(new Error("denied"), { code: "EACCES" });
  });
  expect(readJournalCluster(folder.path)).toBe(0);
});
