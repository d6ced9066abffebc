/**
 * Runs the lines entered at the interactive prompt over a single connection. Each line is run as if
 * it were a separate command line, so that commands behave the same at the prompt as in a shell.
 */

import { unreachable } from "../../base/assert.ts";
import { exitCodes, type OperatorError } from "../../base/error.ts";
import { formatSexp, type Sexp } from "../../base/sexpr.ts";
import type { Operation } from "../../operations/command.ts";
import { parseOperation } from "../../operations/sexpr.ts";
import { argument, hasValueType, keyType, rangeEndType } from "../args/flag-values.ts";
import { environmentVariable, parseCommandLine } from "../args/parse-args.ts";
import { usageError } from "../args/usage-errors.ts";
import type { CommandLine, Environment } from "../command.ts";
import {
  type CommandContext,
  type CommandExit,
  command,
  group,
  type NamedCommand,
  named,
} from "../command.ts";
import { clientTasks } from "../commands/client/client-commands.ts";
import type { ClientContext } from "../commands/client/connection.ts";
import { clientArgs } from "../commands/client/context.ts";
import { runOperation } from "../commands/client/run-operation.ts";
import { shorten } from "../output/format-values.ts";
import { BrokenPipe, type OutputSink } from "../output/output.ts";
import { runCommandLine } from "../run.ts";
import { endsWithBracket, invalidLineError, type PromptLine, parseLine } from "./parse-line.ts";

type LineResult =
  | { readonly kind: "completed"; readonly exit: CommandExit }
  /** The command or s-expression continues on the next line. */
  | { readonly kind: "unfinished" }
  /**
   * The line is invalid. This is returned only for scripts, so that the caller can add the line
   * number to the error.
   */
  | { readonly kind: "malformed"; readonly reason: string }
  /** The line was `.exit`. */
  | { readonly kind: "exit" };

type AmendError = (error: OperatorError) => OperatorError;

export class LineRunner {
  readonly #context: CommandContext;
  readonly #client: ClientContext;
  readonly #environment: Environment;
  #isStdoutClosed = false;

  constructor(context: CommandContext, client: ClientContext) {
    this.#context = context;
    this.#client = client;
    // Each command inherits the flags that the prompt was started with. We pass those flags as
    // environment variables, so that a flag typed on the current line takes precedence.
    const flags = [...context.line.commandLineFlags];
    this.#environment = {
      ...context.environment,
      ...Object.fromEntries(flags.map(([name, value]) => [environmentVariable(name), value])),
      RUSTY_BOAT_JSON: context.output.format === "json" ? "on" : undefined,
      RUSTY_BOAT_SEXPR: context.output.format === "sexpr" ? "on" : undefined,
    };
  }

  /** Whether a command has found that the reader of stdout has closed the pipe. */
  get isStdoutClosed(): boolean {
    return this.#isStdoutClosed;
  }

  /** `amendError` can change the error of the line's command before it is printed. */
  async run(text: string, amendError?: AmendError): Promise<LineResult> {
    const complete = async (root: NamedCommand, words: readonly string[]): Promise<LineResult> => ({
      kind: "completed",
      exit: await this.#runCommand(root, words, amendError),
    });
    const line = parseLine(text);
    const { isStdinTerminal } = this.#context;
    if (isStdinTerminal && endsWithBracket(text)) return { kind: "unfinished" };
    if (!isStdinTerminal && "reason" in line) return { kind: "malformed", reason: line.reason };
    switch (line.kind) {
      case "empty":
        return { kind: "completed", exit: exitCodes.ok };
      case "unfinished":
      case "open-quote":
        return { kind: "unfinished" };
      case "words": {
        const reason = isStdinTerminal ? null : await this.#findHashKey(line);
        if (reason !== null) return { kind: "malformed", reason };
        return complete(promptCommands, line.words);
      }
      case "builtin":
        if (line.builtin === "exit") return { kind: "exit" };
        return complete(promptCommands, ["--help"]);
      case "expression":
      case "malformed":
        break;
      default:
        return unreachable(line);
    }
    return complete(expressionCommand, ["--", text]);
  }

  /** Returns the reason to reject a line in which a trailing comment would be used as a key. */
  async #findHashKey({
    words,
    hashWords,
  }: Extract<PromptLine, { kind: "words" }>): Promise<string | null> {
    if (hashWords === undefined) return null;
    const line = await parseCommandLine(promptCommands, words, this.#environment);
    const key = keysOf(line).find((word) => hashWords.includes(word));
    if (key === undefined) return null;
    return `${JSON.stringify(shorten(key, shownCharactersMax))} would be used as a key; put a comment on its own line, or quote the key`;
  }

  #runCommand(
    root: NamedCommand,
    words: readonly string[],
    amendError: AmendError | undefined,
  ): Promise<CommandExit> {
    const { output, messages, isStdinTerminal, columns } = this.#context;
    // A folder overrides the address variables only as a flag.
    const { commandLineFlags } = this.#context.line;
    const data = commandLineFlags.has("nodes") ? undefined : commandLineFlags.get("data");
    const stdout: OutputSink = {
      write: (bytes) => this.#trackClosedPipe(() => output.write(bytes)),
      flush: () => this.#trackClosedPipe(() => output.flush()),
    };
    const stderr: OutputSink = {
      write: (bytes) => messages.printLine(String(bytes).replace(/\n$/, "")),
      flush: () => undefined,
    };
    return runCommandLine(root, {
      argv: data === undefined ? words : [`--data=${data}`, ...words],
      environment: this.#environment,
      client: this.#client,
      amendError,
      isStdinTerminal,
      columns,
      stdout: { sink: stdout, isTerminal: output.isTerminal },
      stderr: { sink: stderr, isTerminal: messages.isTerminal },
    });
  }

  async #trackClosedPipe(write: () => Promise<void>): Promise<void> {
    try {
      await write();
    } catch (error) {
      if (error instanceof BrokenPipe) this.#isStdoutClosed = true;
      throw error;
    }
  }
}

