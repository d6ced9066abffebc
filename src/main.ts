#!/usr/bin/env bun
/**
 * Entry point of the executable. Runs the CLI with the process's arguments, environment and
 * standard streams.
 */
import { writeSync } from "node:fs";
import { isatty } from "node:tty";
import { toSafeMessage } from "./base/safe-message.ts";
import { rootCommand } from "./cli/commands/root.ts";
import { formatError, toOperatorError } from "./cli/output/format-error.ts";
import { noColors } from "./cli/output/output.ts";
import { runCommandLine } from "./cli/run.ts";
import { exitProcess } from "./cli/signals.ts";
import { receiveKeptInputs } from "./platform/child-process.ts";
import { garbageCollector } from "./platform/garbage-collector.ts";
import { recordInheritedDescriptors } from "./platform/inherited-descriptors.ts";
import { restartWithJitOptions } from "./platform/jit-tiers.ts";

recordInheritedDescriptors();
if (process.argv[2] === "node") restartWithJitOptions();

const stderr = 2;

/**
 * Handles uncaught errors, such as those from a timer or a socket. The process exits because its
 * state can no longer be trusted.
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
    // stderr is closed or its disk is full, so only the exit code can report the error.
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
  isStdinTerminal: isatty(0),
  // With `--help | less`, stdout is a pipe and has no width. Use the width of stderr, which is
  // still the terminal.
  columns: () => (isatty(1) ? process.stdout : process.stderr).columns,
  stdout: { sink: Bun.stdout.writer(), isTerminal: isatty(1) },
  stderr: { sink: Bun.stderr.writer(), isTerminal: isatty(stderr) },
});
exitProcess(exit);
