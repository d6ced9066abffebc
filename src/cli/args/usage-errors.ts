/** Errors for an invalid command line. Each one suggests a correction. */
import type { ArgDef, ArgsDef } from "citty";
import { exitCodes, OperatorError, type Suggestion } from "../../base/error.ts";
import { flagsOf, isRequired, type NamedCommand } from "../command.ts";

const helpCommand = ({ name }: NamedCommand): string => `${name} --help`;

/** Returns the placeholder for the value of a flag in usage texts, such as `DURATION`. */
export const placeholder = (name: string, { valueHint }: ArgDef): string =>
  (valueHint ?? name).toUpperCase();

/** An error that is found before anything is sent or written. */
export function usageError(details: {
  readonly code: string;
  readonly message: string;
  readonly reason: string;
  readonly suggestions: readonly Suggestion[];
}): OperatorError {
  return new OperatorError({
    ...details,
    exitCode: exitCodes.usage,
    effect: "nothing was done",
  });
}

export function unknownFlag(typed: string, args: ArgsDef, command: NamedCommand): OperatorError {
  const names = flagsOf(args).map(([name]) => `--${name}`);
  const closest = closestMatch(typed, names);
  const longFlagWithOneDash = /^-[a-zA-Z]{2,}$/.test(typed)
    ? closestMatch(`-${typed}`, names)
    : null;
  const suggestion = closest ?? longFlagWithOneDash;
  return usageError({
    code: "unknown-flag",
    message: `${command.name}: unknown flag ${typed}`,
    reason:
      suggestion === null
        ? `valid flags are ${names.join(" ")}`
        : `the most similar flag is ${suggestion}`,
    suggestions: [
      suggestion ?? helpCommand(command),
      `to pass it as a value, put it after --: -- ${typed}`,
    ],
  });
}

export function unknownCommand(typed: string, command: NamedCommand): OperatorError {
  const known = Object.keys(command.commands ?? {});
  const closest = closestMatch(typed, known);
  return usageError({
    code: "unknown-command",
    message: `${command.name}: unknown command "${typed}"`,
    reason: `valid commands are ${known.join(", ")}`,
    suggestions:
      closest === null
        ? [helpCommand(command)]
        : [`${command.name} ${closest}`, helpCommand(command)],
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
    reason: "no value follows it; a value that begins with a dash must be joined with =",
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

/** The value of a flag or argument could not be parsed, or is out of range. */
export function invalidValue(details: {
  /** The flag, variable or argument, as the user knows it. */
  readonly source: string;
  readonly value: string;
  /** A noun phrase: "a size, like 64KiB". */
  readonly expected: string;
  readonly example: Suggestion;
}): OperatorError {
  return usageError({
    code: "bad-value",
    message: `invalid value "${details.value}" for ${details.source}`,
    reason: `expected ${details.expected}`,
    suggestions: [details.example],
  });
}

export function missingArgument(name: string, command: NamedCommand): OperatorError {
  return usageError({
    code: "missing-argument",
    message: `${command.name} needs ${name.toUpperCase()}`,
    reason: "a required argument is missing",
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

export const conflictingFlags = (
  names: readonly string[],
  reason = "they exclude each other",
): OperatorError =>
  usageError({
    code: "conflicting-flags",
    message: `${names.join(" and ")} cannot be used together`,
    reason,
    suggestions: names.map((name) => `use only ${name}`),
  });

/** `rusty-boat client put KEY VALUE`, with optional arguments in brackets, and `flags` where they belong. */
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

/** Largest accepted edit distance: a third of the word's length, at least 1. */
const distanceMax = (text: string): number => Math.max(1, Math.floor(text.length / 3));

/** Returns the known word that is most similar to a misspelled one. */
export function closestMatch(typed: string, known: Iterable<string>): string | null {
  let best: string | null = null;
  let bestDistance = distanceMax(typed) + 1;
  for (const word of known) {
    const distance = typed.length >= 3 && word.startsWith(typed) ? 1 : editDistance(typed, word);
    if (distance < bestDistance) {
      best = word;
      bestDistance = distance;
    }
  }
  return best;
}

/**
 * Levenshtein distance in which swapping two adjacent letters costs 1 (optimal string alignment).
 */
export function editDistance(a: string, b: string): number {
  let rowBeforeLast: number[] = [];
  let lastRow = Array.from({ length: b.length + 1 }, (_, at) => at);
  for (let i = 1; i <= a.length; i++) {
    const row = [i];
    for (let j = 1; j <= b.length; j++) {
      const substitution = lastRow[j - 1]! + (a[i - 1] === b[j - 1] ? 0 : 1);
      let distance = Math.min(lastRow[j]! + 1, row[j - 1]! + 1, substitution);
      const isSwapped = i > 1 && j > 1 && a[i - 1] === b[j - 2] && a[i - 2] === b[j - 1];
      if (isSwapped) distance = Math.min(distance, rowBeforeLast[j - 2]! + 1);
      row.push(distance);
    }
    rowBeforeLast = lastRow;
    lastRow = row;
  }
  return lastRow[b.length]!;
}
