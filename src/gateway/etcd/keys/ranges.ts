/**
 * Implements Range and RangeStream of etcd's KV service. Keys are filtered, sorted and limited
 * exactly as in etcd.
 */

import { emptyBytes } from "../../../base/bytes.ts";
import { idLimits, noRevision, type Revision } from "../../../base/ids.ts";
import type { KeyVersion, ListOperation } from "../../../operations/command.ts";
import { EtcdError } from "../errors.ts";
import {
  type Header,
  type KeyValue,
  type RangeRequest,
  type RangeResponse,
  rangeResponse as responseMessage,
} from "../messages.ts";
import { type EtcdStore, OutdatedList, toKeyRange, toKeyValue, unexpected } from "../store.ts";
import type { ResponseWriter } from "../watches/watches.ts";
import { checkRange } from "./checks.ts";
import { explainFileError, type Piece, RangeBuffer, tooLarge } from "./range-buffers.ts";
import { orderOf, type Pages, sortPages } from "./range-order.ts";
import {
  type Caller,
  copiedSource,
  listedSource,
  type RangeSource,
  type SourceOptions,
  throwIfCancelled,
} from "./range-source.ts";

/**
 * How many times to try listing a range page by page. If compaction interrupts every attempt, the
 * gateway copies the range instead.
 */
const listAttemptsMax = 2;
/**
 * Maximum size of a response: etcd's limit of 2 GiB, minus space for the header and the last page.
 */
const responseBytesMax = 2 ** 31 - (8 << 20);

/**
 * A buffered Range response. `pieces` are encoded partial responses that hold the earlier keys, and
 * `last` holds the remaining keys and all other fields.
 */
type Collected = {
  readonly pieces: readonly Piece[];
  readonly last: RangeResponse;
  readonly buffer: RangeBuffer;
};

/** The remaining memory budget, in bytes, for the Range responses of one call. */
export class RangeAllowance {
  bytesLeft = 64 << 20;

  constructor(readonly caller: Caller = { cancelReason: null }) {}
}

/** Executes a Range request and returns the whole response in memory. */
export async function range(
  store: EtcdStore,
  request: RangeRequest,
  allowance = new RangeAllowance(),
): Promise<RangeResponse> {
  const { caller, bytesLeft: bytesMax } = allowance;
  const { pieces, last, buffer } = await collect(store, request, { caller, bytesMax });
  using _ = buffer;
  allowance.bytesLeft -= buffer.bytes;
  for (const { key, value } of last.kvs) allowance.bytesLeft -= key.length + value.length;
  const earlier = pieces.flatMap((piece) => responseMessage.decode(piece()).kvs);
  return { ...last, kvs: [...earlier, ...last.kvs] };
}

export async function sendRange(
  store: EtcdStore,
  request: RangeRequest,
  caller: Caller,
  writer: ResponseWriter<RangeResponse>,
): Promise<void> {
  if (request.rangeEnd === "" && request.revision === 0 && !request.serializable)
    return writer.send(await readKey(store, request));
  const { pieces, last, buffer } = await collect(store, request, {
    caller,
    bytesMax: responseBytesMax,
  });
  using _ = buffer;
  if (pieces.length === 0) return await writer.send(last);
  const head = responseMessage.encode(responseMessage.create({ header: last.header }));
  const tail = responseMessage.encode({ ...last, header: null });
  const all = [() => head, ...pieces, () => tail];
  const bytes = head.length + buffer.bytes + tail.length;
  await sendUnlessStalled(all, (read) => writer.sendInPieces!(bytes, read));
}

/**
 * A response is aborted if the client reads nothing for this long, to free its memory and temporary
 * file for other requests.
 */
const stalledMs = 5 * 60 * 1000;

