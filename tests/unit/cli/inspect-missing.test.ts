/** Tests that a filtered listing says which entries a snapshot has replaced. */
import { expect, test } from "bun:test";
import { rootCommand } from "../../../src/cli/commands/root.ts";
import { Folder, LogWriter, put, register, segmentedLog } from "./inspect-support.ts";
import { runArgv } from "./support.ts";

const notesOf = async (files: string[], flags: string) =>
  (await runArgv(rootCommand, ["inspect", ...files, ...flags.split(" ")])).stderr;

test.each([
  "--to 3",
  "--from 2",
  "--term 1",
  "--kind put",
  "--key k",
  "--to 3 --brief",
  "--to 3 --json",
])("`inspect %s` says where the log begins", async (flags) => {
  using folder = Folder.of(segmentedLog().snapshot());
  expect(await notesOf([folder.file("node1.log")], flags)).toMatch(/begins at entry \d+/);
});

test("the entries that a leader's snapshot has replaced are named, if they were asked for", async () => {
  const logOf = (node: number) =>
    new LogWriter(node)
      .enterTerm(1, 1)
      .write(["leader", register, put("k", "v")])
      .advanceCommit();
  using folder = Folder.of(logOf(1).receiveSnapshot(50), logOf(2));
  const both = [folder.file("node1.log"), folder.file("node2.log")];
  for (const files of [both, both.slice(0, 1)]) {
    for (const range of ["--from 50", "--to 4", "--kind put"])
      expect(await notesOf(files, `${range} --brief`)).toContain(
        "entries 4 to 50 are not available",
      );
    for (const range of ["--from 51", "--to 3"])
      expect(await notesOf(files, `${range} --brief`)).toBe("");
  }
});
