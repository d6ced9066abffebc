/**
 * Tests command-line parsing, including cases that citty gets wrong on its own, and usage errors.
 */
import { describe, expect, test } from "bun:test";
import { hasEnvironmentVariable } from "../../../src/cli/args/parse-args.ts";
import type { Command } from "../../../src/cli/command.ts";
import { rootCommand } from "../../../src/cli/commands/root.ts";
import { runArgv, type TestOptions, testCommands } from "./support.ts";

const run = (line: string, options?: TestOptions) =>
  runArgv(testCommands, line.split(" "), options);
const parse = async (line: string, options?: TestOptions) =>
  JSON.parse((await run(line, options)).stdout);
const usageError = async (line: string) => {
  const { exit, stderr, stdout } = await run(`${line} --json`);
  expect(exit).toBe(2);
  expect(stdout).toBe("");
  return JSON.parse(stderr).error as {
    code: string;
    message: string;
    reason: string;
    suggestions: string[];
  };
};

describe("arguments", () => {
  const values: readonly [line: string, value: string][] = [
    ["client put k v", "v"],
    ["client put k -5", "-5"],
    ["client put k -.5", "-.5"],
    ["client put k -", "-"],
    ["client put k -- --help", "--help"],
    ["client put -- k -x", "-x"],
    ["-- client put k --json", "--json"],
  ];
  test.each(values)("%s is parsed with the value %p", async (line, value) => {
    expect((await parse(line)).value).toBe(value);
  });

  test("an empty argument is valid", async () => {
    const { stdout } = await runArgv(testCommands, ["client", "put", "k", ""]);
    expect(JSON.parse(stdout).value).toBe("");
  });

  test("a variadic command receives all remaining arguments, including flags after --", async () => {
    expect(await parse("client lock it -- sh -c --json")).toEqual({
      name: "it",
      rest: ["sh", "-c", "--json"],
    });
  });

  test("flags after the program that `lock` runs are passed to that program, even without --", async () => {
    for (const [line, rest] of [
      ["client --sexpr lock it make -v", ["make", "-v"]],
      ["client lock it make --json --help -- -v", ["make", "--json", "--help", "--", "-v"]],
      ["client lock --sexpr it -- -- x", ["--", "x"]],
    ] as const) {
      expect(await parse(line)).toEqual({ name: "it", rest: [...rest] });
    }
  });
});

describe("flags", () => {
  test("global flags may appear before, between or after the arguments", async () => {
    for (const line of [
      "--sexpr client put k v",
      "client --sexpr put k v",
      "client put k v --sexpr",
    ]) {
      expect((await run(line)).stdout).toStartWith('((key "k") (value "v")');
    }
    expect((await parse("--data=x client put k v")).data).toBe("x");
    expect((await parse("--data x client put k v")).data).toBe("x");
  });

  test("a flag may have a short form, and its value may follow a space or = and may be negative", async () => {
    expect((await parse("client put k v --ttl 5s")).ttl).toBe("5s");
    expect((await parse("client put k v --ttl=-x")).ttl).toBe("-x");
    expect((await parse("client put k v --ttl -5")).ttl).toBe("-5");
    expect((await parse("client put -t 5s k v")).ttl).toBe("5s");
    expect((await parse("client put k v --ttl=")).ttl).toBe("");
  });

  test("if a flag is repeated, the last value wins", async () => {
    expect((await parse("client put k v --ttl 1s --ttl 2s")).ttl).toBe("2s");
    expect((await parse("client put k v --if-absent --no-if-absent")).absent).toBe(false);
  });

  test("a boolean flag accepts only on, off and their synonyms", async () => {
    expect((await parse("client put k v --if-absent=yes")).absent).toBe(true);
    expect((await parse("client put k v --if-absent=0")).absent).toBe(false);
    expect((await usageError("client put k v --if-absent=maybe")).code).toBe("bad-value");
  });

  test("only boolean flags accept the --no- prefix, and --no-color does not consume an argument", async () => {
    expect((await parse("client put k --no-color v")).value).toBe("v");
    expect((await usageError("client put k v --no-ttl")).code).toBe("unknown-flag");
  });
});

