/**
 * Drops the data of completed jobs when space runs low, keeping the jobs' IDs and results (feature
 * level 5). If the store's quota is nearly used up, the leader proposes "expire" entries. Each of
 * these entries drops some data, until the store has enough space. If the quota of a named access
 * key is nearly used up, each transaction sent with that key drops some data.
 */
import type { Revision } from "../../base/ids.ts";
import { quotaBytesOf } from "../../machine/quota.ts";
import { type Keyspace, putValue } from "../keys/keyspace.ts";
import { usedBytes } from "../keys/quota.ts";
import { RecordFields } from "../operations/job-record.ts";
import { queueIndexLevel, queuesPrefix } from "../operations/queue-keys.ts";
import { type Intervals, prefixInterval } from "../operations/rights.ts";
import type { QueueView } from "./queue-view.ts";

/**
 * Job data is dropped once usage exceeds this fraction of a quota. The remainder is headroom for
 * writes that arrive in the meantime.
 */
const shortShare = 3 / 4;
const pageJobsMax = 1000;

const hasPayloads = ({ level, queues }: Keyspace): boolean =>
  level >= queueIndexLevel && !queues.payloads.isEmpty;

const excessBytes = (store: Keyspace): number =>
  store.quota === null ? 0 : usedBytes(store) - shortShare * quotaBytesOf(store.quota);

export const mustDropPayloads = (store: Keyspace): boolean =>
  hasPayloads(store) && excessBytes(store) > 0;

/**
 * Drops the data of completed jobs if the store is low on space. The function always processes a
 * full page of jobs, even if that frees more space than necessary. If it freed only the minimum,
 * the store would stay at the threshold, and every later write could trigger another cleanup entry
 * in the log.
 */
export function dropPayloads(store: Keyspace, revision: Revision): void {
  if (!mustDropPayloads(store)) return;
  for (const { key, value, lease } of choose(store, [prefixInterval(queuesPrefix)], Infinity))
    putValue(store, key, value, { revision, lease });
}

/**
 * Drops the data of completed jobs if the sender's named access key is close to its quota. The
 * function adds the necessary writes to `view`, a transaction that has already passed the quota
 * checks.
 */
export function dropPayloadsOfAuthor(store: Keyspace, view: QueueView): void {
  const { keyQuota, keys } = store;
  if (keyQuota === null || !hasPayloads(store)) return;
  const excess = keys.sizes.bytesIn(keyQuota.intervals) - shortShare * keyQuota.bytes;
  if (excess <= 0) return;
  for (const { key, value, lease } of choose(store, keyQuota.intervals, excess))
    if (!view.writes.has(key)) view.put(key, value, lease);
}

function choose({ keys, queues }: Keyspace, intervals: Intervals, wantedBytes: number) {
  const chosen: { key: string; value: Uint8Array; lease: number }[] = [];
  let freedBytes = 0;
  // Dropping a job's data rewrites the job's whole record. The record includes the job's result,
  // which can be far larger than the dropped data. The loop therefore also limits the number of
  // bytes that it reads.
  let readBytes = 0;
  for (const { from, to } of intervals)
    for (const key of queues.payloads.keysFrom(from)) {
      const isFull = readBytes >= keys.limits.listBytesMax || chosen.length === pageJobsMax;
      if (key >= to || freedBytes >= wantedBytes || isFull) break;
      const stored = keys.peek(key)!;
      const value = new RecordFields(stored.value).with({ data: undefined });
      freedBytes += stored.value.length - value.length;
      readBytes += key.length + stored.value.length;
      chosen.push({ key, value, lease: stored.lease });
    }
  return chosen;
}
