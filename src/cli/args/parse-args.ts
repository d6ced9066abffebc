/**
 * Parses a command line. This module finds the command and validates the flags and arguments before
 * passing them to the citty library.
 *
 * On its own, citty accepts unknown flags, drops unexpected arguments, treats `-5` as a flag, and
 * loses flags that precede the command name. This module therefore checks each word and separates
 * flags from arguments.
 */
import { type ArgDef, parseArgs } from "citty";
import { OperatorError } from "../../base/error.ts";
import {
  type Command,
  type CommandLine,
  type Environment,
  flagsOf,
  globalArgs,
  isRequired,
  type NamedCommand,
  named,
  positionalNames,
} from "../command.ts";
import { hasValueType, parseValue, repeatSeparator } from "./flag-values.ts";
import { findSubcommand, suggestCommands } from "./meant-command.ts";
import * as syntaxErrors from "./syntax-errors.ts";
import { hasAddressVariable, isSelectedByFolder } from "./target.ts";
import { conflictingFlags, refusedVariable, repeatedSelector } from "./usage-errors.ts";

/**
 * The flags that select the data of a command. Repeating one is an error, because only the last
 * selection would be used. For any other flag, the last value overrides the earlier ones.
 */
const selectors = ["key", "prefix", "from", "to", "id", "group", "state"];

export async function parseCommandLine(
  root: NamedCommand,
  argv: readonly string[],
  environment: Environment,
): Promise<CommandLine> {
  let command = root;
  const enter = async (word: string, load: () => Promise<Command>) =>
    named(`${command.name} ${word}`, await load());
  const commandLineFlags = new Map<string, string>();
  const positionals: string[] = [];
  const flagWords: string[] = [];
  const errors: OperatorError[] = [];
  let isAfterSeparator = false;
  for (let at = 0; at < argv.length; at++) {
    const word = argv[at]!;
    const acceptsFlags = !isAfterSeparator && !isInCommandLine(command, positionals);
    if (acceptsFlags && word === "--") isAfterSeparator = true;
    else if (acceptsFlags && isFlag(word)) {
      const flag = collectErrors(errors, () => parseFlag(word, argv[at + 1], command));
      flagWords.push(word);
      if (flag?.usesNextWord === true) flagWords.push(argv[++at]!);
      if (flag === null) continue;
      const isRepeated = "isRepeated" in (command.args[flag.name] ?? {});
      const earlier = commandLineFlags.get(flag.name);
      const isJoined = isRepeated && earlier !== undefined;
      if (!isRepeated && selectors.includes(flag.name) && (earlier ?? flag.value) !== flag.value)
        errors.push(repeatedSelector(flag.name));
      commandLineFlags.set(
        flag.name,
        isJoined ? earlier + repeatSeparator + flag.value : flag.value,
      );
    } else if (command.commands === null) positionals.push(word);
    else {
      const name = findSubcommand(word, command.commands);
      if (name !== null) command = await enter(name, command.commands[name]!);
      else if (command.name === root.name && word === "help") commandLineFlags.set("help", "true");
      else if (errors.length === 0) {
        const others = [...flagWords, ...argv.slice(at + 1)];
        const meant = await suggestCommands({ typed: word, others }, command, root);
        errors.push(syntaxErrors.unknownCommand(word, command, meant));
      }
    }
  }
  if (errors.length === 0 && command.commands !== null && commandLineFlags.get("help") !== "true") {
    if (command.defaultCommand !== null)
      command = await enter(command.defaultCommand, command.commands[command.defaultCommand]!);
    else if (command.name === root.name) commandLineFlags.set("help", "true");
  }
  const flags = new Map(commandLineFlags);
  for (const flag of findEnvironmentFlags(command, commandLineFlags, environment))
    if (isVariableUsed(flag.definition, flags))
      collectErrors(errors, () => flags.set(flag.name, checkValue(flag, command)));
  for (const name of command.refusedVariables ?? [])
    if (!flags.has(name) && environment[environmentVariable(name)] !== undefined)
      errors.push(refusedVariable(environmentVariable(name), name));
  if (isAddressOverridden(command, { flags, commandLineFlags }, environment))
    for (const name of ["nodes", "cluster-id"]) if (!commandLineFlags.has(name)) flags.delete(name);
  collectErrors(errors, () => checkArguments(command, flags, positionals));
  const error = errors[0] ?? null;
  // After an error, citty would throw if one of the command's arguments were missing. We therefore
  // parse only the global flags, which are still needed to choose the error's output format.
  const definitions = error === null ? { ...globalArgs, ...command.args } : globalArgs;
  const parsed = parseArgs<typeof globalArgs>(formatArgv(flags, positionals), definitions);
  return { command, flags, commandLineFlags, positionals, parsed, error };
}

