/**
 * Translates the store's reply to a transaction (txn-operations.ts) into an etcd response. Keys
 * that did not fit into the reply are fetched with additional reads.
 */
import { assert, must } from "../../../base/assert.ts";
import { previousRevision, type Revision } from "../../../base/ids.ts";
import type {
  KeyRange,
  KeyVersion,
  Reply,
  TxnOperationReply,
} from "../../../operations/command.ts";
import { isInRange } from "../../../operations/command.ts";
import { EtcdError, etcdError } from "../errors.ts";
import { toStoreLease } from "../leases/lease-ids.ts";
import {
  type Header,
  type KeyValue,
  type RangeRequest,
  type RangeResponse,
  type RequestOp,
  type ResponseOp,
  rangeRequest,
  responseOp,
  type TxnRequest,
  type TxnResponse,
} from "../messages.ts";
import { type EtcdStore, type Keys, toKeyRange, unexpected } from "../store.ts";
import { type RangeAllowance, range, rangeResponse } from "./ranges.ts";
import { isReadLater, keyOfPut, type PastRanges } from "./txn-operations.ts";

export type Transacted = Extract<Reply, { kind: "transacted" }>;

const noHeader: Header = { clusterId: 0, memberId: 0, revision: 0, raftTerm: 0 };

type Listed = Extract<Reply, { kind: "listed" }>;

export class TxnResponder {
  readonly #store: EtcdStore;
  readonly #past: PastRanges;
  readonly #allowance: RangeAllowance;
  /** The keys written by the operations processed so far. */
  readonly #written: KeyRange[] = [];
  /** The write operations that have not been processed yet, with the keys they would write. */
  readonly #laterWrites = new Map<RequestOp, KeyRange>();

  /**
   * `parts.operations` must include all operations in both branches, including those of nested
   * transactions.
   */
  constructor(
    store: EtcdStore,
    parts: {
      readonly past: PastRanges;
      readonly allowance: RangeAllowance;
      readonly operations: readonly RequestOp[];
    },
  ) {
    this.#store = store;
    this.#past = parts.past;
    this.#allowance = parts.allowance;
    for (const operation of parts.operations) {
      const { requestPut, requestDeleteRange } = operation;
      const keys = requestPut === null ? requestDeleteRange : keyOfPut(requestPut);
      if (keys !== null) this.#laterWrites.set(operation, toKeyRange(keys));
    }
  }

