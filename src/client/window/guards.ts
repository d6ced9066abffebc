/**
 * Tracks how long a client's locks and jobs are certain to last. After a pause of the process, the
 * window can run before their timers do, and must not send old writes as if nothing had expired.
 */

/** A lock or job. `validUntil` never decreases. */
export type Guard = { readonly validUntil: number };

export class Guards {
  /** For each guard, the serial number of the first call that may have been made under it. */
  readonly #guards = new Map<Guard, number>();
  /** Guards whose holders have not learned of the expiry yet, and may still be making calls. */
  readonly #expired = new Set<Guard>();
  /** A lower bound on the `validUntil` of all guards. */
  #validUntil = Number.POSITIVE_INFINITY;

  add(guard: Guard, nextSerial: number): void {
    if (!this.#guards.has(guard)) this.#guards.set(guard, nextSerial);
    this.#validUntil = Math.min(this.#validUntil, guard.validUntil);
  }

  /** For a guard that has ended, any call may have been made under it. */
  firstSerialOf(guard: Guard): number {
    return this.#guards.get(guard) ?? 0;
  }

  /** Returns false if the guard has already been removed. */
  remove(guard: Guard): boolean {
    const hadExpired = this.#expired.delete(guard);
    return this.#guards.delete(guard) || hadExpired;
  }

  /** Returns true if a guard has expired since the last call. */
  checkExpiry(now: number): boolean {
    if (now < this.#validUntil) return false;
    const count = this.#guards.size;
    this.#validUntil = Number.POSITIVE_INFINITY;
    for (const guard of this.#guards.keys()) {
      if (now < guard.validUntil) this.#validUntil = Math.min(this.#validUntil, guard.validUntil);
      else {
        this.#guards.delete(guard);
        this.#expired.add(guard);
      }
    }
    return this.#guards.size < count;
  }
}
