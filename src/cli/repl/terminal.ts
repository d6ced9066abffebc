/**
 * The interactive prompt on a terminal: a line editor with history and completion. Lines typed
 * while a command is running are queued. Ctrl-C interrupts the running command but leaves the
 * prompt open. SIGTERM and SIGHUP stop both the command and the prompt.
 */

import {
  appendFileSync,
  chmodSync,
  existsSync,
  readFileSync,
  renameSync,
  writeFileSync,
} from "node:fs";
import { join, resolve } from "node:path";
import { createInterface, type Interface } from "node:readline";
import { decodeUtf8, encodeUtf8, fromBinaryString, toBinaryString } from "../../base/bytes.ts";
import { errorMessage, exitCodes } from "../../base/error.ts";
import type { Connection } from "../../connection/connection.ts";
import { release } from "../../node/release.ts";
import { listAllKeys } from "../../operations/command.ts";
import { inheritOwner } from "../../platform/file-owner.ts";
import type { TargetFlags } from "../args/target.ts";
import type { CommandContext, CommandExit } from "../command.ts";
import { clientCommands } from "../commands/client/client-commands.ts";
import type { ClientContext, CommandConnection } from "../commands/client/connection.ts";
import { escapeControl } from "../output/format-values.ts";
import type { Messages } from "../output/output.ts";
import {
  createInterruption,
  dismissInterrupt,
  type SignalName,
  Signals,
  signalExitCode,
} from "../signals.ts";
import { LineRunner } from "./line-runner.ts";
import { toOneLine } from "./parse-line.ts";

type TerminalOptions = {
  readonly connection: CommandConnection;
  readonly context: CommandContext;
  readonly client: ClientContext;
  readonly dataFolder: string;
};

export async function runTerminal(options: TerminalOptions): Promise<CommandExit> {
  const { context, connection, dataFolder } = options;
  const history = new InputHistory(resolve(dataFolder));
  if (history.problem !== null) {
    await context.messages.printLine(`the history is disabled: ${history.problem}`);
  }
  await context.messages.printLine(
    `rusty-boat ${release}, nodes from ${connection.source}. Type .help for help, Ctrl-D to exit.`,
  );
  const prompt = new Prompt(options, history);
  const signals = new Signals();
  void forwardSignals(signals, prompt);
  const exit = await prompt.ended;
  signals.close();
  // At the prompt, Ctrl-C cancels only one command.
  dismissInterrupt();
  prompt.close();
  return exit;
}

async function forwardSignals(signals: Signals, prompt: Prompt): Promise<never> {
  for (;;) prompt.onSignal(await signals.next());
}

const firstPrompt = "rusty-boat> ";
const continuationPrompt = "        ... ";

class Prompt {
  readonly ended: Promise<CommandExit>;
  readonly #commands: LineRunner;
  readonly #connection: CommandConnection;
  readonly #history: InputHistory;
  readonly #messages: Messages;
  readonly #editor: Interface;
  readonly #end: (exit: CommandExit) => void;
  readonly #pendingLines: string[] = [];
  #state: "idle" | "busy" | "closed" = "idle";
  /** If set, the prompt exits with this code once the running command has finished. */
  #exitWhenIdle: CommandExit | null = null;
  /** The lines entered so far for an incomplete command or s-expression. */
  #unfinished = "";
  /**
   * Delivers signals, such as Ctrl-C, to the running command. Each input line gets a new instance.
   */
  #interruption = createInterruption();

