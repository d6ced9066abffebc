/**
 * Retains the revisions of the last few minutes, even beyond the normal history limits. Retention
 * is meant for etcd clients, which compact on their own schedule and do not expect the store to
 * compact automatically. The extra revisions use the free part of the quota and are compacted when
 * live keys need that space.
 */
import type { Millis, Revision } from "../../base/ids.ts";
import { quotaBytesOf } from "../../machine/quota.ts";
import { type SizedKeys, usedBytesWithCaches } from "../space/usage.ts";

/** Records the revision that the store had at a given cluster time. */
export type RevisionMark = { readonly time: Millis; readonly revision: Revision };

export type Retention = {
  readonly durationMs: number;
  /**
   * Periodic samples of the store's revision, oldest first. Only the first sample can be older than
   * `durationMs`.
   */
  readonly marks: RevisionMark[];
};

export type RetainingStore = SizedKeys & { time: Millis; retention: Retention | null };

/**
 * Number of times that the store's revision is sampled per retention period. Because of this
 * granularity, a revision can be retained for up to `durationMs / marksPerDuration` longer than
 * requested.
 */
const marksPerDuration = 32;

export function keepHistory(store: RetainingStore, durationMs: number): void {
  const marks = store.retention?.marks ?? [];
  store.retention = durationMs === 0 ? null : { durationMs, marks };
}

/** Compacts the history to its limits. Called before each command. */
export function limitHistory(store: RetainingStore): void {
  const { keys, retention, time, quota } = store;
  if (retention === null) return keys.limitHistory();
  const { durationMs, marks } = retention;
  const last = marks[marks.length - 1];
  if (last === undefined || (time - last.time) * marksPerDuration >= durationMs)
    marks.push({ time, revision: keys.revision });
  while (marks.length > 1 && marks[1]!.time + durationMs <= time) marks.shift();
  const first = marks[0]!;
  if (first.time + durationMs <= time) keys.limitHistory(first.revision);
  // The history may use the free part of the quota. Deleting a key frees part of the quota, which
  // makes space in the history for the key's old version. Watches and `prev_kv` can therefore still
  // read that version.
  const freeBytes =
    quota === null ? Infinity : Math.max(0, quotaBytesOf(quota) - usedBytesWithCaches(store));
  const { historyBytesMax, retainedBytesMax } = keys.limits;
  keys.limitHistoryBytes(Math.min(retainedBytesMax, historyBytesMax + freeBytes));
}
