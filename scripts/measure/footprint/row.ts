/** One row of the result: measured value, goal, and whether the goal is met. */
import { markdownTable } from "../table.ts";

export type Verdict = "met" | "missed" | "no goal" | "not measured";

export type Row = {
  readonly what: string;
  readonly measured: string;
  /** "" if there is no goal. */
  readonly goal: string;
  readonly verdict: Verdict;
};

/** A value that must not exceed its goal. */
export function bounded(
  what: string,
  figure: { readonly value: number; readonly shown: string },
  most: { readonly value: number; readonly shown: string },
): Row {
  const verdict = figure.value <= most.value ? "met" : "missed";
  return { what, measured: figure.shown, goal: `at most ${most.shown}`, verdict };
}

export const informational = (what: string, measured: string): Row => ({
  ...{ what, measured },
  ...{ goal: "", verdict: "no goal" },
});

export const notMeasured = (what: string, reason: string): Row => ({
  ...{ what, measured: reason },
  ...{ goal: "", verdict: "not measured" },
});

export const rowsTable = (rows: readonly Row[]): string =>
  markdownTable(
    ["what:", "measured:", "goal:", "verdict:"],
    rows.map(({ what, measured, goal, verdict }) => [what, measured, goal, verdict]),
  );
