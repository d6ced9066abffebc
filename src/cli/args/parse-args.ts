/**
 * Finds the command of a command line and prepares its flags and arguments for citty, which defines and parses them.
 *
 * citty alone accepts unknown flags, drops unexpected arguments, treats `-5` as a flag, and loses flags that precede the
 * command's name. So this layer checks each word and separates the flags from the arguments.
 */
import type { ArgDef } from "citty";
import { OperatorError } from "../../base/error.ts";
import {
  flagsOf,
  globalArgs,
  isRequired,
  type NamedCommand,
  named,
  positionalNames,
} from "../command.ts";
import { hasValueType, parseValue } from "./flag-values.ts";
import * as usageErrors from "./usage-errors.ts";

export type Environment = Readonly<Record<string, string | undefined>>;

export type CommandLine = {
  readonly command: NamedCommand;
  /** The value of each flag that the command line or the environment sets. Booleans are `true` or `false`. */
  readonly flags: ReadonlyMap<string, string>;
  /** Those that are on the command line. */
  readonly commandLineFlags: ReadonlyMap<string, string>;
  readonly positionals: readonly string[];
  readonly error: OperatorError | null;
};

export async function parseCommandLine(
  root: NamedCommand,
  argv: readonly string[],
  environment: Environment,
): Promise<CommandLine> {
  let command = root;
  const commandLineFlags = new Map<string, string>();
  const positionals: string[] = [];
  const errors: OperatorError[] = [];
  let isAfterSeparator = false;
  for (let at = 0; at < argv.length; at++) {
    const word = argv[at]!;
    const acceptsFlags = !isAfterSeparator && !isInCommandLine(command, positionals);
    if (acceptsFlags && word === "--") isAfterSeparator = true;
    else if (acceptsFlags && isFlag(word)) {
      const flag = collectErrors(errors, () => parseFlag(word, argv[at + 1], command));
      if (flag?.usesNextWord === true) at += 1;
      if (flag !== null) commandLineFlags.set(flag.name, flag.value);
    } else if (command.commands === null) positionals.push(word);
    else if (Object.hasOwn(command.commands, word)) command = await loadSubcommand(command, word);
    else if (command === root && word === "help") commandLineFlags.set("help", "true");
    else errors.push(usageErrors.unknownCommand(word, command));
  }
  if (errors.length === 0 && command.commands !== null && commandLineFlags.get("help") !== "true") {
    if (command.defaultCommand !== null)
      command = await loadSubcommand(command, command.defaultCommand);
    else if (command === root) commandLineFlags.set("help", "true");
  }
  const flags = new Map(commandLineFlags);
  for (const flag of findEnvironmentFlags(command, commandLineFlags, environment))
    collectErrors(errors, () => flags.set(flag.name, checkValue(flag, command)));
  collectErrors(errors, () => checkArguments(command, flags, positionals));
  return { command, flags, commandLineFlags, positionals, error: errors[0] ?? null };
}

const loadSubcommand = async ({ name, commands }: NamedCommand, word: string) =>
  named(`${name} ${word}`, await commands![word]!());

/** Parsing continues after an error, because `--help` and the output format may follow. */
function collectErrors<T>(errors: OperatorError[], work: () => T): T | null {
  try {
    return work();
  } catch (error) {
    if (!(error instanceof OperatorError)) throw error;
    errors.push(error);
    return null;
  }
}

/** Whether the previous words begin a command that `lock` or `elect` will run: `lock NAME make -j4`. */
const isInCommandLine = ({ args, rest }: NamedCommand, positionals: readonly string[]): boolean =>
  rest?.isCommandLine === true && positionals.length > positionalNames(args).length;

/** `-` and negative numbers are positional arguments. */
const isFlag = (word: string): boolean => /^-[^\d.]/.test(word);

type GivenFlag = {
  readonly name: string;
  readonly definition: ArgDef;
  readonly value: string;
  /** The flag or environment variable, as the user knows it. */
  readonly source: string;
};

function parseFlag(
  word: string,
  nextWord: string | undefined,
  command: NamedCommand,
): { readonly name: string; readonly value: string; readonly usesNextWord: boolean } {
  const args = { ...globalArgs, ...command.args };
  const equals = word.indexOf("=");
  const typed = equals < 0 ? word : word.slice(0, equals);
  const found = flagsOf(args).find((entry) => spellings(...entry).includes(typed));
  if (found === undefined) throw usageErrors.unknownFlag(typed, args, command);
  const [name, definition] = found;
  const joined = equals < 0 ? undefined : word.slice(equals + 1);
  if (definition.type === "boolean") {
    const isNegated = typed === `--no-${name}`;
    if (isNegated && joined !== undefined) throw usageErrors.invalidBoolean(typed, joined, command);
    const flag = { name, definition, value: joined ?? String(!isNegated), source: typed };
    return { name, value: checkValue(flag, command), usesNextWord: false };
  }
  const value = joined ?? nextWord;
  if (value === undefined || (joined === undefined && isFlag(value))) {
    throw usageErrors.missingValue(name, definition, command);
  }
  const flag = { name, definition, value, source: `--${name}` };
  return { name, value: checkValue(flag, command), usesNextWord: joined === undefined };
}