async function sendUnlessStalled(
  pieces: readonly Piece[],
  send: (read: Iterable<Uint8Array>) => Promise<void>,
): Promise<void> {
  const stalled = Promise.withResolvers<never>();
  let hasEnded = false;
  const timer = setTimeout(
    () => stalled.reject(new EtcdError("deadlineExceeded", "the client does not read the range")),
    stalledMs,
  );
  function* read(): Generator<Uint8Array> {
    for (const piece of pieces) {
      if (hasEnded) return;
      timer.refresh();
      yield piece();
    }
  }
  try {
    await Promise.race([send(read()), stalled.promise]);
  } finally {
    hasEnded = true;
    clearTimeout(timer);
  }
}

/**
 * Handles RangeStream, which sends a large range as several responses. As in etcd, only key order
 * is supported. The last response carries the header and the count.
 */
export async function sendRangeStream(
  store: EtcdStore,
  request: RangeRequest,
  caller: Caller,
  writer: ResponseWriter<{ readonly encodedResponse: Uint8Array }>,
): Promise<void> {
  checkRange(request);
  if (!isInKeyOrder(request))
    throw new EtcdError("unimplemented", "RangeStream does not support custom sort orders");
  if (hasRevisionFilters(request))
    throw new EtcdError("unimplemented", "RangeStream does not support revision filters");
  const { pieces, last, buffer } = await collect(store, request, {
    caller,
    bytesMax: Number.POSITIVE_INFINITY,
  });
  using _ = buffer;
  await sendUnlessStalled([...pieces, () => responseMessage.encode(last)], async (read) => {
    for (const encodedResponse of read) {
      throwIfCancelled(caller);
      await writer.send({ encodedResponse });
    }
  });
}

/** Reads a single key. This is the most common request, so it bypasses the paging logic. */
async function readKey(store: EtcdStore, request: RangeRequest): Promise<RangeResponse> {
  checkRange(request);
  const { prefix, from, to } = toKeyRange(request);
  const includeValues = needsValues(request);
  const operation: ListOperation = {
    kind: "list",
    prefix,
    from,
    to,
    after: "",
    limit: 1,
    includeValues,
    revision: noRevision,
  };
  const reply = await store.request(operation);
  if (reply.kind !== "listed") throw unexpected(reply);
  const { items, revision } = reply;
  return rangeResponse(request, store.header(revision), { items, count: items.length });
}

/**
 * Thrown when too many large ranges are being read at once. The affected read has to wait for a
 * free slot and then start over.
 */
class MustWait extends Error {}

async function collect(
  store: EtcdStore,
  request: RangeRequest,
  { caller, bytesMax }: { readonly caller: Caller; readonly bytesMax: number },
): Promise<Collected> {
  checkRange(request);
  let options = toSourceOptions(request, caller);
  let isReader = false;
  let hasEnded = false;
  // Reading another page requires a reader slot. If none is free, abandon this attempt, so that the
  // request does not keep its pages in memory while it waits for a slot.
  const onFurtherPage = (): void => {
    isReader ||= !hasEnded && store.ranges.readers.tryBegin();
    if (!isReader || hasEnded) throw new MustWait();
  };
  try {
    for (let lists = 0; ;) {
      try {
        if (lists < listAttemptsMax)
          return await collectFrom(store, request, listedSource(store, options, onFurtherPage), {
            caller,
            bytesMax,
          });
        onFurtherPage();
        using source = await copiedSource(store, options);
        return await collectFrom(store, request, source, { caller, bytesMax });
      } catch (error) {
        if (error instanceof OutdatedList) {
          if (!options.isStale) lists += 1;
          options = { ...options, isStale: false };
        } else if (!(error instanceof MustWait)) throw explainFileError(error);
        else if (!isReader) {
          await store.ranges.readers.begin();
          if (isReader) store.ranges.readers.end();
          isReader = true;
        }
      }
    }
  } finally {
    hasEnded = true;
    if (isReader) store.ranges.readers.end();
  }
}

