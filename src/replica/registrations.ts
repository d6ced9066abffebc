/**
 * The last registrations that this server has proposed. A registration has no request id, and each entry creates a session. So
 * the leader recognizes a repetition by its sender and its nonce, and does not propose it again.
 */
import type { Address } from "../base/address.ts";
import type { OutcomeOf } from "../protocol/requests.ts";
import type { EntryId } from "../raft/types.ts";

/** `outcome` is null until the entry is applied. */
type Registration = EntryId & { outcome: OutcomeOf<unknown> | null };

/** As many as a node has channels. */
const registrationsMax = 8192;

const nameOf = ({ host, port, holder }: Address, nonce: number): string =>
  `${host} ${port} ${holder} ${nonce}`;

export class Registrations {
  /** The oldest one first. */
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
