/**
 * Tests the aliases for names from earlier releases. tests/long/releases/compatibility.test.ts
 * checks them against the released executables.
 */
import { describe, expect, test } from "bun:test";
import { aliasesOf } from "../../../src/cli/aliases/alias.ts";
import { aliasTable } from "../../../src/cli/aliases/table.ts";
import { parseCommandLine } from "../../../src/cli/args/parse-args.ts";
import type { Environment } from "../../../src/cli/command.ts";
import { rootCommand } from "../../../src/cli/commands/root.ts";
import { type Format, noColors, Output } from "../../../src/cli/output/output.ts";
import { runArgv, TextSink } from "./support.ts";

const parse = (words: string | readonly string[], environment: Environment = {}) =>
  parseCommandLine(
    rootCommand,
    typeof words === "string" ? words.split(" ") : words,
    environment,
    aliasTable,
  );

describe("flags from earlier releases", () => {
  test.each<[string, Environment, Record<string, string>]>([
    ["client put k v --if-rev 3", {}, { "if-revision": "3" }],
    ["client get k --no-rev", { RUSTY_BOAT_REVISION: "1" }, { revision: "false" }],
    ["client put k v", { RUSTY_BOAT_IF_REV: "3" }, {}],
    ["cluster recover", { RUSTY_BOAT_NODES: "3", RUSTY_BOAT_SIZE: "4" }, { size: "4" }],
    ["client put k v --if-revision 4", { RUSTY_BOAT_IF_REV: "3" }, { "if-revision": "4" }],
    ["client import f", { RUSTY_BOAT_SKIP: "3" }, {}],
    ["cluster recover", { RUSTY_BOAT_NODES: "3" }, { size: "3" }],
    ["cluster recover", { RUSTY_BOAT_NODES: "127.0.0.1:7101" }, {}],
    ["cluster add", { RUSTY_BOAT_NODES: "127.0.0.1:7101" }, {}],
    ["inspect f --kind entry,mark", {}, { kind: "entry,batch-header" }],
  ])("%s with the environment %j sets the flags %j", async (line, environment, expected) => {
    const { flags, error } = await parse(line, environment);
    expect(error).toBeNull();
    expect(Object.fromEntries(flags)).toEqual(expected);
  });

  test.each([
    ["client put k v --if-rev x", 'invalid value "x" for --if-rev'],
    ["client put k v --if-rev", "--if-rev needs a value"],
    ["client del k --if-rev 3", "rusty-boat client del: unknown flag --if-rev"],
    ["inspect f --repair-copy d --verify", "--repair-copy and --verify cannot be used together"],
    ["inspect f g --repair-copy d", 'rusty-boat inspect: unexpected argument "g"'],
  ])("%s is an error", async (line, message) => {
    expect((await parse(line)).error?.details.message).toBe(message);
  });

  test("a current flag on the command line overrides an environment variable that selects an old variant of the command", async () => {
    const { command, error } = await parse("inspect f --verify", { RUSTY_BOAT_REPAIR_COPY: "d" });
    expect([error, "verify" in command.args]).toEqual([null, true]);
  });
});

test.each([
  ['(if (= (rev "rev") 3) (put "k" "(rev)"))', '(if (= (revision "rev") 3) (put "k" "(rev)"))'],
  ['(list "k" (hold) (values))', '(list "k" (values))'],
  ['(put "k" "v" (hold))', '(put "k" "v" (hold))'],
  ['(rev "k"', '(rev "k"'],
])("only the old keywords are replaced in %s", async (given, expected) => {
  expect((await parse(["client", "txn", given])).positionals).toEqual([expected]);
});

test.each([
  ["client put --if-rev 3 --help", /--if-rev\b/],
  ["client import --check --help", /--skip(?!-leased)/],
  ["inspect --help", /repair-copy/],
  ["cluster --help", /\bwatch\b/],
  ["cluster frobnicate", /\bwatch\b/],
  ["--completion bash", /--if-rev\b|--moved|--repair-copy/],
])("%s does not show old names", async (line, oldNames) => {
  const { stdout, stderr } = await runArgv(rootCommand, line.split(" "), { aliases: aliasTable });
  expect(stdout + stderr).toContain("rusty-boat");
  expect(stdout + stderr).not.toMatch(oldNames);
});

describe("output fields from earlier releases", () => {
  async function print(command: string, data: object, format: Format = "json"): Promise<string> {
    const sink = new TextSink();
    const aliases = aliasesOf(aliasTable, command);
    const output = new Output({ sink, format, aliases, isTerminal: true, colors: noColors });
    await output.print({ text: () => "text", json: () => data });
    return sink.text;
  }

  test("come after the current fields and do not affect text output", async () => {
    const data = { key: "k", revision: 7, version: 1 };
    expect(await print("client get", data)).toBe('{"key":"k","revision":7,"version":1,"rev":7}\n');
    expect(await print("client get", data, "sexpr")).toBe(
      '((key "k") (revision 7) (version 1) (rev 7))\n',
    );
    expect(await print("client get", data, "text")).toBe("text\n");
  });

  test("never overwrite a current field", async () => {
    const entry = { kind: "entry", lease: 5, expiry: { lease: 6 } };
    expect(JSON.parse(await print("inspect", entry)).lease).toBe(5);
  });

  test("a renamed event is printed under both names", async () => {
    const text = await print("cluster up", { event: "removed", node: 4 });
    expect(text).toBe('{"event":"removed","node":4}\n{"event":"forgotten","node":4}\n');
  });

  // These rows cover results that the comparison with the released executables does not produce.
  test.each<[string, object, object]>([
    ["client lock", { waiting: [{ owner: "a" }] }, { waiting: [{ by: "a" }] }],
    ["client elect", { revision: 4, leader: { owner: "a" } }, { index: 4, leader: { by: "a" } }],
    ["client history", { compacted: 1 }, { first: 1 }],
    ["client history", { compacted: 7 }, { first: 8 }],
    ["client outcome", { outcome: "condition-failed", revision: 4 }, { rev: 4 }],
    [
      "client outcome",
      { outcome: "txn-refused", reason: "out-of-range" },
      { because: "out-of-range" },
    ],
    ["cluster up", { failed: [{ exitCode: 6, reason: "r" }] }, { failed: [{ exit: 6, why: "r" }] }],
    [
      "cluster recover",
      { candidates: [{ node: 1, kind: "unreadable", reason: "end-lost" }], hasMajority: false },
      { survivors: [{ node: 1, kind: "damaged", why: "end-lost" }], majority: "missing" },
    ],
    ["inspect", { kind: "entry", outcome: "unknown" }, { fate: "open" }],
    [
      "inspect",
      { difference: { a: { entryKind: "noop" } } },
      { difference: { a: { carries: "noop" } } },
    ],
    [
      "inspect",
      { kind: "header", previous: { index: 9 }, snapshot: { last: { index: 9, term: 2 } } },
      { first: 10, snapshot: { index: 9, term: 2 } },
    ],
  ])("the %s result %j includes the old fields %j", async (command, data, old) => {
    expect(JSON.parse(await print(command, data))).toMatchObject(old);
  });
});
