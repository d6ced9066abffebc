/** Range and RangeStream of etcd's KV service: reads keys, and filters, sorts and limits them as etcd does. */

import { emptyBytes } from "../../base/bytes.ts";
import { idLimits } from "../../base/ids.ts";
import type { KeyVersion } from "../../store/command.ts";
import { checkRange } from "./checks.ts";
import { EtcdError } from "./errors.ts";
import type { Header, KeyValue, RangeRequest, RangeResponse } from "./messages.ts";
import { type EtcdStore, toKeyRange, toKeyValue } from "./store.ts";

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

export const needsValues = ({ keysOnly, countOnly, sortTarget }: RangeRequest): boolean =>
  !countOnly && (!keysOnly || sortTarget === "VALUE");

/** `items` are in the order of their keys, `count` is the number of keys in the range. */
export function rangeResponse(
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
