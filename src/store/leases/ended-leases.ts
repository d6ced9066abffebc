/**
 * The TTLs of the leases that have ended last. A version of a key has only the id of its lease, and a backup or an export can read
 * that version after the lease has ended. This is not replicated state: no command reads it, and no snapshot has it.
 */
import type { LeaseId } from "../operations/command.ts";

export class EndedLeases {
  /** Pairs of an id and a TTL, in a ring. */
  readonly #pairs: number[] = [];
  #next = 0;

  /** If there are `countMax` already, the oldest one is forgotten. */
  add(id: LeaseId, ttlMs: number, countMax: number): void {
    if (this.#next >= 2 * countMax) this.#next = 0;
    this.#pairs[this.#next++] = id;
    this.#pairs[this.#next++] = ttlMs;
  }

  /** Returns the TTLs of those of the leases that it knows. If an id was used several times, the last lease counts. */
  find(ids: readonly LeaseId[]): Map<LeaseId, number> {
    const pairs = this.#pairs;
    const wanted = new Set(ids);
    const found = new Map<LeaseId, number>();
    // Ids mostly ascend, so these bounds save most lookups.
    const lowest = ids.reduce((a, b) => Math.min(a, b), Number.POSITIVE_INFINITY);
    const highest = ids.reduce((a, b) => Math.max(a, b), 0);
    let at = this.#next;
    for (let rest = pairs.length; rest > 0 && wanted.size > 0; rest -= 2) {
      at = (at === 0 ? pairs.length : at) - 2;
      const id = pairs[at]!;
      if (id >= lowest && id <= highest && wanted.delete(id)) found.set(id, pairs[at + 1]!);
    }
    return found;
  }
}
