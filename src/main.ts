#!/usr/bin/env bun
/** Entry point: runs the command line with the process's arguments, environment and streams. */
import { writeSync } from "node:fs";
import { isatty } from "node:tty";
import { toSafeMessage } from "./base/safe-message.ts";
import { aliasTable } from "./cli/aliases/table.ts";
import { rootCommand } from "./cli/commands/root.ts";
import { formatError, toOperatorError } from "./cli/output/format-error.ts";
import { noColors } from "./cli/output/output.ts";
import { runCommandLine } from "./cli/run.ts";
import { receiveKeptInputs } from "./platform/child-process.ts";
import { garbageCollector } from "./platform/garbage-collector.ts";
import { restartWithJitOptions } from "./platform/jit-tiers.ts";

if (process.argv[2] === "node") restartWithJitOptions();

const stderr = 2;

/**
 * Handles errors that no command catches, for example from a timer or a socket. The state is
 * unreliable, so the process exits.
 */
function crash(thrown: unknown): never {
  const error = toOperatorError(thrown);
  const stack = thrown instanceof Error && error !== thrown ? `\n${thrown.stack ?? ""}` : "";
  try {
    writeSync(
      stderr,
      `${formatError(error, { format: "text", colors: noColors })}${toSafeMessage(stack)}\n`,
    );
  } catch {
    // stderr is closed or its disk is full; the exit code remains.
  }
  process.exit(error.details.exitCode);
}
process.on("uncaughtException", crash);
process.on("unhandledRejection", crash);
garbageCollector.start();
receiveKeptInputs();

const exit = await runCommandLine(rootCommand, {
  argv: process.argv.slice(2),
  environment: process.env,
  aliases: aliasTable,
  isStdinTerminal: isatty(0),
  // In `--help | less`, stderr is still the terminal.
  columns: () => (isatty(1) ? process.stdout : process.stderr).columns,
  stdout: { sink: Bun.stdout.writer(), isTerminal: isatty(1) },
  stderr: { sink: Bun.stderr.writer(), isTerminal: isatty(stderr) },
});
process.exit(exit);