  constructor({ connection, context, client }: TerminalOptions, history: InputHistory) {
    const { promise, resolve: end } = Promise.withResolvers<CommandExit>();
    this.ended = promise;
    this.#end = end;
    this.#connection = connection;
    this.#history = history;
    this.#messages = context.messages;
    const connect = async (flags: TargetFlags): Promise<CommandConnection> => {
      const { interrupted, interruptedBy } = this.#interruption;
      return { ...(await client.connect(flags)), interrupted, interruptedBy };
    };
    const releaseTerminal = <T>(work: () => Promise<T>) => this.#releaseTerminal(work);
    const ask = (question: string) => this.#ask(question);
    this.#commands = new LineRunner(context, { ...client, connect, releaseTerminal, ask });
    this.#editor = createInterface({
      input: process.stdin,
      // If stdout is redirected, the line editor writes to stderr so that stdout contains only
      // command results.
      output: context.output.isTerminal ? process.stdout : process.stderr,
      terminal: true,
      history: [...history.lines].reverse(),
      historySize: historyLimits.linesMax,
      removeHistoryDuplicates: true,
      prompt: firstPrompt,
      completer: (line: string, done: CompleterCallback) => this.#complete(line, done),
    });
    this.#editor.on("line", (line) => this.#onLine(line));
    this.#editor.on("SIGINT", () => this.#cancel("SIGINT"));
    this.#editor.on("close", () => this.#onEditorClosed());
    // Once the terminal has closed, it can be neither read nor restored. That is not a failure.
    process.stdin.on("error", () => this.#onEditorClosed());
    // The editor repeats the errors of its input.
    this.#editor.on("error", () => undefined);
    this.#editor.prompt();
  }

  close(): void {
    this.#state = "closed";
    this.#editor.close();
  }

  onSignal(signal: SignalName): void {
    if (signal === "SIGINT") return this.#cancel(signal);
    this.#exitWhenIdle = signalExitCode(signal);
    if (this.#state === "busy") this.#cancel(signal);
    else this.#end(this.#exitWhenIdle);
  }

  #complete(line: string, done: CompleterCallback): void {
    completeLine(line, this.#connection.cluster).then(
      ([completions, replaced]) => done(null, [completions, replaced]),
      () => done(null, [[], line]),
    );
  }

  #onLine(line: string): void {
    // If the terminal closes, the editor delivers the half-typed line, which must not run.
    if (process.stdin.readableEnded) return;
    this.#pendingLines.push(line);
    if (this.#state === "idle") void this.#runPendingLines();
  }

  async #runPendingLines(): Promise<void> {
    this.#state = "busy";
    while (this.#pendingLines.length > 0) {
      this.#interruption = createInterruption();
      const text = this.#unfinished + this.#pendingLines.shift();
      const result = await this.#commands.run(text);
      if (result.kind === "exit" || this.#commands.isStdoutClosed) return this.#end(exitCodes.ok);
      if (result.kind === "completed") this.#addToHistory(text);
      this.#unfinished = result.kind === "unfinished" ? `${text}\n` : "";
    }
    if (this.#exitWhenIdle !== null) this.#end(this.#exitWhenIdle);
    else {
      this.#state = "idle";
      this.#showPrompt();
    }
  }

  #addToHistory(text: string): void {
    const line = toOneLine(text);
    if (line !== null) this.#history.add(line);
  }

  #showPrompt(): void {
    this.#editor.setPrompt(this.#unfinished === "" ? firstPrompt : continuationPrompt);
    this.#editor.prompt();
  }

  /** Reads an answer for the running command. Ctrl-C and Ctrl-D give an empty answer. */
  async #ask(question: string): Promise<string> {
    if (this.#exitWhenIdle !== null) return "";
    const asking = new AbortController();
    const { promise, resolve } = Promise.withResolvers<string>();
    const decline = (): void => resolve("");
    this.#editor.once("close", decline);
    void this.#interruption.interrupted.then(() => {
      asking.abort();
      decline();
    });
    this.#editor.question(question, { signal: asking.signal }, resolve);
    return promise.finally(() => this.#editor.off("close", decline));
  }

  /**
   * Restores the terminal's normal mode while `work` runs, so that a child process can use the
   * keyboard and Ctrl-C sends SIGINT.
   */
  async #releaseTerminal<T>(work: () => Promise<T>): Promise<T> {
    // After Ctrl-D, the editor has already released the terminal.
    if (this.#exitWhenIdle !== null) return work();
    this.#editor.pause();
    process.stdin.setRawMode(false);
    try {
      return await work();
    } finally {
      if (this.#exitWhenIdle === null) {
        process.stdin.setRawMode(true);
        this.#editor.resume();
      }
    }
  }

  /**
   * Handles Ctrl-C. While a command is running, Ctrl-C interrupts the command and drops any queued
   * lines. At other times, Ctrl-C clears the line being typed.
   */
  #cancel(signal: SignalName): void {
    this.#pendingLines.length = 0;
    if (this.#state === "busy") {
      this.#interruption.interrupt(signal);
      this.#connection.cluster.client.timeOutAll();
      return;
    }
    this.#unfinished = "";
    void this.#messages.printLine("^C");
    // Ctrl-E moves the cursor to the end of the line, and Ctrl-U then deletes everything before it.
    this.#editor.write(null, { ctrl: true, name: "e" });
    this.#editor.write(null, { ctrl: true, name: "u" });
    this.#showPrompt();
  }

  /**
   * Handles Ctrl-D or a closed terminal. The prompt exits once the running command and any queued
   * lines have completed.
   */
  #onEditorClosed(): void {
    this.#exitWhenIdle ??= exitCodes.ok;
    if (this.#state === "idle") this.#end(this.#exitWhenIdle);
  }
}

type CompleterCallback = (error: null, result: [string[], string]) => void;

export const historyLimits = { linesMax: 1000, lineCharactersMax: 4096 } as const;

const ownerOnly = 0o600;

export const historyPath = (dataFolder: string): string => join(dataFolder, "client-history.txt");

/**
 * Saves the prompt's input history to a file in the data folder, if that folder exists. Commands
 * can contain sensitive values, so only the file's owner may read the file.
 *
 * Each line is appended immediately, so that two concurrent prompts do not overwrite each other's
 * history. The file may grow to twice the history limit. The next prompt that loads a longer file
 * trims the file to the limit.
 */