function toSourceOptions(request: RangeRequest, caller: Caller): SourceOptions {
  const { limit, sortTarget, sortOrder } = request;
  const isLimited = sortTarget === "KEY" && limit > 0 && !hasRevisionFilters(request);
  return {
    range: toKeyRange(request),
    revision: Math.min(Math.max(0, request.revision), idLimits.uint48Max) as Revision,
    isStale: request.serializable,
    includeValues: needsValues(request),
    keysMax: isLimited ? limit : readLimit(request),
    isReversed: sortTarget === "KEY" && sortOrder === "DESCEND",
    caller,
  };
}

async function collectFrom(
  store: EtcdStore,
  request: RangeRequest,
  source: RangeSource,
  { caller, bytesMax }: { readonly caller: Caller; readonly bytesMax: number },
): Promise<Collected> {
  const limit = request.limit > 0 ? request.limit : Number.POSITIVE_INFINITY;
  const buffer = new RangeBuffer(store.ranges);
  const pieces: Piece[] = [];
  let kvs: readonly KeyValue[] = [];
  let selected = 0;
  try {
    for await (const items of request.countOnly
      ? []
      : selectedPages(store, request, source, limit + 1)) {
      throwIfCancelled(caller);
      const wanted = items.slice(0, limit - selected);
      selected += items.length;
      if (wanted.length > 0) {
        if (kvs.length > 0)
          pieces.push(buffer.add(responseMessage.encode(responseMessage.create({ kvs }))));
        kvs = toKeyValues(request, wanted);
      }
      if (buffer.bytes > bytesMax)
        throw tooLarge("a response can have 2 GiB, and the ranges of a transaction 64 MiB");
      if (selected > limit) break;
    }
    const { keys: count, revision } = await source.count();
    const current = request.revision > 0 ? undefined : revision;
    const more = !request.countOnly && (hasRevisionFilters(request) ? selected : count) > limit;
    return { pieces, last: { header: store.header(current), kvs, more, count }, buffer };
  } catch (error) {
    buffer[Symbol.dispose]();
    throw error;
  }
}

/**
 * Yields the keys that pass the revision filters, in the requested order. Keys after the first
 * `limit` may be omitted.
 */
function selectedPages(
  store: EtcdStore,
  request: RangeRequest,
  source: RangeSource,
  limit: number,
): Pages {
  async function* filtered(): Pages {
    for await (const items of source.pages())
      yield items.filter((item) => isSelected(request, item));
  }
  const order = source.isReversed ? null : orderOf(request);
  return order === null
    ? filtered()
    : sortPages(filtered(), { order, limit, shared: store.ranges });
}

/**
 * Returns how many keys to read before sorting, following etcd's rule. If the request has a limit
 * and no revision filters, and either sets no sort order or asks for ascending key order, etcd
 * reads only `limit + 1` keys. For any other request, etcd reads the whole range.
 */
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

export const needsValues = ({ keysOnly, countOnly, sortTarget }: RangeRequest): boolean =>
  !countOnly && (!keysOnly || sortTarget === "VALUE");

/**
 * Builds a Range response from keys that have already been read. `items` must be in key order, and
 * `count` is the total number of keys in the range.
 */
export function rangeResponse(
  request: RangeRequest,
  header: Header,
  { items, count }: { readonly items: readonly KeyVersion[]; readonly count: number },
): RangeResponse {
  if (request.countOnly) return { header, kvs: [], more: false, count };
  const { limit } = request;
  const read = items.slice(0, readLimit(request)).filter((item) => isSelected(request, item));
  const order = orderOf(request);
  const selected = order === null ? read : read.sort(order);
  const kvs = toKeyValues(request, limit > 0 ? selected.slice(0, limit) : selected);
  return { header, kvs, more: limit > 0 && selected.length > limit, count };
}

const toKeyValues = (request: RangeRequest, items: readonly KeyVersion[]): readonly KeyValue[] =>
  request.keysOnly
    ? items.map((item) => withoutValue(toKeyValue(item), request))
    : items.map(toKeyValue);

/**
 * Strips the value for a `keys_only` response. The lease is stripped too, unless the results are
 * sorted by value. This matches etcd, which stores the lease with the value. For a `keys_only`
 * request, etcd loads them only if it needs the values for sorting.
 */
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
