/**
 * Frees space by dropping the data of completed jobs and the details of errors
 * (operations/queues/droppable-parts.ts). The jobs' IDs and results are kept.
 * make-space.ts and eviction.ts decide when.
 */
import type { Revision } from "../../base/ids.ts";
import { droppableOf } from "../../operations/queues/droppable-parts.ts";
import { RecordFields } from "../../operations/queues/job-record.ts";
import { type Keyspace, putValue } from "../keys/keyspace.ts";

/** Drops the droppable parts of the jobs with the given keys. */
export function dropData(store: Keyspace, jobKeys: readonly string[], revision: Revision): void {
  if (jobKeys.length === 0) return;
  const { keys } = store;
  keys.advanceTo(revision);
  store.slices.add(jobKeys.length, (at) => {
    const key = jobKeys[at]!;
    const { value, lease } = keys.peek(key)!;
    keys.withoutAuthor(() => putValue(store, key, shrink(store, key, value), { revision, lease }));
  });
}

/** Returns a job's record without its droppable parts, and counts the job as dropped. */
export function shrink({ queues }: Keyspace, key: string, value: Uint8Array): Uint8Array {
  const rest = new RecordFields(value).with(droppableOf(key, value, queues.dropRules)!.changes);
  queues.droppable.dropped.jobs += 1;
  queues.droppable.dropped.bytes += value.length - rest.length;
  return rest;
}