  async respond(
    request: TxnRequest,
    { revision, branch, replies }: Transacted,
  ): Promise<TxnResponse> {
    const succeeded = branch === "then";
    const remaining = replies.values();
    const next = (): TxnOperationReply =>
      must(remaining.next().value, "each operation has a reply");
    const responses: ResponseOp[] = [];
    for (const operation of succeeded ? request.success : request.failure) {
      responses.push(await this.#toResponse(operation, next));
      this.#laterWrites.delete(operation);
    }
    return { header: this.#store.header(revision), succeeded, responses };
  }

  async #toResponse(
    { requestRange, requestPut, requestDeleteRange, requestTxn }: RequestOp,
    next: () => TxnOperationReply,
  ): Promise<ResponseOp> {
    const store = this.#store;
    if (requestRange !== null) {
      const reply = expect(next(), "listed");
      const header = store.header(reply.revision);
      const past = this.#past.get(requestRange);
      assert(!(past instanceof EtcdError), "the transaction would have failed");
      const read = past ?? (await this.#rangeOf(requestRange, reply, isReadLater(requestRange)));
      return responseOp.create({ responseRange: { ...read, header } });
    }
    if (requestPut !== null) {
      const keys = keyOfPut(requestPut);
      const [prevKv = null] = requestPut.prevKv ? await this.#previous(keys, next()) : [];
      const header = store.header(expect(next(), "written").revision);
      this.#written.push(toKeyRange(keys));
      return responseOp.create({ responsePut: { header, prevKv } });
    }
    if (requestDeleteRange !== null) {
      const { prevKv } = requestDeleteRange;
      const prevKvs = prevKv ? await this.#previous(requestDeleteRange, next()) : [];
      const { revision, keys: deleted } = expect(next(), "range-deleted");
      if (deleted > 0) this.#written.push(toKeyRange(requestDeleteRange));
      const response = {
        header: store.header(revision),
        deleted,
        prevKvs,
      };
      return responseOp.create({ responseDeleteRange: response });
    }
    assert(requestTxn !== null, "checkTxn has refused an empty operation");
    const response = await this.respond(requestTxn, expect(next(), "transacted"));
    // As in etcd, only the outermost transaction has a revision in its header.
    return responseOp.create({ responseTxn: { ...response, header: noHeader } });
  }

  async #previous(keys: Keys, reply: TxnOperationReply): Promise<readonly KeyValue[]> {
    const isLater = isReadLater(keys);
    return (await this.#rangeOf(allOf(keys), expect(reply, "listed"), isLater)).kvs;
  }

  /**
   * Returns the keys in a range as seen by one Range operation of a transaction: after the writes
   * that precede the operation, and before the writes that follow.
   *
   * If `reply` is incomplete, this method rebuilds the result from the revisions before and after
   * the transaction. Those two revisions are enough, because a transaction changes each key at most
   * once.
   */
  async #rangeOf(request: RangeRequest, reply: Listed, isLater: boolean): Promise<RangeResponse> {
    const { revision, items, continueAfter } = reply;
    if (continueAfter === null && !isLater)
      return rangeResponse(request, noHeader, { items, count: items.length });
    const read = (wanted: RangeRequest, at: Revision): Promise<RangeResponse> =>
      range(this.#store, { ...wanted, revision: at, serializable: false }, this.#allowance).catch(
        asApplied,
      );
    const keys = toKeyRange(request);
    const isTouched = (other: KeyRange): boolean => overlap(keys, other);
    // It is correct to read at `revision` in two cases. The first is that the transaction has
    // written nothing yet, so `revision` refers to the state before the transaction. The second is
    // that none of its later writes touch the range, so the range is already in its final state.
    if (this.#written.length === 0 || !this.#laterWrites.values().some(isTouched))
      return read(request, revision);
    const before = previousRevision(revision);
    if (!this.#written.some(isTouched)) return read(request, before);
    const isWritten = ({ key }: KeyValue): boolean =>
      this.#written.some((written) => isInRange(written, key));
    const unchanged = (await read(allOf(request), before)).kvs.filter((kv) => !isWritten(kv));
    const changed = (await read(allOf(request), revision)).kvs.filter(isWritten);
    const seen = unchanged.concat(changed).sort((a, b) => (a.key < b.key ? -1 : 1));
    return rangeResponse(request, noHeader, { items: seen.map(toKeyVersion), count: seen.length });
  }
}

const allOf = ({ key, rangeEnd }: Keys): RangeRequest => rangeRequest.create({ key, rangeEnd });

const toKeyVersion = ({ key, value, version, ...rest }: KeyValue): KeyVersion => ({
  key,
  value,
  version,
  ...toStoreLease(rest.lease),
  revision: rest.modRevision as Revision,
  created: rest.createRevision as Revision,
});

/**
 * Handles an error from a read that follows a transaction. The transaction has already been
 * applied, so this throws a different error that the client will not mistake for a failed
 * transaction.
 */
function asApplied(error: unknown): never {
  if (!(error instanceof EtcdError) || error.code !== "resourceExhausted")
    throw etcdError("timeout");
  throw new EtcdError(error.code, `the request was applied, but ${error.message}`);
}

const overlap = (a: KeyRange, b: KeyRange): boolean =>
  (a.to === "" || b.from < a.to) && (b.to === "" || a.from < b.to);

function expect<Kind extends TxnOperationReply["kind"]>(
  reply: TxnOperationReply,
  kind: Kind,
): Extract<TxnOperationReply, { kind: Kind }> {
  if (reply.kind !== kind) throw unexpected(reply);
  return reply as Extract<TxnOperationReply, { kind: Kind }>;
}
