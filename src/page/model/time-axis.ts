/** The range and the tick intervals of a chart's time axis. */

const spanMsMin = 10_000;

/**
 * The possible intervals between ticks. The minimum is one second, because labels show whole
 * seconds and closer ticks would have duplicate labels.
 */
export const timeStepsMs = [
  ...[1, 2, 5, 10, 15, 30].map((seconds) => seconds * 1000),
  ...[1, 2, 5, 10, 15, 30].map((minutes) => minutes * 60_000),
  ...[1, 2, 3, 6, 12, 24, 48, 168, 720].map((hours) => hours * 3_600_000),
];

/**
 * Returns the range of the time axis for the given sample times. uPlot's default range is
 * unsuitable, because for a single sample the axis would extend from 0 to twice the sample's
 * timestamp.
 */
export function timeRange(times: ArrayLike<number>): [number, number] | [null, null] {
  const first = times[0];
  const last = times[times.length - 1];
  if (first === undefined || last === undefined) return [null, null];
  return [first, Math.max(last, first + spanMsMin)];
}
