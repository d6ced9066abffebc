/**
 * `Output` prints results on stdout in the requested format. If the reader of stdout has exited, as
 * in `| head -1`, it throws `BrokenPipe`, and the program ends without an error. `Messages` prints
 * everything else on stderr.
 */

import { styleText } from "node:util";
import { concat, encodeUtf8 } from "../../base/bytes.ts";
import { errorCode, errorMessage, exitCodes, OperatorError } from "../../base/error.ts";
import { escapeTerminalControls, formatJson, hideKeys } from "../../base/safe-message.ts";
import { formatSexp } from "../../base/sexpr.ts";
import {
  createFieldAdder,
  isJsonObject,
  type JsonObject,
  type OutputAlias,
} from "../aliases/alias.ts";
import { jsonToSexp } from "./format-values.ts";

export type Format = "text" | "json" | "sexpr";

/** stdout was closed by its reader (EPIPE). */
export class BrokenPipe extends Error {
  override readonly name = "BrokenPipe";
}

/** `Bun.stdout.writer()` in the program. */
export type OutputSink = {
  write(bytes: string | Uint8Array): unknown;
  flush(): unknown;
};

/** A result as text and as data. `--json` and `--sexpr` print the same data. */
export type CommandResult = {
  readonly text: () => string;
  readonly json: () => unknown;
  /** Values that only the fields of earlier releases show (aliases/table.ts). */
  readonly unprinted?: JsonObject;
};

export const formatResult = (result: CommandResult, format: Format): string =>
  format === "text" ? result.text() : formatData(result.json(), format);

export const formatData = (data: unknown, format: "json" | "sexpr"): string =>
  format === "json" ? formatJson(data) : formatSexp(jsonToSexp(data));

/**
 * Sends the bytes at once and reports every error. Both calls are made in the same turn of the event
 * loop: Bun's writer sends buffered bytes by itself in a later turn, and loses the error of that write.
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
  /** Whether results have the fields of earlier releases too. */
  readonly hasOldFields: boolean;
  readonly withOldFields: (result: unknown, unprinted?: JsonObject) => unknown;
  readonly #oldEvents: ReadonlyMap<unknown, string>;
  readonly #sink: OutputSink;
  #buffer: Uint8Array[] = [];
  #bufferedBytes = 0;

  constructor(options: {
    sink: OutputSink;
    format: Format;
    isTerminal: boolean;
    colors: Colors;
    aliases?: readonly OutputAlias[];
  }) {
    const { format, aliases = [] } = options;
    this.hasOldFields = format !== "text" && aliases.length > 0;
    this.withOldFields = createFieldAdder(
      aliases.flatMap(({ fields = {}, sexprFields = {} }) =>
        format === "sexpr" ? [fields, sexprFields] : [fields],
      ),
    );
    this.#oldEvents = new Map(aliases.flatMap(({ events = {} }) => Object.entries(events)));
    this.#sink = options.sink;
    this.format = options.format;
    this.isTerminal = options.isTerminal;
    this.colors = options.colors;
  }

  /** Prints a result, or one item of a stream, as one line. An empty text prints nothing. */
  async print(result: CommandResult): Promise<void> {
    if (this.format === "text") {
      const line = result.text();
      return line === "" ? undefined : this.printLine(line);
    }
    const data = this.withOldFields(result.json(), result.unprinted);
    await this.printLine(formatData(data, this.format));
    if (!isJsonObject(data)) return;
    const event = this.#oldEvents.get(data["event"]);
    if (event !== undefined) await this.printLine(formatData({ ...data, event }, this.format));
  }

  /** Prints one line of JSON, whatever the format is. */
  printJson(data: object): Promise<void> {
    return this.printLine(formatJson(this.withOldFields(data)));
  }

  printLine(text: string): Promise<void> {
    return this.write(`${toPrintable(text, this.colors)}\n`);
  }

  /**
   * Writes exactly these bytes; waits if the reader is slow. Call `flush` to send buffered output
   * at once.
   */
  async write(bytes: string | Uint8Array): Promise<void> {
    const encoded = typeof bytes === "string" ? encodeUtf8(bytes) : bytes;
    this.#buffer.push(encoded);
    this.#bufferedBytes += encoded.length;
    if (this.#bufferedBytes >= bufferedBytesMax || this.isTerminal) await this.flush();
  }

  /** Resolves when all output was written. */
  async flush(): Promise<void> {
    const bytes = concat(this.#buffer);
    this.#buffer = [];
    this.#bufferedBytes = 0;
    try {
      await writeAndFlush(this.#sink, bytes);
    } catch (error) {
      throw errorCode(error) === "EPIPE" ? new BrokenPipe("stdout is closed") : outputError(error);
    }
  }
}

/** For example, stdout is a file on a full disk. */
const outputError = (error: unknown): OperatorError =>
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
 * Prints hints, progress and errors on stderr. They are dropped if stderr cannot be written, for example
 * because its reader has exited or the disk is full: the command itself is not affected.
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

/** What `ansiColors` writes. */
const colorCodes = new RegExp(`(${"\x1b"}\\[(?:1|2|22|31|32|33|35|36|39)m)`);

/** Escapes all control characters except our colour codes. Commands escape users' text themselves; this function catches what a command has missed. */
export const toPrintable = (text: string, colors: Colors): string =>
  colors === noColors
    ? escapeTerminalControls(text)
    : text
        .split(colorCodes)
        .map((part, at) => (at % 2 === 0 ? escapeTerminalControls(part) : part))
        .join("");

/**
 * Terminal colours. `--color` decides; by default a terminal gets colours unless `NO_COLOR` is set.
 */
export function chooseColors(options: {
  readonly isTerminal: boolean;
  /** `--color` or `--no-color`; undefined if neither is given. */
  readonly isForced: boolean | undefined;
  readonly environment: Readonly<Record<string, string | undefined>>;
}): Colors {
  if (options.isForced !== undefined) return options.isForced ? ansiColors : noColors;
  if (!options.isTerminal) return noColors;
  const { NO_COLOR: noColor, TERM: terminal } = options.environment;
  return (noColor ?? "") !== "" || terminal === "dumb" ? noColors : ansiColors;
}
