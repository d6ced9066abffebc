/**
 * The intentional differences from the last release. Each one names its upgrade step in the
 * changelog. Empty this list after a release.
 */

export type Accepted = {
  /** Matches the description of the difference, as the failing test prints it. */
  readonly pattern: RegExp;
  /** Words that occur in exactly one of the changelog's newest upgrade steps. */
  readonly step: string;
};

export const accepted: readonly Accepted[] = [];

export const findAccepted = (difference: string): Accepted | undefined =>
  accepted.find(({ pattern }) => pattern.test(difference));

/** Returns the differences that no upgrade step covers. */
export const findBreaks = (differences: readonly string[]): string[] =>
  differences.filter((difference) => findAccepted(difference) === undefined);
