/** Tests the interactive prompt: line parsing, piped commands, completion and history. */

import { afterAll, describe, expect, test } from "bun:test";
import { mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { revision as toRevision } from "../../../src/base/ids.ts";
import { clientCommands } from "../../../src/cli/commands/client/client-commands.ts";
import { parseLine, toOneLine } from "../../../src/cli/repl/parse-line.ts";
import {
  completeLine,
  completionContextAt,
  historyLimits,
  historyPath,
  InputHistory,
} from "../../../src/cli/repl/terminal.ts";
import { Connection } from "../../../src/connection/connection.ts";
import { keyVersion } from "../../support/harness/key-versions.ts";
import { posixTest } from "../../support/harness/skip.ts";
import { client, FakeCluster, watchOf } from "./client-support.ts";

describe("parsing a line", () => {
  const wordsOf = (text: string): readonly string[] => {
    const line = parseLine(text);
    return line.kind === "words" ? line.words : [line.kind];
  };

  test.each([
    ["put color blue", ["put", "color", "blue"]],
    ["  get \t color  ", ["get", "color"]],
    [`put k "two words"`, ["put", "k", "two words"]],
    [`put k 'it "is"'`, ["put", "k", 'it "is"']],
    [`put k "a\\n\\"b\\" \\u{1f6a4}"`, ["put", "k", 'a\n"b" 🚤']],
    [`put k a'b'"c"`, ["put", "k", "abc"]],
    [`put k ""`, ["put", "k", ""]],
    ["put k a\\b", ["put", "k", "a\\b"]],
    ["put k #1", ["put", "k", "#1"]],
    [`get #x"61ff"`, ["get", '#x"61ff"']],
    ["put k \\\n  value", ["put", "k", "value"]],
    ["put \\ \nk val\\\nue", ["put", "k", "value"]],
    ["put k \\\n", ["put", "k"]],
    ["put k 'a \\\nb' c", ["put", "k", "a \\\nb", "c"]],
    [`put k 'a\\'`, ["put", "k", "a\\"]],
    ["rusty-boat client get k", ["get", "k"]],
    ["client get k", ["get", "k"]],
  ])("%j is parsed as %j", (text, words) => {
    expect(wordsOf(text)).toEqual(words);
  });

  test.each([
    ["", "empty"],
    ["  # a comment", "empty"],
    ["; another", "empty"],
    [".help", "builtin"],
    [".exit", "builtin"],
    ["(get", "unfinished"],
    ['(put "k" "v', "unfinished"],
    ["put k \\", "unfinished"],
    ["put k \\ ", "unfinished"],
    ["(get)) ", "malformed"],
    ['put k "v', "open-quote"],
    ["put k it's", "open-quote"],
    ['put k "\\q"', "malformed"],
    ["(Noop)", "expression"],
  ])("%j is classified as %s", (text, kind) => {
    expect(parseLine(text).kind).toBe(kind as ReturnType<typeof parseLine>["kind"]);
  });

  test("an invalid line is reported with the position of the error", () => {
    expect(parseLine("put k 'v")).toEqual({
      kind: "open-quote",
      reason: "at column 7: the closing quote is missing",
    });
  });
});

test("a multi-line command is saved as one line, unless that would change its meaning", () => {
  expect(toOneLine("put k \\\n  v")).toBe("put k   v");
  expect(toOneLine('(do\n  (put "a" "1"))')).toBe('(do   (put "a" "1"))');
  expect(toOneLine("txn '(do\n(get \"a\"))'")).toBeNull();
  expect(toOneLine('(put "k" "a\nb")')).toBeNull();
  expect(toOneLine('(get ; comment\n "k")')).toBeNull();
});

describe("commands from a pipe", () => {
  test("a backslash at the end of a line continues the command, and is not written", async () => {
    const cluster = new FakeCluster();
    const { exit } = await client([], { cluster, stdin: "put k \\\n  value\nput other v\n" });
    expect(exit).toBe(0);
    expect((await client(["ls", "--values"], { cluster })).stdout).toBe("k = value\nother = v\n");
    expect((await client([], { cluster, stdin: "put k \\\n" })).exit).toBe(2);
  });

  test("run line by line, without a prompt, until .exit", async () => {
    const stdin = `# colours
put color blue
(Set "size" "large")

get color
(Get . "size")
(get
  "color") ; over two lines
(Noop)
ls --values
.exit
put never-reached x
`;
    const cluster = new FakeCluster();
    const { exit, stdout, stderr } = await client([], { cluster, stdin });
    expect({ exit, stderr }).toEqual({ exit: 0, stderr: "" });
    expect(stdout).toBe(
      `ok  color = blue  (revision 2, 1.9 ms)
ok  size = large  (revision 3, 1.9 ms)
blue
large
blue
ok  noop  (1.9 ms)
color = blue
size = large
`,
    );
  });

  test("stop at the first error and return its exit code", async () => {
    const cluster = new FakeCluster();
    const stdin = "put a 1\nget nope\nput b 2\n";
    const { exit, stderr } = await client([], { cluster, stdin });
    expect(exit).toBe(1);
    expect(stderr).toStartWith("error[no-such-key]");
    expect((await client(["get", "b"], { cluster })).exit).toBe(1);
  });

  test.each([
    ["gte k", "unknown-command"],
    ["get k --bogus", "unknown-flag"],
    ["put k", "missing-argument"],
    ["put k --stdin", "stdin-in-use"],
    ['put k "v', "bad-line"],
    ["(get k)", "bad-expression"],
    ["(frobnicate)", "bad-expression"],
    ['(put "" "v")', "key-empty"],
    ["(get", "bad-line"],
    ["get k --nodes 10.0.0.1:7101", "other-cluster"],
    ["put k v --data elsewhere", "other-cluster"],
    ["lease ls --data elsewhere", "other-cluster"],
  ])("stop with exit code 2 at the line: %s", async (line, code) => {
    const { exit, error } = await client(["--json"], { stdin: `put a 1\n${line}\n` });
    expect(exit).toBe(2);
    expect(error["code"]).toBe(code);
  });

  test("share one connection, which is closed at the end", async () => {
    const cluster = new FakeCluster();
    const closedAfter: number[] = [];
    const close = () => closedAfter.push(cluster.requests.length);
    const stdin = "put a 1\nput b 2\ndel a\n";
    await client([], { cluster, stdin, connection: { close } });
    expect(closedAfter).toEqual([3]);
  });

  test("inherit the session's output format and timeout unless they specify their own", async () => {
    const cluster = new FakeCluster();
    const stdin = "put k v\nget k\nget k --sexpr\nget k --timeout 9s\n";
    const { stdout } = await client(["--json", "--timeout", "7s"], { cluster, stdin });
    const lines = stdout.trim().split("\n");
    expect(lines[1]).toBe('{"ok":true,"key":"k","value":"v","revision":2,"created":2,"version":1}');
    expect(lines[2]).toBe('((ok true) (key "k") (value "v") (revision 2) (created 2) (version 1))');
    const timeouts = cluster.requests.map(({ deadline }) => Math.round(deadline / 1000));
    expect(timeouts).toEqual([7, 7, 7, 9]);
  });

  test("support hex bytes, and multi-byte characters that are split across two reads", async () => {
    const cluster = new FakeCluster();
    const stdin = '(put #x"00ff" #x"fe")\nput schlüssel 漢字🚤\nget schlüssel';
    expect((await client([], { cluster, stdin })).stdout).toEndWith("漢字🚤\n");
    const json = await client(["--json"], { cluster, stdin: '(get #x"00ff")' });
    expect(JSON.parse(json.stdout)).toMatchObject({ key: { b64: "AP8=" }, value: { b64: "/g==" } });
  });

  test("are rejected if they are not valid UTF-8", async () => {
    const cluster = new FakeCluster();
    const stdin = new Uint8Array([...Buffer.from("put k "), 0xff, 0x0a]);
    const { exit, error } = await client(["--json"], { cluster, stdin });
    expect({ exitCode: exit, code: error["code"] }).toEqual({ exitCode: 2, code: "bad-line" });
    expect(cluster.requests).toHaveLength(0);
  });

  test("the flags of `client` may precede the subcommand", async () => {
    const cluster = new FakeCluster();
    await client(["--timeout", "3s", "get", "k"], { cluster });
    expect(Math.round((cluster.requests[0]?.deadline ?? 0) / 1000)).toBe(3);
  });

  test(".help lists every command", async () => {
    const { stdout } = await client([], { stdin: ".help" });
    for (const name of Object.keys(clientCommands)) expect(stdout).toContain(name);
    expect(stdout).toContain('(put "color"');
  });

  test("wait for a watch to finish before running the next line", async () => {
    const events = [3, 5, 9].map((revision) => keyVersion("a", revision, "1"));
    const openWatch = async () => watchOf([{ kind: "events", events, next: toRevision(10) }]);
    const stdin = "watch a --from 1 --count 2\nput b 2\n";
    const { exit, stdout, stderr } = await client([], { stdin, connection: { openWatch } });
    expect({ exit, stderr }).toEqual({
      exit: 0,
      stderr: "watching from revision 1\nto continue: --from 6\n",
    });
    expect(stdout).toStartWith("3  put a = 1\n5  put a = 1\nok  b = 2");
  });

  test("accept --data if it names the session's data folder, as suggested commands do", async () => {
    const cluster = new FakeCluster();
    const { error } = await client(["--data", "here", "--json"], { cluster, stdin: "get k" });
    expect(error["suggestions"]).toEqual(["rusty-boat client ls --data here"]);
    const stdin = "rusty-boat client ls --data here";
    expect((await client(["--data", "here"], { cluster, stdin })).exit).toBe(0);
  });

  test("pass arguments after -- unchanged", async () => {
    const stdin = "put k -- --sexpr\nget k\n";
    const { stdout } = await client(["--json"], { stdin });
    expect(JSON.parse(stdout.split("\n")[1] ?? "")).toMatchObject({ value: "--sexpr" });
  });
});

describe("completion", () => {
  test("distinguishes commands and keys", () => {
    expect(completionContextAt("")).toEqual({ kind: "command", typed: "" });
    expect(completionContextAt("ge")).toEqual({ kind: "command", typed: "ge" });
    expect(completionContextAt("get ")).toMatchObject({ kind: "key", typed: "" });
    expect(completionContextAt("get co")).toMatchObject({ kind: "key", typed: "co", before: "" });
    expect(completionContextAt('(Get . "co')).toMatchObject({
      kind: "key",
      typed: "co",
      before: '"',
    });
    for (const line of ["put k v", "outcome 1", "get --st", 'put "k', "(get co"]) {
      expect(completionContextAt(line)).toEqual({ kind: "none" });
    }
  });

  test("completes keys from the cluster, and offers nothing if the cluster does not respond", async () => {
    const cluster = new FakeCluster();
    await client([], { cluster, stdin: "put color 1\nput cost 2\nput 'co op' 3\nput x 4" });
    expect(await completeLine("get co", new Connection(cluster))).toEqual([
      ["color ", "cost "],
      "co",
    ]);
    expect(await completeLine('(get "col', new Connection(cluster))).toEqual([['"color"'], '"col']);
    expect(await completeLine("de", cluster)).toEqual([["del "], "de"]);
    cluster.behavior = () => ({
      ...{ kind: "rejected", reason: { kind: "unreachable" }, requestId: null, nodes: [] },
    });
    expect((await completeLine("get co", new Connection(cluster)))[0]).toEqual([]);
  });
});

describe("the input history", () => {
  const root = mkdtempSync(join(tmpdir(), "rusty-boat-history-"));
  afterAll(() => rmSync(root, { recursive: true }));
  const newFolder = () => mkdtempSync(join(root, "data-"));

  posixTest("is saved to a file that only its owner can read", () => {
    const folder = newFolder();
    const first = new InputHistory(folder);
    first.add("put color blue");
    first.add("   ");
    first.add("get color");
    expect(new InputHistory(folder).lines).toEqual(["put color blue", "get color"]);
    expect(statSync(historyPath(folder)).mode & 0o777).toBe(0o600);
  });

  posixTest("removes other users' permissions from an existing file", () => {
    const folder = newFolder();
    writeFileSync(historyPath(folder), "get a\n", { mode: 0o644 });
    expect(new InputHistory(folder).lines).toEqual(["get a"]);
    expect(statSync(historyPath(folder)).mode & 0o777).toBe(0o600);
  });

  test("keeps the lines from two concurrent sessions", () => {
    const folder = newFolder();
    const [one, two] = [new InputHistory(folder), new InputHistory(folder)];
    one.add("get a");
    two.add("get b");
    one.add("get c");
    expect(new InputHistory(folder).lines).toEqual(["get a", "get b", "get c"]);
  });

  posixTest("keeps the newest lines and skips lines that are too long", () => {
    const folder = newFolder();
    const lines = Array.from({ length: 2 * historyLimits.linesMax + 1 }, (_, at) => `get ${at}`);
    writeFileSync(historyPath(folder), `${lines.join("\n")}\n`, { mode: 0o644 });
    const history = new InputHistory(folder);
    expect(history.lines).toEqual(lines.slice(-historyLimits.linesMax));
    history.add("x".repeat(historyLimits.lineCharactersMax + 1));
    const saved = readFileSync(historyPath(folder), "utf8").trim().split("\n");
    expect(saved).toHaveLength(historyLimits.linesMax);
    expect(statSync(historyPath(folder)).mode & 0o777).toBe(0o600);
  });

  test("is disabled if there is no data folder or the file cannot be written", () => {
    const disabled = new InputHistory(join(root, "none"));
    disabled.add("get a");
    expect(disabled.problem).toBeNull();
    const folder = newFolder();
    rmSync(historyPath(folder), { force: true });
    const broken = new InputHistory(join(folder));
    rmSync(folder, { recursive: true });
    broken.add("get a");
    expect(broken.problem).toContain("ENOENT");
    broken.add("get b");
  });
});

test.each([
  ["put a 1\nput b 2\n", 7],
  ["put a 1\n(put\n", 7],
  ["put a 1\n", 7],
  ["ls\nput a 1\n", 7],
  ["ls\n\n# done\n", 0],
  ["ls\n.exit\nput b 2\n", 0],
])("if stdout is closed, the script %j exits with %d", async (stdin, exit) => {
  const cluster = new FakeCluster();
  cluster.write("a", "0");
  const result = await client([], { cluster, stdin, isStdoutClosed: true });
  expect([result.exit, result.stderr === "", cluster.store.keys.size]).toEqual([
    exit,
    exit === 0,
    1,
  ]);
});

test.each([
  ["a mistyped command", "pt k v"],
  ["an invalid flag", "put k v --ttl soon"],
  ["a missing key", "get missing"],
  ["a failed condition", "put n 5 --if-absent"],
  ["a negative answer", "outcome 1-2"],
  ["an invalid expression", "(put)"],
  ["an open quote", 'put k "v'],
  ["an unfinished expression", "(put"],
])("a script that stops at %s says that its earlier lines were run", async (_, line) => {
  const { exit, stderr } = await client([], { stdin: `# count\nincr n\n${line}\n` });
  expect(exit).not.toBe(0);
  expect(
    stderr.match(/the script stopped at line 3, and the earlier lines were run/g),
  ).toHaveLength(1);
  expect(stderr).not.toMatch(/nothing was/);
});

test("only a script that has run no command reports that it has applied nothing", async () => {
  const appliedBy = async (stdin: string) => (await client(["--json"], { stdin })).error.applied;
  expect([await appliedBy("# none\npt\n"), await appliedBy("incr n\npt\n")]).toEqual([
    "no",
    "unknown",
  ]);
});

test("a closed stdout does not turn a negative answer into a success", async () => {
  const cluster = new FakeCluster();
  cluster.write("a", "1");
  expect((await client(["outcome", "1-2"], { cluster, isStdoutClosed: true })).exit).toBe(1);
});

test("the lines of a script inherit a --data that overrides the address variables", async () => {
  const environment = { RUSTY_BOAT_NODES: "db:1" };
  for (const flags of [
    ["--data", "d"],
    ["--data", "d", "--nodes", "db:2"],
  ])
    expect(await client(flags, { environment, stdin: 'put a 1\n(get "a")\n' })).toMatchObject({
      exit: 0,
      stderr: "",
    });
});
