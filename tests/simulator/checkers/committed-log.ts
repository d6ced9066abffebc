/** What the checkers know of the committed log, and of the state that it must produce. */
import type { Term } from "../../../src/base/ids.ts";
import type { StateMachine } from "../../../src/machine/state-machine.ts";
import type { Entry } from "../../../src/raft/types.ts";

export type CommittedLog = {
  readonly commitIndex: number;
  /** null: no entry is committed at this index. */
  termAt(index: number): Term | null;
};

/** The reference model of a state machine. It shares no code with the machine. */
export type MachineModel = {
  /** Called once for each committed entry, in order. */
  onCommitted(entry: Entry): void;
  /** Says how the machine differs from the state after the entry at `index`, or returns null. */
  differenceOf(machine: StateMachine, index: number): string | null;
};
