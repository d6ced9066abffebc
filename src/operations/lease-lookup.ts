/** Looks up one lease. The store has no operation for that, but it recognizes this listing. */
import type { LeaseId, ListedLease, Operation } from "./command.ts";
import type { ResultOf } from "./results.ts";

type LeasesOperation = Extract<Operation, { readonly kind: "leases" }>;

/** Lists `limit` leases, starting with `lease` if it exists. */
export const leasesFrom = (lease: LeaseId, limit = 1): LeasesOperation => ({
  kind: "leases",
  after: Math.max(0, lease - 1),
  limit,
});

/** Returns the lease and the time that it has left, or null if the listing does not contain it. */
export function findLease(
  { items, now }: ResultOf<LeasesOperation>,
  lease: LeaseId,
): (ListedLease & { readonly remainingMs: number }) | null {
  const found = items.find((item) => item.lease === lease);
  return found === undefined ? null : { ...found, remainingMs: Math.max(0, found.deadline - now) };
}
