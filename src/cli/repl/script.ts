/** Runs commands from a file or pipe, one per line. */
import { exitCodes, OperatorError } from "../../base/error.ts";
import type { CommandExit } from "../command.ts";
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
): Promise<CommandExit> {
  let unfinished = "";
  let lineNumber = 1;
  for await (const line of joinBrackets(lines)) {
    const text = unfinished + line;
    if (commands.isStdoutClosed && hasCommand(text)) throw closedPipeError(lineNumber);
    const result = await commands.run(text);
    if (result.kind === "exit") return exitCodes.ok;
    if (result.kind === "malformed") throw invalidLineError(result.reason, lineNumber);
    if (result.kind === "completed" && result.exit !== exitCodes.ok) return result.exit;
    unfinished = result.kind === "unfinished" ? `${text}\n` : "";
    if (unfinished === "") lineNumber += text.split("\n").length;
  }
  if (unfinished === "") return exitCodes.ok;
  throw invalidLineError("the input ends in the middle of a command", lineNumber);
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
    effect: "only the earlier lines were run",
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
