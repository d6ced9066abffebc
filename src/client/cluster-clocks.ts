/** Which clocks differ from the time of day of the store, as the leader has measured them (store/facts/time-of-day.ts). */
import { getField, type Sexp } from "../base/sexpr.ts";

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

const units = [
  ["days", 86_400_000],
  ["hours", 3_600_000],
  ["minutes", 60_000],
] as const;

function formatRoughly(ms: number): string {
  const unit = units.find(([, unitMs]) => ms >= 2 * unitMs);
  if (unit === undefined) return `${(ms / 1000).toFixed(1)} s`;
  return `${Math.round(ms / unit[1])} ${unit[0]}`;
}
