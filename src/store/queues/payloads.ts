/**
 * When space runs short, completed jobs lose their data and keep their ids and results (feature
 * level 5). For the store's quota, the leader proposes "expire" entries until there is enough
 * space. For the quota of a named key, each transaction of that key drops some.
 */
import type { Revision } from "../../base/ids.ts";
import { quotaBytesOf } from "../../machine/quota.ts";
import { type Keyspace, putValue } from "../keys/keyspace.ts";
import { usedBytes } from "../keys/quota.ts";
import { RecordFields } from "../operations/job-record.ts";
import { queueIndexLevel, queuesPrefix } from "../operations/queue-keys.ts";
import { type Intervals, prefixInterval } from "../operations/rights.ts";
import type { QueueView } from "./queue-view.ts";

/** Space is short above this share of a quota. The rest is for the writes that arrive meanwhile. */
const shortShare = 3 / 4;
const pageJobsMax = 1000;

const hasPayloads = ({ level, queues }: Keyspace): boolean =>
  level >= queueIndexLevel && !queues.payloads.isEmpty;

const excessBytes = (store: Keyspace): number =>
  store.quota === null ? 0 : usedBytes(store) - shortShare * quotaBytesOf(store.quota);

export const mustDropPayloads = (store: Keyspace): boolean =>
  hasPayloads(store) && excessBytes(store) > 0;

/** Drops a whole page, so that not every write is followed by another entry. */
export function dropPayloads(store: Keyspace, revision: Revision): void {
  if (!mustDropPayloads(store)) return;
  for (const { key, value, lease } of choose(store, [prefixInterval(queuesPrefix)], Infinity))
    putValue(store, key, value, { revision, lease });
}

/** Adds the writes to a transaction that the quotas have accepted. */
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
  // Results are written again, and can be far larger than the data that is dropped.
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
