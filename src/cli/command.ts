/**
 * Defines what a command is. Each command is based on a citty definition, which determines the
 * flags, usage and help. This module adds features that citty lacks: examples, named variadic
 * arguments, and returning an exit code.
 *
 * To add a command, export `command({...})` from a file and list the export in the command group's
 * `commands`.
 */

import type { ArgDef, ArgsDef, ParsedArgs } from "citty";
import { type ExitCode, exitCodes, type OperatorError } from "../base/error.ts";
import { hasValueType, parseValue, type ValueType } from "./args/flag-values.ts";
import type { ClientContext } from "./commands/client/connection.ts";
import type { Messages, Output } from "./output/output.ts";

/**
 * A variable number of arguments that follow the named ones, as in `inspect FILE…` or
 * `lock NAME -- COMMAND…`.
 */
type VariadicArgument = {
  readonly name: string;
  readonly description: string;
  readonly min: 0 | 1;
  /**
   * Set if the arguments are the command line of a child process. Any flags after the program name
   * belong to the child.
   */
  readonly isCommandLine?: true;
  readonly isPath?: true;
  /** Set if the arguments are alternating keys and values. */
  readonly isPairs?: true;
};

type CommandHelp = {
  readonly description: string;
  /** Maps each example command line to a description of what it does. */
  readonly examples: Readonly<Record<string, string>>;
};

/** The exceptions that a command makes to the rules for all commands. */
type CommandRules<Flag extends string = string> = {
  /**
   * The flags that environment variables can set, besides those for the connection and the output.
   * A variable applies to every run, so list only the settings of a service.
   */
  readonly variableFlags?: readonly Flag[];
  /**
   * Flags that restrict what the command does, and have no variable. If such a variable is set
   * anyway, the command fails, because ignoring it would do more than the user intends.
   */
  readonly refusedVariables?: readonly Flag[];
  /**
   * Set if the command only lists or streams, so that its reader may close the pipe early. For any
   * other command, a closed pipe is an error.
   */
  readonly onlyLists?: true | ((flags: CommandLine["flags"]) => boolean);
};

declare const childExit: unique symbol;
/** The exit code of a child process, or 128 plus the number of the signal that killed it. */
type ChildExitCode = number & { readonly [childExit]: true };
export const childExitCode = (code: number): ChildExitCode => code as ChildExitCode;

/**
 * The exit code of a command. 130 and 143 mean that it was interrupted by SIGINT and SIGTERM,
 * respectively.
 */
export type CommandExit = ExitCode | 130 | 143 | ChildExitCode;

export type CommandLoaders = Readonly<Record<string, () => Promise<Command>>>;

/** The subcommands of a large group, organized by the headings under which the help lists them. */
export type CommandsByTask = Readonly<Record<string, CommandLoaders>>;

export const commandsOf = (tasks: CommandsByTask): CommandLoaders =>
  Object.assign({}, ...Object.values(tasks));

/** A node in the command tree: either a group with subcommands, or a leaf that can be run. */
export type Command = CommandHelp &
  CommandRules & {
    readonly args: ArgsDef;
    readonly rest: VariadicArgument | null;
    /** The subcommands by name, loaded on demand. Null for a leaf. */
    readonly commands: CommandLoaders | null;
    readonly tasks?: CommandsByTask;
    /** The subcommand that a group runs if the user does not name one. */
    readonly defaultCommand: string | null;
    /** Runs the command with the flags and arguments in `context.line`. Null for a group. */
    readonly start: ((context: CommandContext) => Promise<CommandExit>) | null;
  };

/** A command together with its full name, such as `rusty-boat client put`. */
export type NamedCommand = Command & { readonly name: string };

export const named = (name: string, command: Command): NamedCommand => ({ ...command, name });

