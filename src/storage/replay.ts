/**
 * Applies the committed entries of a journal while it is opened, so that the first turn of its server is short. The log after a snapshot can be as large as the state, so it must not be in
 * memory at once.
 */
import { assert } from "../base/assert.ts";
import { type FeatureLevel, indexAfter, type LogIndex } from "../base/ids.ts";
import type { Entry } from "../raft/types.ts";

export type ReplayOptions<Content> = {
  /** Size of the newest entries, which are returned. Older ones are dropped after they were applied. */
  readonly logBytesMax: number;
  /** Returns the state to which entries are applied: that of the snapshot, or a new one. */
  begin(snapshot: Content | null, level: FeatureLevel): Content;
  /** Returns false, and changes nothing, if the entry is unknown. This entry and all later ones are returned then. */
  apply(content: Content, entry: Entry): boolean;
};

/** The state after the entry `applied`, which is later than the snapshot. */
export type ReplayedState<Content> = {
  readonly content: Content;
  applied: LogIndex;
  level: FeatureLevel;
  /** Size of the entries that were applied and are not returned. */
  bytes: number;
};

/** Returns false if the entry must stay in the log. */
export function replayEntry<Content>(
  options: ReplayOptions<Content>,
  state: ReplayedState<Content>,
  entry: Entry,
): boolean {
  if (entry.index <= state.applied) return true;
  assert(entry.index === indexAfter(state.applied), "the log continues the snapshot");
  if (!options.apply(state.content, entry)) return false;
  state.applied = entry.index;
  if (entry.kind === "level") state.level = entry.body;
  return true;
}
