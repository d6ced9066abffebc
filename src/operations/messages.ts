/**
 * Encodes the store's requests and responses (protocol/requests.ts). The most frequent messages
 * have short forms with a faster encoder. List requests also have a short form, because the etcd
 * gateway turns every read into a list request.
 *
 * ```
 * request    id, 1, key                        linearizable get
 *            id, 2, key                        stale get
 *            id, limit, prefix, from, to       first page of a linearizable list with values,
 *                                              at the current revision
 * response   id, index, term, revision         a key without a lease was written
 *            id, index, term, revision,        a key was found
 *              created, version, lease, value
 *            id, index, term                   a key was not found
 *            id, index, term, revision, items  last page of a list with values
 * item       revision, created, version, lease, key, value
 * ```
 *
 * `created` is the revision that created the key, and `version` counts its writes since then.
 * `changedAt` may follow the value (key-timestamps.ts).
 *
 * If the store has an ID, each batch of responses ends with the store tag: 0, the store ID, and
 * `unnamedUntil`. It has the form of a response to a request that no client sends.
 */

import { noRevision, noStore, type Revision, revision as toRevision } from "../base/ids.ts";
import { type OnUnknown, packBatch } from "../protocol/batch.ts";
import { packer, packValue, unpacker } from "../protocol/messagepack.ts";
import type { OutcomeOf, RequestBodyOf, RequestOf, ResponseOf } from "../protocol/requests.ts";
import { RequestCodec, writeCommandHeader, writeOnBehalfHeader } from "../protocol/requests.ts";
import {
  type GetOperation,
  getOperation,
  type KeyVersion,
  type ListOperation,
  listAllKeys,
  noLease,
  type ReadOperation,
  type Reply,
  storeLimits,
} from "./command.ts";
import { isReadOperation } from "./declarations.ts";
import { type Denial, denialSchema } from "./denial.ts";
import { keyVersion, operationSchema, replySchema } from "./encoding.ts";
import { noIdentity, type StoreTag, storeIdRange } from "./identity.ts";
import { hasTimes } from "./key-timestamps.ts";
import { type PlainPut, writePut } from "./plain-put.ts";
import { validateOperation } from "./validation.ts";

export type RequestBody = RequestBodyOf<ReadOperation>;
export type ClientRequest = RequestOf<ReadOperation>;
export type RequestOutcome = OutcomeOf<Reply, Denial>;
export type ClientResponse = ResponseOf<Reply, Denial>;

export type OutgoingRequest = {
  readonly id: number;
  /**
   * The request body. A plain put is left unencoded, so that it can be encoded directly into the
   * batch without an intermediate buffer.
   */
  readonly body: RequestBody | { readonly kind: "plain-put"; readonly put: PlainPut };
  readonly onBehalfOf?: string | undefined;
  readonly after?: readonly number[] | undefined;
};

class StoreCodec extends RequestCodec<ReadOperation, Reply, Denial> {
  override decodeResponses(body: Uint8Array, onUnknown?: OnUnknown) {
    return this.decodeTagged(body, onUnknown)?.responses ?? null;
  }

  decodeTagged(body: Uint8Array, onUnknown?: OnUnknown): TaggedResponses | null {
    const decoded = super.decodeResponses(body, onUnknown);
    if (decoded === null) return null;
    const tag = tagIn(decoded[decoded.length - 1]);
    return tag === null
      ? { responses: decoded, tag: noIdentity }
      : { responses: decoded.slice(0, -1), tag };
  }
}

function tagIn(last: ClientResponse | undefined): StoreTag | null {
  if (last?.id !== 0 || last.outcome.kind !== "replied") return null;
  const { index, term } = last.outcome;
  return index < storeIdRange.min ? null : { id: index, unnamedUntil: toRevision(term) };
}

export type TaggedResponses = {
  readonly responses: readonly ClientResponse[];
  readonly tag: StoreTag;
};

export const encodeStoreTag = ({ id, unnamedUntil }: StoreTag): Uint8Array | null =>
  id === noStore ? null : packValue([0, id, unnamedUntil]);

