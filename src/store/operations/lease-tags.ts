/**
 * Lease ids of 64 bits, which clients of etcd may choose. The store knows such a lease by an id of 48 bits, like every other one.
 * The remaining 16 bits are its *tag*. Each version of a key has the tag of its lease, so its 64 bits are known after the lease has ended.
 *
 * The tag is mixed into the id, so that ids that differ only in their highest bits are different leases. Two arbitrary ids are
 * the same lease with a probability of 2^-48. An id below 2^48 has no tag, and is its own id in the store.
 */
import type { LeaseId, LeaseTag } from "./command.ts";

export const leaseTagMax = 0xffff;

export type TaggedLease = { readonly lease: LeaseId } & LeaseTag;

/** Odd, so that each tag adds another number. */
const tagFactor = 0x9e37_79b9_7f4bn;

export function splitLeaseId(id: bigint): TaggedLease {
  const tag = BigInt.asUintN(64, id) >> 48n;
  const lease = Number(BigInt.asUintN(48, id + tag * tagFactor));
  return tag === 0n ? { lease } : { lease, leaseTag: Number(tag) };
}

/** Returns a signed integer of 64 bits. */
export function joinLeaseId({ lease, leaseTag = 0 }: TaggedLease): bigint {
  const tag = BigInt(leaseTag);
  return BigInt.asIntN(64, (tag << 48n) | BigInt.asUintN(48, BigInt(lease) - tag * tagFactor));
}

/** Few objects have a tag. The others keep their shape. */
export const withLeaseTag = <Item extends object>(
  item: Item,
  leaseTag: number | undefined,
): Item & LeaseTag => (leaseTag === undefined || leaseTag === 0 ? item : { ...item, leaseTag });
