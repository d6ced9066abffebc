/**
 * Keeps a command's errors true. An error describes one step, but a command's earlier steps may
 * already have changed the store, the cluster's members or files.
 */
import { appliedState, OperatorError } from "../../../base/error.ts";
import type { Operation, Reply } from "../../../operations/command.ts";
import { hasChangedStore } from "../../../operations/declarations.ts";

export class CommandChanges {
  /** Describes the changes so far, or is null if there are none. */
  #done: string | null = null;

  record(operation: Operation, reply: Reply): void {
    if (hasChangedStore(operation, reply)) this.#done ??= "the command's earlier changes remain";
  }

  /** Records a change outside the store. `done` describes all of the command's changes so far. */
  recordStep(done: string): void {
    this.#done = done;
  }

  /** Describes what remains of the command if its current step has no effect. */
  get effect(): string {
    return this.#done ?? "nothing was done";
  }

  /** An error that sets `applied` itself already describes the whole command. */
  amend(error: unknown): unknown {
    if (this.#done === null || !(error instanceof OperatorError)) return error;
    const { details } = error;
    if (details.applied !== undefined || appliedState(details) !== "no") return error;
    return new OperatorError({ ...details, applied: "yes", effect: this.effect });
  }
}

/** Runs a command's steps. If a step fails, its error also reports the recorded changes. */
export async function withChanges<T>(
  work: (changes: CommandChanges) => Promise<T>,
  changes: CommandChanges = new CommandChanges(),
): Promise<T> {
  try {
    return await work(changes);
  } catch (error) {
    throw changes.amend(error);
  }
}
