/**
 * The feature level says which commands a cluster accepts, and with which limits and rules it applies them. It is
 * replicated state: a log begins at level 1, and only an entry of the kind "level" raises it. So every server applies an
 * entry at the same level, whatever release it runs (docs/compatibility.md).
 *
 * A level that a release has supported never changes. A new command, limit or rule belongs to a new level.
 */
import { type FeatureLevel, featureLevel } from "../base/ids.ts";

/** The level before the first "level" entry. A server that announces no level supports only this level. */
export const firstLevel: FeatureLevel = featureLevel(1);

/** From this level on, a store has an id. */
export const identityLevel: FeatureLevel = featureLevel(3);

/** From this level on, a store knows the time of day. */
export const timeLevel: FeatureLevel = featureLevel(3);

/** From this level on, a deadline that was given as a moment follows a clock that is set. */
export const momentsLevel: FeatureLevel = featureLevel(4);

/** The highest level that this release supports. */
export const latestLevel: FeatureLevel = featureLevel(5);
