/** etcd's KV service. */
import { assert, must, unreachable } from "../../base/assert.ts";
import { emptyBytes } from "../../base/bytes.ts";
import {
  idLimits,
  isUint48,
  previousRevision,
  type Revision,
  revision as toRevision,
} from "../../base/ids.ts";
import {
  type Compare as Condition,
  type KeyRange,
  type KeyVersion,
  type LeaseId,
  listAllKeys,
  noLease,
  putOperation,
  type Reply,
  storeLimits,
  type TxnOperation,
  type TxnOperationReply,
  type TxnRefusal,
} from "../../store/command.ts";
import { encodeInteger } from "../../store/increment.ts";
import { isInRange } from "../../store/keyspace.ts";
import type { ChangeFeed } from "./change-feed.ts";
import { EtcdError, etcdError, LevelTooLowError } from "./errors.ts";
import {
  type Compare,
  type DeleteRangeRequest,
  type DeleteRangeResponse,
  type Header,
  type KeyValue,
  type PutRequest,
  type PutResponse,
  type RangeRequest,
  type RangeResponse,
  type RequestOp,
  type ResponseOp,
  requestOp,
  responseOp,
  type TxnRequest,
  type TxnResponse,
  txnRequest,
} from "./messages.ts";
import { type EtcdStore, type Keys, noKeys, toKeyRange, toKeyValue, unexpected } from "./store.ts";

/** Comparisons or operations in a branch of a transaction, together with those around it. */
const operationsMax = 128;
/** Also if they have the maximum length, one log entry can delete so many keys. */
const deletedPartKeys = 500;

// Ranges

export async function range(store: EtcdStore, request: RangeRequest): Promise<RangeResponse> {
  checkRange(request);
  const keys = toKeyRange(request);
  const { revision, serializable: isStale, countOnly } = request;
  const listed = await store.list(keys, {
    revision: toReadRevision(revision),
    isStale,
    limit: countOnly ? undefined : readLimit(request),
    includeValues: needsValues(request),
  });
  const count = listed.hasMore
    ? (await store.list(keys, { isStale, revision: listed.revision, includeValues: false })).items
        .length
    : listed.items.length;
  const header = store.header(revision === 0 ? listed.revision : undefined);
  return rangeResponse(request, header, { items: listed.items, count });
}

/** For large ranges. etcd supports only the order of the keys there. */
export async function rangeStream(store: EtcdStore, request: RangeRequest) {
  checkRange(request);
  if (!isInKeyOrder(request))
    throw new EtcdError("unimplemented", "RangeStream does not support custom sort orders");
  if (hasRevisionFilters(request))
    throw new EtcdError("unimplemented", "RangeStream does not support revision filters");
  return { rangeResponse: await range(store, request) };
}

const toReadRevision = (revision: number): number =>
  Math.min(Math.max(0, revision), idLimits.uint48Max);

/** If the order of the keys decides which ones are returned, etcd reads one more than the limit before it sorts them. */
function readLimit(request: RangeRequest): number {
  const { limit } = request;
  return limit > 0 && isInKeyOrder(request) && !hasRevisionFilters(request)
    ? limit + 1
    : Number.POSITIVE_INFINITY;
}

const isInKeyOrder = ({ sortTarget, sortOrder }: RangeRequest): boolean =>
  sortOrder === "NONE" || (sortTarget === "KEY" && sortOrder === "ASCEND");

const hasRevisionFilters = (request: RangeRequest): boolean =>
  request.minModRevision !== 0 ||
  request.maxModRevision !== 0 ||
  request.minCreateRevision !== 0 ||
  request.maxCreateRevision !== 0;

const needsValues = ({ keysOnly, countOnly, sortTarget }: RangeRequest): boolean =>
  !countOnly && (!keysOnly || sortTarget === "VALUE");

/** `items` are in the order of their keys, `count` is the number of keys in the range. */
function rangeResponse(
  request: RangeRequest,
  header: Header,
  { items, count }: { readonly items: readonly KeyVersion[]; readonly count: number },
): RangeResponse {
  if (request.countOnly) return { header, kvs: [], more: false, count };
  const { limit, keysOnly } = request;
  const read = items.slice(0, readLimit(request)).filter((item) => isSelected(request, item));
  const selected = sortItems(request, read);
  const kvs = (limit > 0 ? selected.slice(0, limit) : selected).map(toKeyValue);
  return {
    header,
    kvs: keysOnly ? kvs.map((kv) => withoutValue(kv, request)) : kvs,
    more: limit > 0 && selected.length > limit,
    count,
  };
}

