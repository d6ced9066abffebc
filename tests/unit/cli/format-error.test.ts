/** Tests error formatting (docs/reference/errors.md) and colored output. */

import { expect, test } from "bun:test";
import { Glob } from "bun";
import { temporaryFolder } from "../../../scripts/shared/leftovers.ts";
import { AssertionError } from "../../../src/base/assert.ts";
import { OperatorError } from "../../../src/base/error.ts";
import { formatSexp } from "../../../src/base/sexpr.ts";
import { command, group, named } from "../../../src/cli/command.ts";
import { clusterCommand } from "../../../src/cli/commands/cluster/cluster.ts";
import { formatError, toOperatorError } from "../../../src/cli/output/format-error.ts";
import { escapeControl, jsonToSexp } from "../../../src/cli/output/format-values.ts";
import {
  BrokenPipe,
  chooseColors,
  Messages,
  noColors,
  Output,
  type OutputSink,
} from "../../../src/cli/output/output.ts";
import { ensureSecretFile, secretPath } from "../../../src/platform/secret-file.ts";
import { lacksPosix, posixTest } from "../../support/harness/skip.ts";
import { runArgv } from "./support.ts";

const noQuorum = new OperatorError({
  code: "no-quorum",
  message: 'put "color" was not accepted',
  reason:
    "2 of 5 nodes answered and 3 are needed (1 follower, 4 candidate; 2 refused; 3, 5 silent for 2 s)",
  suggestions: ["rusty-boat cluster restart 2", "wait longer: --timeout 10s"],
  exitCode: 4,
  applied: "no",
  effect: "nothing was written, a retry is safe",
});

test("an error is printed with message, reason, suggestions and effect", () => {
  expect(formatError(noQuorum, { format: "text", colors: noColors })).toBe(
    `error[no-quorum]: put "color" was not accepted
  why  2 of 5 nodes answered and 3 are needed (1 follower, 4 candidate; 2 refused; 3, 5 silent for 2 s)
  fix  rusty-boat cluster restart 2
   or  wait longer: --timeout 10s
  exit 4: nothing was written, a retry is safe`,
  );
});

test("in a narrow terminal, an error's text is wrapped but its commands are not", () => {
  const suggestions = [
    { purpose: "see the value", command: "client get", args: ["a-rather-long-name/of-a-key"] },
    "if the node is not running anywhere, remove its lock: rm -r /data/.node1.lock",
    "send fewer requests at a time, or wait a little longer",
  ];
  const error = new OperatorError({ ...noQuorum.details, suggestions });
  expect(formatError(error, { format: "text", colors: noColors, columns: 50 })).toBe(
    `error[no-quorum]: put "color" was not accepted
  why  2 of 5 nodes answered and 3 are needed (1
       follower, 4 candidate; 2 refused; 3, 5
       silent for 2 s)
  fix  see the value: rusty-boat client get a-rather-long-name/of-a-key
   or  if the node is not running anywhere, remove its lock: rm -r /data/.node1.lock
   or  send fewer requests at a time, or wait a
       little longer
  exit 4: nothing was written, a retry is safe`,
  );
});

test("every suggested command targets the same cluster as the failed command", () => {
  const suggestions = [
    "delete keys (`rusty-boat client du`), or run `cluster key quota NAME SIZE`",
    { command: "cluster doctor" },
    { command: "cluster restart 2" },
  ];
  const error = new OperatorError({ ...noQuorum.details, suggestions });
  const target = { data: "state", nodes: "db:1", "secret-file": "app.key" };
  const { error: json } = JSON.parse(
    formatError(error, { format: "json", colors: noColors, target }),
  );
  expect(json.suggestions).toEqual([
    "delete keys (`rusty-boat client du --data state --nodes db:1 --secret-file app.key`), or run `rusty-boat cluster key quota NAME SIZE --data state --nodes db:1 --secret-file OPERATOR_KEY_FILE`",
    "rusty-boat cluster doctor --data state --nodes db:1 --secret-file app.key",
    "rusty-boat cluster restart 2 --data state",
  ]);
});

