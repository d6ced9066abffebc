/** The range and the tick intervals of a chart's time axis. */

const spanMsMin = 10_000;

/** The possible intervals between ticks. Labels show whole seconds, so shorter ones would repeat. */
export const timeStepsMs = [
  ...[1, 2, 5, 10, 15, 30].map((seconds) => seconds * 1000),
  ...[1, 2, 5, 10, 15, 30].map((minutes) => minutes * 60_000),
  ...[1, 2, 3, 6, 12, 24, 48, 168, 720].map((hours) => hours * 3_600_000),
];

/**
 * Returns the range of the axis for the given sample times. The bounds that uPlot computes cannot be
 * used, because it pads a single sample to the range from 0 to twice its timestamp.
 */
export function timeRange(times: ArrayLike<number>): [number, number] | [null, null] {
  const first = times[0];
  const last = times[times.length - 1];
  if (first === undefined || last === undefined) return [null, null];
  return [first, Math.max(last, first + spanMsMin)];
}
