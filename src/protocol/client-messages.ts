/**
 * Messages between clients and servers: requests and responses, status, watches and administration.
 *
 * A request-batch is a MessagePack array of requests, a response-batch an array of responses. Each is an array of
 * the fields below. The most frequent ones have shorter forms with a faster encoder. The list operation is among them,
 * because the etcd gateway turns every read into a list.
 *
 *    request    id, 0, command                       write; the command (command.ts) goes unchanged into the log
 *               id, 1, key                           linearizable get
 *               id, 2, key                           stale get
 *               id, limit, prefix, from, to          linearizable list with values: the first page, at the current revision
 *               id, body                             all others (requestBody)
 *    response   id, index, term, revision            a key without a lease was written
 *               id, index, term, revision, created, version, lease, value     a key was found
 *               id, index, term                      a key was not found
 *               id, index, term, revision, items     the last page of a list with values;
 *                                                    item: revision, created, version, lease, key, value
 *               id, outcome                          all others (requestOutcome)
 *
 * `index` and `term` identify the write's log entry, or for a read the last applied entry. `created` is the revision that
 * created the key, and `version` counts its writes since then.
 *
 * A batch may be lost, delayed or reordered. The channel drops duplicate datagrams, but a batch that is sent in chunks
 * can arrive twice. The responses to a batch may come in several batches and in any
 * order. A response repeats the `id` of the attempt that it answers. Only a session (store/sessions.ts) prevents a repeated write
 * from being applied twice.
 */
import { type Address, formatAddress, parseAddress } from "../base/address.ts";
import { assert } from "../base/assert.ts";
import { idLimits, noRevision, type Revision } from "../base/ids.ts";
import type { ConfigurationChange } from "../raft/configuration-change.ts";
import type { MemberInfo } from "../raft/types.ts";
import {
  type GetOperation,
  getOperation,
  isReadOperation,
  type KeyVersion,
  type ListOperation,
  listAllKeys,
  noLease,
  type ReadOperation,
  type Reply,
  storeLimits,
} from "../store/command.ts";
import {
  key,
  keyVersion,
  operationSchema,
  type PlainPut,
  replySchema,
  validateOperation,
  writePut,
} from "./command.ts";
import { entryLimits, isEncodableHost } from "./entry.ts";
import { headerBytesMax, packer, unpacker } from "./messagepack.ts";
import { transferLimits } from "./reliable-transfer.ts";
import {
  array,
  index,
  integer,
  level,
  node,
  nullable,
  oneOf,
  positive,
  revision,
  type Schema,
  struct,
  term,
  text,
  uint,
  union,
  type ValueOf,
} from "./schema.ts";

const positiveRevision = integer<Revision>(1, idLimits.uint48Max);

/** `host:port` of a server. */
export const addressText = text.where(
  (address) => address.length <= 300 && parseAddress(address) !== null,
);

// Requests.

const readOperation = operationSchema.convert<ReadOperation>(
  (read) => read,
  (decoded) => (isReadOperation(decoded) ? decoded : undefined),
);

const requestBody = union({
  /** A stale read returns what the node has applied; the response waits for no other node. */
  read: [0, { operation: readOperation, consistency: oneOf({ linearizable: 0, stale: 1 }) }],
  /**
   * Any node answers at once if its store is stale by at most `ageMsMax`. Otherwise the node first asks the leader for
   * a read index (dissertation 6.4). With 0, the read is linearizable. Leases are excluded, because only the leader
   * knows when they expire.
   */
  "bounded-staleness-read": [
    1,
    {
      operation: readOperation.convert<Exclude<ReadOperation, { readonly kind: "leases" }>>(
        (read) => read,
        (decoded) => (decoded.kind === "leases" ? undefined : decoded),
      ),
      ageMsMax: uint,
    },
  ],
});

export type RequestBody =
  /** `command` is encoded (command.ts). */
  { readonly kind: "write"; readonly command: Uint8Array } | ValueOf<typeof requestBody>;

