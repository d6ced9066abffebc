/**
 * `Output` prints results to stdout in the requested format, and `Messages` prints everything else
 * to stderr.
 *
 * The process that reads stdout may exit early, as in `| head -1`. `Output` then throws
 * `BrokenPipe`, which is an error unless the command only lists.
 */

import { styleText } from "node:util";
import { concat, encodeUtf8 } from "../../base/bytes.ts";
import { errorCode, errorMessage, exitCodes, OperatorError } from "../../base/error.ts";
import { escapeTerminalControls, formatJson, hideKeys } from "../../base/safe-message.ts";
import { formatSexp } from "../../base/sexpr.ts";
import { jsonToSexp } from "./format-values.ts";

export type Format = "text" | "json" | "sexpr";

/** Thrown when the process reading stdout has closed the pipe (EPIPE). */
export class BrokenPipe extends Error {
  override readonly name = "BrokenPipe";
}

/** A destination for output. The real program uses `Bun.stdout.writer()`. */
export type OutputSink = {
  write(bytes: string | Uint8Array): unknown;
  flush(): unknown;
};

/**
 * A command's result, available both as text and as data. `--json` and `--sexpr` print the same
 * data.
 */
export type CommandResult = {
  readonly text: () => string;
  readonly json: () => unknown;
};

export const formatResult = (result: CommandResult, format: Format): string =>
  format === "text" ? result.text() : formatData(result.json(), format);

export const formatData = (data: unknown, format: "json" | "sexpr"): string =>
  format === "json" ? formatJson(data) : formatSexp(jsonToSexp(data));

/**
 * Writes the bytes immediately and rejects on any error. `write` and `flush` must be called in the
 * same event loop iteration. Otherwise, Bun's writer would later flush the buffered bytes on its
 * own and swallow any resulting error.
 */
async function writeAndFlush(sink: OutputSink, bytes: Uint8Array | string): Promise<void> {
  const write = async () => (bytes.length === 0 ? undefined : sink.write(bytes));
  const flush = async () => sink.flush();
  await Promise.all([write(), flush()]);
}

const bufferedBytesMax = 1 << 15;

export class Output {
  readonly format: Format;
  readonly isTerminal: boolean;
  readonly colors: Colors;
  readonly #sink: OutputSink;
  #buffer: Uint8Array[] = [];
  #bufferedBytes = 0;

  constructor(options: {
    sink: OutputSink;
    format: Format;
    isTerminal: boolean;
    colors: Colors;
  }) {
    this.#sink = options.sink;
    this.format = options.format;
    this.isTerminal = options.isTerminal;
    this.colors = options.colors;
  }

  /**
   * Prints a result, or one item of a stream, followed by a newline. In text format, an empty
   * result prints nothing.
   */
  async print(result: CommandResult): Promise<void> {
    if (this.format === "text") {
      const line = result.text();
      return line === "" ? undefined : this.printLine(line);
    }
    await this.printLine(formatData(result.json(), this.format));
  }

  /** Prints one line of JSON, regardless of the output format. */
  printJson(data: object): Promise<void> {
    return this.printLine(formatJson(data));
  }

  printLine(text: string): Promise<void> {
    return this.write(`${toPrintable(text, this.colors)}\n`);
  }

  /**
   * Writes exactly these bytes, waiting if the reader is slow. The bytes may be buffered, so call
   * `flush` to send them immediately.
   */
  async write(bytes: string | Uint8Array): Promise<void> {
    const encoded = typeof bytes === "string" ? encodeUtf8(bytes) : bytes;
    this.#buffer.push(encoded);
    this.#bufferedBytes += encoded.length;
    if (this.#bufferedBytes >= bufferedBytesMax || this.isTerminal) await this.flush();
  }

  /** Sends any buffered output, and resolves once it has been written. */
  async flush(): Promise<void> {
    const bytes = concat(this.#buffer);
    this.#buffer = [];
    this.#bufferedBytes = 0;
    try {
      await writeAndFlush(this.#sink, bytes);
    } catch (error) {
      // At the prompt, the sink is another `Output`.
      if (error instanceof BrokenPipe) throw error;
      throw errorCode(error) === "EPIPE"
        ? new BrokenPipe("the program that reads the output has closed the pipe")
        : outputError(error);
    }
  }
}

/**
 * Creates the error for a failed write to stdout, for example because it is redirected to a file on
 * a full disk.
 */
export const outputError = (error: unknown): OperatorError =>
  new OperatorError({
    code: "stdout-failed",
    message: "cannot write the result to stdout",
    reason: errorMessage(error),
    suggestions: ["redirect stdout to another file"],
    exitCode: exitCodes.environment,
    applied: "unknown",
    effect: "the output is incomplete; a write may have been applied",
  });

/**
 * Prints hints, progress and errors to stderr. A write to stderr can fail, for example because the
 * reading process has exited or the disk is full. In that case, the message is dropped and the
 * command continues.
 */
export class Messages {
  readonly isTerminal: boolean;
  readonly colors: Colors;
  readonly #sink: OutputSink;

  constructor(options: { sink: OutputSink; isTerminal: boolean; colors: Colors }) {
    this.#sink = options.sink;
    this.isTerminal = options.isTerminal;
    this.colors = options.colors;
  }

  async printLine(text: string): Promise<void> {
    const line = toPrintable(hideKeys(text), this.colors);
    await writeAndFlush(this.#sink, `${line}\n`).catch(() => undefined);
  }
}

const styles = ["bold", "dim", "red", "green", "yellow", "magenta", "cyan"] as const;
type Style = (typeof styles)[number];

export type Colors = Readonly<Record<Style, (text: string) => string>>;

const createColors = (apply: (style: Style, text: string) => string): Colors =>
  Object.fromEntries(
    styles.map((style) => [style, (text: string) => apply(style, text)]),
  ) as Colors;

const ansiColors = createColors((style, text) => styleText(style, text, { validateStream: false }));
export const noColors = createColors((_, text) => text);

/** Matches the escape sequences that `ansiColors` produces. */
const colorCodes = new RegExp(`(${"\x1b"}\\[(?:1|2|22|31|32|33|35|36|39)m)`);

/**
 * Escapes terminal control characters, except for our own color codes. Commands are expected to
 * escape user data themselves. This function is a safety net for anything that a command misses.
 */
export const toPrintable = (text: string, colors: Colors): string =>
  colors === noColors
    ? escapeTerminalControls(text)
    : text
        .split(colorCodes)
        .map((part, at) => (at % 2 === 0 ? escapeTerminalControls(part) : part))
        .join("");

/**
 * Decides whether output is colored. `--color` and `--no-color` take precedence. By default, a
 * terminal gets colors unless `NO_COLOR` is set or `TERM` is "dumb".
 */
export function chooseColors(options: {
  readonly isTerminal: boolean;
  /** True for `--color`, false for `--no-color`, and undefined if neither is given. */
  readonly isForced: boolean | undefined;
  readonly environment: Readonly<Record<string, string | undefined>>;
}): Colors {
  if (options.isForced !== undefined) return options.isForced ? ansiColors : noColors;
  if (!options.isTerminal) return noColors;
  const { NO_COLOR: noColor, TERM: terminal } = options.environment;
  return (noColor ?? "") !== "" || terminal === "dumb" ? noColors : ansiColors;
}
