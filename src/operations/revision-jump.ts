/**
 * Chooses the revision that a store jumps to after a restore or recovery. The store's new revisions
 * and lease IDs must be higher than any that the old cluster could have issued.
 *
 * The backup does not show the highest revision or lease ID that the old cluster reached, because
 * that cluster kept running after the backup was taken. The same backup may also have been restored
 * into another cluster already. The new revision is therefore derived from wall-clock time, which
 * all clusters share. The derived value grows faster than any cluster can write, so no cluster's
 * revision can overtake it.
 */

import { type StoreId, revision as toRevision } from "../base/ids.ts";
import { between, type Random } from "../base/random.ts";
import { type Operation, storeLimits } from "./command.ts";
import { type StoreIdCommand, type Successor, storeIdRange } from "./identity.ts";

export type JumpOperation = Extract<Operation, { readonly kind: "jump" }>;

/**
 * The epoch for revision jumps, 2025-01-01T00:00:00Z. A jump goes to revision
 * `(now - originMs) * revisionsPerMs`, which reaches `storeLimits.jumpRevisionMax` in 2066.
 */
const originMs = 1_735_689_600_000;
/**
 * The revision that a store jumps to is derived from the clock, and grows by this much per
 * millisecond. A cluster's average write rate since its start or its last jump must stay below this
 * rate.
 */
const revisionsPerMs = 200;
/**
 * A restore normally derives the store's new revision from the clock. If the clock is wrong or the
 * data comes from etcd, the result may not exceed the backup's highest revision. The restore then
 * uses the backup's highest revision plus this distance.
 */
const fallbackDistance = 2 ** 32;
/**
 * A revision above this threshold most likely results from a revision jump. Without a jump, a new
 * store would have to write at the maximum rate for hours to reach the threshold.
 */
export const jumpedRevisionMin = fallbackDistance;

/**
 * The largest clock error that is considered plausible. A revision jump derives its revision from
 * the clock, so each revision can be converted back to a time. If the resulting time is more than
 * 30 days in the future, the cause is more likely corrupt data than a wrong clock.
 */
const plausibleAheadMs = 30 * 24 * 60 * 60 * 1000;

/**
 * Returns true if `knownRevision` is low enough to be genuine. A revision jump derives the new
 * revision from the clock. The highest plausible revision is therefore the one that a jump would
 * produce at the time `unixMs + plausibleAheadMs`. Jumps cannot be undone, so any revision that is
 * not protected by a checksum must pass this check.
 */
export const isPlausibleRevision = (source: {
  readonly unixMs: number;
  readonly knownRevision: number;
}): boolean =>
  source.knownRevision <=
  (Math.max(0, source.unixMs - originMs) + plausibleAheadMs) * revisionsPerMs;

/**
 * Returns the jump operation for a restore. The caller must send the operation once before writing
 * the first key, whether or not the store is empty. Sending the operation again is harmless.
 *
 * A cluster at feature level 1 rejects the operation with `level-too-low`. The caller should then
 * restore without the jump and warn the user that fencing tokens may decrease.
 */
export function chooseJump(source: {
  /** The current wall-clock time, as returned by `Date.now()`. */
  readonly unixMs: number;
  /** The highest revision in the backup, or 0 if the backup has no revisions. */
  readonly knownRevision: number;
}): JumpOperation {
  const byClock = Math.floor(source.unixMs - originMs) * revisionsPerMs;
  const target = byClock > source.knownRevision ? byClock : source.knownRevision + fallbackDistance;
  const revision = toRevision(Math.min(target, storeLimits.jumpRevisionMax));
  return { kind: "jump", revision, compactsAlways: false };
}

/** Returns the wall-clock time from which `chooseJump` derives this revision. */
export const unixMsOfJump = (revision: number): number =>
  originMs + Math.floor(revision / revisionsPerMs);

export const randomStoreId = (random: Random): StoreId => between(random, storeIdRange);

/** Returns the command that assigns a random ID to a store that has none. */
export function chooseStoreId(random: Random, unixMs: number): StoreIdCommand {
  const id = randomStoreId(random);
  // The first lease ID is normally derived from the clock. If the clock is too far behind,
  // `chooseJump` derives it from `knownRevision` instead. Pass a random `knownRevision` so that
  // different stores issue different lease IDs in that case too.
  const leasesAbove = chooseJump({ unixMs, knownRevision: id % 2 ** 40 }).revision;
  return { kind: "store-id", id, leasesAbove, isRecovery: false };
}

/**
 * Returns the successor store for a "restore-begin" operation. `parent` is the ID of the store that
 * was backed up. The remaining fields are the same as for `chooseJump`.
 */
export const chooseSuccessor = ({
  random,
  parent,
  ...source
}: Parameters<typeof chooseJump>[0] & {
  readonly random: Random;
  readonly parent: StoreId;
}): Successor => ({ id: randomStoreId(random), parent, revision: chooseJump(source).revision });