/** `id` identifies the attempt, so a retry has a new one. The client chooses it: an integer below 2^48. */
export type ClientRequest = { readonly id: number; readonly body: RequestBody };

export type OutgoingRequest = {
  readonly id: number;
  /** A plain put is not encoded yet. It is encoded directly into the batch, which saves one buffer. */
  readonly body: RequestBody | { readonly kind: "plain-put"; readonly put: PlainPut };
};

const requestCodes = { write: 0, linearizable: 1, stale: 2 } as const;

function writeRequest({ id, body }: OutgoingRequest): void {
  if (body.kind === "plain-put") {
    packer.array(3, [id, requestCodes.write]);
    const from = packer.beginBinary();
    writePut(body.put);
    packer.endBinary(from);
  } else if (body.kind === "write") {
    packer.array(3, [id, requestCodes.write]);
    packer.binary(body.command);
  } else if (isCurrentGet(body)) {
    packer.array(3, [id, requestCodes[body.consistency]]);
    packer.byteString(body.operation.key);
  } else if (isFirstPage(body)) {
    const { limit, prefix, from, to } = body.operation;
    packer.array(5, [id, limit]);
    packer.byteString(prefix);
    packer.byteString(from);
    packer.byteString(to);
  } else {
    packer.array(2, [id]);
    packer.value(requestBody.toField(body));
  }
}

type CurrentGet = {
  readonly kind: "read";
  readonly consistency: "linearizable" | "stale";
  readonly operation: GetOperation;
};

const isCurrentGet = (body: RequestBody): body is CurrentGet =>
  body.kind === "read" && body.operation.kind === "get" && body.operation.revision === noRevision;

type FirstPage = {
  readonly kind: "read";
  readonly consistency: "linearizable";
  readonly operation: ListOperation;
};

function isFirstPage(body: RequestBody): body is FirstPage {
  if (body.kind !== "read" || body.operation.kind !== "list") return false;
  const { after, includeValues, revision } = body.operation;
  return (
    body.consistency === "linearizable" && after === "" && includeValues && revision === noRevision
  );
}

function readFirstPage(id: number): ClientRequest | null {
  const limit = unpacker.uint48();
  const prefix = unpacker.byteString();
  const from = unpacker.byteString();
  const to = unpacker.byteString();
  if (limit === null || prefix === null || from === null || to === null) return null;
  const operation = { ...listAllKeys, prefix, from, to, limit, includeValues: true };
  if (validateOperation(operation) !== null) return null;
  return { id, body: { kind: "read", operation, consistency: "linearizable" } };
}

function readRequest(): ClientRequest | null {
  const fieldCount = unpacker.arrayLength();
  const id = unpacker.uint48();
  if (id === null) return null;
  if (fieldCount === 2) {
    const body = requestBody.fromField(unpacker.value());
    return body === undefined ? null : { id, body };
  }
  if (fieldCount === 5) return readFirstPage(id);
  if (fieldCount !== 3) return null;
  const code = unpacker.uint48();
  if (code === requestCodes.write) {
    const command = unpacker.binary();
    if (command === null || command.length > entryLimits.bodyBytesMax) return null;
    return { id, body: { kind: "write", command } };
  }
  const requestedKey = unpacker.byteString();
  if (code !== requestCodes.linearizable && code !== requestCodes.stale) return null;
  if (!requestedKey || requestedKey.length > storeLimits.keyBytesMax) return null;
  const consistency = code === requestCodes.stale ? "stale" : "linearizable";
  return { id, body: { kind: "read", operation: getOperation(requestedKey), consistency } };
}

/** Packs the requests into as few bodies as possible (packBatch). */
export const packRequests = (
  requests: readonly OutgoingRequest[],
  bodyBytes: number,
  largeBodyBytes?: number,
): readonly Uint8Array[] => packBatch(requests, writeRequest, bodyBytes, largeBodyBytes);

