/**
 * Retains the revisions of the last few minutes, even beyond the normal history limits. etcd
 * clients compact by time and expect that nothing else compacts. The extra revisions use whatever
 * part of the quota the keys leave free, and are compacted when the keys need that space.
 */
import type { Millis, Revision } from "../../base/ids.ts";
import { quotaBytesOf } from "../../machine/quota.ts";
import { type SizedKeys, usedBytes } from "./quota.ts";

/** Records the revision that the store had at a given cluster time. */
export type RevisionMark = { readonly time: Millis; readonly revision: Revision };

export type Retention = {
  readonly durationMs: number;
  /** The marks, oldest first. Only the first mark can be older than `durationMs`. */
  readonly marks: RevisionMark[];
};

export type RetainingStore = SizedKeys & { time: Millis; retention: Retention | null };

/**
 * Number of marks recorded per retention period. A revision can be retained for up to
 * `durationMs / marksPerDuration` longer than requested.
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
  // The space that a delete frees becomes available for its old versions, so watches and `prev_kv`
  // can still read them.
  const freeBytes = quota === null ? Infinity : Math.max(0, quotaBytesOf(quota) - usedBytes(store));
  const { historyBytesMax, retainedBytesMax } = keys.limits;
  keys.limitHistoryBytes(Math.min(retainedBytesMax, historyBytesMax + freeBytes));
}
