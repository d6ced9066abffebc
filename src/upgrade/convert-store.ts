/**
 * Converts a format 1 store to the current format.
 *
 * Keys keep their revisions. In format 1, a revision is a log index. The new store's revision is
 * therefore set to the last log index, so that every later revision is higher than any format 1
 * revision. Format 1 has no history, so the new store starts out compacted at that revision. For
 * the same reason, each key appears to have been created by its last write.
 */
import { assert, must } from "../base/assert.ts";
import { type LogIndex, type Millis, revision } from "../base/ids.ts";
import { addReply, createSession } from "../machine/sessions.ts";
import { noLease, type Reply } from "../operations/command.ts";
import { toVersionView } from "../store/keys/key-table.ts";
import { attachKey, restoreLease } from "../store/leases/leases.ts";
import { createStore, type Store } from "../store/store.ts";
import type { Format1Store } from "./format1-store.ts";

/**
 * Converts a format 1 store to the current format. `index` and `time` come from the last applied
 * entry.
 */
export function convertStore(
  old: Format1Store,
  { index, time }: { readonly index: LogIndex; readonly time: Millis },
): Store {
  const store = createStore();
  const { keys, leases, sessions } = store;
  store.time = time;
  const current = revision(Math.max(index, keys.revision));
  keys.beginRestore(current, current);
  for (const [id, { origin, ttlMs, deadline }] of old.leases) {
    const lease = { id, origin, ttlMs, deadline, keys: new Set<string>(), keyBytes: 0 };
    assert(restoreLease(leases, lease), "the store has room for the leases of format 1");
  }
  const leaseByRevision = new Map<number, number>();
  for (const key of [...old.keys.keys()].sort()) {
    const item = must(old.keys.get(key), "the key exists");
    const version = { key, ...item, created: item.revision, version: 1 };
    assert(keys.restore(toVersionView(version)), "each key is added once");
    if (item.lease === noLease) continue;
    attachKey(leases, must(leases.byId.get(item.lease), "the lease of a key exists"), key);
    leaseByRevision.set(item.revision, item.lease);
  }
  keys.endRestore();
  // In format 1 snapshots, the cached replies to puts do not include the lease ID. Look up the
  // lease by the put's revision.
  const withLease = (reply: Reply): Reply =>
    reply.kind === "written"
      ? { ...reply, lease: leaseByRevision.get(reply.revision) ?? reply.lease }
      : reply;
  for (const [id, { lastUsed, acknowledged, replies }] of old.sessions) {
    const session = createSession<Reply>({ id, lastUsed, acknowledged });
    sessions.byId.set(id, session);
    sessions.lastUsedId = id;
    for (const [sequence, reply] of [...replies].sort(([a], [b]) => a - b))
      addReply(sessions, session, sequence, withLease(reply));
  }
  return store;
}
