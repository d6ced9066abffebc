/**
 * Parses and runs one command line, prints any error to stderr, and returns the exit code. This
 * module reads no global state, so tests can run commands in-process.
 */
import { must } from "../base/assert.ts";
import { exitCodes, type OperatorError } from "../base/error.ts";
import { release } from "../node/release.ts";
import { parseCommandLine } from "./args/parse-args.ts";
import { hasAddressVariable, type TargetFlags } from "./args/target.ts";
import { conflictingFlags } from "./args/usage-errors.ts";
import type {
  CommandContext,
  CommandExit,
  CommandLine,
  Environment,
  NamedCommand,
} from "./command.ts";
import type { ClientContext } from "./commands/client/connection.ts";
import { completionScript } from "./output/completion-script.ts";
import { formatError, toOperatorError } from "./output/format-error.ts";
import { formatHelp } from "./output/help.ts";
import { columnsOf } from "./output/layout.ts";
import {
  BrokenPipe,
  chooseColors,
  Messages,
  Output,
  type OutputSink,
  outputError,
} from "./output/output.ts";
import { Interrupted, recordInterrupt, signalExitCode } from "./signals.ts";

type ProcessStream = { readonly sink: OutputSink; readonly isTerminal: boolean };

type ProcessIO = {
  readonly argv: readonly string[];
  readonly environment: Environment;
  readonly isStdinTerminal: boolean;
  readonly columns?: CommandContext["columns"];
  /**
   * The client context, set by the interactive prompt and by tests. If omitted, each command
   * connects to the cluster that its flags select.
   */
  readonly client?: ClientContext;
  /** Lets a script add what its other lines have done to an error before it is printed. */
  readonly amendError?: ((error: OperatorError) => OperatorError) | undefined;
  readonly stdout: ProcessStream;
  readonly stderr: ProcessStream;
};

export async function runCommandLine(root: NamedCommand, io: ProcessIO): Promise<CommandExit> {
  const line = await parseCommandLine(root, io.argv, io.environment);
  const context = createContext(line, io);
  let exit: CommandExit = exitCodes.ok;
  try {
    exit = await runParsed(root, context);
    await context.output.flush();
    return exit;
  } catch (error) {
    // A closed pipe does not hide the failure of a command that has finished.
    if (error instanceof BrokenPipe)
      return exit !== exitCodes.ok || onlyLists(line)
        ? exit
        : reportError(outputError(error), context, io);
    if (error instanceof Interrupted) {
      if (error.signal === "SIGINT") recordInterrupt();
      await context.output.flush().catch(() => undefined);
      return signalExitCode(error.signal);
    }
    return reportError(error, context, io);
  }
}

function onlyLists({ command, flags }: CommandLine): boolean {
  const { onlyLists: rule } = command;
  const isHelp = ["help", "version", "completion"].some((name) => flags.has(name));
  return isHelp || rule === true || rule?.(flags) === true;
}

async function runParsed(root: NamedCommand, context: CommandContext): Promise<CommandExit> {
  const { output, line } = context;
  const { command, error } = line;
  const { version, help, completion, json, sexpr } = line.parsed;
  if (version === true) {
    await output.print({ text: () => `rusty-boat ${release}`, json: () => ({ version: release }) });
    return exitCodes.ok;
  }
  if (completion !== undefined) {
    await output.printLine(await completionScript(root, completion));
    return exitCodes.ok;
  }
  if (help === true) {
    // The terminal's width is used even if stdout is a pipe, because a pager also displays the help
    // on the terminal.
    const columns = columnsOf(context, { isTerminal: true });
    await output.printLine(await formatHelp(command, { colors: output.colors, columns }));
    return exitCodes.ok;
  }
  if (error !== null) throw error;
  if (json === true && sexpr === true) throw conflictingFlags(["--json", "--sexpr"]);
  return must(command.start, "a line without an error selects a leaf")(context);
}

async function reportError(
  thrown: unknown,
  context: CommandContext,
  { amendError }: ProcessIO,
): Promise<CommandExit> {
  const { messages, output } = context;
  await output.flush().catch(() => undefined);
  const error = toOperatorError(thrown);
  const text = formatError(amendError?.(error) ?? error, {
    format: output.format,
    colors: messages.colors,
    columns: columnsOf(context, messages),
    target: targetOf(context),
  });
  await messages.printLine(text);
  const isBug = error !== thrown && thrown instanceof Error;
  if (isBug && output.format === "text") await messages.printLine(thrown.stack ?? "");
  return error.details.exitCode;
}

/** Returns the flags with which a suggested command reaches the same cluster as this command. */
function targetOf({ line, environment }: CommandContext): TargetFlags {
  const { command, flags, commandLineFlags, parsed } = line;
  if (!hasAddressVariable(environment)) return parsed;
  if (commandLineFlags.has("data") || !("nodes" in command.args))
    return { ...parsed, dataSource: "--data" };
  // The suggestion repeats RUSTY_BOAT_DATA as `--data`, which would override RUSTY_BOAT_URL.
  const nodes = flags.get("nodes") ?? environment["RUSTY_BOAT_URL"];
  return flags.has("data") ? { ...parsed, nodes } : parsed;
}

function createContext(line: CommandLine, io: ProcessIO): CommandContext {
  const flags = line.parsed;
  const { environment, isStdinTerminal, client } = io;
  const stream = ({ sink, isTerminal }: ProcessStream) => {
    const colors = chooseColors({ isTerminal, isForced: flags.color, environment });
    return { sink, isTerminal, colors };
  };
  const format = flags.json === true ? "json" : flags.sexpr === true ? "sexpr" : "text";
  return {
    line,
    client,
    environment,
    isStdinTerminal,
    columns: io.columns,
    output: new Output({ ...stream(io.stdout), format }),
    messages: new Messages(stream(io.stderr)),
  };
}
