/** Tests the help text of all commands, and the suggestions for unknown commands. */
import { expect, test } from "bun:test";
import { parseCommandLine } from "../../../src/cli/args/parse-args.ts";
import { rootCommand } from "../../../src/cli/commands/root.ts";
import { runArgv } from "./support.ts";

async function allCommands(command = rootCommand, words = []) {
  const all = [words];
  for (const [name, load] of Object.entries(command.commands ?? {}))
    all.push(...(await allCommands(await load(), [...words, name])));
  return all;
}

const help = async (words, COLUMNS?) =>
  (await runArgv(rootCommand, [...words, "--help"], { environment: { COLUMNS } })).stdout;

test("every help text wraps to 80 columns without losing any words", async () => {
  const wordsOf = (text) => text.replaceAll(" \\\n", " ").split(/\s+/);
  for (const words of await allCommands()) {
    const wrapped = await help(words, "80");
    expect(wrapped.split("\n").filter((line) => line.length > 80)).toEqual([]);
    expect(wordsOf(wrapped)).toEqual(wordsOf(await help(words)));
  }
});

test("a help text starts with the command's own flags and examples", async () => {
  const blocks = (await help(["client", "put"], "80")).trimEnd().split("\n\n");
  expect(blocks.map((block) => block.split("\n")[0]).slice(1)).toEqual([
    "Usage",
    "Arguments",
    "Flags",
    "Examples",
    "Flags that select the cluster",
    blocks.at(-1),
  ]);
  expect(blocks[3]).not.toContain("--nodes");
  expect(blocks[5].match(/^ {2}--\S+/gm)).toEqual([
    "  --nodes",
    "  --cluster-id",
    "  --secret-file",
  ]);
  expect(blocks.at(-1)).toStartWith("Global flags: --json");
  expect(await help([])).toContain("Global flags\n  --json");
});

test.each(["cluster", "client"])(
  "the help for %s groups its commands by task, with at most eight per group",
  async (name) => {
    const blocks = (await help([name]))
      .split("\n\n")
      .filter((one) => one.startsWith("Commands to "));
    const names = blocks.map((block) => block.match(/(?<=^ {2})\S+/gm));
    expect(Math.max(...names.map(({ length }) => length))).toBeLessThanOrEqual(8);
    expect(names.flat()).toEqual(Object.keys((await rootCommand.commands[name]()).commands));
  },
);

test.each([
  ["client list", "client ls"],
  ["client lease list", "client lease ls"],
  ["client queue list", "client queue ls"],
  ["cluster key ls", "cluster key list"],
])("%s is an alias for %s", async (typed, name) => {
  const line = await parseCommandLine(rootCommand, typed.split(" "), {});
  expect([line.error, line.command.name]).toEqual([null, `rusty-boat ${name}`]);
});

test.each([
  ["put color blue", ["client put color blue"]],
  ["set", ["client put"]],
  ["client set", ["client put"]],
  ["client SET", ["client put"]],
  ["client rm", ["client del"]],
  ["list", ["client ls"]],
  ["status", ["client status", "cluster status"]],
  ["client up", ["cluster up"]],
  ["cluster get", ["client get"]],
  ["cluster start", ["cluster up"]],
  ["cluster leader", ["cluster status"]],
  ["cluster stauts", ["cluster status"]],
  ["cluster revoke", ["client lease revoke", "cluster key revoke"]],
  ["cluster key rm", ["cluster key revoke"]],
  ["client queue push", []],
  ["client unlock", []],
  ["xyzzy", []],
])('the unknown command "%s" suggests %j', async (typed, meant) => {
  const { error } = await parseCommandLine(rootCommand, typed.split(" "), {});
  expect(error.details.suggestions.slice(0, -1)).toEqual(meant.map((one) => `rusty-boat ${one}`));
});

test.each([
  ["client watch --rev 5", "client watch PREFIX --from REVISION"],
  ["client get --prefix a", "client ls PREFIX --values"],
  ["client ls --rev=5", "client ls PREFIX --at REVISION"],
])('the unknown flag in "%s" suggests "%s"', async (typed, meant) => {
  const { error } = await parseCommandLine(rootCommand, typed.split(" "), {});
  expect(error.details.suggestions[0]).toBe(`rusty-boat ${meant}`);
  expect(error.details.reason).toStartWith("valid flags are");
});
