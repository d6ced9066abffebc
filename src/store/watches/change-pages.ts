/**
 * Reads the store's changes in large pages, for backups. A backup cannot use a watch instead, for
 * two reasons. First, a watch has lower priority than writes and would fall behind under full load.
 * Second, watch events do not include lease TTLs.
 */

import { emptyBytes } from "../../base/bytes.ts";
import { minRevision, noRevision, previousRevision } from "../../base/ids.ts";
import { type KeyVersion, noLease, storeLimits } from "../../operations/command.ts";
import { isJoined } from "../../operations/joined-messages.ts";
import { hasKeptMark } from "../../operations/kept-messages.ts";
import { changePageSchema } from "../../operations/watch-messages.ts";
import type { BackupAnswer, ChangesQuery } from "../../protocol/backup-messages.ts";
import type { Keyspace } from "../keys/keyspace.ts";
import { ttlsOf } from "../leases/leases.ts";

/**
 * Limits on one page of changes, chosen to keep a replica turn under about 5 ms. A page contains
 * either whole revisions or a part of a single revision.
 */
const pageLimits = { bytesMax: 1 << 20, changesMax: 4096 } as const;

export function readChangePage({ keys, leases }: Keyspace, query: ChangesQuery): BackupAnswer {
  if (query.kind === "ttls") {
    const page = { to: keys.revision, leases: ttlsOf(leases, query.leases), items: [] };
    return { kind: "data", bytes: changePageSchema.encode(page) };
  }
  if (query.from < keys.firstKnownRevision) return { kind: "gone" };
  let to = minRevision(query.to, keys.revision);
  const omitsCaches = query.kind === "changes-without-caches";
  // Until this node has applied the raise to level 9, the keys that it would omit are ordinary.
  if (to < query.from || (omitsCaches && !keys.sizeRules.hasCaches)) return { kind: "pending" };
  const items: KeyVersion[] = [];
  let bytes = 0;
  const isOmitted = (at: number): boolean => omitsCaches && keys.isCacheKeyAt(at);
  let at = keys.findChange(previousRevision(query.from));
  if (!omitsCaches) at += query.skip;
  else
    for (let left = query.skip; left > 0 && at < keys.changesEnd; at++) if (!isOmitted(at)) left--;
  for (; at < keys.changesEnd && keys.revisionAt(at) <= to; at++) {
    if (isOmitted(at)) continue;
    const change = changeForBackup(keys, at);
    bytes += storeLimits.changeHeaderBytes + change.key.length + (change.value?.length ?? 0);
    const isFull = bytes > pageLimits.bytesMax || items.length >= pageLimits.changesMax;
    if (isFull && items.length > 0) {
      const isPart = change.revision === query.from;
      while (!isPart && items.at(-1)?.revision === change.revision) items.pop();
      to = previousRevision(change.revision);
      break;
    }
    items.push(change);
  }
  const ttls = ttlsOf(
    leases,
    items.map(({ lease }) => lease),
  );
  return { kind: "data", bytes: changePageSchema.encode({ to, leases: ttls, items }) };
}

function changeForBackup(keys: Keyspace["keys"], position: number): KeyVersion {
  const change = keys.changeAt(position);
  if (keys.isStubAt(position)) return asDeletion(change);
  const isKept = hasKeptMark(change) && isFollowedByItsDelete(keys, position);
  if (!isKept && !isJoined(change)) return change;
  // A backup of any release drops a message, and learns from its version whether the key existed
  // before (backup/messages.ts). Joined or kept messages therefore pass as a single, empty one.
  const version = keys.growthAt(position) === 1 ? 1 : 2;
  return { ...change, value: emptyBytes, version, lease: noLease };
}

const isFollowedByItsDelete = (keys: Keyspace["keys"], position: number): boolean =>
  position + 1 < keys.changesEnd &&
  keys.revisionAt(position + 1) === keys.revisionAt(position) &&
  keys.keyAt(position + 1) === keys.keyAt(position);

/**
 * Stands in for a put whose value has left the history. The put cannot be omitted, because a backup
 * counts the changes that it has read, and must not keep the entry's older value either.
 */
const asDeletion = ({ key, revision }: KeyVersion): KeyVersion => ({
  key,
  value: null,
  revision,
  created: noRevision,
  version: 0,
  lease: noLease,
});