/** Returns null if the body is malformed. Never throws. The result does not refer to `body`. */
export const decodeRequestBatch = (
  body: Uint8Array,
  onUnknown?: OnUnknown,
): readonly ClientRequest[] | null => decodeBatch(body, readRequest, onUnknown);

// Responses.

/** The outcome of one attempt. */
const requestOutcome = union({
  /** The entry of a write was committed, or a read was answered, at this log position. `reply` says whether the write had an effect. */
  replied: [0, { reply: replySchema, index, term }],
  /** Nothing was appended. `address` is that of the leader, if known. */
  "not-leader": [1, { leader: nullable(node), address: nullable(addressText) }],
  /** The node is overloaded, or is transferring leadership. Nothing was appended; the client can retry later. */
  busy: [2, {}],
  /**
   * The node refuses this request: it cannot decode the request, the role of the client does not permit it, or
   * it needs a higher feature level than the cluster has. A node that runs another release may accept it.
   */
  refused: [3, { reason: oneOf({ malformed: 0, "not-permitted": 1, "level-too-low": 2 }) }],
  /** A later leader replaced the entry of this attempt, which therefore never commits. */
  replaced: [4, {}],
  /**
   * Reply to a stale or bounded-staleness read. It reflects everything that was committed at least `ageMs` before the
   * response. `ageMs` is null if the node has not completed a read index request since it started.
   */
  "stale-read": [5, { reply: replySchema, index, term, ageMs: nullable(uint) }],
});
export type RequestOutcome = ValueOf<typeof requestOutcome>;
export type RequestRefusalReason = Extract<RequestOutcome, { kind: "refused" }>["reason"];

export type ClientResponse = { readonly id: number; readonly outcome: RequestOutcome };

function writeResponse({ id, outcome }: ClientResponse): void {
  const reply = outcome.kind === "replied" ? outcome.reply : null;
  if (outcome.kind === "replied" && reply?.kind === "written" && reply.lease === noLease) {
    packer.array(4, [id, outcome.index, outcome.term, reply.revision]);
  } else if (outcome.kind === "replied" && reply?.kind === "found") {
    const { revision, created, version, lease } = reply;
    packer.array(8, [id, outcome.index, outcome.term, revision, created, version, lease]);
    packer.binary(reply.value);
  } else if (outcome.kind === "replied" && reply?.kind === "absent") {
    packer.array(3, [id, outcome.index, outcome.term]);
  } else if (
    outcome.kind === "replied" &&
    reply?.kind === "listed" &&
    isLastPageWithValues(reply)
  ) {
    packer.array(5, [id, outcome.index, outcome.term, reply.revision]);
    writeItems(reply.items);
  } else {
    packer.array(2, [id]);
    packer.value(requestOutcome.toField(outcome));
  }
}

const isLastPageWithValues = (page: Extract<Reply, { kind: "listed" }>): boolean =>
  page.continueAfter === null && page.items.every(({ value }) => value !== null);

function writeItems(items: readonly KeyVersion[]): void {
  packer.array(items.length, []);
  for (const { revision, created, version, lease, key, value } of items) {
    packer.array(6, [revision, created, version, lease]);
    packer.byteString(key);
    packer.binary(value!);
  }
}

function readItem(): KeyVersion | null {
  if (unpacker.arrayLength() !== 6) return null;
  const revision = unpacker.revision();
  const created = unpacker.revision();
  const version = unpacker.uint48();
  const lease = unpacker.uint48();
  const key = unpacker.byteString();
  const value = unpacker.binary();
  if (revision === null || created === null || version === null || lease === null) return null;
  if (version >= 2 ** 32 || !key || key.length > storeLimits.keyBytesMax) return null;
  if (value === null || value.length > storeLimits.valueBytesMax) return null;
  return { key, value, revision, created, version, lease };
}

