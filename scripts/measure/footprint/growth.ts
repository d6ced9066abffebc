/**
 * Detects growth in a series of samples. A node's memory use must not grow with the number of
 * writes that it has processed.
 */

/**
 * Returns `min(second half) / min(first half)`, or 1 if the series is too short. It compares minima
 * because memory always rises between garbage collections, but only a leak raises the minimum.
 */
export function growth(series: readonly number[]): number {
  const half = Math.floor(series.length / 2);
  if (half === 0) return 1;
  return Math.min(...series.slice(-half)) / Math.min(...series.slice(0, half));
}
