/** Tests `inspect` on files that were written by earlier releases. */
import { expect, test } from "bun:test";
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { copyFixture, fixtures } from "../../support/harness/released-data.ts";
import { Folder, inspect, jsonOf, sampleLog } from "../cli/inspect-support.ts";
import { oldRequest } from "./support.ts";

test.each(fixtures.map(({ name }) => name))(
  "%s: all files are valid and readable",
  async (name) => {
    using folder = new Folder();
    const expected = copyFixture(name, folder.path);
    for (const file of readdirSync(folder.path).filter((one) => /\.(log|snap)$/.test(one))) {
      for (const flags of [[], ["--verify"], ["--summary"]]) {
        const { exit, stdout } = await inspect(folder, [`data/${file}`, ...flags]);
        expect([file, exit]).toEqual([file, 0]);
        expect(stdout).not.toContain("unreadable");
      }
    }
    const [{ last }] = await jsonOf(folder, "data/node2.log", "--summary");
    const [state] = await jsonOf(folder, "data/node2.log", "--at", `${last.index}`);
    expect(state).toMatchObject({ revision: expected.revision, keys: expected.keys });
  },
);

test("a key's history shows the replies that format 1 produced", async () => {
  using folder = new Folder();
  copyFixture("format-1-log", folder.path);
  const entries = await jsonOf(folder, "data/node1.log", "--key", "color");
  const [first, , , last] = entries.map(({ index }) => index);
  expect(entries.map(({ reply }) => reply)).toEqual([
    `(written (revision ${first}))`,
    `(condition-failed (revision ${first}))`,
    `(condition-failed (revision ${first}))`,
    `(written (revision ${last}))`,
  ]);
});

test("a damaged format 1 snapshot is reported", async () => {
  using folder = new Folder();
  copyFixture("format-1-snapshots", folder.path);
  const name = readdirSync(folder.path).find((one) => /^node2.*snap$/.test(one))!;
  writeFileSync(folder.file(name), readFileSync(folder.file(name)).fill(7, 400, 404));
  for (const file of [name, "node2.log"]) {
    const { exit, stderr } = await inspect(folder, [`data/${file}`, "--verify"]);
    expect(exit).toBe(6);
    expect(stderr).toContain("snapshot-damaged");
  }
});

test.each([
  ["format 2", { kind: "noop" }, oldRequest(9, 4, "color")],
  ["format 1", oldRequest(9, 4, "color"), { kind: "noop" }],
  ["any format", "leader", { kind: "raw", bytes: "hello" }],
] as const)(
  "--verify reports a command that is not valid in a log of %s",
  async (_, own, other) => {
    using folder = Folder.of(sampleLog().write([own, other]));
    const { exit, stdout, stderr } = await inspect(folder, ["data/node1.log", "--verify"]);
    expect(exit).toBe(6);
    expect(stdout).toStartWith("invalid");
    expect(stderr).toContain("cannot decode the command of entry 8");
  },
);