function readResponse(): ClientResponse | null {
  const fieldCount = unpacker.arrayLength();
  const id = unpacker.uint48();
  if (id === null) return null;
  if (fieldCount === 2) {
    const outcome = requestOutcome.fromField(unpacker.value());
    return outcome === undefined ? null : { id, outcome };
  }
  const index = unpacker.termOrIndex();
  const term = unpacker.termOrIndex();
  if (index === null || term === null) return null;
  if (fieldCount === 3)
    return { id, outcome: { kind: "replied", reply: { kind: "absent" }, index, term } };
  const revision = unpacker.revision();
  if (revision === null) return null;
  if (fieldCount === 4) {
    const reply = { kind: "written", revision, lease: noLease } as const;
    return { id, outcome: { kind: "replied", reply, index, term } };
  }
  if (fieldCount === 5) {
    const count = unpacker.arrayLength();
    if (count === null || count > storeLimits.listKeysMax) return null;
    const items = readElements(count, readItem);
    if (items === null) return null;
    const reply = { kind: "listed", revision, items, continueAfter: null } as const;
    return { id, outcome: { kind: "replied", reply, index, term } };
  }
  if (fieldCount !== 8) return null;
  const created = unpacker.revision();
  const version = unpacker.uint48();
  const lease = unpacker.uint48();
  const value = unpacker.binary();
  if (created === null || version === null || lease === null || value === null) return null;
  if (version >= 2 ** 32 || value.length > storeLimits.valueBytesMax) return null;
  const reply = { kind: "found", revision, created, version, lease, value } as const;
  return { id, outcome: { kind: "replied", reply, index, term } };
}

/** Packs the responses into as few bodies as possible (packBatch). */
export const packResponses = (
  responses: readonly ClientResponse[],
  bodyBytes: number,
): readonly Uint8Array[] => packBatch(responses, writeResponse, bodyBytes);

/** Returns null if the body is malformed. Never throws. The result does not refer to `body`. */
export const decodeResponseBatch = (
  body: Uint8Array,
  onUnknown?: OnUnknown,
): readonly ClientResponse[] | null => decodeBatch(body, readResponse, onUnknown);

// Batches.

const batchLimits = { elementsMax: 4096 } as const;

/**
 * Packs the elements, in order, into as few bodies of up to `bodyBytes` as possible. Elements that are larger than
 * `bodyBytes` are packed into bodies of up to `largeBodyBytes`, or into one of their own if they are larger still. The
 * caller sends such bodies through ReliableTransfer.
 */
function packBatch<Element>(
  elements: readonly Element[],
  write: (element: Element) => void,
  bodyBytes: number,
  largeBodyBytes = bodyBytes,
): readonly Uint8Array[] {
  const bodies: Uint8Array[] = [];
  let count = 0;
  let hasLargeElements = false;
  packer.beginBatch();
  for (const element of elements) {
    const from = packer.offset();
    write(element);
    const isLarge = headerBytesMax.array + packer.offset() - from > bodyBytes;
    const isFull =
      packer.offset() > (isLarge ? largeBodyBytes : bodyBytes) || count === batchLimits.elementsMax;
    if (count > 0 && (isFull || isLarge !== hasLargeElements)) {
      bodies.push(packer.endBatch(count, from));
      count = 0;
    }
    count += 1;
    hasLargeElements = isLarge;
  }
  if (count > 0) bodies.push(packer.endBatch(count, packer.offset()));
  return bodies;
}

/**
 * Called with the id of each element that is well-formed, but that this release cannot decode. Such an element is left out
 * of the batch. Without this function, it makes the batch malformed.
 */
type OnUnknown = (id: number) => void;

function decodeBatch<Element>(
  body: Uint8Array,
  read: () => Element | null,
  onUnknown: OnUnknown | undefined,
): readonly Element[] | null {
  const count = unpacker.begin(body);
  if (count === null || count === 0 || count > batchLimits.elementsMax) return null;
  const elements: Element[] = [];
  const unknownIds: number[] = [];
  for (let at = 0; at < count; at++) {
    const from = unpacker.offset();
    const element = read();
    const id = element === null && onUnknown !== undefined ? skipElement(from) : null;
    if (element !== null) elements.push(element);
    else if (id !== null) unknownIds.push(id);
    else return null;
  }
  if (!unpacker.isAtEnd()) return null;
  for (const id of unknownIds) onUnknown?.(id);
  return elements;
}