/** etcd reads the lease together with the value. */
const withoutValue = (kv: KeyValue, { sortTarget }: RangeRequest): KeyValue => ({
  ...kv,
  value: emptyBytes,
  lease: sortTarget === "VALUE" ? kv.lease : 0,
});

const isSelected = (request: RangeRequest, { revision, created }: KeyVersion): boolean =>
  revision >= request.minModRevision &&
  created >= request.minCreateRevision &&
  (request.maxModRevision === 0 || revision <= request.maxModRevision) &&
  (request.maxCreateRevision === 0 || created <= request.maxCreateRevision);

const orders: Readonly<
  Record<Exclude<RangeRequest["sortTarget"], null>, (a: KeyVersion, b: KeyVersion) => number>
> = {
  KEY: (a, b) => (a.key < b.key ? -1 : 1),
  VERSION: (a, b) => a.version - b.version,
  CREATE: (a, b) => a.created - b.created,
  MOD: (a, b) => a.revision - b.revision,
  VALUE: (a, b) => Buffer.compare(a.value ?? emptyBytes, b.value ?? emptyBytes),
};

function sortItems(
  { sortTarget, sortOrder }: RangeRequest,
  items: readonly KeyVersion[],
): readonly KeyVersion[] {
  if (sortTarget === null || (sortTarget === "KEY" && sortOrder !== "DESCEND")) return items;
  const order = orders[sortTarget];
  return items.toSorted(sortOrder === "DESCEND" ? (a, b) => order(b, a) : order);
}

// Writes

export const put = (store: EtcdStore, request: PutRequest): Promise<PutResponse> =>
  request.prevKv ? store.delayCompaction(applyPut(store, request)) : applyPut(store, request);

export const deleteRange = (
  store: EtcdStore,
  request: DeleteRangeRequest,
): Promise<DeleteRangeResponse> => store.delayCompaction(applyDeleteRange(store, request));

const putWithLease = (key: string, value: Uint8Array, lease: LeaseId) =>
  putOperation(key, value, { expiry: lease === noLease ? null : { kind: "lease", lease } });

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

/**
 * Returns the keys as they were before the write at `revision`. The write does not read them itself, because a session caches
 * replies only up to a limited size, and all clients of the gateway share one session.
 */
async function readPrevious(
  store: EtcdStore,
  keys: Keys,
  revision: Revision,
): Promise<readonly KeyValue[]> {
  return (await readAfterWrite(store, keys, previousRevision(revision))).map(toKeyValue);
}

