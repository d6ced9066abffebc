/** Errors for an invalid command line. Each one suggests a correction. */

import { exitCodes, OperatorError, type Suggestion } from "../../base/error.ts";
import type { KnownErrorCode } from "../../base/error-codes.ts";

/** Creates a usage error, for a mistake that is detected before anything is sent or written. */
export function usageError(details: {
  readonly code: KnownErrorCode;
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

/** Creates the error for a flag or argument whose value cannot be parsed or is out of range. */
export function invalidValue(details: {
  /** The name of the flag, environment variable or argument, as shown to the user. */
  readonly source: string;
  readonly value: string;
  /** A noun phrase that describes valid values, such as "a size, like 64KiB". */
  readonly expected: string;
  /** A sentence that explains the problem. If set, it is shown instead of `expected`. */
  readonly problem?: string | null;
  readonly example: Suggestion;
}): OperatorError {
  return usageError({
    code: "bad-value",
    message: `invalid value "${details.value}" for ${details.source}`,
    reason: details.problem ?? `expected ${details.expected}`,
    suggestions: [details.example],
  });
}

export const conflictingFlags = (
  names: readonly string[],
  reason = "they are mutually exclusive",
): OperatorError =>
  usageError({
    code: "conflicting-flags",
    message: `${names.join(" and ")} cannot be used together`,
    reason,
    suggestions: names.map((name) => `use only ${name}`),
  });

export const repeatedSelector = (name: string): OperatorError =>
  usageError({
    code: "conflicting-flags",
    message: `--${name} is given more than once`,
    reason: "the command accepts only one value for it",
    suggestions: ["run the command once for each value"],
  });

export const refusedVariable = (variable: string, flag: string): OperatorError =>
  usageError({
    code: "conflicting-flags",
    message: `${variable} is set, but this command does not read it`,
    reason: `without --${flag}, the command would do more than the variable asks for`,
    suggestions: [`pass --${flag} on the command line`, `unset ${variable}`],
  });

/**
 * Returns the largest edit distance that still counts as a typo: a third of the word's length, but
 * at least 1.
 */
const distanceMax = (text: string): number => Math.max(1, Math.floor(text.length / 3));

/**
 * Returns the known word that is most similar to a misspelled one, or null if no word is close
 * enough.
 */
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
 * Returns the Levenshtein distance between two strings, counting a swap of two adjacent characters
 * as one edit (optimal string alignment).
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
