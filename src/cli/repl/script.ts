/** Runs commands from a file or pipe, one per line. */
import { appliedState, exitCodes, OperatorError } from "../../base/error.ts";
import type { CommandExit } from "../command.ts";
import type { Messages } from "../output/output.ts";
import type { LineRunner } from "./line-runner.ts";
import { endsWithBracket, invalidLineError, parseLine } from "./parse-line.ts";

/**
 * The maximum length of a line. It is enough for a key and a value of 1.5 MiB each, even if every
 * byte is written as an escape such as `\u{1}`.
 */
const lineCharactersMax = 20 << 20;

/**
 * Runs each line in turn. Stops at the first command that fails, and returns its exit code. Each
 * command flushes its output, so the process that feeds the commands can wait for each result.
 */
export async function runScript(
  commands: LineRunner,
  lines: AsyncIterable<string>,
  messages: Messages,
): Promise<CommandExit> {
  const progress = new ScriptProgress();
  try {
    return await runLines(commands, lines, progress);
  } catch (error) {
    throw error instanceof OperatorError ? progress.amend(error) : error;
  } finally {
    // A signal or a negative answer stops the script without an error.
    if (progress.isUnreported) await messages.printLine(progress.summary);
  }
}

async function runLines(
  commands: LineRunner,
  lines: AsyncIterable<string>,
  progress: ScriptProgress,
): Promise<CommandExit> {
  let unfinished = "";
  for await (const line of joinBrackets(lines)) {
    const text = unfinished + line;
    if (commands.isStdoutClosed && hasCommand(text)) throw closedPipeError(progress.lineNumber);
    const result = await commands.run(text, (error) => progress.amend(error));
    if (result.kind === "exit") return progress.finish();
    if (result.kind === "malformed") throw invalidLineError(result.reason, progress.lineNumber);
    if (result.kind === "completed" && result.exit !== exitCodes.ok) return result.exit;
    unfinished = result.kind === "unfinished" ? `${text}\n` : "";
    if (unfinished === "") progress.onCompleted(text);
  }
  if (unfinished === "") return progress.finish();
  throw invalidLineError("the input ends in the middle of a command", progress.lineNumber);
}

/** Tracks how far a script has got, so that it can say so if it stops halfway. */
class ScriptProgress {
  /** The first line of the current command. */
  lineNumber = 1;
  #state: "no-command-run" | "running" | "reported" | "finished" = "no-command-run";

  get isUnreported(): boolean {
    return this.#state === "running";
  }

  get summary(): string {
    return `the script stopped at line ${this.lineNumber}, and the earlier lines were run`;
  }

  onCompleted(text: string): void {
    this.lineNumber += text.split("\n").length;
    if (this.#state === "no-command-run" && hasCommand(text)) this.#state = "running";
  }

  finish(): CommandExit {
    this.#state = "finished";
    return exitCodes.ok;
  }

  /** Makes the error describe the whole script, because an error about one line invites a rerun. */
  amend(error: OperatorError): OperatorError {
    if (this.#state !== "running") return error;
    this.#state = "reported";
    const { details } = error;
    const applied = appliedState(details);
    const own = applied === "no" ? "this line changed nothing" : details.effect;
    return new OperatorError({
      ...details,
      reason: `${details.reason}; ${this.summary}`,
      // The earlier lines may have written.
      applied: applied === "no" ? "unknown" : applied,
      effect: `${own ?? "this line may have been applied"}; do not run the earlier lines again`,
    });
  }
}

function hasCommand(text: string): boolean {
  const line = parseLine(text);
  return line.kind !== "empty" && !(line.kind === "builtin" && line.builtin === "exit");
}

const closedPipeError = (lineNumber: number): OperatorError =>
  new OperatorError({
    code: "stdout-failed",
    message: `the script stopped before line ${lineNumber}`,
    reason: "the program that reads its output has closed the pipe",
    suggestions: ["run the remaining lines, and redirect stdout to a file"],
    exitCode: exitCodes.environment,
  });

/**
 * Joins a line that ends in a lone `{` or `[` with the next line, if the next line looks like JSON.
 * A command never looks like JSON, so the two cannot be confused. If the next line is a command,
 * the bracket is an ordinary word. For example, `put k {` then writes the value `{`.
 */
async function* joinBrackets(lines: AsyncIterable<string>): AsyncGenerator<string> {
  let held: string | null = null;
  for await (const next of lines) {
    const isJson: boolean = held !== null && /^\s*(["{}[\]\d-]|true|false|null)/.test(next);
    if (held !== null && !isJson) yield held;
    const line: string = isJson ? `${held}\n${next}` : next;
    held = endsWithBracket(line) ? line : null;
    if (held === null) yield line;
  }
  if (held !== null) yield held;
}

/**
 * Splits the output of `readText` into lines. A line ends with LF or CRLF. A lone CR ends a line
 * only if the input contains no LF at all.
 */
export async function* splitLines(pieces: AsyncIterable<string>): AsyncGenerator<string> {
  let pending = "";
  let lines = 0;
  for await (const piece of pieces) {
    pending += piece;
    if (piece.endsWith("\n")) {
      yield pending.slice(0, pending.endsWith("\r\n") ? -2 : -1);
      pending = "";
      lines = lines + 1;
    } else if (pending.length > lineCharactersMax) {
      throw invalidLineError(`it is longer than ${lineCharactersMax} characters`, lines + 1);
    }
  }
  if (pending !== "") yield* lines === 0 ? pending.replace(/\r$/, "").split("\r") : [pending];
}