/** Moves to the end of the element that begins at `from`. Returns its id, or null if it is not well-formed. */
function skipElement(from: number): number | null {
  unpacker.seek(from);
  const element = unpacker.value();
  return Array.isArray(element) ? (uint.fromField(element[0]) ?? null) : null;
}

function readElements<Element>(
  count: number,
  read: () => Element | null,
): readonly Element[] | null {
  const elements: Element[] = [];
  while (elements.length < count) {
    const element = read();
    if (element === null) return null;
    elements.push(element);
  }
  return elements;
}

// Status. Every node answers, in every state.

export const statusRequestSchema = struct({ id: uint });
/** `text` is one s-expression. */
export const statusResponseSchema = struct({ id: uint, text });
export type StatusResponse = ValueOf<typeof statusResponseSchema>;

// Watches. Every request contains the complete state of the watch, so any node can continue it, even if it restarted or
// has never served this client.

/** Starts a watch of the keys with a prefix, acknowledges events, and keeps the watch alive. */
export const watchRequestSchema = struct({
  id: uint,
  /** The client has received all changes before this revision. */
  next: positiveRevision,
  /** Bytes of events that the client accepts now. */
  receiveWindow: uint,
  prefix: key,
});
export type WatchRequest = ValueOf<typeof watchRequestSchema>;

export const watchCancelSchema = struct({ id: uint });

/** All changes of the prefix at the revisions from `from` to `to`. Without new revisions, `to` is `from` - 1. */
export const watchEventsSchema = struct({
  id: uint,
  from: positiveRevision,
  to: revision,
  /** The current revision of the node's store. */
  current: revision,
  /** Everything that was committed `ageMs` milliseconds ago is applied. null: unknown. */
  ageMs: nullable(uint),
  events: array(keyVersion, Number.POSITIVE_INFINITY),
}).where(({ from, to, current, events }) => {
  const areInRange = events.every(
    (event, at) => event.revision >= (events[at - 1]?.revision ?? from) && event.revision <= to,
  );
  return to >= from - 1 && (to < from || to <= current) && areInRange;
});
export type WatchEvents = ValueOf<typeof watchEventsSchema>;

export const watchEndSchema = struct({
  id: uint,
  reason: oneOf({ compacted: 0, busy: 1 }),
  /** First revision whose changes the node still has; 0 if it is busy. */
  firstAvailable: revision,
});
export type WatchEnd = ValueOf<typeof watchEndSchema>;

/** Largest size of a watch-events message without its events. */
export const watchHeaderBytesMax = 2 * headerBytesMax.array + 5 * headerBytesMax.number;

/** Upper bound of the encoded size of one event. */
export const watchEventBytesMax = ({ key, value }: Pick<KeyVersion, "key" | "value">): number =>
  eventHeaderBytesMax + key.length + (value?.length ?? 0);

const eventHeaderBytesMax =
  headerBytesMax.array + 4 * headerBytesMax.number + 2 * headerBytesMax.binary;

// All changes of a revision are sent in one message, because a watch can only continue at the next revision.
assert(
  eventHeaderBytesMax <= storeLimits.changeHeaderBytes &&
    watchHeaderBytesMax + storeLimits.changeBytesMax <= transferLimits.messageBytesMax &&
    storeLimits.rangeKeysMax * storeLimits.changeHeaderBytes + storeLimits.deletedKeyBytesMax <=
      storeLimits.changeBytesMax,
  "the changes of an entry fit into a message",
);

