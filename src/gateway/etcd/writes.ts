/** Put, DeleteRange and Compact of etcd's KV service. */

import { isUint48, revision as toRevision } from "../../base/ids.ts";
import type { ChangeFeed } from "./change-feed.ts";
import { checkKey, checkPut } from "./checks.ts";
import { etcdError } from "./errors.ts";
import {
  type DeleteRangeRequest,
  type DeleteRangeResponse,
  type Header,
  type KeyValue,
  type PutRequest,
  type PutResponse,
  requestOp,
  txnRequest,
} from "./messages.ts";
import { deleteResponse, readPrevious } from "./previous-values.ts";
import { type EtcdStore, toKeyRange, unexpected } from "./store.ts";
import { putWithLease, transact } from "./transactions.ts";

/** Also if they have the maximum length, one log entry can delete so many keys. */
const deletedPartKeys = 500;

export const put = (store: EtcdStore, request: PutRequest): Promise<PutResponse> =>
  request.prevKv ? store.delayCompaction(applyPut(store, request)) : applyPut(store, request);

export const deleteRange = (
  store: EtcdStore,
  request: DeleteRangeRequest,
): Promise<DeleteRangeResponse> => store.delayCompaction(applyDeleteRange(store, request));

async function applyPut(store: EtcdStore, request: PutRequest): Promise<PutResponse> {
  checkPut(request);
  const { key, value, lease, prevKv, ignoreValue, ignoreLease } = request;
  if (ignoreValue || ignoreLease) {
    const success = [requestOp.create({ requestPut: request })];
    const { responses } = await transact(store, txnRequest.create({ success }));
    return responses[0]!.responsePut!;
  }
  const reply = await store.request(putWithLease(key, value, lease));
  if (reply.kind === "lease-unknown") throw etcdError("leaseNotFound");
  if (reply.kind === "lease-limit") throw etcdError("requestTooLarge");
  if (reply.kind !== "written") throw unexpected(reply);
  const previous = prevKv ? await readPrevious(store, { key, rangeEnd: "" }, reply.revision) : [];
  return { header: store.header(reply.revision), prevKv: previous[0] ?? null };
}

async function applyDeleteRange(
  store: EtcdStore,
  request: DeleteRangeRequest,
): Promise<DeleteRangeResponse> {
  checkKey(request.key);
  const reply = await store.request({ kind: "delete-range", ...toKeyRange(request) });
  if (reply.kind === "range-too-large") return deleteInParts(store, request);
  if (reply.kind !== "range-deleted") throw unexpected(reply);
  return deleteResponse(store, request, reply);
}

/** Deletes a range in parts, because one log entry deletes a limited number of keys. Each part gets its own revision. */
async function deleteInParts(
  store: EtcdStore,
  request: DeleteRangeRequest,
): Promise<DeleteRangeResponse> {
  let deleted = 0;
  const prevKvs: KeyValue[] = [];
  for (let { key } = request; ; ) {
    const rest = toKeyRange({ key, rangeEnd: request.rangeEnd });
    const part = await store.list(rest, { limit: deletedPartKeys, includeValues: false });
    const next = part.hasMore ? `${part.items.at(-1)!.key}\0` : null;
    const rangeEnd = next ?? request.rangeEnd;
    const response = await deleteRange(store, { ...request, key, rangeEnd });
    deleted += response.deleted;
    prevKvs.push(...response.prevKvs);
    if (next === null) return { header: response.header, deleted, prevKvs };
    key = next;
  }
}

export async function compact(
  store: EtcdStore,
  feed: ChangeFeed,
  revision: number,
): Promise<Header> {
  const { compacted, current } = await store.revisions();
  // Nothing is compacted at the revision of the empty store.
  const isRepeated = revision <= compacted && compacted > 1;
  if (revision < 0 || isRepeated) throw etcdError("compacted");
  if (!isUint48(revision)) throw etcdError("futureRevision");
  await store.waitForWrites();
  if (revision <= current) await feed.reaches(toRevision(revision));
  const reply = await store.request({ kind: "compact", revision: toRevision(revision) });
  if (reply.kind === "revision-unavailable") throw await store.revisionError(revision);
  return store.header();
}
