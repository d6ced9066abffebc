/**
 * Definition of a command: a citty definition, from which flags, usage and help are derived, plus
 * what citty does not support: examples, named variadic arguments, and an exit code as the result.
 *
 * To add a command, export `command({...})` from a file and list it in its group's `commands`.
 */

import { type ArgDef, type ArgsDef, type ParsedArgs, parseArgs } from "citty";
import packageJson from "../../package.json" with { type: "json" };
import { type ExitCode, exitCodes } from "../base/error.ts";
import type { Alias } from "./aliases/alias.ts";
import { hasValueType, parseValue, type ValueType } from "./args/flag-values.ts";
import type { CommandLine, Environment } from "./args/parse-args.ts";
import type { ClientContext } from "./commands/client/connection.ts";
import type { Messages, Output } from "./output/output.ts";

/** Any number of arguments after the named ones: `inspect FILE…`, `lock NAME -- COMMAND…`. */
type VariadicArgument = {
  readonly name: string;
  readonly description: string;
  readonly min: 0 | 1;
  /** The arguments are a command line: from its first word on, flags belong to it. */
  readonly isCommandLine?: true;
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

/** A node of the command tree: a group with subcommands, or a leaf that can be run. */
export type Command = CommandHelp & {
  readonly args: ArgsDef;
  readonly rest: VariadicArgument | null;
  /** Subcommands by name, loaded when needed; null for a leaf. */
  readonly commands: CommandLoaders | null;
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
} as const satisfies ArgsDef;

/** Writes flags and arguments in a form that citty cannot misunderstand. */
export const formatArgv = (
  flags: CommandLine["flags"],
  positionals: readonly string[],
): string[] => [...[...flags].map(([name, value]) => `--${name}=${value}`), "--", ...positionals];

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

function parseValues<T extends ArgsDef>(definitions: T, parsed: ParsedArgs<T>): ArgValues<T> {
  const entries = Object.entries(definitions).map(([name, definition]) => {
    const text = parsed[name];
    if (!hasValueType(definition) || typeof text !== "string") return [name, text];
    const source = definition.type === "positional" ? name.toUpperCase() : `--${name}`;
    return [name, parseValue(definition, { source, value: text })];
  });
  return Object.fromEntries(entries);
}

export type CommandInput<T extends ArgsDef> = {
  readonly args: ArgValues<T & typeof globalArgs>;
  readonly rest: readonly string[];
  readonly context: CommandContext;
};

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
    const { flags, positionals } = context.line;
    const parsed = parseArgs<typeof definitions>(formatArgv(flags, positionals), definitions);
    const rest = positionals.slice(positionalNames(options.args).length);
    const exit = await options.run({ args: parseValues(definitions, parsed), rest, context });
    return exit ?? exitCodes.ok;
  };
  return { rest: null, ...options, commands: null, defaultCommand: null, start };
}

export const group = (
  options: CommandHelp & {
    readonly commands: CommandLoaders;
    readonly defaultCommand?: string;
    /** Flags that may precede the subcommand. */
    readonly args?: ArgsDef;
  },
): Command => ({ defaultCommand: null, args: {}, ...options, rest: null, start: null });

export type CommandContext = {
  readonly line: CommandLine;
  /** How the `client` commands reach the cluster, at the prompt and in tests. */
  readonly client: ClientContext | undefined;
  readonly environment: Environment;
  /** The aliases of all commands. */
  readonly aliases: readonly Alias[];
  readonly isStdinTerminal: boolean;
  /** Results, on stdout. */
  readonly output: Output;
  /** Hints and progress, on stderr. */
  readonly messages: Messages;
};

export const version: string = packageJson.version;
