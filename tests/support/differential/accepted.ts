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

export const accepted: readonly Accepted[] = [
  {
    pattern:
      /^removed variable rusty-boat (cluster (add|client-secret|key create|logs|partition|recover|restore|rotate-secret|show)|inspect) RUSTY_BOAT_(?!(NODES|CLUSTER_ID|SECRET_FILE|TIMEOUT|DATA|JSON|SEXPR|COLOR|BACKUP_KEY_FILE)$)\w+$/,
    step: "unless they still have [variables]",
  },
  {
    pattern:
      /^removed variable rusty-boat (cluster up|node) RUSTY_BOAT_(ACCEPT_COPIED_DATA|DETACH|FRESH|CHECK)$/,
    step: "set flags such as `--prefix` or `--fresh`",
  },
];

export const findAccepted = (difference: string): Accepted | undefined =>
  accepted.find(({ pattern }) => pattern.test(difference));

/** Returns the differences that no upgrade step covers. */
export const findBreaks = (differences: readonly string[]): string[] =>
  differences.filter((difference) => findAccepted(difference) === undefined);
