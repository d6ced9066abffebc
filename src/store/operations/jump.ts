/**
 * After a restore or a recovery, revisions and lease ids jump above all that the old cluster can have given out. The backup
 * does not know those: the old cluster ran on after it, and the same backup may have been restored before. So the target
 * follows the time of day, which all these clusters share. It grows faster than a cluster writes, so no cluster overtakes it.
 */

import { type StoreId, revision as toRevision } from "../../base/ids.ts";
import { between, type Random } from "../../base/random.ts";
import { type Operation, storeLimits } from "./command.ts";
import { type StoreIdCommand, type Successor, storeIdRange } from "./identity.ts";

export type JumpOperation = Extract<Operation, { readonly kind: "jump" }>;

/** 2025-01-01T00:00:00Z. From there, `revisionsPerMs` reaches `storeLimits.jumpRevisionMax` in 2066. */
const originMs = 1_735_689_600_000;
/** No cluster may write more entries than this on average, counted from its start or its last jump. */
const revisionsPerMs = 200;
/** Distance from a known revision that the clock has not reached: the clock is wrong, or the source is etcd. */
const fallbackDistance = 2 ** 32;
/** A new store reaches this revision by a jump, and by writes only after hours at the highest rate. */
export const jumpedRevisionMin = fallbackDistance;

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

export const randomStoreId = (random: Random): StoreId => between(random, storeIdRange);

/** For a store that has no id. */
export function chooseStoreId(random: Random, unixMs: number): StoreIdCommand {
  const id = randomStoreId(random);
  // If the clock is wrong, the random part keeps the lease ids of two stores apart.
  const leasesAbove = chooseJump({ unixMs, knownRevision: id % 2 ** 40 }).revision;
  return { kind: "store-id", id, leasesAbove, isRecovery: false };
}

/** For a "restore-begin". `parent`: the store that was saved. The other arguments are those of `chooseJump`. */
export const chooseSuccessor = ({
  random,
  parent,
  ...source
}: Parameters<typeof chooseJump>[0] & {
  readonly random: Random;
  readonly parent: StoreId;
}): Successor => ({ id: randomStoreId(random), parent, revision: chooseJump(source).revision });
