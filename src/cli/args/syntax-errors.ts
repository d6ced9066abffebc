/**
 * Errors for a command line that does not match the command's definition, and the usage line that
 * these errors suggest.
 */
import type { ArgDef, ArgsDef } from "citty";
import type { OperatorError } from "../../base/error.ts";
import { flagsOf, isRequired, type NamedCommand } from "../command.ts";
import { closestMatch, invalidValue, usageError } from "./usage-errors.ts";

const helpCommand = ({ name }: NamedCommand): string => `${name} --help`;

/** Returns the placeholder for a flag's value in usage text, such as `DURATION`. */
export const placeholder = (name: string, { valueHint }: ArgDef): string =>
  (valueHint ?? name).toUpperCase();

/**
 * Flags of etcdctl or of our other commands, with the command line that does the same job. The most
 * similar flag would be a wrong suggestion for these.
 */
const meantUsages: readonly (readonly [command: string, flags: string, usage: string])[] = [
  ["client watch", "--rev --revision --at --since", "client watch PREFIX --from REVISION"],
  ["client watch", "--prefix", "client watch PREFIX"],
  ["client get", "--prefix", "client ls PREFIX --values"],
  ["client get", "--keys-only", "client ls PREFIX"],
  ["client get", "--count-only", "client ls PREFIX --count-only"],
  ["client get", "--from-key --from", "client ls --from KEY --values"],
  ["client ls", "--prefix", "client ls PREFIX"],
  ["client ls", "--rev --revision", "client ls PREFIX --at REVISION"],
];

export function unknownFlag(typed: string, args: ArgsDef, command: NamedCommand): OperatorError {
  const names = flagsOf(args).map(([name]) => `--${name}`);
  const closest = closestMatch(typed, names);
  const longFlagWithOneDash = /^-[a-zA-Z]{2,}$/.test(typed)
    ? closestMatch(`-${typed}`, names)
    : null;
  const usage = meantUsages.find(
    ([name, flags]) => command.name.endsWith(name) && flags.split(" ").includes(typed),
  )?.[2];
  const suggestion = usage === undefined ? (closest ?? longFlagWithOneDash) : null;
  return usageError({
    code: "unknown-flag",
    message: `${command.name}: unknown flag ${typed}`,
    reason:
      suggestion === null
        ? `valid flags are ${names.join(" ")}`
        : `the most similar flag is ${suggestion}`,
    suggestions: [
      usage === undefined ? (suggestion ?? helpCommand(command)) : `rusty-boat ${usage}`,
      `to pass it as a value, put it after --: -- ${typed}`,
    ],
  });
}

export function unknownCommand(
  typed: string,
  command: NamedCommand,
  meant: readonly string[],
): OperatorError {
  const known = Object.keys(command.commands ?? {});
  return usageError({
    code: "unknown-command",
    message: `${command.name}: unknown command "${typed}"`,
    reason: `valid commands are ${known.join(", ")}`,
    suggestions: [...meant, helpCommand(command)],
  });
}

export function missingCommand(command: NamedCommand): OperatorError {
  return usageError({
    code: "missing-command",
    message: `${command.name} needs a subcommand`,
    reason: `valid subcommands are ${Object.keys(command.commands ?? {}).join(", ")}`,
    suggestions: [helpCommand(command)],
  });
}

export function missingValue(
  name: string,
  definition: ArgDef,
  command: NamedCommand,
): OperatorError {
  return usageError({
    code: "missing-value",
    message: `--${name} needs a value`,
    reason: "no value follows it; if the value starts with a dash, attach it with =",
    suggestions: [`--${name}=${placeholder(name, definition)}`, helpCommand(command)],
  });
}

export const invalidBoolean = (
  source: string,
  value: string,
  command: NamedCommand,
): OperatorError =>
  invalidValue({
    source,
    value,
    expected: "on or off, yes or no, true or false, 1 or 0",
    example: helpCommand(command),
  });

export function invalidChoice(
  source: string,
  value: string,
  options: readonly string[],
  command: NamedCommand,
): OperatorError {
  const closest = closestMatch(value, options);
  const example = closest === null ? helpCommand(command) : `${source}=${closest}`;
  return invalidValue({ source, value, expected: `one of ${options.join(", ")}`, example });
}

export function missingArgument(
  name: string,
  command: NamedCommand,
  expected?: string,
): OperatorError {
  return usageError({
    code: "missing-argument",
    message: `${command.name} needs ${name.toUpperCase()}`,
    reason: expected === undefined ? "a required argument is missing" : `expected ${expected}`,
    suggestions: [usageLine(command), helpCommand(command)],
  });
}

export function unexpectedArgument(word: string, command: NamedCommand): OperatorError {
  return usageError({
    code: "unexpected-argument",
    message: `${command.name}: unexpected argument "${word}"`,
    reason: "the command takes fewer arguments",
    suggestions: [usageLine(command), "put quotes around a value that contains spaces"],
  });
}

export function missingFlag(
  name: string,
  definition: ArgDef,
  command: NamedCommand,
): OperatorError {
  return usageError({
    code: "missing-flag",
    message: `${command.name} needs --${name}`,
    reason: definition.description ?? "it has no default",
    suggestions: [`--${name}=${placeholder(name, definition)}`, helpCommand(command)],
  });
}

/**
 * Returns a command's usage line, such as `rusty-boat client put KEY VALUE`. Optional arguments
 * appear in brackets. `flags` are added at the end of the line, or before the child command in the
 * case of `lock` and `elect`.
 */
export function usageLine(command: NamedCommand, flags: readonly string[] = []): string {
  const words = [command.name];
  if (command.commands !== null) words.push("COMMAND");
  for (const [name, definition] of Object.entries(command.args)) {
    if (definition.type === "positional") {
      words.push(isRequired(definition) ? name.toUpperCase() : `[${name.toUpperCase()}]`);
    } else if (isRequired(definition)) {
      words.push(`--${name} ${placeholder(name, definition)}`);
    }
  }
  if (command.rest === null) return [...words, ...flags].join(" ");
  const { name, min, isCommandLine = false } = command.rest;
  const rest = `${isCommandLine ? "-- " : ""}${name.toUpperCase()}…`;
  const last = min === 0 ? `[${rest}]` : rest;
  return [...words, ...(isCommandLine ? [...flags, last] : [last, ...flags])].join(" ");
}
