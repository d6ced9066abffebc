/**
 * Linearizability by definition, for histories of a few operations: tries every order. Gets the
 * operations from its caller.
 */
import {
  type HistoryOperation,
  illegal,
  type RegisterOperation,
  type RegisterValue,
} from "../../simulator/linearizability/model.ts";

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

/** At equal times, calls come before returns. */
const isBefore = (one: HistoryOperation, other: HistoryOperation): boolean =>
  one.returned !== null && one.returned < other.called;
