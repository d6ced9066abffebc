/** The limits on the memory and the work that clients can demand of a server. */

import { assert } from "../../base/assert.ts";
import { slowedWrites } from "../../machine/slowdown.ts";

/** Memory limits. A request that exceeds one of them gets a "busy" response. */
export const requestLimits = {
  /** Maximum number of writes that are queued or in the log, but not applied yet. */
  writesMax: 16_384,
  /** Maximum total size of those writes. */
  writeBytesMax: 64 << 20,
  /** Maximum number of reads that have not been answered. */
  readsMax: 65_536,
  /** Maximum size of the keys and values that one client gets for reads that wait together. */
  readBytesMax: 1 << 20,
} as const;

/**
 * Work limits, in the estimated microseconds of `MachineWork`. A request that exceeds one of them
 * waits.
 */
export const workLimits = {
  /** The work that one turn may spend on applying entries, and again on answering reads. */
  turnUs: 10_000,
  /** A request counts as small up to this amount of work. */
  smallUs: 1000,
  /** The work that may be proposed but not applied, if entries commit without delay. */
  windowUs: 40_000,
  /**
   * The window grows by three times the commit latency, because an entry can wait for two syncs, and
   * a server can be faster than the estimates assume.
   */
  windowUsPerLatencyMs: 3000,
  /** A follower holds back appends once a committed entry has waited behind this much work. */
  followerLagUs: 200_000,
} as const;

/** Decoding is work too, and a burst can bring dozens of megabytes at once. */
export const decodingLimits = {
  /** A larger command is not decoded while it waits in the queue. */
  eagerBytesMax: slowedWrites.smallBytesMax,
  /**
   * The decoded form of such a command is not charged to the memory for writes. Behind this much
   * work in the log, which takes about 4 MiB, it is dropped and decoded again later.
   */
  keptUsMax: 200_000,
  /** The size of the commands that one turn may take from the queue. */
  turnBytesMax: 1 << 20,
} as const;

assert(workLimits.smallUs < workLimits.turnUs, "a small request fits in a turn");
assert(2 * workLimits.turnUs <= workLimits.windowUs, "entries replicate while others are applied");
