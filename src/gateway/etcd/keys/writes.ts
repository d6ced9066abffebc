/** Implements Put, DeleteRange and Compact of etcd's KV service. */

import { isUint48, revision as toRevision } from "../../../base/ids.ts";
import { deleteInParts } from "../../../connection/pages.ts";
import type { ListOperation, Operation } from "../../../operations/command.ts";
import { etcdError } from "../errors.ts";
import {
  type DeleteRangeRequest,
  type DeleteRangeResponse,
  deleteRangeRequest,
  type Header,
  type PutRequest,
  type PutResponse,
  putRequest,
  type RequestOp,
  type ResponseOp,
  requestOp,
  txnRequest,
} from "../messages.ts";
import { type EtcdStore, toKeyRange, unexpected } from "../store.ts";
import type { ChangeFeed } from "../watches/change-feed.ts";
import { checkKey, checkPut, checkSize } from "./checks.ts";
import type { Caller } from "./range-source.ts";
import { executeTransaction } from "./transactions.ts";
import { toPut } from "./txn-operations.ts";

export async function put(store: EtcdStore, request: PutRequest): Promise<PutResponse> {
  checkPut(request);
  const { key, value, prevKv, ignoreValue, ignoreLease } = request;
  checkSize(putRequest, request, key.length + value.length);
  if (prevKv || ignoreValue || ignoreLease) {
    const response = await executeAlone(store, { requestPut: request });
    if (response === null) throw etcdError("requestTooLarge");
    return response.responsePut!;
  }
  const reply = await store.request(toPut(request));
  if (reply.kind === "lease-unknown") throw etcdError("leaseNotFound");
  if (reply.kind === "lease-limit") throw etcdError("requestTooLarge");
  if (reply.kind !== "written") throw unexpected(reply);
  return { header: store.header(reply.revision), prevKv: null };
}

async function executeAlone(
  store: EtcdStore,
  operation: Partial<RequestOp>,
  caller?: Caller,
): Promise<ResponseOp | null> {
  const request = txnRequest.create({ success: [requestOp.create(operation)] });
  return (await executeTransaction(store, request, caller))?.responses[0] ?? null;
}

export async function deleteRange(
  store: EtcdStore,
  request: DeleteRangeRequest,
  caller?: Caller,
): Promise<DeleteRangeResponse> {
  checkKey(request.key);
  checkSize(deleteRangeRequest, request, request.key.length + request.rangeEnd.length);
  const range = toKeyRange(request);
  let refused: string | null = null;
  const remove = async (
    operation: Extract<Operation, { kind: "delete-range" }>,
  ): Promise<DeleteRangeResponse | null> => {
    if (request.prevKv) {
      const isWhole = operation.from === range.from && operation.to === range.to;
      const part = isWhole
        ? request
        : { ...request, key: operation.from, rangeEnd: operation.to || "\0" };
      const response = await executeAlone(store, { requestDeleteRange: part }, caller);
      if (response !== null) return response.responseDeleteRange;
      // This part of the range was too large to delete. Other clients may have added keys to the
      // part after it was listed, so try once more. Give up if the same part is rejected a second
      // time.
      if (refused === operation.to) throw etcdError("requestTooLarge");
      refused = operation.to;
      return null;
    }
    const reply = await store.request({ ...operation, isUnbounded: true });
    if (reply.kind === "range-too-large") return null;
    if (reply.kind !== "range-deleted") throw unexpected(reply);
    return { header: store.header(reply.revision), deleted: reply.keys, prevKvs: [] };
  };
  const list = store.pageReader({ revision: 0, isStale: false })<ListOperation>;
  // If the deletion would not fit in the nodes' memory, the range is deleted in several parts, each
  // with its own revision.
  const parts = await Array.fromAsync(deleteInParts({ remove, list }, range));
  const deleted = parts.reduce((sum, part) => sum + part.deleted, 0);
  return { header: parts.at(-1)!.header, deleted, prevKvs: parts.flatMap((part) => part.prevKvs) };
}

export async function compact(
  store: EtcdStore,
  feed: ChangeFeed,
  revision: number,
): Promise<Header> {
  const { compacted, current } = await store.revisions();
  // `compacted` starts at 1, so that value means that the store has never been compacted.
  const isRepeated = revision <= compacted && compacted > 1;
  if (revision < 0 || isRepeated) throw etcdError("compacted");
  if (!isUint48(revision)) throw etcdError("futureRevision");
  await store.waitForWrites();
  if (revision <= current) await feed.prepareCompaction(toRevision(revision));
  const reply = await store.request({ kind: "compact", revision: toRevision(revision) });
  if (reply.kind === "revision-unavailable") throw await store.revisionError(revision);
  return store.header();
}