/** How a flag can be typed. Only boolean flags accept the prefix `--no-`. */
function spellings(name: string, definition: ArgDef): readonly string[] {
  const negated = definition.type === "boolean" ? [`--no-${name}`] : [];
  return [`--${name}`, ...negated, ...aliases(definition).map((alias) => `-${alias}`)];
}

export function aliases(definition: ArgDef): readonly string[] {
  const alias = "alias" in definition ? definition.alias : undefined;
  return typeof alias === "string" ? [alias] : (alias ?? []);
}

/** Returns the value of a flag, for a boolean one `true` or `false`. Throws if it is invalid. */
function checkValue(flag: GivenFlag, command: NamedCommand): string {
  const { definition, value, source } = flag;
  if (definition.type === "boolean") {
    const isOn = /^(1|true|yes|on)$/i.test(value);
    if (isOn || /^(0|false|no|off)$/i.test(value)) return String(isOn);
    throw usageErrors.invalidBoolean(source, value, command);
  }
  if (definition.type === "enum" && definition.options?.includes(value) === false) {
    throw usageErrors.invalidChoice(source, value, definition.options, command);
  }
  if (hasValueType(definition)) parseValue(definition, { source, value });
  return value;
}

export const environmentVariable = (flag: string): string =>
  `RUSTY_BOAT_${flag.toUpperCase().replaceAll("-", "_")}`;

/** The exceptions are the flags with which no command runs. */
export const hasEnvironmentVariable = (flag: string): boolean =>
  !["help", "version", "completion"].includes(flag);

const formats = ["json", "sexpr"];

/**
 * Flags that are set by environment variables and not on the command line. An empty variable counts as not set. A format
 * flag on the command line overrides the variables of both formats.
 */
function findEnvironmentFlags(
  command: NamedCommand,
  commandLineFlags: CommandLine["flags"],
  environment: Environment,
): readonly GivenFlag[] {
  return flagsOf({ ...globalArgs, ...command.args }).flatMap(([name, definition]) => {
    const source = environmentVariable(name);
    const value = hasEnvironmentVariable(name) ? (environment[source] ?? "") : "";
    const isOverridden = (formats.includes(name) ? formats : [name]).some((flag) =>
      commandLineFlags.has(flag),
    );
    return value === "" || isOverridden ? [] : [{ name, definition, value, source }];
  });
}

/** Throws if an argument or a required flag is missing, or if there are too many arguments. */
function checkArguments(
  command: NamedCommand,
  flags: CommandLine["flags"],
  positionals: readonly string[],
): void {
  const { args, rest, commands } = command;
  if (commands !== null) throw usageErrors.missingCommand(command);
  const names = positionalNames(args);
  const missing = names.slice(positionals.length).find((name) => isRequired(args[name]!));
  if (missing !== undefined) throw usageErrors.missingArgument(missing, command);
  const variadic = positionals.slice(names.length);
  if (rest === null && variadic[0] !== undefined) {
    throw usageErrors.unexpectedArgument(variadic[0], command);
  }
  if (rest !== null && variadic.length < rest.min) {
    throw usageErrors.missingArgument(rest.name, command);
  }
  for (const [name, definition] of flagsOf(args)) {
    if (isRequired(definition) && !flags.has(name))
      throw usageErrors.missingFlag(name, definition, command);
  }
}

/**
 * Returns which of these flags (`--stale`) and arguments (`VALUE`) is given, or null. Two of them are an error only if both
 * are on the command line, or both are set by the environment.
 */
export function pickExclusive<const Name extends string>(
  call: {
    readonly args: Readonly<Record<string, unknown>>;
    readonly context: { readonly line: CommandLine };
  },
  names: readonly Name[],
): Name | null {
  const givenValue = (name: string) => call.args[name.replace(/^--/, "").toLowerCase()];
  const given = names.filter((name) => (givenValue(name) ?? false) !== false);
  const { commandLineFlags } = call.context.line;
  const typed = given.filter(
    (name) => !name.startsWith("--") || commandLineFlags.has(name.slice(2)),
  );
  const effective = typed.length > 0 ? typed : given;
  if (effective.length > 1) throw usageErrors.conflictingFlags(effective);
  return effective[0] ?? null;
}
