/**
 * Definition of a command: a citty definition, from which flags, usage and help are derived, plus
 * what citty does not support: examples, named variadic arguments, and an exit code as the result.
 *
 * To add a command, export `command({...})` from a file and list it in its group's `commands`.
 */

import type { ArgDef, ArgsDef, ParsedArgs } from "citty";
import { type ExitCode, exitCodes, type OperatorError } from "../base/error.ts";
import type { OutputAlias } from "./aliases/alias.ts";
import { hasValueType, parseValue, type ValueType } from "./args/flag-values.ts";
import type { ClientContext } from "./commands/client/connection.ts";
import type { Messages, Output } from "./output/output.ts";

/** Any number of arguments after the named ones: `inspect FILE…`, `lock NAME -- COMMAND…`. */
type VariadicArgument = {
  readonly name: string;
  readonly description: string;
  readonly min: 0 | 1;
  /** The arguments are a command line: from its first word on, flags belong to it. */
  readonly isCommandLine?: true;
  readonly isPath?: true;
};

type CommandHelp = {
  readonly description: string;
  /** What each command line does. */
  readonly examples: Readonly<Record<string, string>>;
};

declare const childExit: unique symbol;
/** Exit code of a child process, or 128 plus the number of the signal that ended it. */
type ChildExitCode = number & { readonly [childExit]: true };
export const childExitCode = (code: number): ChildExitCode => code as ChildExitCode;

/** 130 and 143: ended by SIGINT or SIGTERM. */
export type CommandExit = ExitCode | 130 | 143 | ChildExitCode;

export type CommandLoaders = Readonly<Record<string, () => Promise<Command>>>;

/** The subcommands of a large group, by the heading under which its help lists them. */
export type CommandsByTask = Readonly<Record<string, CommandLoaders>>;

export const commandsOf = (tasks: CommandsByTask): CommandLoaders =>
  Object.assign({}, ...Object.values(tasks));

/** A node of the command tree: a group with subcommands, or a leaf that can be run. */
export type Command = CommandHelp & {
  readonly args: ArgsDef;
  readonly rest: VariadicArgument | null;
  /** Subcommands by name, loaded when needed; null for a leaf. */
  readonly commands: CommandLoaders | null;
  readonly tasks?: CommandsByTask;
  /** Subcommand that a group runs if none is given. */
  readonly defaultCommand: string | null;
  /** Runs a leaf with the flags and arguments of `context.line`; null for a group. */
  readonly start: ((context: CommandContext) => Promise<CommandExit>) | null;
};

/** `name` is the words that select the command: `rusty-boat client put`. */
export type NamedCommand = Command & { readonly name: string };

export const named = (name: string, command: Command): NamedCommand => ({ ...command, name });

/** Flags of every command; they may precede or follow its name. */
export const globalArgs = {
  json: { type: "boolean", description: "Print JSON: one object, or one per line for streams" },
  sexpr: { type: "boolean", description: "Print s-expressions" },
  data: {
    type: "string",
    valueHint: "folder",
    isPath: true,
    default: "data",
    description: "Folder with cluster.json and the nodes' files",
  },
  color: {
    type: "boolean",
    description: "Use colours even if the output is not a terminal",
    negativeDescription: "Use no colours",
  },
  help: { type: "boolean", alias: "h", description: "Show this help" },
  version: { type: "boolean", alias: "v", description: "Show the version" },
  completion: {
    type: "enum",
    options: ["bash", "zsh", "fish"],
    description: "Print the script that completes commands and flags in a shell",
  },
} as const satisfies Record<string, ArgDef & { readonly isPath?: true }>;

export const flagsOf = (args: ArgsDef): readonly (readonly [name: string, definition: ArgDef])[] =>
  Object.entries(args).filter(([, { type }]) => type !== "positional");

export const positionalNames = (args: ArgsDef): readonly string[] =>
  Object.keys(args).filter((name) => args[name]?.type === "positional");

/** Positional arguments are required by default, as in citty; flags are not. */
export const isRequired = (definition: ArgDef): boolean =>
  definition.default === undefined && (definition.required ?? definition.type === "positional");

/** What a command receives for an argument: the value, if its definition has a `ValueType`, otherwise what citty returns. */
type ArgValue<Definition, Parsed> =
  Definition extends ValueType<infer Value> ? Value | Extract<Parsed, undefined> : Parsed;

