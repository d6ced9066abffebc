/** Which clocks differ from the time of day of the store, as the leader has measured them (store/facts/time-of-day.ts). */
import { formatRoughly } from "../../base/duration.ts";
import { getField, type Sexp } from "../../base/sexpr.ts";
import { type ClockStep, describeClockJump } from "../../store/operations/time.ts";

/** `skewMs`: by how much the clock of the node is ahead; negative if it is behind. */
export type ClockSkew = { readonly node: number; readonly skewMs: number };

const skewMsMax = 1000;

/** Empty unless the status is that of a leader at feature level 3. */
export const clockSkewsOf = (status: Sexp): readonly ClockSkew[] =>
  (getField(status, "clocks") ?? []).flatMap((item) => {
    const [node, skew] = item.kind === "list" ? item.items : [];
    if (node?.kind !== "integer" || skew?.kind !== "integer") return [];
    return { node: node.value, skewMs: skew.value };
  });

/** Returns the end of a sentence, or null if all clocks are right. */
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

/** The last jump of the time of day that the node has seen as the leader. */
export function clockJumpOf(status: Sexp): ClockJump | null {
  const [step, ago, correction] = getField(status, "clock-jump") ?? [];
  if (step?.kind !== "integer" || ago?.kind !== "integer") return null;
  const isCorrection = correction?.kind === "integer" && correction.value === 1;
  return { stepMs: step.value, isCorrection, agoMs: ago.value };
}

/** The latest jump within a day that any of these nodes knows. */
export function latestClockJump(
  statuses: readonly { readonly clockJump: ClockJump | null }[],
): ClockJump | null {
  const jumps = statuses.flatMap(({ clockJump }) => clockJump ?? []);
  const [latest] = jumps.sort((a, b) => a.agoMs - b.agoMs);
  return latest !== undefined && latest.agoMs <= jumpAgeMsMax ? latest : null;
}

export const explainClockJump = (jump: ClockJump): string =>
  `${formatRoughly(jump.agoMs)} ago, ${describeClockJump(jump)}`;
