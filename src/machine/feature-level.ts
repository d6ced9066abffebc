/**
 * The feature level determines which commands a cluster accepts, and which limits and rules apply
 * to those commands. The level is part of the replicated state. Every log starts at level 1, and
 * only a "level" entry can raise the level. As a result, all servers apply a given entry at the
 * same level, regardless of the release they run (docs/reference/compatibility.md).
 *
 * Once a level has been released, its behavior must never change. A new command, limit or rule
 * requires a new level.
 */
import { type FeatureLevel, featureLevel } from "../base/ids.ts";

/**
 * The level in effect before the first "level" entry. A server that does not announce a level is
 * assumed to support only this level.
 */
export const firstLevel: FeatureLevel = featureLevel(1);

/** The first level at which a store has an ID. */
export const identityLevel: FeatureLevel = featureLevel(3);

/** The first level at which a store tracks wall-clock time. */
export const timeLevel: FeatureLevel = featureLevel(3);

/**
 * Starting at this feature level, a deadline that was given as a wall-clock time is adjusted when
 * the system clock changes.
 */
export const momentsLevel: FeatureLevel = featureLevel(4);

/** From this level on, correcting a slow clock never counts as elapsed time, however small the step. */
export const smallCorrectionsLevel: FeatureLevel = featureLevel(12);

/** The first level at which a store records how it began, and where its members have run. */
export const lineageLevel: FeatureLevel = featureLevel(7);

/** The first level at which a store has caches, whose entries it may evict. */
export const cacheLevel: FeatureLevel = featureLevel(9);

/** The first level at which a store reports the messages of channels to watches. */
export const channelLevel: FeatureLevel = featureLevel(9);

/** The first level at which an increment gives its expiry to an existing key that has none. */
export const incrementExpiryLevel: FeatureLevel = featureLevel(10);

/** The first level at which a store records that an operator has restored it. */
export const operatorRestoreLevel: FeatureLevel = featureLevel(10);

/** The first level at which several messages of a channel can share a write. */
export const joiningLevel: FeatureLevel = featureLevel(11);

/** The first level at which the joined messages of several channels can share a write. */
export const publishStepLevel: FeatureLevel = featureLevel(12);

/** The first level at which a store keeps messages, so that a subscriber can resume. */
export const keepingLevel: FeatureLevel = featureLevel(12);

/** The first level at which the leader can answer an empty claim without a log entry. */
export const claimLevel: FeatureLevel = featureLevel(12);

/** The first level at which a node finds, lists, counts or summarizes a queue's jobs in one read. */
export const questionsLevel: FeatureLevel = featureLevel(12);

/** The first level at which cache entries can have tags. */
export const tagsLevel: FeatureLevel = featureLevel(12);

/** The first level at which a snapshot's file name ends in `.snapshot` instead of `.snap`. */
export const snapshotExtensionLevel: FeatureLevel = featureLevel(12);

/**
 * The lowest level at which this release serves clients. A leader that finds the cluster below it
 * raises the level first, so clients need no code for lower levels.
 */
export const floorLevel: FeatureLevel = featureLevel(8);

/**
 * The highest level that the releases before `latestLevel` support. A cluster raises itself no
 * further, so that a rollback stays possible until the operator runs `cluster upgrade`.
 */
export const previousReleaseLevel: FeatureLevel = featureLevel(11);

/** The highest level that this release supports. */
export const latestLevel: FeatureLevel = featureLevel(12);