test("a JSON error has the documented fields", () => {
  expect(formatError(noQuorum, { format: "json", colors: noColors })).toBe(
    '{"error":{"code":"no-quorum","message":"put \\"color\\" was not accepted",' +
      '"reason":"2 of 5 nodes answered and 3 are needed (1 follower, 4 candidate; 2 refused; 3, 5 silent for 2 s)",' +
      '"suggestions":["rusty-boat cluster restart 2","wait longer: --timeout 10s"],' +
      '"applied":"no","retryable":true,"exitCode":4}}',
  );
});

test.each([
  [
    { at: new Date(0), no: undefined, list: [undefined, Number.NaN] },
    '((at "1970-01-01T00:00:00.000Z") (list null null))',
  ],
  [{ requestId: "1-2", ms: 1.5 }, '((request-id "1-2") (ms 1.5))'],
  [{ voters: [1, 2], holder: { token: 6 } }, "((voters 1 2) (holder (token 6)))"],
  [{ nodes: [{ id: 1 }, { id: 2 }] }, "((nodes ((id 1)) ((id 2))))"],
  [{ value: { b64: "/wA=" }, more: false }, '((value #x"ff00") (more false))'],
  [{ peers: { 1: "a:1" }, left: undefined, term: null }, '((peers ("1" "a:1")) (term null))'],
])("the JSON value %j is converted to the s-expression %s", (value, expected) => {
  expect(formatSexp(jsonToSexp(value))).toBe(expected);
});

test("an error with an unknown outcome is retryable", () => {
  const parts = { ...noQuorum.details, exitCode: 5 as const, applied: "unknown" as const };
  const { error } = JSON.parse(
    formatError(new OperatorError(parts), { format: "json", colors: noColors }),
  );
  expect(error).toMatchObject({ applied: "unknown", retryable: true, exitCode: 5 });
});

test("suggestions that do not fit on one line are printed on separate lines", () => {
  const parts = { ...noQuorum.details, suggestions: ["a".repeat(70), "b".repeat(70)] };
  const lines = formatError(new OperatorError(parts), { format: "text", colors: noColors }).split(
    "\n",
  );
  expect(lines[2]).toBe(`  fix  ${"a".repeat(70)}`);
  expect(lines[3]).toBe(`   or  ${"b".repeat(70)}`);
});