describe("usage errors", () => {
  test("an unknown flag is rejected, and the most similar flag is suggested", async () => {
    const error = await usageError("client put k v --tll 5s");
    expect(error.code).toBe("unknown-flag");
    expect(error.suggestions[0]).toBe("--ttl");
  });

  test("for a long flag with a single dash, the two-dash form is suggested", async () => {
    expect((await usageError("client put k v -ttl 5s")).suggestions[0]).toBe("--ttl");
  });

  test("an unknown command is rejected, and the most similar command is suggested", async () => {
    const error = await usageError("client pt k v");
    expect(error.code).toBe("unknown-command");
    expect(error.suggestions[0]).toBe("rusty-boat client put k v --json");
  });

  test("a name from Object.prototype is not a command", async () => {
    expect((await usageError("constructor")).code).toBe("unknown-command");
    expect((await usageError("client put k v --constructor")).code).toBe("unknown-flag");
  });

  test("an unexpected argument is rejected", async () => {
    const error = await usageError("client put k v w");
    expect(error.code).toBe("unexpected-argument");
    expect(error.message).toContain('"w"');
  });

  test("a missing argument is reported together with the usage", async () => {
    const error = await usageError("client put k");
    expect(error.message).toBe("rusty-boat client put needs VALUE");
    expect(error.suggestions[0]).toBe("rusty-boat client put KEY VALUE");
    expect((await usageError("client lock it")).message).toContain("COMMAND");
    expect((await usageError("client lock it")).suggestions[0]).toEndWith("lock NAME -- COMMAND…");
  });

  test("a flag without a value is rejected, even if another flag or -- follows it", async () => {
    for (const line of ["client put k v --ttl", "client put k v --ttl --if-absent"]) {
      expect((await usageError(line)).code).toBe("missing-value");
    }
    const { exit } = await run("client put k v --ttl -- w");
    expect(exit).toBe(2);
  });

  test("an invalid choice is rejected, and the most similar choice is suggested", async () => {
    expect((await usageError("client put k v --mode fats")).suggestions).toEqual(["--mode=fast"]);
  });

  test("two output formats cannot be combined", async () => {
    expect((await usageError("client put k v --sexpr")).code).toBe("conflicting-flags");
  });

  test("a command group without a default command requires a subcommand", async () => {
    expect((await usageError("tools")).code).toBe("missing-command");
  });
});

describe("help and version", () => {
  test("a group without a subcommand runs its default command", async () => {
    expect((await run("client")).stdout).toBe("prompt ran\n");
  });

  test("--help prints a command's usage and examples to stdout", async () => {
    const leaf = await run("client put --help");
    expect(leaf.exit).toBe(0);
    expect(leaf.stdout).toContain("rusty-boat client put KEY VALUE");
    expect(leaf.stdout).toContain("rusty-boat client put color blue  writes blue");
    expect(leaf.stdout).toContain("-t, --ttl DURATION");
    expect(leaf.stdout).toContain("RUSTY_BOAT_TTL");
    const group = await run("client -h");
    expect(group.stdout).toContain("Commands\n  put     Writes a key.");
    expect((await run("help client")).stdout).toBe(group.stdout);
  });

  test("--help works despite other errors", async () => {
    expect((await run("client put --bogus --help")).exit).toBe(0);
  });

  test("without arguments, the help is printed", async () => {
    const { exit, stdout } = await runArgv(testCommands, []);
    expect(exit).toBe(0);
    expect(stdout).toContain("Commands\n  client");
  });

  test("--version prints the version as text or JSON", async () => {
    expect((await run("--version")).stdout).toMatch(/^rusty-boat \d+\.\d+\.\d+\n$/);
    expect(JSON.parse((await run("--version --json")).stdout)).toHaveProperty("version");
  });
});