export const storeCodec: StoreCodec = new StoreCodec({
  denial: denialSchema,
  query: operationSchema.convert<ReadOperation>(
    (read) => read,
    (decoded) => (isReadOperation(decoded) ? decoded : undefined),
  ),
  reply: replySchema,
  // Only the leader knows when leases expire.
  needsLeader: ({ kind }) => kind === "leases",
  shortForms: { readRequest, writeResponse, readResponse },
});

/** Packs the requests into as few message bodies as possible (see `packBatch`). */
export const packRequests = (
  requests: readonly OutgoingRequest[],
  bodyBytes: number,
  largeBodyBytes?: number,
): readonly Uint8Array[] => packBatch(requests, writeRequest, bodyBytes, largeBodyBytes);

// Requests

const getCodes = { linearizable: 1, stale: 2 } as const;

function writeRequest({ id, body, onBehalfOf, after }: OutgoingRequest): void {
  if (onBehalfOf !== undefined) writeOnBehalfHeader(id, onBehalfOf);
  if (body.kind === "plain-put") {
    writeCommandHeader(id, after);
    const from = packer.beginBinary();
    writePut(body.put);
    packer.endBinary(from);
  } else if (isCurrentGet(body)) {
    packer.array(3, [id, getCodes[body.consistency]]);
    packer.byteString(body.operation.key);
  } else if (isFirstPage(body)) {
    const { limit, prefix, from, to } = body.operation;
    packer.array(5, [id, limit]);
    packer.byteString(prefix);
    packer.byteString(from);
    packer.byteString(to);
  } else storeCodec.writeRequest({ id, body, after });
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
  const { after, includeValues, revision, isReversed } = body.operation;
  if (isReversed === true) return false;
  return (
    body.consistency === "linearizable" && after === "" && includeValues && revision === noRevision
  );
}

function readFirstPage(id: number, limit: number): ClientRequest | null {
  const prefix = unpacker.byteString();
  const from = unpacker.byteString();
  const to = unpacker.byteString();
  if (prefix === null || from === null || to === null) return null;
  const operation = { ...listAllKeys, prefix, from, to, limit, includeValues: true };
  if (validateOperation(operation) !== null) return null;
  return { id, body: { kind: "read", operation, consistency: "linearizable" } };
}

function readRequest(id: number, code: number, fieldCount: number | null): ClientRequest | null {
  if (fieldCount === 5) return readFirstPage(id, code);
  if (fieldCount !== 3) return null;
  const requestedKey = unpacker.byteString();
  if (code !== getCodes.linearizable && code !== getCodes.stale) return null;
  if (!requestedKey || requestedKey.length > storeLimits.keyBytesMax) return null;
  const consistency = code === getCodes.stale ? "stale" : "linearizable";
  return { id, body: { kind: "read", operation: getOperation(requestedKey), consistency } };
}

// Responses

function writeResponse({ id, outcome }: ClientResponse): boolean {
  const reply = outcome.kind === "replied" ? outcome.reply : null;
  if (outcome.kind === "replied" && reply?.kind === "written" && reply.lease === noLease) {
    packer.array(4, [id, outcome.index, outcome.term, reply.revision]);
  } else if (
    outcome.kind === "replied" &&
    reply?.kind === "found" &&
    reply.leaseTag === undefined &&
    reply.expiresAt === undefined
  ) {
    const { revision, created, version, lease, changedAt } = reply;
    packer.array(changedAt === undefined ? 8 : 9, [
      id,
      outcome.index,
      outcome.term,
      revision,
      created,
      version,
      lease,
    ]);
    packer.binary(reply.value);
    if (changedAt !== undefined) packer.number(changedAt);
  } else if (outcome.kind === "replied" && reply?.kind === "absent") {
    packer.array(3, [id, outcome.index, outcome.term]);
  } else if (
    outcome.kind === "replied" &&
    reply?.kind === "listed" &&
    isLastPageWithValues(reply)
  ) {
    packer.array(5, [id, outcome.index, outcome.term, reply.revision]);
    writeItems(reply.items);
  } else if (outcome.kind === "replied" && reply?.kind === "listed") {
    writePage(id, outcome, reply);
  } else return false;
  return true;
}

