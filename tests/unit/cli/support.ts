/** Runs a command line in this process and captures its output. */

import { argument, flag, option, text } from "../../../src/cli/args/flag-values.ts";
import type { NamedCommand } from "../../../src/cli/command.ts";
import { command, group, named } from "../../../src/cli/command.ts";
import { runCommandLine } from "../../../src/cli/run.ts";

export type RunResult = {
  readonly exit: number;
  readonly stdout: string;
  readonly stderr: string;
};

export type TestOptions = {
  readonly environment?: Readonly<Record<string, string | undefined>>;
  readonly stdout?: "terminal" | "pipe";
  readonly stderr?: "terminal" | "pipe";
};

export async function runArgv(
  root: NamedCommand,
  words: readonly string[],
  options: TestOptions = {},
): Promise<RunResult> {
  const stdout = new TextSink();
  const stderr = new TextSink();
  const exit = await runCommandLine(root, {
    argv: words,
    environment: options.environment ?? {},
    isStdinTerminal: false,
    stdout: { sink: stdout, isTerminal: options.stdout === "terminal" },
    stderr: { sink: stderr, isTerminal: options.stderr === "terminal" },
  });
  return { exit, stdout: stdout.text, stderr: stderr.text };
}

export class TextSink {
  text = "";
  write(bytes: string | Uint8Array): void {
    this.text += typeof bytes === "string" ? bytes : new TextDecoder().decode(bytes);
  }
  flush(): void {}
}

/**
 * Commands for testing the parser: positional and variadic arguments, boolean and enum flags, and a
 * default command.
 */
export const testCommands = named(
  "rusty-boat",
  group({
    description: "Test commands.",
    examples: {},
    commands: {
      client: async () =>
        group({
          description: "Client commands.",
          examples: {
            "rusty-boat client put k v": "writes",
          },
          defaultCommand: "prompt",
          commands: { put: async () => put, lock: async () => lock, prompt: async () => prompt },
        }),
      tools: async () =>
        group({
          description: "Group without a default command.",
          examples: {},
          commands: { put: async () => put },
        }),
    },
  }),
);

const put = command({
  description: "Writes a key.",
  variableFlags: ["ttl", "if-absent", "mode"],
  examples: {
    "rusty-boat client put color blue": "writes blue",
  },
  args: {
    key: argument(""),
    value: argument(""),
    ttl: option("Time to live", text("duration"), { alias: "t" }),
    "if-absent": flag("Only when new"),
    mode: { type: "enum", options: ["fast", "safe"], default: "safe", description: "How" },
  },
  async run({ args, context }) {
    const { key, value, ttl, mode, data } = args;
    const values = { key, value, ttl: ttl ?? null, absent: args["if-absent"] ?? null, mode, data };
    await context.output.print({
      text: () => JSON.stringify(values),
      json: () => values,
    });
    return 0;
  },
});

const lock = command({
  description: "Runs a command.",
  examples: {},
  args: { name: argument("") },
  rest: { name: "command", description: "What to run", min: 1, isCommandLine: true },
  async run({ args, rest, context }) {
    await context.output.printLine(JSON.stringify({ name: args.name, rest }));
    return 0;
  },
});

const prompt = command({
  description: "Reads lines.",
  examples: {},
  args: {},
  async run({ context }) {
    await context.output.printLine("prompt ran");
    return 0;
  },
});