describe("the environment", () => {
  const environment = {
    RUSTY_BOAT_TTL: "9s",
    RUSTY_BOAT_IF_ABSENT: "1",
    RUSTY_BOAT_DATA: "elsewhere",
  };

  test("sets flags that are not on the command line", async () => {
    const value = await parse("client put k v", { environment });
    expect(value).toMatchObject({ ttl: "9s", absent: true, data: "elsewhere", mode: "safe" });
  });

  test("is overridden by flags on the command line", async () => {
    const line = "client put k v --ttl 1s --no-if-absent --data here";
    expect(await parse(line, { environment })).toMatchObject({
      ttl: "1s",
      absent: false,
      data: "here",
    });
  });

  test("does not hide a conflict between two flags on the command line", async () => {
    const argv = "client put k v --ttl 1s --lease 4 --timeout 1ms".split(" ");
    const { stderr } = await runArgv(rootCommand, argv, { environment: { RUSTY_BOAT_TTL: "9s" } });
    expect(stderr).toContain("--ttl and --lease cannot be used together");
  });

  test("an empty variable is treated as unset", async () => {
    const value = await parse("client put k v", { environment: { RUSTY_BOAT_TTL: "" } });
    expect(value.ttl).toBeNull();
  });

  test("the error for an invalid value names the variable", async () => {
    const invalid = { RUSTY_BOAT_MODE: "slow" };
    expect((await run("client put k v", { environment: invalid })).stderr).toContain(
      'invalid value "slow" for RUSTY_BOAT_MODE',
    );
    const { stderr } = await runArgv(rootCommand, ["client", "get", "k"], {
      environment: { RUSTY_BOAT_TIMEOUT: "5" },
    });
    expect(stderr).toContain('invalid value "5" for RUSTY_BOAT_TIMEOUT');
    const line = "client put k v --mode fast";
    expect((await parse(line, { environment: invalid })).mode).toBe("fast");
  });

  test("node and cluster variables have the same meaning in every command", async () => {
    const meanings = new Set<string>();
    const visit = async (command: Command): Promise<void> => {
      for (const name of ["id", "nodes", "cluster-id", "secret-file", "timeout"]) {
        const flag = command.args[name];
        if (
          flag !== undefined &&
          flag.type !== "positional" &&
          hasEnvironmentVariable(command, name)
        )
          meanings.add(`${name} ${flag.valueHint}`);
      }
      for (const load of Object.values(command.commands ?? {})) await visit(await load());
    };
    await visit(rootCommand);
    expect([...meanings].sort()).toEqual([
      ...["cluster-id id", "id node", "nodes host:port,…", "secret-file file", "timeout duration"],
    ]);
  });

  test("also sets the output format of errors", async () => {
    const json = { environment: { RUSTY_BOAT_JSON: "1" } };
    expect(JSON.parse((await run("client pt", json)).stderr).error.code).toBe("unknown-command");
  });

  test("a format flag on the command line overrides the format set in the environment", async () => {
    const { exit, stderr } = await run("client put k v --sexpr", {
      environment: { RUSTY_BOAT_JSON: "1" },
    });
    expect({ exit, stderr }).toEqual({ exit: 0, stderr: "" });
  });
});

test.each([
  ["", "1m", "--backup-recipient"],
  ["", "nightly", "--backup-recipient"],
  ["--follow", "nightly", "RUSTY_BOAT_BACKUP_INTERVAL"],
  ["--backup-interval=1m", "", "--follow"],
])(
  "`cluster backup %s` with the interval %p in its environment objects to %s",
  async (flag, value, culprit) => {
    // A recipient without a key stops the command after its flags have been accepted.
    const words = `cluster backup unused --backup-recipient=x ${flag}`.trim().split(" ");
    const environment = { RUSTY_BOAT_BACKUP_INTERVAL: value };
    expect((await runArgv(rootCommand, words, { environment })).stderr).toContain(culprit);
  },
);
