/**
 * Reads the store's changes in large pages, for backups. A backup cannot use a watch instead, for
 * two reasons. First, a watch has lower priority than writes and would fall behind under full load.
 * Second, watch events do not include lease TTLs.
 */

import { minRevision, previousRevision } from "../../base/ids.ts";
import type { BackupAnswer, ChangesQuery } from "../../protocol/backup-messages.ts";
import { ownFeatures, type PeerFeatures } from "../../protocol/peer-features.ts";
import type { Keyspace } from "../keys/keyspace.ts";
import { ttlsOf } from "../leases/leases.ts";
import { type KeyVersion, storeLimits } from "../operations/command.ts";
import { withoutTimes } from "../operations/key-timestamps.ts";
import { changePageSchema } from "../operations/watch-messages.ts";

/**
 * Limits on one page of changes, chosen to keep a replica turn under about 5 ms. A page contains
 * either whole revisions or a part of a single revision.
 */
const pageLimits = { bytesMax: 1 << 20, changesMax: 4096 } as const;

export function readChangePage(
  { keys, leases }: Keyspace,
  query: ChangesQuery,
  { knowsTimes }: PeerFeatures = ownFeatures,
): BackupAnswer {
  if (query.kind === "ttls") {
    const page = { to: keys.revision, leases: ttlsOf(leases, query.leases), items: [] };
    return { kind: "data", bytes: changePageSchema.encode(page) };
  }
  if (query.from < keys.firstKnownRevision) return { kind: "gone" };
  let to = minRevision(query.to, keys.revision);
  if (to < query.from) return { kind: "pending" };
  const items: KeyVersion[] = [];
  let bytes = 0;
  for (
    let at = keys.findChange(previousRevision(query.from)) + query.skip;
    at < keys.changesEnd;
    at++
  ) {
    const change = keys.changeAt(at);
    if (change.revision > to) break;
    bytes += storeLimits.changeHeaderBytes + change.key.length + (change.value?.length ?? 0);
    const isFull = bytes > pageLimits.bytesMax || items.length >= pageLimits.changesMax;
    if (isFull && items.length > 0) {
      const isPart = change.revision === query.from;
      while (!isPart && items.at(-1)?.revision === change.revision) items.pop();
      to = previousRevision(change.revision);
      break;
    }
    items.push(knowsTimes ? change : withoutTimes(change));
  }
  const ttls = ttlsOf(
    leases,
    items.map(({ lease }) => lease),
  );
  return { kind: "data", bytes: changePageSchema.encode({ to, leases: ttls, items }) };
}
