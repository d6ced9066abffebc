/**
 * Keeps a command's errors true. An error describes one request, but a command's earlier requests
 * may already have changed the store.
 */
import { appliedState, OperatorError } from "../../../base/error.ts";
import type { Operation, Reply } from "../../../operations/command.ts";
import { hasChangedStore } from "../../../operations/declarations.ts";

export class CommandChanges {
  #hasChanged = false;

  record(operation: Operation, reply: Reply): void {
    this.#hasChanged ||= hasChangedStore(operation, reply);
  }

  /** Describes what remains of the command if its current request has no effect. */
  get effect(): string {
    return this.#hasChanged ? "the command's earlier changes remain" : "nothing was done";
  }

  /** An error that sets `applied` itself already describes the whole command. */
  amend(error: unknown): unknown {
    if (!this.#hasChanged || !(error instanceof OperatorError)) return error;
    const { details } = error;
    if (details.applied !== undefined || appliedState(details) !== "no") return error;
    return new OperatorError({ ...details, applied: "yes", effect: this.effect });
  }
}