export class InputHistory {
  /** The lines loaded from the history file, oldest first. */
  readonly lines: readonly string[];
  readonly #path: string | null;
  /** The message of the error that disabled the history, or null if there was no error. */
  problem: string | null = null;

  constructor(dataFolder: string) {
    this.#path = existsSync(dataFolder) ? historyPath(dataFolder) : null;
    this.lines = this.#attempt(() => this.#load()) ?? [];
  }

  #load(): readonly string[] {
    if (this.#path === null || !existsSync(this.#path)) return [];
    chmodSync(this.#path, ownerOnly);
    const lines = readFileSync(this.#path, "utf8").split("\n").filter(canSave);
    const newest = lines.slice(-historyLimits.linesMax);
    if (lines.length > 2 * historyLimits.linesMax) {
      const temporaryPath = `${this.#path}.${process.pid}.new`;
      writeFileSync(temporaryPath, `${newest.join("\n")}\n`, { mode: ownerOnly });
      inheritOwner(temporaryPath);
      renameSync(temporaryPath, this.#path);
    }
    return newest;
  }

  add(line: string): void {
    const path = this.#path;
    if (path === null || this.problem !== null || !canSave(line)) return;
    this.#attempt(() => {
      appendFileSync(path, `${line}\n`, { mode: ownerOnly });
      inheritOwner(path);
    });
  }

  /**
   * Runs a file operation. If it fails, the history is disabled and null is returned, so that the
   * prompt keeps working.
   */
  #attempt<T>(work: () => T): T | null {
    try {
      return work();
    } catch (error) {
      this.problem = errorMessage(error);
      return null;
    }
  }
}

const canSave = (line: string): boolean =>
  line.trim() !== "" && line.length <= historyLimits.lineCharactersMax && !/[\n\r]/.test(line);

/** The kind of word that can be completed at the end of a line. */
type CompletionContext =
  | { readonly kind: "command"; readonly typed: string }
  /**
   * The user is typing the name of a key. `before` and `after` are the text to insert before and
   * after each suggested name.
   */
  | {
      readonly kind: "key";
      readonly typed: string;
      readonly before: string;
      readonly after: string;
    }
  | { readonly kind: "none" };

const commandNames = [...Object.keys(clientCommands), ".help", ".exit"];
const commandsWithKey = /^(put|get|del|cas|incr|expire|mput|ls|list|history|watch)$/;
const operations = [
  ...["put", "get", "delete", "cas", "list", "incr", "if", "do", "noop"],
  ...["Set", "Get", "Delete", "Noop"],
];

const completionLimits = { keysMax: 50, waitMs: 300 } as const;

export function completionContextAt(line: string): CompletionContext {
  const command = /^\s*(\(?[^\s("']*)$/.exec(line);
  if (command !== null) return { kind: "command", typed: command[1] ?? "" };
  const argument = /^\s*(\S+)\s+([^\s"'-][^\s"']*|)$/.exec(line);
  if (argument !== null && commandsWithKey.test(argument[1] ?? "")) {
    return { kind: "key", typed: argument[2] ?? "", before: "", after: " " };
  }
  const quotedKey = /^\s*\(\s*\w+\s+(?:\.\s+)?"([^"\\]*)$/.exec(line);
  if (quotedKey === null) return { kind: "none" };
  return { kind: "key", typed: quotedKey[1] ?? "", before: '"', after: '"' };
}

/**
 * Returns the completions for a line, and the suffix of the line that they replace. Returns no
 * completions if the cluster does not respond in time.
 */
export async function completeLine(
  line: string,
  cluster: Connection,
): Promise<readonly [completions: string[], replaced: string]> {
  const context = completionContextAt(line);
  switch (context.kind) {
    case "none":
      return [[], line];
    case "command": {
      const { typed } = context;
      const known = typed.startsWith("(") ? operations.map((name) => `(${name}`) : commandNames;
      return [known.filter((name) => name.startsWith(typed)).map((name) => `${name} `), typed];
    }
    case "key": {
      const { typed, before, after } = context;
      const keys = (await findKeys(typed, cluster)).filter(needsNoQuotes);
      return [keys.map((key) => `${before}${key}${after}`), `${before}${typed}`];
    }
  }
}

/**
 * Lists the keys that start with `typed`. The read is linearizable so that it finds a key that was
 * just written.
 */
async function findKeys(typed: string, cluster: Connection): Promise<readonly string[]> {
  const prefix = toBinaryString(encodeUtf8(typed));
  const operation = { ...listAllKeys, prefix, limit: completionLimits.keysMax };
  const result = await cluster.send({ operation }, completionLimits.waitMs);
  if (result.kind !== "committed" || result.reply.kind !== "listed") return [];
  return result.reply.items.flatMap(({ key }) => decodeUtf8(fromBinaryString(key)) ?? []);
}

/** Returns whether a key can be typed at the prompt without quotes. */
const needsNoQuotes = (key: string): boolean =>
  /^[^\s"'\\-][^\s"'\\]*$/.test(key) && escapeControl(key) === key;
