/** Errors for an invalid command line. Each one suggests a correction. */
import { exitCodes, OperatorError, type Suggestion } from "../../base/error.ts";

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

/** The value of a flag or argument could not be parsed, or is out of range. */
export function invalidValue(details: {
  /** The flag, variable or argument, as the user knows it. */
  readonly source: string;
  readonly value: string;
  /** A noun phrase: "a size, like 64KiB". */
  readonly expected: string;
  /** A sentence that replaces `expected`. */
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
  reason = "they exclude each other",
): OperatorError =>
  usageError({
    code: "conflicting-flags",
    message: `${names.join(" and ")} cannot be used together`,
    reason,
    suggestions: names.map((name) => `use only ${name}`),
  });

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
