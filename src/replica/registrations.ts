/**
 * Remembers the session registrations that this server has recently proposed, in order to
 * deduplicate retries.
 *
 * A registration has no request ID, and every registration entry in the log creates a new session.
 * If a retry were proposed, it would create a second session. The leader therefore recognizes a
 * retry by its sender and nonce and does not propose it.
 */
import type { Address } from "../base/address.ts";
import type { OutcomeOf } from "../protocol/requests.ts";
import type { EntryId } from "../raft/types.ts";

/** A proposed session registration. `outcome` is null until its entry has been applied. */
type Registration = EntryId & { outcome: OutcomeOf<unknown> | null };

/**
 * Maximum number of registrations to remember. It matches the maximum number of channels per node.
 */
const registrationsMax = 8192;

const nameOf = ({ host, port, holder }: Address, nonce: number): string =>
  `${host} ${port} ${holder} ${nonce}`;

export class Registrations {
  /** Registrations by sender and nonce, oldest first. */
  readonly #byName = new Map<string, Registration>();

  find(from: Address, nonce: number): Registration | undefined {
    return this.#byName.get(nameOf(from, nonce));
  }

  add(from: Address, nonce: number, entry: EntryId): void {
    this.#byName.set(nameOf(from, nonce), { ...entry, outcome: null });
    if (this.#byName.size > registrationsMax)
      this.#byName.delete(this.#byName.keys().next().value!);
  }
}