/**
 * Encodes one page of a list. This specialized code produces the same bytes as the general encoder,
 * but is faster. With the general encoder, encoding a page would take twice as long as reading the
 * page from the store.
 */
function writePage(
  id: number,
  { index, term }: { readonly index: number; readonly term: number },
  { revision, items, continueAfter }: Extract<Reply, { kind: "listed" }>,
): void {
  const codes = { replied: 0, listed: 5 } as const;
  packer.array(2, [id]);
  packer.array(4, [codes.replied]);
  packer.array(4, [codes.listed, revision]);
  packer.array(items.length, []);
  for (const item of items) {
    if (item.leaseTag !== undefined || hasTimes(item)) {
      packer.value(keyVersion.toField(item));
      continue;
    }
    packer.array(6, []);
    packer.byteString(item.key);
    packer.number(item.revision);
    packer.number(item.created);
    packer.number(item.version);
    packer.number(item.lease);
    if (item.value === null) packer.nil();
    else packer.binary(item.value);
  }
  if (continueAfter === null) packer.nil();
  else packer.byteString(continueAfter);
  packer.number(index);
  packer.number(term);
}

const isLastPageWithValues = (page: Extract<Reply, { kind: "listed" }>): boolean =>
  page.continueAfter === null &&
  page.items.every(
    (item) => item.value !== null && item.leaseTag === undefined && item.expiresAt === undefined,
  );

function writeItems(items: readonly KeyVersion[]): void {
  packer.array(items.length, []);
  for (const { revision, created, version, lease, key, value, changedAt } of items) {
    packer.array(changedAt === undefined ? 6 : 7, [revision, created, version, lease]);
    packer.byteString(key);
    packer.binary(value!);
    if (changedAt !== undefined) packer.number(changedAt);
  }
}

function readItem(): KeyVersion | null {
  const fieldCount = unpacker.arrayLength();
  if (fieldCount !== 6 && fieldCount !== 7) return null;
  const revision = unpacker.revision();
  const created = unpacker.revision();
  const version = unpacker.uint48();
  const lease = unpacker.uint48();
  const key = unpacker.byteString();
  const value = unpacker.binary();
  if (revision === null || created === null || version === null || lease === null) return null;
  if (version >= 2 ** 32 || !key || key.length > storeLimits.keyBytesMax) return null;
  if (value === null || value.length > storeLimits.valueBytesMax) return null;
  if (fieldCount === 6) return { key, value, revision, created, version, lease };
  const changedAt = unpacker.uint48();
  return changedAt === null ? null : { key, value, revision, created, version, lease, changedAt };
}

function readResponse(id: number, fieldCount: number | null): ClientResponse | null {
  const index = unpacker.termOrIndex();
  const term = unpacker.termOrIndex();
  if (index === null || term === null) return null;
  const reply = readReply(fieldCount);
  return reply === null ? null : { id, outcome: { kind: "replied", reply, index, term } };
}

function readReply(fieldCount: number | null): Reply | null {
  if (fieldCount === 3) return { kind: "absent" };
  const revision = unpacker.revision();
  if (revision === null) return null;
  if (fieldCount === 4) return { kind: "written", revision, lease: noLease };
  if (fieldCount === 5) return readLastPage(revision);
  return fieldCount === 8 || fieldCount === 9 ? readFound(revision, fieldCount === 9) : null;
}

function readLastPage(revision: Revision): Reply | null {
  const count = unpacker.arrayLength();
  if (count === null || count > storeLimits.listKeysMax) return null;
  const items = readElements(count, readItem);
  return items === null ? null : { kind: "listed", revision, items, continueAfter: null };
}

function readFound(revision: Revision, hasTime: boolean): Reply | null {
  const created = unpacker.revision();
  const version = unpacker.uint48();
  const lease = unpacker.uint48();
  const value = unpacker.binary();
  if (created === null || version === null || lease === null || value === null) return null;
  if (version >= 2 ** 32 || value.length > storeLimits.valueBytesMax) return null;
  if (!hasTime) return { kind: "found", revision, created, version, lease, value };
  const changedAt = unpacker.uint48();
  if (changedAt === null) return null;
  return { kind: "found", revision, created, version, lease, value, changedAt };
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
