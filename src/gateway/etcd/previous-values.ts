/** Reads the keys and values that a write has replaced or deleted, for responses with `prev_kv`. */

import { previousRevision, type Revision } from "../../base/ids.ts";
import type { KeyVersion, Reply } from "../../store/command.ts";
import { etcdError } from "./errors.ts";
import type { DeleteRangeRequest, DeleteRangeResponse, KeyValue } from "./messages.ts";
import { type EtcdStore, type Keys, toKeyRange, toKeyValue } from "./store.ts";

/**
 * Returns the keys as they were before the write at `revision`. The write does not read them itself, because a session caches
 * replies only up to a limited size, and all clients of the gateway share one session.
 */
export async function readPrevious(
  store: EtcdStore,
  keys: Keys,
  revision: Revision,
): Promise<readonly KeyValue[]> {
  return (await readAfterWrite(store, keys, previousRevision(revision))).map(toKeyValue);
}

export async function readAfterWrite(
  store: EtcdStore,
  keys: Keys,
  revision: Revision,
): Promise<readonly KeyVersion[]> {
  const listed = await store.list(toKeyRange(keys), { revision }).catch(() => {
    // The write was applied, so the error must not say that it was not.
    throw etcdError("timeout");
  });
  return listed.items;
}

export async function deleteResponse(
  store: EtcdStore,
  request: DeleteRangeRequest,
  { revision, keys: deleted }: Extract<Reply, { kind: "range-deleted" }>,
): Promise<DeleteRangeResponse> {
  const prevKvs = request.prevKv && deleted > 0 ? await readPrevious(store, request, revision) : [];
  return { header: store.header(revision), deleted, prevKvs };
}
