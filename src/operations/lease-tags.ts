/**
 * Supports the 64-bit lease IDs that etcd clients may choose. Internally, such a lease has a 48-bit
 * ID like any other lease. The remaining 16 bits are the lease's *tag*. Every key version stores
 * the tag of its lease, so the full 64-bit ID can be recovered even after the lease has ended.
 *
 * The tag is also mixed into the 48-bit ID. Otherwise, 64-bit IDs that differ only in their top
 * bits would map to the same lease. Two arbitrary 64-bit IDs collide with a probability of 2^-48.
 * An ID below 2^48 has no tag and is used unchanged.
 */
import type { LeaseId, LeaseTag } from "./command.ts";

export const leaseTagMax = 0xffff;

export type TaggedLease = { readonly lease: LeaseId } & LeaseTag;

/**
 * Multiplier that mixes the tag into the ID. It is odd, so that every tag produces a different
 * offset.
 */
const tagFactor = 0x9e37_79b9_7f4bn;

export function splitLeaseId(id: bigint): TaggedLease {
  const tag = BigInt.asUintN(64, id) >> 48n;
  const lease = Number(BigInt.asUintN(48, id + tag * tagFactor));
  return tag === 0n ? { lease } : { lease, leaseTag: Number(tag) };
}

/**
 * Reconstructs the signed 64-bit lease ID that etcd clients see. This is the inverse of
 * `splitLeaseId`.
 */
export function joinLeaseId({ lease, leaseTag = 0 }: TaggedLease): bigint {
  const tag = BigInt(leaseTag);
  return BigInt.asIntN(64, (tag << 48n) | BigInt.asUintN(48, BigInt(lease) - tag * tagFactor));
}

/**
 * Returns a copy of the item with `leaseTag` added, if the tag is nonzero. Otherwise, returns the
 * item itself, so that the common untagged items all keep the same object shape.
 */
export const withLeaseTag = <Item extends object>(
  item: Item,
  leaseTag: number | undefined,
): Item & LeaseTag => (leaseTag === undefined || leaseTag === 0 ? item : { ...item, leaseTag });
