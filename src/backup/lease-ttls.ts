/**
 * The TTL of each lease in a copy of a store. Every key with a TTL has a lease of its own, so there
 * can be as many leases as keys. Nodes list leases in ascending order, and such leases take 16 bytes
 * each in an array, which is a fraction of what they would take in a `Map`.
 */
import type { LeaseId } from "../operations/command.ts";

export class LeaseTtls implements Iterable<readonly [LeaseId, number]> {
  /** Pairs of a lease and its TTL, sorted by lease. */
  #pairs = new Float64Array(16);
  #pairCount = 0;
  /** The leases that were added out of order. */
  readonly #others = new Map<LeaseId, number>();

  get size(): number {
    return this.#pairCount + this.#others.size;
  }

  get(lease: LeaseId): number | undefined {
    const at = this.#find(lease);
    return at === null ? this.#others.get(lease) : this.#pairs[at + 1];
  }

  has(lease: LeaseId): boolean {
    return this.get(lease) !== undefined;
  }

  set(lease: LeaseId, ttlMs: number): void {
    const end = 2 * this.#pairCount;
    if (end > 0 && lease <= this.#pairs[end - 2]!) {
      const at = this.#find(lease);
      if (at === null) this.#others.set(lease, ttlMs);
      else this.#pairs[at + 1] = ttlMs;
      return;
    }
    if (end === this.#pairs.length) {
      const larger = new Float64Array(2 * end);
      larger.set(this.#pairs);
      this.#pairs = larger;
    }
    this.#pairs[end] = lease;
    this.#pairs[end + 1] = ttlMs;
    this.#pairCount += 1;
  }

  /** Returns the position of the lease in `#pairs`, or null if it is not there. */
  #find(lease: LeaseId): number | null {
    for (let low = 0, high = this.#pairCount; low < high;) {
      const middle = (low + high) >>> 1;
      const found = this.#pairs[2 * middle]!;
      if (found === lease) return 2 * middle;
      if (found < lease) low = middle + 1;
      else high = middle;
    }
    return null;
  }

  *[Symbol.iterator](): Generator<readonly [LeaseId, number]> {
    for (let at = 0; at < 2 * this.#pairCount; at += 2)
      yield [this.#pairs[at] as LeaseId, this.#pairs[at + 1]!];
    yield* this.#others;
  }
}
