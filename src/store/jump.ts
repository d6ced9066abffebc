/**
 * After a restore or a recovery, revisions and lease ids jump above all that the old cluster can have given out. The backup
 * does not know those: the old cluster ran on after it, and the same backup may have been restored before. So the target
 * follows the time of day, which all these clusters share. It grows faster than a cluster writes, so no cluster overtakes it.
 */
import { maxRevision, type Revision, revision as toRevision } from "../base/ids.ts";
import type { Keyspace } from "./keys/keyspace.ts";
import type { EntryContext } from "./leases/lease-commands.ts";
import { type Operation, type Reply, storeLimits } from "./operations/command.ts";

export type JumpOperation = Extract<Operation, { readonly kind: "jump" }>;

/** 2025-01-01T00:00:00Z. From there, `revisionsPerMs` reaches `storeLimits.jumpRevisionMax` in 2066. */
const originMs = 1_735_689_600_000;
/** No cluster may write more entries than this on average, counted from its start or its last jump. */
const revisionsPerMs = 200;
/** Distance from a known revision that the clock has not reached: the clock is wrong, or the source is etcd. */
const fallbackDistance = 2 ** 32;

/** A revision that is further ahead of the clock than this is more likely damaged than the clock is wrong. */
const plausibleAheadMs = 30 * 24 * 60 * 60 * 1000;

/** A jump cannot be undone, so a revision that no checksum confirms must pass this test. */
export const isPlausibleRevision = (source: {
  readonly unixMs: number;
  readonly knownRevision: number;
}): boolean =>
  source.knownRevision <=
  (Math.max(0, source.unixMs - originMs) + plausibleAheadMs) * revisionsPerMs;

/**
 * Chooses the jump for a restore. Send it once, before the first key, whether the store is empty or not. A repetition is
 * harmless. A cluster at feature level 1 rejects it with `level-too-low`: restore without it, and warn that tokens can fall.
 */
export function chooseJump(source: {
  /** The time of day, as from `Date.now()`. */
  readonly unixMs: number;
  /** The highest revision that the backup shows; 0 if it shows none. */
  readonly knownRevision: number;
}): JumpOperation {
  const byClock = Math.floor(source.unixMs - originMs) * revisionsPerMs;
  const target = byClock > source.knownRevision ? byClock : source.knownRevision + fallbackDistance;
  const revision = toRevision(Math.min(target, storeLimits.jumpRevisionMax));
  return { kind: "jump", revision, compactsAlways: false };
}

export function applyJump(
  { keys, leases }: Keyspace,
  { index }: EntryContext,
  operation: JumpOperation,
): Reply {
  const revision: Revision = maxRevision(keys.revision, operation.revision);
  keys.advanceTo(revision);
  if (operation.compactsAlways || keys.size === 0) keys.compact(revision);
  leases.idOffset = Math.max(leases.idOffset, operation.revision - index);
  return { kind: "jumped", revision };
}
