/**
 * Checks whether a history is linearizable (Herlihy & Wing). This is the case if its operations can
 * be ordered so that each has its observed outcome, and no operation precedes one that returned
 * before it was called. Keys are independent, so each key is checked separately.
 */
import { must } from "../../../../src/base/assert.ts";
import { formatOperation, type HistoryOperation, type RegisterValue } from "./model.ts";
import { hasLinearization } from "./search.ts";

/** The first operation that makes a history non-linearizable. */
export type Counterexample = {
  readonly operation: HistoryOperation;
  /** The operations that were still pending when `operation` returned. */
  readonly open: readonly HistoryOperation[];
};

export type LinearizabilityResult =
  | { readonly kind: "linearizable" }
  | ({ readonly kind: "not-linearizable"; readonly key: string } & Counterexample);

/**
 * Checks a history for linearizability. If the check fails, the result includes a counterexample.
 */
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

/**
 * Returns true if the history is linearizable. If it is not, this is several times faster than
 * `checkHistory`, which also finds a counterexample.
 */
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

/** Uses binary search to find the shortest prefix of the history that is not linearizable. */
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
 * Returns the history up to the time `end`. Operations that had not returned by then become
 * pending, but if they take effect, they must still have their recorded outcome.
 */
const upTo = (records: readonly HistoryOperation[], end: number): readonly HistoryOperation[] =>
  records
    .filter(({ called }) => called <= end)
    .map((one) => (one.returned !== null && one.returned > end ? { ...one, returned: null } : one));

/** Formats a result as either the word `linearizable` or a description of the counterexample. */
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
