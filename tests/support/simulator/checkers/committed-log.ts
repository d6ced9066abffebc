/** The checkers' view of the committed log, and of the state that the log must produce. */
import type { Term } from "../../../../src/base/ids.ts";
import type { StateMachine } from "../../../../src/machine/state-machine.ts";
import type { Entry } from "../../../../src/raft/types.ts";

export type CommittedLog = {
  readonly commitIndex: number;
  /** Returns the term of the committed entry at `index`, or null if no entry is committed there. */
  termAt(index: number): Term | null;
};

/** A reference model of a state machine. It shares no code with the real implementation. */
export type MachineModel = {
  /** Called once for each committed entry, in order. */
  onCommitted(entry: Entry): void;
  /**
   * Describes how `machine` differs from the expected state after the entry at `index`. Returns
   * null if they match.
   */
  differenceOf(machine: StateMachine, index: number): string | null;
};
