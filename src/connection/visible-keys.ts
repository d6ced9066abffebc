/**
 * For a caller that authenticates with a named key, limits lists and counts to the data that the
 * caller may read.
 *
 * A node rejects a range if the caller may read only part of it. The web UI and the CLI therefore
 * request each readable part at the same revision and merge the replies. This module is a
 * convenience rather than a security check, since the nodes still authorize every request.
 */

import {
  type CountOperation,
  type KeyVersion,
  type ListOperation,
  listOfFirstKeys,
  type Operation,
  type ReadOperation,
  type Reply,
  storeLimits,
} from "../operations/command.ts";
import type { QueueQuery } from "../operations/queues/queue-operations.ts";
import {
  covers,
  type Intervals,
  intersect,
  type KeyInterval,
  prefixInterval,
  rangeInterval,
} from "../operations/rights.ts";

type Read = (operation: ReadOperation) => Promise<Reply>;

/** A "first-keys" query can be split because a plain list is a valid answer to it. */
export const canBeSplit = (
  operation: Operation,
): operation is ListOperation | CountOperation | (QueueQuery & { readonly topic: "first-keys" }) =>
  operation.kind === "list" ||
  operation.kind === "count" ||
  (operation.kind === "queue-query" && operation.topic === "first-keys");

export const withinRights =
  (read: Read, readable: Intervals): Read =>
  (operation) => {
    if (!canBeSplit(operation)) return read(operation);
    if (operation.kind === "queue-query") {
      const isReadable = covers(readable, prefixInterval(operation.prefix));
      return isReadable
        ? read(operation)
        : withinRights(read, readable)(listOfFirstKeys(operation));
    }
    const wanted = rangeInterval(operation);
    if (covers(readable, wanted)) return read(operation);
    const { after } = operation;
    const isReversed = operation.kind === "list" && operation.isReversed === true;
    const parts = intersect(readable, [wanted])
      .filter(({ from, to }) => after === "" || (isReversed ? from < after : to > after))
      // An interval without an upper bound has a `to` above "\xff". In a request, "no upper bound"
      // is written as "".
      .map(({ from, to }) => ({ from, to: to.charCodeAt(0) > 0xff ? "" : to }));
    // Nothing is readable, so read an empty range to get a reply that still carries the revision.
    if (parts.length === 0) return read({ ...operation, prefix: "", from: "0", to: "0" });
    return operation.kind === "list"
      ? listParts(read, operation, isReversed ? parts.toReversed() : parts)
      : countParts(read, operation, parts);
  };

async function listParts(
  read: Read,
  operation: ListOperation,
  parts: readonly KeyInterval[],
): Promise<Reply> {
  const items: KeyVersion[] = [];
  let bytes = 0;
  let { revision } = operation;
  for (let at = 0; ; at++) {
    const limit = operation.limit - items.length;
    const page = await read({ ...operation, ...parts[at], limit, revision });
    if (page.kind !== "listed") return page;
    revision = page.revision;
    items.push(...page.items);
    for (const { key, value } of page.items) bytes += key.length + (value?.length ?? 0);
    if (page.continueAfter !== null || at === parts.length - 1) return { ...page, items };
    if (items.length === operation.limit || bytes >= storeLimits.listBytesMax)
      return { ...page, items, continueAfter: items.at(-1)!.key };
  }
}

async function countParts(
  read: Read,
  operation: CountOperation,
  [firstPart, ...otherParts]: readonly KeyInterval[],
): Promise<Reply> {
  let total = await read({ ...operation, ...firstPart });
  if (total.kind !== "counted") return total;
  const { revision } = total;
  const pages = otherParts.map((part) => read({ ...operation, ...part, revision }));
  for (const page of await Promise.all(pages)) {
    if (total.continueAfter !== null) break;
    if (page.kind !== "counted") return page;
    total = { ...page, keys: total.keys + page.keys };
  }
  return total;
}