/** Returns whether the environment names a cluster, but `--data` selects the one to use. */
function isAddressOverridden(
  command: Command,
  { flags, commandLineFlags }: Pick<CommandLine, "flags" | "commandLineFlags">,
  environment: Environment,
): boolean {
  const data = commandLineFlags.get("data");
  if (data === undefined || !("nodes" in command.args) || commandLineFlags.has("nodes"))
    return false;
  const args = { data, dataSource: "--data", "secret-file": flags.get("secret-file") };
  return hasAddressVariable(environment) && isSelectedByFolder(args);
}

/** Formats flags and arguments as an argv array that citty cannot misinterpret. */
export const formatArgv = (
  flags: CommandLine["flags"],
  positionals: readonly string[],
): string[] => [...[...flags].map(([name, value]) => `--${name}=${value}`), "--", ...positionals];

/**
 * Runs `work`. If it throws an `OperatorError`, adds the error to `errors` and returns null.
 * Parsing must continue after an error because `--help` or an output format flag may follow.
 */
function collectErrors<T>(errors: OperatorError[], work: () => T): T | null {
  try {
    return work();
  } catch (error) {
    if (!(error instanceof OperatorError)) throw error;
    errors.push(error);
    return null;
  }
}

/**
 * Returns whether the parser has reached the child command that `lock` or `elect` will run, as in
 * `lock NAME make -j4`.
 */
const isInCommandLine = ({ args, rest }: NamedCommand, positionals: readonly string[]): boolean =>
  rest?.isCommandLine === true && positionals.length > positionalNames(args).length;

/** Returns whether a word is a flag. A lone `-` and negative numbers are positional arguments. */
const isFlag = (word: string): boolean => /^-[^\d.]/.test(word);

type GivenFlag = {
  readonly name: string;
  readonly definition: ArgDef;
  readonly value: string;
  /** The name of the flag or environment variable that supplied the value, for error messages. */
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
  const found = flagsOf(args).find(([name, definition]) =>
    spellings(name, definition).includes(typed),
  );
  if (found === undefined) throw syntaxErrors.unknownFlag(typed, args, command);
  const [name, definition] = found;
  const joined = equals < 0 ? undefined : word.slice(equals + 1);
  if (definition.type === "boolean") {
    const isNegated = typed === `--no-${name}`;
    if (isNegated && joined !== undefined)
      throw syntaxErrors.invalidBoolean(typed, joined, command);
    const flag = { name, definition, value: joined ?? String(!isNegated), source: typed };
    return { name, value: checkValue(flag, command), usesNextWord: false };
  }
  const value = joined ?? nextWord;
  if (value === undefined || (joined === undefined && isFlag(value))) {
    throw syntaxErrors.missingValue(name, definition, command);
  }
  const flag = { name, definition, value, source: `--${name}` };
  return { name, value: checkValue(flag, command), usesNextWord: joined === undefined };
}