test("no suggestion starts with `or`, because that word is already printed between suggestions", async () => {
  const root = `${import.meta.dir}/../../../src`;
  let count = 0;
  for await (const file of new Glob("**/*.ts").scan(root)) {
    const text = await Bun.file(`${root}/${file}`).text();
    for (const [list] of text.matchAll(/\bsuggestions: \[[^\]]*\]/g)) {
      expect(list).not.toMatch(/["`]or /);
      count += 1;
    }
  }
  expect(count).toBeGreaterThan(50);
});

test("control characters in errors are escaped", () => {
  const parts = { ...noQuorum.details, message: 'no "\u001b[2J\n\u202e"' };
  const text = formatError(new OperatorError(parts), { format: "text", colors: noColors });
  expect(text.split("\n")[0]).toBe('error[no-quorum]: no "\\x1b[2J\\x0a\\u{202e}"');
  expect(escapeControl("plain äöü 漢字")).toBe("plain äöü 漢字");
});

const commandThatThrows = (thrown: unknown) =>
  named(
    "rusty-boat",
    group({
      description: "",
      examples: {},
      commands: {
        fail: async () =>
          command({
            description: "",
            examples: {},
            args: {},
            run: (): Promise<void> => Promise.reject(thrown),
          }),
      },
    }),
  );

test("an OperatorError is printed on stderr and sets the exit code", async () => {
  const { exit, stdout, stderr } = await runArgv(commandThatThrows(noQuorum), ["fail"]);
  expect(exit).toBe(4);
  expect(stdout).toBe("");
  expect(stderr).toStartWith("error[no-quorum]");
});

posixTest(
  "suggested commands inherit the flags that select the cluster from the failed command",
  async () => {
    const suggestions = [
      { command: "cluster restart 2" },
      { purpose: "if it is yours, stop it", command: "cluster down" },
      { command: "client get", args: ["it's", "-k"], options: { revision: true } },
      { command: "client", options: { data: "elsewhere" } },
      { command: "inspect --at 3", dataFiles: ["node2.log"] },
      "wait longer: --timeout 10s",
    ];
    const error = new OperatorError({ ...noQuorum.details, suggestions });
    const printed = async (...words: string[]) =>
      JSON.parse((await runArgv(commandThatThrows(error), ["fail", "--json", ...words])).stderr)
        .error.suggestions;
    const commands = [
      "rusty-boat cluster restart 2",
      "if it is yours, stop it: rusty-boat cluster down",
      "rusty-boat client get --revision -- 'it'\\''s' -k",
      "rusty-boat client --data elsewhere",
      "rusty-boat inspect --at 3 data/node2.log",
      "wait longer: --timeout 10s",
    ];
    expect(await printed()).toEqual(commands);
    expect(await printed("--data", "./data")).toEqual(commands);
    expect(await printed("--data", "my boat")).toEqual([
      "rusty-boat cluster restart 2 --data 'my boat'",
      "if it is yours, stop it: rusty-boat cluster down --data 'my boat'",
      "rusty-boat client get --data 'my boat' --revision -- 'it'\\''s' -k",
      "rusty-boat client --data elsewhere",
      "rusty-boat inspect --at 3 'my boat/node2.log'",
      "wait longer: --timeout 10s",
    ]);
  },
);

test("any other error is reported as a bug, with exit code 70 and a stack trace", async () => {
  for (const thrown of [new AssertionError("a term never goes back"), new TypeError("x is null")]) {
    const { exit, stderr } = await runArgv(commandThatThrows(thrown), ["fail"]);
    expect(exit).toBe(70);
    expect(stderr).toContain("error[bug]");
    expect(stderr).toContain(thrown.message);
    expect(stderr).toContain("report the bug");
    expect(stderr).toContain("format-error.test.ts");
  }
  expect(toOperatorError("text").details.exitCode).toBe(70);
});

const closedSink: OutputSink = {
  write: () => undefined,
  flush: () => Promise.reject(Object.assign(new Error("broken pipe"), { code: "EPIPE" })),
};

test("EPIPE on stdout throws BrokenPipe", () => {
  const output = new Output({
    sink: closedSink,
    format: "text",
    isTerminal: false,
    colors: noColors,
  });
  return expect(output.flush()).rejects.toBeInstanceOf(BrokenPipe);
});

const fullDisk: OutputSink = {
  write: () => Promise.reject(Object.assign(new Error("disk full"), { code: "ENOSPC" })),
  flush: () => undefined,
};

test("if stdout cannot be written, the error does not claim that nothing was applied", () => {
  const output = new Output({
    sink: fullDisk,
    format: "text",
    isTerminal: false,
    colors: noColors,
  });
  const written = output.printLine("ok").then(() => output.flush());
  return expect(written).rejects.toMatchObject({
    details: { code: "stdout-failed", applied: "unknown", exitCode: 7 },
  });
});

test("a command succeeds if its messages cannot be written to stderr", async () => {
  const messages = new Messages({ sink: fullDisk, isTerminal: false, colors: noColors });
  await messages.printLine("2 keys exported");
});

test("colors are used only on terminals, and not if NO_COLOR is set to a non-empty value", () => {
  const hasColors = (stream: "terminal" | "pipe", environment: Record<string, string>) =>
    chooseColors({ isTerminal: stream === "terminal", isForced: undefined, environment }).red(
      "x",
    ) !== "x";
  expect(hasColors("terminal", {})).toBe(true);
  expect(hasColors("terminal", { NO_COLOR: "" })).toBe(true);
  expect(hasColors("terminal", { NO_COLOR: "0" })).toBe(false);
  expect(hasColors("terminal", { TERM: "dumb" })).toBe(false);
  expect(hasColors("pipe", {})).toBe(false);
});

test("colors are enabled independently for stdout and stderr", async () => {
  const error = await runArgv(commandThatThrows(noQuorum), ["fail"], { stderr: "terminal" });
  expect(error.stderr).toContain("\u001b[31m");
  const help = await runArgv(commandThatThrows(noQuorum), ["--help"], { stderr: "terminal" });
  expect(help.stdout).not.toContain("\u001b");
});

test("--color and --no-color apply to all streams", async () => {
  const always = await runArgv(commandThatThrows(noQuorum), ["fail", "--color"]);
  expect(always.stderr).toContain("\u001b[31m");
  const never = await runArgv(commandThatThrows(noQuorum), ["fail", "--no-color"], {
    stderr: "terminal",
  });
  expect(never.stderr).not.toContain("\u001b");
});

/** Returns the lines that are printed for a suggestion if the failed command had these flags. */
function suggested(suggestion: object, flags: object): string {
  const error = new OperatorError({ ...noQuorum.details, suggestions: [suggestion] });
  const options = { format: "json", colors: noColors, target: { data: "data", ...flags } } as const;
  return JSON.parse(formatError(error, options)).error.suggestions.join("\n");
}

test("a suggested command gets the addresses and a key exactly if it connects to the nodes", async () => {
  for (const [name, load] of Object.entries(clusterCommand.commands)) {
    const { args, commands } = await load();
    const line = suggested({ command: `cluster ${name}` }, { nodes: "db:1", "secret-file": "key" });
    expect([name, line.includes("--nodes db:1 --secret-file ")]).toEqual([
      name,
      "nodes" in args || commands !== null,
    ]);
  }
});

test.skipIf(lacksPosix()).each([
  [{ command: "client ls" }, { "secret-file": "/dev/fd/63" }, "ls --secret-file FILE"],
  [
    { command: "cluster replace 2" },
    {},
    "--join MEMBER:PORT --replaces 2\nthe same under `cluster up`: rusty-boat cluster replace 2",
  ],
  [{ command: "cluster status" }, { listen: "db:1" }, "status --nodes MEMBER:PORT"],
  [
    { command: "cluster client-secret" },
    { nodes: "db:1", "secret-file": "key" },
    "client-secret --secret-file CLUSTER_SECRET_FILE",
  ],
  [{ command: "cluster restore" }, { "backup-key-file": "a" }, "restore --backup-key-file a"],
  [
    { command: "cluster restore", options: { "backup-key-file": "b" } },
    { "backup-key-file": "a" },
    "restore --backup-key-file b",
  ],
  [
    { command: "cluster restart 2", purpose: "rebuild" },
    {},
    "start the node again\nthe same under `cluster up`: rusty-boat cluster restart 2",
  ],
])("%j, after a command with %j, can be pasted or has a placeholder", (suggestion, flags, end) => {
  expect(suggested(suggestion, flags)).toEndWith(end);
});

test("an operator's command needs no key file only if the cluster's folder has the secret", () => {
  const data = temporaryFolder();
  const upgrade = (flags = {}) =>
    suggested({ command: "cluster upgrade" }, { data, "secret-file": "app.key", ...flags });
  expect(upgrade()).toEndWith("--secret-file OPERATOR_KEY_FILE");
  ensureSecretFile(secretPath(data));
  expect(upgrade()).not.toContain("--secret-file");
  expect(upgrade({ nodes: "db:1" })).toEndWith("--secret-file OPERATOR_KEY_FILE");
});
