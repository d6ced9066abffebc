/**
 * Encodes and decodes the snapshot blocks (snapshot-sections.ts) for key TTLs, at feature level 3
 * and above.
 *
 * A TTLS BLOCK (kind 31) lists TTLs by ascending ID. Each TTL has at least one key. At feature
 * level 4 and above, the top bit of the TTL field is set if the deadline is a fixed wall-clock
 * time.
 *
 *     0  u48  lease ID     6  u48  deadline in real time     12  u48  TTL
 *
 * An EXPIRIES BLOCK (kind 35) precedes any keys block in which a version has `expiresAt`. It has
 * one item for each version with a lease.
 *
 *     0  u48  `expiresAt` at the time of the write, or 0 if there is none
 */
import { readU48, writeU48 } from "../../base/little-endian.ts";
import { readItems } from "../../machine/blocks.ts";
import { isValidTtl } from "../../operations/validation.ts";
import { hasLease, type Leases } from "./leases.ts";
import { type IdentifiedTtl, packLength, unpackTtl } from "./ttl-table.ts";

const ttlItemBytes = 18;

export function serializeTtls(
  { leases }: { leases: Leases },
  blockBytes: number,
): Iterator<Uint8Array> {
  return blocksOf(leases.ttls.freeze(), Math.ceil(blockBytes / ttlItemBytes));
}

function* blocksOf(ttls: Iterable<IdentifiedTtl>, itemsMax: number): Generator<Uint8Array> {
  let block: Uint8Array | undefined;
  let end = 0;
  for (const ttl of ttls) {
    block ??= new Uint8Array(itemsMax * ttlItemBytes);
    writeU48(block, end, ttl.lease);
    writeU48(block, end + 6, ttl.deadline);
    writeU48(block, end + 12, packLength(ttl));
    end = (end + ttlItemBytes) % block.length;
    if (end === 0) yield block;
  }
  if (end > 0) yield block!.subarray(0, end);
}

export const readTtls = (block: Uint8Array, add: (ttl: IdentifiedTtl) => boolean): boolean =>
  readItems(block, (at) => {
    if (at + ttlItemBytes > block.length) return null;
    const lease = readU48(block, at);
    const ttl = unpackTtl(readU48(block, at + 6), readU48(block, at + 12));
    return lease > 0 && isValidTtl(ttl.ttlMs) && add({ lease, ...ttl }) ? at + ttlItemBytes : null;
  });

/**
 * Loads a block of TTLs, and returns false if it is invalid. The keys arrive in a later block, so
 * each TTL gets a placeholder row until then (see `TtlTable.hold`).
 */
export const deserializeTtls = ({ leases }: { leases: Leases }, block: Uint8Array): boolean =>
  readTtls(block, (ttl) => {
    if (hasLease(leases, ttl.lease)) return false;
    leases.ttls.hold(ttl.lease, ttl);
    return true;
  });

const expiryItemBytes = 6;

export function encodeExpiries(expiries: readonly number[]): Uint8Array {
  const block = new Uint8Array(expiryItemBytes * expiries.length);
  for (const [at, expiresAt] of expiries.entries())
    writeU48(block, expiryItemBytes * at, expiresAt);
  return block;
}

/** Buffers a snapshot's expiries block until the keys block that follows it is loaded. */
export class PendingExpiries {
  /** The remaining expiry times in reverse order, so that `pop` returns the next one. */
  #expiries: number[] = [];

  get isEmpty(): boolean {
    return this.#expiries.length === 0;
  }

  /**
   * Buffers an expiries block. Returns false if the block is malformed or the previous block has
   * not been used up.
   */
  add(block: Uint8Array): boolean {
    if (!this.isEmpty || block.length === 0 || block.length % expiryItemBytes !== 0) return false;
    for (let at = block.length - expiryItemBytes; at >= 0; at -= expiryItemBytes)
      this.#expiries.push(readU48(block, at));
    return true;
  }

  /**
   * Removes and returns the next expiry time. Call this once for each key version that has a lease.
   * Returns undefined if that version has no `expiresAt`.
   */
  take(): number | undefined {
    return this.#expiries.pop() || undefined;
  }
}
