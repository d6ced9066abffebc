/**
 * Reports nodes whose clocks differ from the store's wall-clock time, as measured by the leader
 * (see store/facts/time-of-day.ts).
 */
import { formatRoughly } from "../../base/duration.ts";
import { getField, type Sexp } from "../../base/sexpr.ts";
import { type ClockStep, describeClockJump } from "../../operations/clock-operations.ts";

/**
 * The skew of a node's clock. `skewMs` is positive if the clock is ahead and negative if it is
 * behind.
 */
export type ClockSkew = { readonly node: number; readonly skewMs: number };

const skewMsMax = 1000;

/**
 * Extracts the clock skews from a node's status. The list is empty unless the node is a leader at
 * feature level 3 or higher.
 */
export const clockSkewsOf = (status: Sexp): readonly ClockSkew[] =>
  (getField(status, "clocks") ?? []).flatMap((item) => {
    const [node, skew] = item.kind === "list" ? item.items : [];
    if (node?.kind !== "integer" || skew?.kind !== "integer") return [];
    return { node: node.value, skewMs: skew.value };
  });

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
 * Reads a node's status and returns the last wall-clock jump that the node observed while it was
 * the leader. Returns null if there was none.
 */
export function clockJumpOf(status: Sexp): ClockJump | null {
  const [step, ago, correction] = getField(status, "clock-jump") ?? [];
  if (step?.kind !== "integer" || ago?.kind !== "integer") return null;
  const isCorrection = correction?.kind === "integer" && correction.value === 1;
  return { stepMs: step.value, isCorrection, agoMs: ago.value };
}

/**
 * Returns the most recent clock jump that any of the nodes reports, or null if there was none in
 * the last day.
 */
export function latestClockJump(
  statuses: readonly { readonly clockJump: ClockJump | null }[],
): ClockJump | null {
  const jumps = statuses.flatMap(({ clockJump }) => clockJump ?? []);
  const [latest] = jumps.sort((a, b) => a.agoMs - b.agoMs);
  return latest !== undefined && latest.agoMs <= jumpAgeMsMax ? latest : null;
}

export const explainClockJump = (jump: ClockJump): string =>
  `${formatRoughly(jump.agoMs)} ago, ${describeClockJump(jump)}`;