async function readAfterWrite(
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

async function deleteResponse(
  store: EtcdStore,
  request: DeleteRangeRequest,
  { revision, keys: deleted }: Extract<Reply, { kind: "range-deleted" }>,
): Promise<DeleteRangeResponse> {
  const prevKvs = request.prevKv && deleted > 0 ? await readPrevious(store, request, revision) : [];
  return { header: store.header(revision), deleted, prevKvs };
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

// Transactions

export const transact = (store: EtcdStore, request: TxnRequest): Promise<TxnResponse> =>
  store.delayCompaction(applyTransaction(store, request));

async function applyTransaction(store: EtcdStore, request: TxnRequest): Promise<TxnResponse> {
  checkTxn(request, operationsMax);
  checkWrites(request.success);
  checkWrites(request.failure);
  const past = await readPast(store, request);
  try {
    const reply = await store.request(toTransaction(request, { kept: null, past }));
    return await txnResponse(store, request, toTransacted(reply, past), past);
  } catch (error) {
    if (!(error instanceof LevelTooLowError)) throw error;
    return transactAtFirstLevel(store, request, past);
  }
}

/** Feature level 1 has no "update". So this reads the values and leases that the transaction keeps, and writes them again. */
async function transactAtFirstLevel(
  store: EtcdStore,
  request: TxnRequest,
  past: PastRanges,
): Promise<TxnResponse> {
  for (;;) {
    const kept = await readKept(store, request);
    const operation = toTransaction(request, { kept, past });
    // The transaction is repeated if another write has replaced a value or lease that it keeps.
    const isUnchanged: readonly Condition[] = [...kept].map(([key, version]) => ({
      kind: "number",
      field: "revision",
      keys: key,
      relation: "=",
      operand: version?.revision ?? 0,
    }));
    const compare = { kind: "and", operands: isUnchanged } as const;
    const reply = await store.request({ kind: "txn", compare, success: [operation], failure: [] });
    const [inner] = toTransacted(reply, past).replies;
    if (inner?.kind === "transacted") return txnResponse(store, request, inner, past);
  }
}

/** Throws etcd's error if the transaction has failed. */
function toTransacted(reply: Reply, past: PastRanges): Transacted {
  if (reply.kind === "range-too-large" || reply.kind === "lease-limit")
    throw etcdError("requestTooLarge");
  if (reply.kind === "txn-refused") throw refusalError(reply.reason, past);
  if (reply.kind !== "transacted") throw unexpected(reply);
  return reply;
}

function refusalError(reason: TxnRefusal, past: PastRanges): EtcdError {
  switch (reason) {
    case "no-such-lease":
      return etcdError("leaseNotFound");
    case "no-such-key":
    case "not-an-integer":
      return etcdError("keyNotFound");
    case "out-of-range":
      return [...past.values()].find((response) => response instanceof EtcdError)!;
    case "reply-too-large":
      return etcdError("requestTooLarge");
    default:
      return unreachable(reason);
  }
}

/**
 * Returns an operation that always fails. If the transaction executes it, the whole transaction fails with `reason`, which no other
 * operation of the gateway causes.
 */
function failingOperation(reason: "not-an-integer" | "out-of-range", lease: LeaseId): TxnOperation {
  const value = reason === "out-of-range" ? encodeInteger(Number.MAX_SAFE_INTEGER) : emptyBytes;
  const success = [putWithLease("\0", value, lease), { kind: "incr", key: "\0", by: 1 } as const];
  return { kind: "txn", compare: { kind: "and", operands: [] }, success, failure: [] };
}

/** All operations of the transaction and of those in it. */
const allOperations = ({ success, failure }: TxnRequest): readonly RequestOp[] =>
  [...success, ...failure].flatMap((operation) => [
    operation,
    ...(operation.requestTxn === null ? [] : allOperations(operation.requestTxn)),
  ]);

/** The response to each range, or its error. */
type PastRanges = ReadonlyMap<RangeRequest, RangeResponse | EtcdError>;

/** Ranges at a revision do not depend on the transaction, and are read before it. */
async function readPast(store: EtcdStore, request: TxnRequest): Promise<PastRanges> {
  const past = new Map<RangeRequest, RangeResponse | EtcdError>();
  for (const { requestRange } of allOperations(request)) {
    if (requestRange === null || requestRange.revision <= 0) continue;
    const response = await range(store, requestRange).catch((error) => {
      // An operation that is not executed may fail.
      if (error instanceof EtcdError && error.code === "outOfRange") return error;
      throw error;
    });
    past.set(requestRange, response);
  }
  return past;
}

type KeptVersions = ReadonlyMap<string, KeyVersion | null>;

/** Returns the present versions of keys whose value or lease the transaction keeps; null: the key does not exist. */
async function readKept(store: EtcdStore, request: TxnRequest): Promise<KeptVersions> {
  const kept = new Map<string, KeyVersion | null>();
  for (const { requestPut } of allOperations(request)) {
    if (requestPut === null || !(requestPut.ignoreValue || requestPut.ignoreLease)) continue;
    const { key } = requestPut;
    const { items } = await store.list(toKeyRange({ key, rangeEnd: "" }));
    kept.set(key, items[0] ?? null);
  }
  return kept;
}

/** What was read before the transaction. `kept` is null if the store keeps values and leases itself. */
type EarlierReads = { readonly kept: KeptVersions | null; readonly past: PastRanges };

function toTransaction(
  { compare, success, failure }: TxnRequest,
  reads: EarlierReads,
): Extract<TxnOperation, { kind: "txn" }> {
  const toOperations = (operations: readonly RequestOp[]): readonly TxnOperation[] =>
    operations.map((operation) => toOperation(operation, reads));
  return {
    kind: "txn",
    compare: { kind: "and", operands: compare.map(toCondition) },
    success: toOperations(success),
    failure: toOperations(failure),
  };
}

function toOperation(
  { requestRange, requestPut, requestDeleteRange, requestTxn }: RequestOp,
  reads: EarlierReads,
): TxnOperation {
  if (requestRange !== null) {
    if (reads.past.get(requestRange) instanceof EtcdError)
      return failingOperation("out-of-range", noLease);
    // A range at a revision was read before. The transaction tells only the present revision.
    const keys = requestRange.revision > 0 ? noKeys : toKeyRange(requestRange);
    return { ...listAllKeys, ...keys, includeValues: needsValues(requestRange) };
  }
  if (requestPut !== null) {
    const { key, ignoreValue, ignoreLease } = requestPut;
    if ((ignoreValue || ignoreLease) && reads.kept === null) {
      const { value, condition, expiry } = putWithLease(key, requestPut.value, requestPut.lease);
      return {
        kind: "update",
        key,
        condition,
        value: ignoreValue ? null : value,
        expiry: ignoreLease ? { kind: "keep" } : expiry,
      };
    }
    const present = reads.kept?.get(key);
    if ((ignoreValue || ignoreLease) && !present)
      return failingOperation("not-an-integer", requestPut.lease);
    const value = ignoreValue ? present!.value! : requestPut.value;
    const lease = ignoreLease ? present!.lease : requestPut.lease;
    return putWithLease(key, value, lease);
  }
  if (requestDeleteRange !== null)
    return { kind: "delete-range", ...toKeyRange(requestDeleteRange) };
  assert(requestTxn !== null, "checkTxn has refused an empty operation");
  return toTransaction(requestTxn, reads);
}

const relations = { EQUAL: "=", GREATER: ">", LESS: "<", NOT_EQUAL: "!=" } as const;
const mirrored = { "=": "=", ">": "<", "<": ">", "!=": "!=" } as const;

type NumberCondition = Extract<Condition, { kind: "number" }>;

function toCondition(compare: Compare): Condition {
  const keys = toKeyRange(compare);
  const { target, result } = compare;
  if (target === null || result === null) throw etcdError("invalidSortOption");
  const relation = relations[result];
  const withNumber = (field: NumberCondition["field"], operand: number): NumberCondition => {
    if (isUint48(operand)) return { kind: "number", field, keys, relation, operand };
    // The store has no such number, so the result is the same for all keys: `x > -1` holds, as does `x < uint48Max`.
    const outside = operand < 0 ? mirrored[relation] : relation;
    return { kind: "number", field, keys, relation: outside, operand: idLimits.uint48Max };
  };
  switch (target) {
    case "VALUE": {
      const condition = { kind: "value", keys, relation, value: compare.value } as const;
      // Without a key, no comparison with a value is true. In the store, only this one is.
      return relation === "!="
        ? { kind: "and", operands: [{ kind: "exists", keys }, condition] }
        : condition;
    }
    case "VERSION":
      return withNumber("version", compare.version);
    case "CREATE":
      return withNumber("created", compare.createRevision);
    case "MOD":
      return withNumber("revision", compare.modRevision);
    case "LEASE":
      return withNumber("lease", compare.lease);
    default:
      return unreachable(target);
  }
}

type Transacted = Extract<Reply, { kind: "transacted" }>;

async function txnResponse(
  store: EtcdStore,
  request: TxnRequest,
  { revision, branch, replies }: Transacted,
  past: PastRanges,
  deleted: KeyRange[] = [],
): Promise<TxnResponse> {
  const succeeded = branch === "then";
  const responses: ResponseOp[] = [];
  const operations = succeeded ? request.success : request.failure;
  for (const [at, operation] of operations.entries()) {
    const reply = must(replies[at], "each operation has a reply");
    responses.push(await toResponse(store, operation, reply, { revision, past, deleted }));
  }
  return { header: store.header(revision), succeeded, responses };
}

const noHeader: Header = { clusterId: 0, memberId: 0, revision: 0, raftTerm: 0 };

type ResponseContext = {
  readonly revision: Revision;
  readonly past: PastRanges;
  /** The ranges that earlier operations of the transaction have deleted. */
  readonly deleted: KeyRange[];
};

async function toResponse(
  store: EtcdStore,
  { requestRange, requestPut, requestDeleteRange, requestTxn }: RequestOp,
  reply: TxnOperationReply,
  { revision, past, deleted }: ResponseContext,
): Promise<ResponseOp> {
  if (requestRange !== null && reply.kind === "listed") {
    // A transaction returns only the first page of a list.
    const items =
      reply.continueAfter === null
        ? reply.items
        : await readAfterWrite(store, requestRange, reply.revision);
    const header = store.header(reply.revision);
    const earlier = past.get(requestRange);
    assert(!(earlier instanceof EtcdError), "the transaction would have failed");
    const responseRange =
      earlier === undefined
        ? rangeResponse(requestRange, header, { items, count: items.length })
        : { ...earlier, header };
    return responseOp.create({ responseRange });
  }
  if (requestPut !== null) {
    const keys = { key: requestPut.key, rangeEnd: "" };
    const prevKvs = requestPut.prevKv ? await readPrevious(store, keys, revision) : [];
    const responsePut = { header: store.header(revision), prevKv: prevKvs[0] ?? null };
    return responseOp.create({ responsePut });
  }
  if (requestDeleteRange !== null && reply.kind === "range-deleted") {
    const response = await deleteResponse(store, requestDeleteRange, reply);
    const prevKvs = response.prevKvs.filter(
      ({ key }) => !deleted.some((keys) => isInRange(keys, key)),
    );
    deleted.push(toKeyRange(requestDeleteRange));
    return responseOp.create({ responseDeleteRange: { ...response, prevKvs } });
  }
  if (requestTxn !== null && reply.kind === "transacted") {
    const response = await txnResponse(store, requestTxn, reply, past, deleted);
    // As in etcd, only the outermost transaction has a revision in its header.
    return responseOp.create({ responseTxn: { ...response, header: noHeader } });
  }
  throw unexpected(reply);
}

// Checks, in the order of etcd

function checkKey(key: string): void {
  if (key === "") throw etcdError("keyEmpty");
}

function checkRange({ key, sortOrder, sortTarget }: RangeRequest): void {
  checkKey(key);
  if (sortOrder === null || sortTarget === null) throw etcdError("invalidSortOption");
}

function checkPut({ key, value, lease, ignoreValue, ignoreLease }: PutRequest): void {
  checkKey(key);
  if (ignoreValue && value.length > 0) throw etcdError("valueProvided");
  if (ignoreLease && lease !== 0) throw etcdError("leaseProvided");
  if (key.length > storeLimits.keyBytesMax) throw etcdError("requestTooLarge");
  if (!isUint48(lease)) throw etcdError("leaseNotFound");
}

function checkTxn({ compare, success, failure }: TxnRequest, max: number): void {
  const operations = Math.max(compare.length, success.length, failure.length);
  if (operations > max) throw etcdError("tooManyOperations");
  for (const { key } of compare) checkKey(key);
  for (const { requestRange, requestPut, requestDeleteRange, requestTxn } of [
    ...success,
    ...failure,
  ]) {
    if (requestRange !== null) checkRange(requestRange);
    else if (requestPut !== null) checkPut(requestPut);
    else if (requestDeleteRange !== null) checkKey(requestDeleteRange.key);
    else if (requestTxn !== null) checkTxn(requestTxn, max - operations);
    else throw etcdError("keyNotFound");
  }
}

type Writes = { readonly puts: readonly string[]; readonly deletes: readonly KeyRange[] };

/** Returns the keys that the operations write. Throws if one of them is written twice, or written and deleted. */
function checkWrites(operations: readonly RequestOp[]): Writes {
  const puts = new Set<string>();
  const deletes: KeyRange[] = [];
  for (const operation of operations) {
    const added = writesOf(operation);
    if (
      added.puts.some((key) => puts.has(key) || isInSome(deletes, key)) ||
      [...puts].some((key) => isInSome(added.deletes, key))
    )
      throw etcdError("duplicateKey");
    for (const key of added.puts) puts.add(key);
    deletes.push(...added.deletes);
  }
  return { puts: [...puts], deletes };
}

const isInSome = (ranges: readonly KeyRange[], key: string): boolean =>
  ranges.some((range) => isInRange(range, key));

function writesOf({ requestPut, requestDeleteRange, requestTxn }: RequestOp): Writes {
  if (requestTxn !== null) {
    // Only one branch is executed, so both may write the same key.
    const branches = [checkWrites(requestTxn.success), checkWrites(requestTxn.failure)];
    return {
      puts: branches.flatMap(({ puts }) => puts),
      deletes: branches.flatMap(({ deletes }) => deletes),
    };
  }
  return {
    puts: requestPut === null ? [] : [requestPut.key],
    deletes: requestDeleteRange === null ? [] : [toKeyRange(requestDeleteRange)],
  };
}
