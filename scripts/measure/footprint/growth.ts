/**
 * Detects growth in a series: the memory of a node must not depend on the number of writes so far.
 */

/**
 * Ratio of the minimum of the second half to that of the first half. Uses minima because memory
 * rises until the garbage collector runs; a leak raises the minimum. Returns 1 if the series is too
 * short.
 */
export function growth(series: readonly number[]): number {
  const half = Math.floor(series.length / 2);
  if (half === 0) return 1;
  return Math.min(...series.slice(-half)) / Math.min(...series.slice(0, half));
}
