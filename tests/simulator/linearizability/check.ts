/**
 * Decides whether a history is linearizable: whether its operations can be ordered so that each has
 * the observed outcome, and none comes before an operation that returned before it was called
 * (Herlihy & Wing). Keys are independent, so each is decided separately.
 */
import { must } from "../../../src/base/assert.ts";
import { formatOperation, type HistoryOperation, type RegisterValue } from "./model.ts";
import { hasLinearization } from "./search.ts";

/** The history is linearizable up to the operation before this one, and not with it. */
export type Counterexample = {
  readonly operation: HistoryOperation;
  /** Operations that were still pending when it returned. */
  readonly open: readonly HistoryOperation[];
};

export type LinearizabilityResult =
  | { readonly kind: "linearizable" }
  | ({ readonly kind: "not-linearizable"; readonly key: string } & Counterexample);

/** Returns the result and, if the history is not linearizable, the operation that proves it. */
export function checkHistory(
  history: readonly HistoryOperation[],
  initial: RegisterValue = null,
): LinearizabilityResult {
  for (const [key, records] of operationsByKey(history)) {
    if (hasLinearization(records, initial)) continue;
    return { kind: "not-linearizable", key, ...findCounterexample(records, initial) };
  }
  return { kind: "linearizable" };
}

/** Returns only the result. Finding the counterexample takes several times as long. */
export const isLinearizable = (
  history: readonly HistoryOperation[],
  initial: RegisterValue = null,
  roundsMax?: number,
): boolean =>
  [...operationsByKey(history).values()].every((records) =>
    hasLinearization(records, initial, roundsMax),
  );

const operationsByKey = (
  history: readonly HistoryOperation[],
): ReadonlyMap<string, readonly HistoryOperation[]> =>
  Map.groupBy(history, ({ operation }) => operation.key);

/** Finds the shortest prefix that is not linearizable, by binary search. */
function findCounterexample(
  records: readonly HistoryOperation[],
  initial: RegisterValue,
): Counterexample {
  const completed = records
    .filter(({ returned }) => returned !== null)
    .sort((a, b) => a.returned! - b.returned!);
  let good = -1;
  let bad = completed.length - 1;
  while (bad - good > 1) {
    const middle = (good + bad) >> 1;
    if (hasLinearization(upTo(records, completed[middle]!.returned!), initial)) good = middle;
    else bad = middle;
  }
  const operation = must(completed[bad], "such a history has a completed operation");
  const open = completed.slice(bad + 1).filter(({ called }) => called <= operation.returned!);
  return { operation, open };
}

/**
 * Returns the history up to a time. Operations that had not returned by then are pending, but keep
 * their later outcome if they take effect.
 */
const upTo = (records: readonly HistoryOperation[], end: number): readonly HistoryOperation[] =>
  records
    .filter(({ called }) => called <= end)
    .map((one) => (one.returned !== null && one.returned > end ? { ...one, returned: null } : one));

/** `linearizable`, or the counterexample. */
export function formatResult(result: LinearizabilityResult): string {
  if (result.kind === "linearizable") return result.kind;
  const { operation, open } = result;
  const format = (one: HistoryOperation): string =>
    `process ${one.process}: ${formatOperation(one.operation)}, called at ${one.called}`;
  return [
    `not linearizable: ${format(operation)}, returned at ${operation.returned}`,
    ...open.map((one) => `  pending at that time: ${format(one)}`),
  ].join("\n");
}