/** Returns every accepted spelling of a flag. Only boolean flags accept the `--no-` prefix. */
function spellings(name: string, definition: ArgDef): readonly string[] {
  const negated = definition.type === "boolean" ? [`--no-${name}`] : [];
  return [`--${name}`, ...negated, ...aliases(definition).map((alias) => `-${alias}`)];
}

export function aliases(definition: ArgDef): readonly string[] {
  const alias = "alias" in definition ? definition.alias : undefined;
  return typeof alias === "string" ? [alias] : (alias ?? []);
}

/**
 * Validates the value of a flag and returns it, with booleans normalized to `true` or `false`.
 * Throws if the value is invalid.
 */
function checkValue(flag: GivenFlag, command: NamedCommand): string {
  const { definition, source, value } = flag;
  if (definition.type === "boolean") {
    const isOn = /^(1|true|yes|on)$/i.test(value);
    if (isOn || /^(0|false|no|off)$/i.test(value)) return String(isOn);
    throw syntaxErrors.invalidBoolean(source, value, command);
  }
  if (definition.type === "enum" && definition.options?.includes(value) === false) {
    throw syntaxErrors.invalidChoice(source, value, definition.options, command);
  }
  if (hasValueType(definition)) parseValue(definition, { source, value });
  return value;
}

export const environmentVariable = (flag: string): string =>
  `RUSTY_BOAT_${flag.toUpperCase().replaceAll("-", "_")}`;

/** The flags for the connection and the output, which have a variable in every command. */
const commonVariableFlags = [
  ...["nodes", "cluster-id", "secret-file", "data", "timeout"],
  ...["json", "sexpr", "color"],
];

export const hasEnvironmentVariable = ({ variableFlags = [] }: Command, flag: string): boolean =>
  commonVariableFlags.includes(flag) || variableFlags.includes(flag);

/**
 * A flag's `variableNeeds` names a boolean flag that is defined before it. Unless that flag is on,
 * the environment variable is ignored, because it is meant for another use of the command.
 */
const isVariableUsed = (definition: ArgDef, flags: CommandLine["flags"]): boolean =>
  !("variableNeeds" in definition) || flags.get(`${definition.variableNeeds}`) === "true";

const formats = ["json", "sexpr"];

/**
 * Returns the flags that are set by environment variables and not overridden on the command line.
 * An empty variable is treated as unset. `--json` or `--sexpr` on the command line overrides the
 * variables for both formats.
 */
function findEnvironmentFlags(
  command: NamedCommand,
  commandLineFlags: CommandLine["flags"],
  environment: Environment,
): readonly GivenFlag[] {
  return flagsOf({ ...globalArgs, ...command.args }).flatMap(([name, definition]) => {
    const source = environmentVariable(name);
    const value = hasEnvironmentVariable(command, name) ? (environment[source] ?? "") : "";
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
  if (commands !== null) throw syntaxErrors.missingCommand(command);
  const names = positionalNames(args);
  const missing = names.slice(positionals.length).find((name) => isRequired(args[name]!));
  if (missing !== undefined) throw syntaxErrors.missingArgument(missing, command);
  const variadic = positionals.slice(names.length);
  if (rest === null && variadic[0] !== undefined) {
    throw syntaxErrors.unexpectedArgument(variadic[0], command);
  }
  if (rest !== null && variadic.length < rest.min) {
    throw syntaxErrors.missingArgument(rest.name, command);
  }
  for (const [name, definition] of flagsOf(args)) {
    if (isRequired(definition) && !flags.has(name))
      throw syntaxErrors.missingFlag(name, definition, command);
  }
}

/**
 * Returns the option that the user chose from a mutually exclusive set, or null if the user chose
 * none. `names` may contain flags (`--stale`) and arguments (`VALUE`).
 *
 * Options on the command line take precedence over options from environment variables. Throws if
 * the choice is still ambiguous, for example because two options are on the command line.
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
  if (effective.length > 1) throw conflictingFlags(effective);
  return effective[0] ?? null;
}