// Administration: membership changes, leadership transfer and upgrades. A request states the desired result, so it can be retried
// until that result is reached. It also names the configuration or term that it expects (`expectedVersion`), so a late
// duplicate has no effect.

const address = text.convert<Address>(formatAddress, (encoded) => {
  const parsed = parseAddress(encoded);
  return parsed !== null && isEncodableHost(parsed.host) ? parsed : undefined;
});

/** Without an incarnation, a server could not be distinguished from the same server with a wiped disk. */
const member: Schema<MemberInfo> = struct({
  id: node,
  address: nullable(address),
  incarnation: nullable(positive),
}).where((info) => info.address !== null && info.incarnation !== null);

const encodedChange = union({
  add: [0, { member, replaces: nullable(node) }],
  promote: [1, { id: node }],
  remove: [2, { id: node }],
  move: [3, { member }],
});
const change = encodedChange.convert<ConfigurationChange>(
  (requested) => (requested.kind === "add" ? { replaces: null, ...requested } : requested),
  (decoded) => {
    if (decoded.kind !== "add") return decoded;
    const { replaces, ...added } = decoded;
    return replaces === null ? added : { ...added, replaces };
  },
);

const adminCommand = union({
  change: [
    0,
    {
      changes: array(change, 64).where(({ length }) => length > 0),
      /**
       * Log index of the configuration that is to be changed. If null, a "version-conflict" response supplies the index.
       */
      expectedVersion: nullable(index),
    },
  ],
  transfer: [
    1,
    {
      /** null: the most up-to-date voter. */
      target: nullable(node),
      /** Term of the leader that is to be replaced. If null, a "version-conflict" response supplies the term. */
      expectedVersion: nullable(term),
    },
  ],
  /** Raises the feature level of the cluster to at least this one. */
  upgrade: [2, { level }],
});
export type AdminCommand = ValueOf<typeof adminCommand>;

export const adminRequestSchema = struct({ id: uint, command: adminCommand });
export type AdminRequest = ValueOf<typeof adminRequestSchema>;

/** Returns the id of an admin request whose command this release cannot decode, or null if the body has no id. */
export const decodeAdminRequestId = (body: Uint8Array): number | null =>
  unpacker.begin(body) === null ? null : unpacker.uint48();

const pendingReason = oneOf({
  started: 0,
  "transferring-leadership": 1,
  "change-in-progress": 2,
  "no-commit-in-term": 3,
  "not-caught-up": 4,
  "would-lose-quorum": 5,
  /** The member has not responded at its new address yet. */
  "address-not-confirmed": 6,
  /** Only for "upgrade": a member has not said yet which levels it supports. */
  "level-not-confirmed": 7,
});
const adminRefusalReason = oneOf({
  "unknown-member": 0,
  "other-incarnation": 1,
  "address-taken": 2,
  "last-voter": 3,
  "too-many-members": 4,
  "not-a-voter": 5,
  "no-successor": 6,
  "local-address": 7,
  "not-permitted": 8,
  /** A member, or a node that asks to become one, does not support the feature level. */
  "release-too-old": 9,
  /** The node cannot decode the command. */
  "unknown-request": 10,
});
export type AdminPendingReason = ValueOf<typeof pendingReason>;
export type AdminRefusalReason = ValueOf<typeof adminRefusalReason>;

const adminOutcome = union({
  /** The requested state is reached and committed. */
  done: [0, {}],
  /** Not done yet; the client retries. */
  pending: [1, { reason: pendingReason }],
  "not-leader": [2, { leader: nullable(node), address: nullable(addressText) }],
  /** A retry does not help. */
  refused: [3, { reason: adminRefusalReason }],
  /** `expectedVersion` is null or outdated. The fields are the current values. */
  "version-conflict": [4, { configurationIndex: index, term }],
});
export type AdminOutcome = ValueOf<typeof adminOutcome>;

export const adminResponseSchema = struct({ id: uint, outcome: adminOutcome });
export type AdminResponse = ValueOf<typeof adminResponseSchema>;
