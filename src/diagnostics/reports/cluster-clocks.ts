/**
 * Reports nodes whose clocks differ from the store's wall-clock time, as measured by the leader
 * (see store/facts/time-of-day.ts).
 */
import { formatRoughly } from "../../base/duration.ts";
import { type ClockStep, describeClockJump } from "../../operations/clock-operations.ts";

/**
 * The skew of a node's clock. `skewMs` is positive if the clock is ahead and negative if it is
 * behind.
 */
export type ClockSkew = { readonly node: number; readonly skewMs: number };

const skewMsMax = 1000;

/**
 * Returns a clause that describes the skewed clocks, or null if all clocks are within tolerance.
 */
export function explainSkews(skews: readonly ClockSkew[]): string | null {
  const wrong = skews
    .filter(({ skewMs }) => Math.abs(skewMs) > skewMsMax)
    .map(({ node, skewMs }) => {
      const direction = skewMs > 0 ? "ahead" : "behind";
      return `the clock of node ${node} is ${formatRoughly(Math.abs(skewMs))} ${direction}`;
    });
  return wrong.length === 0 ? null : `${wrong.join(", and ")}; synchronize the clocks with NTP`;
}

export type ClockJump = ClockStep & { readonly agoMs: number };

const jumpAgeMsMax = 86_400_000;

/**
 * Returns the most recent clock jump that any of the nodes reports, or null if there was none in
 * the last day.
 */
export function latestClockJump(
  statuses: readonly { readonly clockJump: ClockJump | null }[],
): ClockJump | null {
  const jumps = statuses.flatMap(({ clockJump }) => clockJump ?? []);
  const [latest] = jumps.sort((a, b) => a.agoMs - b.agoMs);
  if (latest === undefined || latest.agoMs > jumpAgeMsMax) return null;
  // `doctor --json` prints the properties in this order.
  return { stepMs: latest.stepMs, isCorrection: latest.isCorrection, agoMs: latest.agoMs };
}

export const explainClockJump = (jump: ClockJump): string =>
  `${formatRoughly(jump.agoMs)} ago, ${describeClockJump(jump)}`;