/** The flags that every command accepts. They may appear before or after the command name. */
export const globalArgs = {
  json: { type: "boolean", description: "Print JSON: one object, or one per line for streams" },
  sexpr: { type: "boolean", description: "Print s-expressions" },
  data: {
    type: "string",
    valueHint: "folder",
    isPath: true,
    default: "data",
    description: "Folder containing cluster.json and the nodes' files",
  },
  color: {
    type: "boolean",
    description: "Use colors even if the output is not a terminal",
    negativeDescription: "Disable colors",
  },
  help: { type: "boolean", alias: "h", description: "Show this help" },
  version: { type: "boolean", alias: "v", description: "Show the version" },
  completion: {
    type: "enum",
    options: ["bash", "zsh", "fish"],
    description: "Print a shell completion script",
  },
} as const satisfies Record<string, ArgDef & { readonly isPath?: true }>;

export const flagsOf = (args: ArgsDef): readonly (readonly [name: string, definition: ArgDef])[] =>
  Object.entries(args).filter(([, { type }]) => type !== "positional");

export const flagNames = <T extends ArgsDef>(args: T) =>
  flagsOf(args).map(([name]) => name as Extract<keyof T, string>);

export const positionalNames = (args: ArgsDef): readonly string[] =>
  Object.keys(args).filter((name) => args[name]?.type === "positional");

/**
 * Returns whether a flag or argument is required. As in citty, positional arguments are required by
 * default and flags are not.
 */
export const isRequired = (definition: ArgDef): boolean =>
  definition.default === undefined && (definition.required ?? definition.type === "positional");

/**
 * The type that a command receives for an argument: the parsed value if the definition has a
 * `ValueType`, otherwise citty's own result.
 */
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
    /**
     * The flag or environment variable that set `data`, or null if `data` has its default value.
     */
    readonly dataSource: string | null;
    /** Whether the user set `--timeout`, as opposed to the command's default. */
    readonly isTimeoutSet: boolean;
  };
  readonly rest: readonly string[];
  readonly context: CommandContext;
};

function dataSourceOf({ flags, commandLineFlags }: CommandLine): string | null {
  if (commandLineFlags.has("data")) return "--data";
  return flags.has("data") ? "RUSTY_BOAT_DATA" : null;
}

export function command<const T extends ArgsDef>(
  options: CommandHelp &
    CommandRules<Extract<keyof T, string>> & {
      readonly args: T;
      readonly rest?: VariadicArgument;
      /**
       * Runs the command and returns its exit code. If it returns nothing, the program exits with 0.
       */
      readonly run: (context: CommandInput<T>) => Promise<CommandExit> | Promise<void>;
    },
): Command {
  const definitions = { ...globalArgs, ...options.args };
  const start = async (context: CommandContext): Promise<CommandExit> => {
    const { parsed, positionals } = context.line;
    const rest = positionals.slice(positionalNames(options.args).length);
    const args = {
      ...parseValues(definitions, parsed),
      dataSource: dataSourceOf(context.line),
      isTimeoutSet: context.line.flags.has("timeout"),
    };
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

export type Environment = Readonly<Record<string, string | undefined>>;

export type CommandLine = {
  readonly command: NamedCommand;
  /**
   * The value of each flag that is set on the command line or in the environment. Booleans are the
   * strings `true` and `false`.
   */
  readonly flags: ReadonlyMap<string, string>;
  /** The subset of `flags` that was given on the command line. */
  readonly commandLineFlags: ReadonlyMap<string, string>;
  readonly positionals: readonly string[];
  /**
   * The flags and arguments as parsed by citty, with defaults filled in. If `error` is set, only
   * the global flags are valid.
   */
  readonly parsed: ParsedArgs<typeof globalArgs>;
  readonly error: OperatorError | null;
};

export type CommandContext = {
  readonly line: CommandLine;
  /**
   * Overrides how the `client` commands reach the cluster. Set at the interactive prompt and in
   * tests.
   */
  readonly client: ClientContext | undefined;
  readonly environment: Environment;
  readonly isStdinTerminal: boolean;
  /** Returns the terminal's width in columns, or undefined if there is no terminal. */
  readonly columns?: (() => number | undefined) | undefined;
  /** Prints results to stdout. */
  readonly output: Output;
  /** Prints hints and progress to stderr. */
  readonly messages: Messages;
};
