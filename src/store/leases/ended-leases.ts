/**
 * Remembers the TTLs of recently expired or revoked leases. A key version stores only its lease ID,
 * and a backup or export may need the TTL after the lease is gone. The remembered TTLs are not
 * replicated state, so commands never read them and snapshots do not contain them.
 */
import type { LeaseId } from "../../operations/command.ts";

export class EndedLeases {
  /** Ring buffer of alternating lease IDs and TTLs. */
  readonly #pairs: number[] = [];
  #next = 0;

  /**
   * Records a lease that has ended. If `countMax` leases are already recorded, overwrites the
   * oldest.
   */
  add(id: LeaseId, ttlMs: number, countMax: number): void {
    if (this.#next >= 2 * countMax) this.#next = 0;
    this.#pairs[this.#next++] = id;
    this.#pairs[this.#next++] = ttlMs;
  }

  /**
   * Returns the TTL of each lease in `ids` that is still recorded. If an ID was reused, the most
   * recent lease wins.
   */
  find(ids: readonly LeaseId[]): Map<LeaseId, number> {
    const pairs = this.#pairs;
    const wanted = new Set(ids);
    const found = new Map<LeaseId, number>();
    // Lease IDs are mostly ascending, so a range check avoids most of the set lookups.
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
