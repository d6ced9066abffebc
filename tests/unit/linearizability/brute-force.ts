/**
 * A brute-force linearizability check that follows the definition and tries every order, so it only
 * suits histories of a few operations. The caller supplies the semantics of the operations.
 */
import {
  type HistoryOperation,
  illegal,
  type RegisterOperation,
  type RegisterValue,
} from "../../support/simulator/linearizability/model.ts";

export type StateMachine = {
  readonly initial: RegisterValue;
  readonly step: (
    state: RegisterValue,
    operation: RegisterOperation,
  ) => RegisterValue | typeof illegal;
};

export function someOrderExists(
  records: readonly HistoryOperation[],
  machine: StateMachine,
): boolean {
  return orderExists(records, machine, machine.initial);
}

function orderExists(
  left: readonly HistoryOperation[],
  machine: StateMachine,
  state: RegisterValue,
): boolean {
  if (left.every(({ returned }) => returned === null)) return true;
  for (const one of left) {
    if (left.some((other) => isBefore(other, one))) continue;
    const next = machine.step(state, one.operation);
    if (next === illegal) continue;
    const rest = left.filter((other) => other !== one);
    if (orderExists(rest, machine, next)) return true;
  }
  return false;
}

/**
 * Returns true if `one` returned before `other` was called. If the two times are equal, the
 * operations count as concurrent.
 */
const isBefore = (one: HistoryOperation, other: HistoryOperation): boolean =>
  one.returned !== null && one.returned < other.called;
