/**
 * Applies a journal's committed entries while the journal is being opened, so that the replica's
 * first turn stays short. The log after a snapshot can be larger than the state itself, so replay
 * never holds the whole log in memory.
 */
import { assert } from "../base/assert.ts";
import { type FeatureLevel, indexAfter, type LogIndex } from "../base/ids.ts";
import type { Entry } from "../raft/types.ts";

export type ReplayOptions<Content> = {
  /**
   * How many bytes of the newest entries to keep in memory and return. Older entries are dropped
   * once they have been applied.
   */
  readonly logBytesMax: number;
  /**
   * Returns the state to apply entries to: the snapshot's state, or an empty state if there is no
   * snapshot.
   */
  begin(snapshot: Content | null, level: FeatureLevel): Content;
  /**
   * Applies one entry. If the entry is not recognized, returns false without changing anything.
   * Replay then stops, and that entry and all later ones stay in the returned log.
   */
  apply(content: Content, entry: Entry): boolean;
};

/**
 * The state that results from replaying the log on top of the snapshot, up to and including index
 * `applied`.
 */
export type ReplayedState<Content> = {
  readonly content: Content;
  applied: LogIndex;
  level: FeatureLevel;
  /** Total size of the entries that were applied and then dropped from memory. */
  bytes: number;
};

/**
 * Applies an entry unless it has already been applied. Returns false if the entry cannot be
 * applied. The caller must then keep the entry in the log.
 */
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