export type ArgValues<T extends ArgsDef> = {
  readonly [K in keyof T]: ArgValue<T[K], ParsedArgs<T>[K]>;
};

function parseValues<T extends ArgsDef>(
  definitions: T,
  parsed: Readonly<Record<string, unknown>>,
): ArgValues<T> {
  const entries = Object.entries(definitions).map(([name, definition]) => {
    const text = parsed[name];
    if (!hasValueType(definition) || typeof text !== "string") return [name, text];
    const source = definition.type === "positional" ? name.toUpperCase() : `--${name}`;
    return [name, parseValue(definition, { source, value: text })];
  });
  return Object.fromEntries(entries);
}

export type CommandInput<T extends ArgsDef> = {
  readonly args: ArgValues<T & typeof globalArgs> & {
    /** The flag or variable that has set `data`; null if that has its default. */
    readonly dataSource: string | null;
  };
  readonly rest: readonly string[];
  readonly context: CommandContext;
};

function dataSourceOf({ flags, commandLineFlags }: CommandLine): string | null {
  if (commandLineFlags.has("data")) return "--data";
  return flags.has("data") ? "RUSTY_BOAT_DATA" : null;
}

export function command<const T extends ArgsDef>(
  options: CommandHelp & {
    readonly args: T;
    readonly rest?: VariadicArgument;
    /** Without a returned code, the program exits with 0. */
    readonly run: (context: CommandInput<T>) => Promise<CommandExit> | Promise<void>;
  },
): Command {
  const definitions = { ...globalArgs, ...options.args };
  const start = async (context: CommandContext): Promise<CommandExit> => {
    const { parsed, positionals } = context.line;
    const rest = positionals.slice(positionalNames(options.args).length);
    const args = { ...parseValues(definitions, parsed), dataSource: dataSourceOf(context.line) };
    const exit = await options.run({ args, rest, context });
    return exit ?? exitCodes.ok;
  };
  return { rest: null, ...options, commands: null, defaultCommand: null, start };
}

export const group = (
  options: CommandHelp &
    ({ readonly commands: CommandLoaders } | { readonly tasks: CommandsByTask }) & {
      readonly defaultCommand?: string;
      /** Flags that may precede the subcommand. */
      readonly args?: ArgsDef;
    },
): Command => ({
  defaultCommand: null,
  args: {},
  ...options,
  rest: null,
  start: null,
  commands: "tasks" in options ? commandsOf(options.tasks) : options.commands,
});

/** Keeps names of an earlier release working (aliases/table.ts). */
export type Alias = OutputAlias & {
  /** Old subcommands. */
  readonly subcommands?: CommandLoaders;
  /** The current name of each old flag. The old environment variable works too. */
  readonly flags?: Readonly<Record<string, string>>;
  /** For flags without a replacement: the command that runs instead if such a flag is given. */
  readonly variant?: () => Promise<Command>;
  /** The flags of the variant are not read from the environment. */
  readonly ignoresVariables?: true;
  /** Replaces old words in the value of a flag or argument. */
  readonly values?: Readonly<Record<string, (text: string) => string>>;
};

export type Environment = Readonly<Record<string, string | undefined>>;

export type CommandLine = {
  readonly command: NamedCommand;
  /** The value of each flag that the command line or the environment sets. Booleans are `true` or `false`. */
  readonly flags: ReadonlyMap<string, string>;
  /** The flags that are on the command line. */
  readonly commandLineFlags: ReadonlyMap<string, string>;
  readonly positionals: readonly string[];
  /** What citty makes of the flags and arguments, with defaults. If the line has an error, only the global flags are valid. */
  readonly parsed: ParsedArgs<typeof globalArgs>;
  readonly error: OperatorError | null;
};

export type CommandContext = {
  readonly line: CommandLine;
  /** How the `client` commands reach the cluster, at the prompt and in tests. */
  readonly client: ClientContext | undefined;
  readonly environment: Environment;
  /** The aliases of all commands. */
  readonly aliases: readonly Alias[];
  readonly isStdinTerminal: boolean;
  /** Returns the width of the terminal, if there is one. */
  readonly columns?: (() => number | undefined) | undefined;
  /** Results, on stdout. */
  readonly output: Output;
  /** Hints and progress, on stderr. */
  readonly messages: Messages;
};