/** Returns the arguments and flag values of a command line that are keys or prefixes. */
function keysOf({ command: { args, rest }, parsed, positionals }: CommandLine): readonly string[] {
  if (rest?.isPairs === true) return positionals.filter((_, at) => at % 2 === 0);
  return Object.entries(args).flatMap(([name, definition]) => {
    const value = parsed[name];
    const isKey =
      hasValueType(definition) &&
      [keyType.parse, rangeEndType.parse].some((parse) => parse === definition.parse);
    return isKey && typeof value === "string" ? [value] : [];
  });
}

const promptCommands = named(
  "client",
  group({
    description:
      "Each line is a command or an operation written as an s-expression, which can span several lines.",
    examples: {
      "put color blue": "write a key",
      'put config {"port": 80}': "write JSON as typed",
      '(put "color" "blue" (if-revision 3))': "write it if its revision is 3",
      '(put "color" #x"00ff")': "write bytes",
      '(if (= (revision "k") 3) (put "k" "v") (get "k"))':
        "a transaction; comparisons: = != < <= > >=, exists, and, or, not",
      '(do (put "k" "v") (delete "l"))': "several writes in one transaction",
      "# text": "a comment",
      ".exit": "same as Ctrl-D; Ctrl-C cancels the running command",
    },
    tasks: clientTasks,
  }),
);

/**
 * The fallback command for input that is not an ordinary command. It runs an s-expression, or
 * reports why the line is invalid.
 */
const expressionCommand = named(
  "expression",
  command({
    description: "One operation as an s-expression.",
    args: { line: argument("An s-expression"), ...clientArgs },
    examples: {},
    async run(call) {
      const line = parseLine(call.args.line);
      if (line.kind === "expression")
        return runOperation(call, { operation: parseExpression(line.value) });
      throw invalidLineError("reason" in line ? line.reason : "it is not an s-expression");
    },
  }),
);

function parseExpression(value: Sexp): Operation {
  const parsed = parseOperation(value);
  if (parsed.kind === "parsed") return parsed.operation;
  throw usageError({
    code: "bad-expression",
    message: `${shorten(formatSexp(value), shownCharactersMax)} ${parsed.problem}`,
    reason: "the expression is not a valid operation; .help lists the valid ones",
    suggestions: [parsed.usage],
  });
}

const shownCharactersMax = 80;
