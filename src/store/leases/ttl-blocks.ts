/**
 * The blocks of a snapshot that concern the TTLs of keys (snapshot-sections.ts), from feature level 3 on.
 *
 * TTLS BLOCK (kind 31): by ascending id. Each has at least one key.
 *    0  u48  id of the lease     6  u48  deadline in real time     12  u48  TTL
 *    From feature level 4 on, the highest bit of the TTL says that the deadline is a moment.
 *
 * EXPIRIES BLOCK (kind 35): before a keys block in which a version has `expiresAt`. One item for each version with a lease.
 *    0  u48  `expiresAt` as of its write; 0: none
 */
import { readU48, writeU48 } from "../../base/little-endian.ts";
import { readItems } from "../../machine/blocks.ts";
import { isValidTtl } from "../operations/validation.ts";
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

/** The TTLs wait for their keys, which come later. */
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

/** Keeps an expiries block for the keys block after it. */
export class PendingExpiries {
  /** The last one comes first. */
  #expiries: number[] = [];

  get isEmpty(): boolean {
    return this.#expiries.length === 0;
  }

  /** Returns false if the block is malformed. */
  add(block: Uint8Array): boolean {
    if (!this.isEmpty || block.length === 0 || block.length % expiryItemBytes !== 0) return false;
    for (let at = block.length - expiryItemBytes; at >= 0; at -= expiryItemBytes)
      this.#expiries.push(readU48(block, at));
    return true;
  }

  /** For the next version with a lease. */
  take(): number | undefined {
    return this.#expiries.pop() || undefined;
  }
}
