/** Translates the reply to a transaction (txn-operations.ts) to etcd's response, and reads what the reply had no room for. */
import { assert, must } from "../../base/assert.ts";
import { previousRevision, type Revision } from "../../base/ids.ts";
import type { KeyRange, KeyVersion, Reply, TxnOperationReply } from "../../store/command.ts";
import { isInRange } from "../../store/keyspace.ts";
import { EtcdError, etcdError } from "./errors.ts";
import {
  type Header,
  type RequestOp,
  type ResponseOp,
  responseOp,
  type TxnRequest,
  type TxnResponse,
} from "./messages.ts";
import { needsValues, range, rangeResponse } from "./ranges.ts";
import { type EtcdStore, type Keys, toKeyRange, toKeyValue, unexpected } from "./store.ts";
import { isReadLater, keyOfPut, type Translation } from "./txn-operations.ts";

export type Transacted = Extract<Reply, { kind: "transacted" }>;

const noHeader: Header = { clusterId: 0, memberId: 0, revision: 0, raftTerm: 0 };

export class TxnResponder {
  readonly #store: EtcdStore;
  readonly #translation: Translation;
  /** What the operations so far have changed. */
  readonly #written: KeyRange[] = [];

  constructor(store: EtcdStore, translation: Translation) {
    this.#store = store;
    this.#translation = translation;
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
    for (const operation of succeeded ? request.success : request.failure)
      responses.push(await this.#toResponse(operation, next));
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
      const past = this.#translation.past.get(requestRange);
      assert(!(past instanceof EtcdError), "the transaction would have failed");
      if (past !== undefined) return responseOp.create({ responseRange: { ...past, header } });
      const isWhole = reply.continueAfter === null && !isReadLater(requestRange, this.#translation);
      if (!isWhole && !this.#written.some((keys) => overlap(keys, toKeyRange(requestRange)))) {
        const revision =
          this.#written.length === 0 ? reply.revision : previousRevision(reply.revision);
        const read = await range(store, { ...requestRange, revision, serializable: false }).catch(
          asApplied,
        );
        return responseOp.create({ responseRange: { ...read, header } });
      }
      const items = await this.#itemsOf(requestRange, reply, needsValues(requestRange));
      const responseRange = rangeResponse(requestRange, header, { items, count: items.length });
      return responseOp.create({ responseRange });
    }
    if (requestPut !== null) {
      const keys = keyOfPut(requestPut);
      const [previous] = requestPut.prevKv
        ? await this.#itemsOf(keys, expect(next(), "listed"))
        : [];
      const header = store.header(expect(next(), "written").revision);
      this.#written.push(toKeyRange(keys));
      const prevKv = previous === undefined ? null : toKeyValue(previous);
      return responseOp.create({ responsePut: { header, prevKv } });
    }
    if (requestDeleteRange !== null) {
      const { prevKv } = requestDeleteRange;
      const previous = prevKv
        ? await this.#itemsOf(requestDeleteRange, expect(next(), "listed"))
        : [];
      const { revision, keys: deleted } = expect(next(), "range-deleted");
      if (deleted > 0) this.#written.push(toKeyRange(requestDeleteRange));
      const response = {
        header: store.header(revision),
        deleted,
        prevKvs: previous.map(toKeyValue),
      };
      return responseOp.create({ responseDeleteRange: response });
    }
    assert(requestTxn !== null, "checkTxn has refused an empty operation");
    const response = await this.respond(requestTxn, expect(next(), "transacted"));
    // As in etcd, only the outermost transaction has a revision in its header.
    return responseOp.create({ responseTxn: { ...response, header: noHeader } });
  }

  /** The keys as the list has seen them: with the changes of the operations before it. A transaction changes each key once. */
  async #itemsOf(
    keys: Keys,
    { revision, items, continueAfter }: Extract<Reply, { kind: "listed" }>,
    includeValues = true,
  ): Promise<readonly KeyVersion[]> {
    if (continueAfter === null && !isReadLater(keys, this.#translation)) return items;
    const read = (at: Revision): Promise<readonly KeyVersion[]> =>
      this.#store
        .list(toKeyRange(keys), { revision: at, includeValues })
        .then((listed) => listed.items, asApplied);
    // Before the first change, the revision of a list is the one before the transaction.
    if (this.#written.length === 0) return read(revision);
    const isWritten = ({ key }: KeyVersion): boolean =>
      this.#written.some((keys) => isInRange(keys, key));
    const unchanged = (await read(previousRevision(revision))).filter((item) => !isWritten(item));
    const changed = (await read(revision)).filter(isWritten);
    return unchanged.concat(changed).sort((a, b) => (a.key < b.key ? -1 : 1));
  }
}

/** The transaction was applied, so the error of a later read must not say that it was not. */
function asApplied(): never {
  throw etcdError("timeout");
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
