/**
 * Lets the web UI's views read from and write to the live cluster. Writes are conditional, so they
 * never overwrite a change that the user has not seen.
 */

import { noRevision, type Revision } from "../../base/ids.ts";
import { cachesPrefix, isCacheKey } from "../../operations/cache-keys.ts";
import { channelsPrefix, isChannelKey } from "../../operations/channel-keys.ts";
import {
  type KeyExpiry,
  type LeaseId,
  noLease,
  type Operation,
  type PutOperation,
  putOperation,
  type Reply,
  type UpdateOperation,
} from "../../operations/command.ts";
import { covers, keyInterval, prefixInterval } from "../../operations/rights.ts";
import type { LiveCluster } from "../live/live-cluster.ts";
import { request } from "../model/reader.ts";
import { source } from "../state.ts";

/**
 * Returns the connected cluster. Unlike `currentSource`, calling this does not make a component
 * re-render on every message from the nodes.
 */
export const liveCluster = (): LiveCluster => source.value as LiveCluster;

/**
 * Returns true if the signed-in user may write `key`. The result only determines which controls the
 * UI shows. The nodes enforce permissions on every write.
 */
export const canWrite = (key: string): boolean =>
  covers(liveCluster().rights.write, keyInterval(key));

export const canRead = (key: string): boolean =>
  covers(liveCluster().rights.read, keyInterval(key));

export const canReadAll = (prefix: string): boolean =>
  covers(liveCluster().rights.read, prefixInterval(prefix));

export const send = async (operation: Operation): Promise<Reply> =>
  (await liveCluster().requests.send(operation, {})).reply;

/** Explains why the web UI does not create `key`. Returns null for an ordinary key. */
export function explainReserved(key: string): string | null {
  if (isChannelKey(key))
    return `names that start with ${channelsPrefix} are reserved for messages, which are not stored`;
  return isCacheKey(key)
    ? `names that start with ${cachesPrefix} are reserved for cache entries, which the store can evict`
    : null;
}

/** The version of a key that the user last saw, or null if the key did not exist. */
export type Seen = { readonly revision: Revision; readonly lease: LeaseId } | null;

/**
 * Writes `value` if the key is still at the `seen` version. Returns the new revision, or null if
 * the key has changed in the meantime. By default the key keeps its lease. To change the expiry,
 * pass the new one as `changed`. To remove the expiry, pass null.
 */
export async function replaceValue(
  key: string,
  value: Uint8Array,
  seen: Seen,
  changed?: KeyExpiry | null,
): Promise<Revision | null> {
  const refusal = seen === null ? explainReserved(key) : null;
  if (refusal !== null) throw new Error(refusal);
  const { revision = noRevision, lease = noLease } = seen ?? {};
  const condition =
    seen === null ? ({ kind: "absent" } as const) : ({ kind: "revision", revision } as const);
  const operation: PutOperation | UpdateOperation =
    changed === undefined && lease !== noLease
      ? { kind: "update", key, value, condition, expiry: { kind: "keep" } }
      : putOperation(key, value, { condition, expiry: changed ?? null });
  const reply = await request(send, operation, "condition-failed", "absent", "lease-unknown");
  return reply.kind === "written" ? reply.revision : null;
}

/**
 * Deletes the key if it is still at `revision`. Returns false if the key has changed in the
 * meantime.
 */
export async function deleteVersion(key: string, revision: Revision): Promise<boolean> {
  const reply = await request(send, {
    kind: "txn",
    compare: { kind: "number", field: "revision", keys: key, relation: "=", operand: revision },
    success: [{ kind: "delete", key }],
    failure: [],
  });
  return reply.branch === "then";
}

export const concurrentChangeError = (): Error =>
  new Error("the key has just changed, and its new state is now shown");
