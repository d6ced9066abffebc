/** Summary statistics for repeated measurements. These functions do not modify their arguments. */

const ascending = (numbers: readonly number[]): number[] => [...numbers].sort((a, b) => a - b);

/** Returns the median, or NaN for an empty list. For an even count, it averages the middle pair. */
export function median(numbers: readonly number[]): number {
  const sorted = ascending(numbers);
  const half = sorted.length / 2;
  const upper = sorted[Math.floor(half)] ?? Number.NaN;
  if (sorted.length % 2 === 1) return upper;
  return ((sorted[half - 1] ?? Number.NaN) + upper) / 2;
}

/**
 * Returns the smallest value that is greater than or equal to `share` (0 to 1) of the values, or
 * NaN for an empty list.
 */
export function quantile(numbers: readonly number[], share: number): number {
  const sorted = ascending(numbers);
  const at = Math.ceil(share * sorted.length) - 1;
  return sorted[Math.max(0, at)] ?? Number.NaN;
}

export type Summary = { readonly median: number; readonly min: number; readonly max: number };

export const summary = (numbers: readonly number[]): Summary => ({
  median: median(numbers),
  min: Math.min(...numbers),
  max: Math.max(...numbers),
});

/** Returns the range relative to the median: `(max - min) / median`. */
export const spread = ({ median: middle, min, max }: Summary): number =>
  middle === 0 ? 0 : (max - min) / middle;
