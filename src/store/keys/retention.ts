/**
 * Keeps the revisions of the last minutes, also beyond the usual limits of the history. Clients of etcd compact by time, and
 * expect that nothing else does. Such revisions use room that the keys leave free within the quota, and give way when the keys grow.
 */
import type { Millis, Revision } from "../../base/ids.ts";
import { quotaBytesOf } from "../../machine/quota.ts";
import { type SizedKeys, usedBytes } from "./quota.ts";

/** The store had this revision at this cluster time. */
export type RevisionMark = { readonly time: Millis; readonly revision: Revision };

export type Retention = {
  readonly durationMs: number;
  /** In order. Only the first one can be older than `durationMs`. */
  readonly marks: RevisionMark[];
};

export type RetainingStore = SizedKeys & { time: Millis; retention: Retention | null };

/** A revision is kept for up to one such part of the duration longer. */
const marksPerDuration = 32;

export function keepHistory(store: RetainingStore, durationMs: number): void {
  const marks = store.retention?.marks ?? [];
  store.retention = durationMs === 0 ? null : { durationMs, marks };
}

/** Compacts the history to its limits, before each command. */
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
  // What a delete frees is room for its old versions, so watches and `prev_kv` can still read them.
  const freeBytes = quota === null ? Infinity : Math.max(0, quotaBytesOf(quota) - usedBytes(store));
  const { historyBytesMax, retainedBytesMax } = keys.limits;
  keys.limitHistoryBytes(Math.min(retainedBytesMax, historyBytesMax + freeBytes));
}
